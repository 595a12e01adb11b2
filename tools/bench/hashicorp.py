"""Five nodes of HashiCorp Vault with its own Raft storage, TLS and fsync.

Each client has one account and asks the active node, which suits Vault best.
"""

import asyncio
import json
import ssl
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, Literal

from chaos.bench.load import PASSWORD, TLS_GROUP
from chaos.plain_session import PlainSession
from tools.bench.devices import AT_ONCE
from tools.bench.peers import MEMBERS, Client, Peer

COUNTED_ROLE: Final = {"role_id": "bench", "secret_id_num_uses": 10**9, "token_type": "batch"}
"""A login writes only the remaining uses of its secret, because a batch token is not stored."""


@dataclass
class HashiCorpVault(Peer):
    """Its clients log in with a password (`userpass`), or with a counted secret (`approle`)."""

    program = "vault"
    method: Literal["userpass", "approle"]

    def arguments(self, member: int, data: Path) -> list[str]:
        """See `Peer`."""
        own = self.certificates / "nodes" / str(member)
        client, peer = self.address(member), self.address(member, for_peers=True)
        tls = {"tls_cert_file": own / "cert.pem", "tls_key_file": own / "key.pem"}
        config = {
            "api_addr": f"https://{client}",
            "cluster_addr": f"https://{peer}",
            "listener": {"tcp": {"address": client, "cluster_address": peer, **tls}},
            "storage": {"raft": {"path": data, "node_id": str(member)}},
            "disable_mlock": True,
        }
        (data / "config.json").write_text(json.dumps(config, default=str))
        return ["server", f"-config={data / 'config.json'}", "-log-level=error"]

    async def _call(self, path: str, body: object = None, member: int = 1) -> Any:
        method, url = "GET" if body is None else "POST", f"https://{self.address(member)}/v1/{path}"
        async with self.http.request(method, url, json=body) as answer:
            return await answer.json(content_type=None)

    async def _form_cluster(self) -> None:
        """Make node 1 the active one, and wait until all five have a vote."""
        await self.until_healthy("/v1/sys/seal-status")
        made = await self._call("sys/init", {"secret_shares": 1, "secret_threshold": 1})
        self.http.headers["X-Vault-Token"] = made["root_token"]
        leader = {"leader_api_addr": f"https://{self.address(1)}"}
        leader["leader_ca_cert"] = self.ca_file.read_text()
        for member in MEMBERS:
            if member > 1:
                await self._call("sys/storage/raft/join", leader, member)
            await self._call("sys/unseal", {"key": made["keys"][0]}, member)
            await self.until_healthy("/v1/sys/health", [1])
        state = partial(self._call, "sys/storage/raft/autopilot/state")
        while len((await state())["data"]["voters"] or ()) < len(MEMBERS):  # noqa: ASYNC110
            await asyncio.sleep(0.5)

    async def _new_account(self, name: str) -> tuple[str, object]:
        """Return the path and the body of its login."""
        if self.method == "userpass":
            await self._call(f"auth/userpass/users/{name}", {"password": PASSWORD.decode()})
            return f"/v1/auth/userpass/login/{name}", {"password": PASSWORD.decode()}
        secret = (await self._call("auth/approle/role/bench/secret-id", {}))["data"]["secret_id"]
        return "/v1/auth/approle/login", {"role_id": "bench", "secret_id": secret}

    async def clients(self, closing: AsyncExitStack) -> dict[str, list[Client]]:
        """See `Peer`."""
        await self._form_cluster()
        await self._call(f"sys/auth/{self.method}", {"type": self.method})
        if self.method == "approle":
            await self._call("auth/approle/role/bench", COUNTED_ROLE)
        context = ssl.create_default_context(cafile=self.ca_file)
        context.set_ecdh_curve(TLS_GROUP)
        shared = await closing.enter_async_context(PlainSession(context))

        async def log_in(session: PlainSession, path: str, body: object) -> None:
            url = f"https://{self.address(1)}"
            await session.request("POST", url, path, "", json.dumps(body).encode())

        async def connect_and_log_in(path: str, body: object) -> None:
            async with PlainSession(context) as session:
                await log_in(session, path, body)

        logins = [await self._new_account(f"user-{each}") for each in range(self.load.clients)]
        return {
            "": [partial(log_in, shared, *login) for login in logins],
            "new_connections": [partial(connect_and_log_in, *login) for login in logins[:AT_ONCE]],
        }
