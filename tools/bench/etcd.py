"""Five members of etcd: mutual TLS between them, TLS to clients, and fsync."""

import asyncio
import itertools
import os
import ssl
from collections import Counter
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from chaos.bench.load import Accounts
from tools.bench.etcd_client import EtcdConnection
from tools.bench.peers import MEMBERS, Client, Peer

VALUE_BYTES: Final = 128
"""With its key, about the size of a login's commands."""


@dataclass
class Etcd(Peer):
    """Its clients write to the `keys` by compare-and-set, at the members in turn."""

    program = "etcd"
    keys: Accounts

    def arguments(self, member: int, data: Path) -> list[str]:
        """See `Peer`."""
        own, client = self.certificates / "nodes" / str(member), f"https://{self.address(member)}"
        peers = {each: f"https://{self.address(each, for_peers=True)}" for each in MEMBERS}
        options = {
            "name": member,
            "data-dir": data,
            "initial-cluster": ",".join(f"{each}={url}" for each, url in peers.items()),
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peers[member],
            "initial-advertise-peer-urls": peers[member],
            "cert-file": own / "cert.pem",
            "key-file": own / "key.pem",
            "peer-cert-file": own / "cert.pem",
            "peer-key-file": own / "key.pem",
            "peer-trusted-ca-file": self.ca_file,
            "peer-client-cert-auth": "true",
            "logger": "zap",
            "log-level": "error",
        }
        return [f"--{name}={value}" for name, value in options.items()]

    async def clients(self, closing: AsyncExitStack) -> dict[str, list[Client]]:
        """See `Peer`."""
        await self.until_healthy("/health")
        context = ssl.create_default_context(cafile=self.ca_file)
        context.set_alpn_protocols(["h2"])
        members: list[EtcdConnection] = []
        for member in MEMBERS:
            transport, connection = await asyncio.get_running_loop().create_connection(
                EtcdConnection, "127.0.0.1", self.base + member, ssl=context
            )
            closing.callback(transport.abort)
            members.append(connection)
        versions, value = Counter[bytes](), os.urandom(VALUE_BYTES)

        async def write(client: int, turns: Iterator[int]) -> None:
            turn = next(turns)
            key = self.keys.of_client(client, self.load.clients, turn).encode()
            await members[(client + turn) % len(members)].compare_and_set(key, versions[key], value)
            versions[key] += 1

        clients = range(self.load.clients)
        return {"": [partial(write, client, itertools.count()) for client in clients]}
