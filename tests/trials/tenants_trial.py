"""A vault with 500 tenants needs little more memory and CPU time than one with a single tenant.

Each tenant has its own JWKS URL and webhook, at a server whose CA is among the system's. The vaults
run at the same time, so that a drift of the machine affects them alike. It takes a few minutes:

    .venv/bin/pytest -s tests/trials/tenants_trial.py
"""

import asyncio
import re
import signal
import ssl
import sys
import time
from contextlib import AsyncExitStack
from pathlib import Path

import certifi
import jwt
import pytest
import trustme
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from jwt.algorithms import OKPAlgorithm

from chaos.local.cluster import ProcessCluster
from node.api.key_sets import FETCH_S, PAUSE_S, REFRESH_S
from node.delivery.webhooks import SAVE_S
from quorumvault import AsyncVault
from quorumvault_admin.create import write_private
from tests.support.node.receiver import SECRET
from tests.support.waiting import until

COUNTS = (1, 50, 500)
REGISTRATIONS, AT_ONCE = 400, 4
KEY = Ed25519PrivateKey.generate()
PUBLIC_AUTHORITIES = Path(certifi.where()).read_bytes()


class Provider:
    """Serves the keys of all tenants, and takes their events."""

    def __init__(self):
        self.hangs, self.fetches, self.events, self.url = False, 0, set(), ""

    async def serve(self, request):
        if request.method == "POST":
            self.events.add(request.headers["webhook-id"])
            return web.Response(status=204)
        self.fetches += 1
        if self.hangs:
            await asyncio.Event().wait()
        return web.json_response({"keys": [OKPAlgorithm.to_jwk(KEY.public_key(), as_dict=True)]})

    async def start(self, closing, bundle):
        authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("127.0.0.1").configure_cert(context)
        bundle.write_bytes(PUBLIC_AUTHORITIES + authority.cert_pem.bytes())
        runner = web.ServerRunner(web.Server(self.serve, handler_cancellation=True))
        await runner.setup()
        closing.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context, backlog=4096).start()
        self.url = f"https://127.0.0.1:{runner.addresses[0][1]}"

    def tables(self, folder, count):
        text = ""
        for name in map("t{}".format, range(count)):
            if not (token := folder / f"{name}.token").exists():
                write_private(token, name.encode().hex().zfill(64).encode())
            text += f"""
                [[tenants]]
                iss = "{name}"
                jwks_url = "{self.url}/keys/{name}"
                [[subscriptions]]
                tenant = "{name}"
                url = "{self.url}/events/{name}"
                token_file = "{token}"
                secret_file = "{folder / "secret"}"
            """
        return text


def peak_mib(vault):
    found = [Path(f"/proc/{node.process.pid}/status").read_text() for node in vault.nodes.values()]
    return max(int(re.search(r"VmHWM:\s+(\d+)", each)[1]) for each in found) // 1024


def cpu_ms(vault):
    stats = [Path(f"/proc/{node.process.pid}/stat").read_text() for node in vault.nodes.values()]
    return 10 * sum(int(x) for each in stats for x in each.rpartition(")")[2].split()[11:13])


async def reload(vault):
    def reloads():
        return [node.log.read_text().count('"event":"reload"') for node in vault.nodes.values()]

    wanted = [each + 1 for each in reloads()]
    for number in vault.nodes:
        vault.signal(number, signal.SIGHUP)
    await until(lambda: reloads() == wanted, 60)


async def register(vault, count):
    """Registrations that are spread over all tenants."""

    async def work(phone):
        for number in numbers:
            now = int(time.time())
            claims = {"iss": f"t{number % count}", "sub": str(number), "aud": vault.name}
            claims |= {"iat": now, "exp": now + 600, "scope": "vault:manage", "device": "primary"}
            token = jwt.encode(claims, jwt.Key.load(KEY, "EdDSA"))
            await phone.for_account(token=token, state_file=None).register("a password")

    numbers, options = iter(range(REGISTRATIONS)), {"state_file": None, "hazmat_identity_ksf": True}
    async with AsyncVault.from_connection(vault.connection_file, "any", **options) as phone:
        await asyncio.gather(*(work(phone) for _ in range(AT_ONCE)))


@pytest.mark.search
@pytest.mark.timeout(1800)
async def test_many_tenants_cost_little_more_than_one(tmp_path, monkeypatch):
    asyncio.get_running_loop().set_debug(False)
    monkeypatch.setenv("SSL_CERT_FILE", str(bundle := tmp_path / "system.pem"))
    write_private(tmp_path / "secret", SECRET.encode())
    provider, vaults, rows = Provider(), [], {}
    async with AsyncExitStack() as closing:
        await provider.start(closing, bundle)
        for count in COUNTS:
            settings = provider.tables(tmp_path, count)
            vault = await ProcessCluster.create(
                tmp_path / str(count), wan="none", settings=settings
            )
            closing.push_async_callback(vault.stop)
            vaults.append(vault)
            provider.fetches = 0
            for number in vault.nodes:
                await vault.spawn(number)
            # While it serves as the provider, this process is too busy to poll the nodes.
            await until(lambda count=count: provider.fetches >= 5 * count, 120)
            await vault.until_ready(vault.nodes)
        await asyncio.sleep(FETCH_S)
        rows["peak MiB, start"] = list(map(peak_mib, vaults))

        provider.fetches = 0
        before = list(map(cpu_ms, vaults))
        await asyncio.gather(*map(register, vaults, COUNTS))
        await until(lambda: len(provider.events) == REGISTRATIONS * len(COUNTS), 120)
        await asyncio.sleep(SAVE_S + 1)  # the nodes save the positions of the webhooks
        spent = [cpu_ms(vault) - each for vault, each in zip(vaults, before, strict=True)]
        cpu = rows["CPU ms of a registration"] = [round(x / REGISTRATIONS, 1) for x in spent]
        assert provider.fetches == 0, (
            f"The CPU times {cpu} include fetches of keys, which recur every {REFRESH_S:.0f} s."
            " Run the trial on an idle machine, so that the registrations end earlier."
        )

        for name, hangs in (("reload", False), ("outage", True)):
            provider.hangs = hangs
            provider.fetches = 0
            await asyncio.gather(*map(reload, vaults))
            await until(lambda: provider.hangs or provider.fetches >= 5 * sum(COUNTS), 120)
            await asyncio.sleep(FETCH_S + PAUSE_S)
            rows[f"peak MiB, {name}"] = list(map(peak_mib, vaults))
        await asyncio.gather(*map(reload, vaults))  # it succeeds while fetches hang
    for name, row in {"tenants": COUNTS, **rows}.items():
        sys.stdout.write(f"\n{name:26}" + "".join(f"{each:8}" for each in row))
    assert cpu[-1] <= 1.4 * cpu[0]  # the ratio differs by a tenth between runs
    assert all(row[-1] <= 2 * row[0] for row in rows.values())
