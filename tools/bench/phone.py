"""Registers each account, recovers its key on a new device, and prints what the two calls took.

`tools.bench.latency` runs this file with the SDK of any build, so it uses only released names.
Its arguments are a connection file, a JSON object with the round trip to each seat in
milliseconds, a mode, and the accounts. The mode is "usual", "no-argon2", "silent-node" or "change".
A line of its output has the seconds of the recovery and of the registration, and then their numbers
of requests. The mode "change" adds the seconds of a password change.
"""

import asyncio
import json
import logging
import os
import signal
import socket
import sys
import time
from collections.abc import Awaitable
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

from quorumvault import AsyncVault, connection

PASSWORD = "correct horse battery staple"  # noqa: S105 - for accounts that live a minute
SETTLE_S = 4.0
"""After a paused node has continued, its links and the leaders settle."""

T = TypeVar("T")


class DistantLoop(asyncio.SelectorEventLoop):
    """An event loop in which a TCP handshake takes the round trip to its node.

    A proxy of `chaos.local.wan` accepts at once, so any node could win a race of connections.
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


class Stopwatch(logging.Handler):
    """Times calls, and follows them through the lines that the SDK logs."""

    def __init__(self, file: Path, *, pauses_a_node: bool) -> None:
        """`pauses_a_node` pauses the first node that a call reaches, until the call ends."""
        super().__init__()
        vault = json.loads(file.read_bytes())
        self._pid_by_first_contact = {
            endpoint["url"] + event: node["pid"]
            for endpoint, node in zip(vault["endpoints"], vault["nodes"], strict=True)
            for event in (": connected", "/v1/vault: 200")
            if pauses_a_node
        }
        self._paused: int | None = None
        self._requests = 0

    def emit(self, record: logging.LogRecord) -> None:
        """Count a request that has ended, and pause the node if this is the first contact."""
        line = record.getMessage()
        self._requests += record.levelno >= logging.INFO and "/v1/" in line
        for contact, pid in self._pid_by_first_contact.items():
            if self._paused is None and contact in line:
                self._paused = pid
                os.kill(pid, signal.SIGSTOP)

    async def time(self, call: Awaitable[T]) -> tuple[T, float, int]:
        """Return the call's result, its seconds and its number of requests."""
        began, self._requests = time.monotonic(), 0
        try:
            measured = await call, time.monotonic() - began, self._requests
        finally:
            paused, self._paused = self._paused, None
            if paused is not None:
                os.kill(paused, signal.SIGCONT)
        if paused is not None:
            await asyncio.sleep(SETTLE_S)
        elif self._pid_by_first_contact:
            sys.exit("no node was paused: the SDK did not log its first contact with a node")
        return measured


async def _measure(file: Path, account: str, stopwatch: Stopwatch, mode: str) -> None:
    def device(name: str) -> AsyncVault:
        state = file.with_name(f"{account}.{name}")
        return AsyncVault.from_connection(
            file, account, state_file=state, hazmat_identity_ksf=mode == "no-argon2"
        )

    connection.load(file).token(account)  # A phone has its token, and does not import a signer.
    async with device("old") as vault:
        registered, register_s, to_register = await stopwatch.time(vault.register(PASSWORD))
    async with device("new") as vault:
        key, recover_s, to_recover = await stopwatch.time(vault.recover(PASSWORD))
    if key != registered.backup_key:
        sys.exit(f"{account} recovered another key than it registered")
    figures = [recover_s, register_s, to_recover, to_register]
    if mode == "change":
        async with device("new") as vault:
            _, change_s, _ = await stopwatch.time(vault.change_password(PASSWORD, PASSWORD[::-1]))
        figures.append(change_s)
    sys.stdout.write(" ".join(map(str, figures)) + "\n")


if __name__ == "__main__":
    connection_file, distances, mode = Path(sys.argv[1]), json.loads(sys.argv[2]), sys.argv[3]
    handler = Stopwatch(connection_file, pauses_a_node=mode == "silent-node")
    logging.getLogger("quorumvault").setLevel(logging.DEBUG)
    logging.getLogger("quorumvault").addHandler(handler)
    for name in sys.argv[4:]:
        with asyncio.Runner(loop_factory=lambda: DistantLoop(connection_file, distances)) as runner:
            runner.run(_measure(connection_file, name, handler, mode))
