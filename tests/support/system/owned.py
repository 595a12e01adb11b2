"""A vault with one compromised data center, and requests to its listeners."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import aiohttp

from cluster.transport import certificates
from cluster.transport.certificates import TlsFiles, client_context
from cluster.transport.framing import LINK_PATH, LINK_VERSIONS
from tests.support.system.plain_client import unb64

if TYPE_CHECKING:
    from tests.support.system.accounts import Account, Guess
    from tests.support.system.harness import Vault5
    from tests.support.system.plain_client import Registration

HONEST = [2, 3, 4, 5]
HERE = Path(__file__).parent


@dataclass
class CompromisedVault:
    """A vault whose node 1 is compromised, after these accounts were used."""

    vault: Vault5
    owned: dict[str, Any]
    """The state of node 1 when it was taken over."""
    accounts: dict[str, Account]
    made: dict[str, Registration]
    guesses: dict[str, list[Guess]]
    over: bool = False
    """Whether the test has stopped the nodes."""


def seat_state(vault: Vault5, node: int, registrations: list[bytes]) -> dict[str, Any]:
    stopped = vault.cluster.nodes[node]
    done = subprocess.run(
        [sys.executable, str(HERE / "seat_state.py"), str(stopped.config)]
        + [each.hex() for each in registrations],
        env=stopped.environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def lines(attack: CompromisedVault, node: int) -> list[dict[str, Any]]:
    text = attack.vault.cluster.nodes[node].witness.read_text()
    return [json.loads(line) for line in text.splitlines()]


def given(attack: CompromisedVault) -> int:
    """The number of attempt shares that the honest nodes gave."""
    return sum(
        line["kind"] == "attempt" and line["result"] == "given"
        for node in HONEST
        for line in lines(attack, node)
    )


def server_key(attack: CompromisedVault) -> bytes:
    client = next(iter(attack.accounts.values())).client
    return unb64(client.must(attack.vault.url(5), "GET", "/v1/vault")["opaque_public_key"])


def bad_frames(attack: CompromisedVault, node: int) -> float:
    url = f"{attack.vault.ops_url(node)}/metrics"
    with urllib.request.urlopen(url, timeout=5) as answer:  # noqa: S310 - loopback http
        text = answer.read().decode()
    found = [line for line in text.splitlines() if "bad_service_frames" in line and line[0] != "#"]
    return sum(float(line.split()[-1]) for line in found if "_created" not in line)


def status(attack: CompromisedVault, node: int) -> dict[str, Any]:
    code, text = asyncio.run(get(attack, node, "admin", "/v1/status", operator(attack)))
    assert code == 200, text
    return json.loads(text)


def operator(attack: CompromisedVault) -> TlsFiles:
    folder = attack.vault.root / "cluster"
    return TlsFiles(
        folder / "ca.pem", folder / "operator" / "cert.pem", folder / "operator" / "key.pem"
    )


def node_files(attack: CompromisedVault, node: int) -> TlsFiles:
    folder = attack.vault.root / "cluster"
    own = folder / "nodes" / str(node)
    return TlsFiles(folder / "ca.pem", own / "cert.pem", own / "key.pem")


def issued(
    attack: CompromisedVault, folder: Path, uri: str, *, by_others: bool = False
) -> TlsFiles:
    """Issue a certificate with the cluster's authority, or with another one of the same name."""
    home = attack.vault.root / "cluster"
    authority = certificates.Authority(
        (home / "ca.pem").read_bytes(), (home / "offline" / "ca.key").read_bytes()
    )
    if by_others:
        authority = certificates.create_authority("demo")
    made = certificates.issue(
        authority, uri=uri, hosts=["127.0.0.1"], days=1, server=True, client=True
    )
    (folder / "cert.pem").write_bytes(made.cert_pem)
    (folder / "key.pem").write_bytes(made.key_pem)
    return TlsFiles(home / "ca.pem", folder / "cert.pem", folder / "key.pem")


async def get(
    attack: CompromisedVault, node: int, listener: str, path: str, files: TlsFiles | None
) -> tuple[int, str]:
    address = getattr(attack.vault.cluster.nodes[node].entry, listener)
    ca = attack.vault.root / "cluster" / "ca.pem"
    context = (
        client_context(ca, None, None)
        if files is None
        else client_context(files.ca, files.cert, files.key)
    )
    async with (
        aiohttp.ClientSession() as session,
        session.get(f"https://{address}{path}", ssl=context) as answer,
    ):
        return answer.status, await answer.text()


async def link(attack: CompromisedVault, node: int, files: TlsFiles) -> int:
    """The status of the peer port's answer to a new link; 101 if it is accepted."""
    address = attack.vault.cluster.nodes[node].entry.peer
    context = client_context(files.ca, files.cert, files.key)
    async with aiohttp.ClientSession() as session:
        try:
            async with session.ws_connect(
                f"https://{address}{LINK_PATH}", ssl=context, protocols=LINK_VERSIONS
            ):
                return 101
        except aiohttp.WSServerHandshakeError as error:
            return error.status
