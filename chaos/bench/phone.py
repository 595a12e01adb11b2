"""Registers each account, recovers its key on a new device, and prints the two times in seconds.

`chaos.bench.latency` runs this file with the SDK of any build, so it uses only released names.
Its arguments are a connection file, a JSON object with the round trip to each seat in
milliseconds, and the accounts.
"""

import asyncio
import json
import socket
import sys
import time
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from quorumvault import AsyncVault, connection

PASSWORD = "correct horse battery staple"  # noqa: S105 - for accounts that live a minute


class DistantLoop(asyncio.SelectorEventLoop):
    """An event loop in which a TCP handshake takes the round trip to its node.

    A proxy of `quorumvault.local.wan` accepts at once, so any node could win a race of connections.
    The proxy holds the first bytes until one round trip after it has accepted. The wait here runs
    during that same time, and is therefore not counted twice.
    """

    def __init__(self, file: Path, round_trips_ms: dict[str, float]) -> None:
        """`file` is the connection file, and `round_trips_ms` has an entry for each seat."""
        super().__init__()
        self._handshake_s = {
            urlsplit(each["url"]).port: round_trips_ms[str(each["seat"])] / 1000
            for each in json.loads(file.read_bytes())["endpoints"]
        }

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """Connect, and return when the node's acceptance would arrive."""
        await super().sock_connect(sock, address)
        await asyncio.sleep(self._handshake_s[address[1]])


async def _measure(file: Path, account: str) -> None:
    connection.load(file).token(account)  # A phone has its token, and does not import a signer.
    old, new = (file.with_name(f"{account}.{device}") for device in ("old", "new"))
    async with AsyncVault.from_connection(file, account, state_file=old) as vault:
        began = time.monotonic()
        registered = await vault.register(PASSWORD)
        register_s = time.monotonic() - began
    async with AsyncVault.from_connection(file, account, state_file=new) as vault:
        began = time.monotonic()
        key = await vault.recover(PASSWORD)
        recover_s = time.monotonic() - began
    if key != registered.backup_key:
        sys.exit(f"{account} recovered another key than it registered")
    sys.stdout.write(f"{recover_s} {register_s}\n")


if __name__ == "__main__":
    connection_file, distances = Path(sys.argv[1]), json.loads(sys.argv[2])
    for name in sys.argv[3:]:
        with asyncio.Runner(loop_factory=lambda: DistantLoop(connection_file, distances)) as runner:
            runner.run(_measure(connection_file, name))
