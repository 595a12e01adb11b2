"""Compares two builds at backing up a messenger's database to S3 and WebDAV over a slow link.

rclone serves both protocols on loopback. Each build has its own server and link, and all run at the
same time, so that other load affects them alike. The link has no TLS, loss or slow start.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import sys
import time
from subprocess import DEVNULL, PIPE, STDOUT
from typing import TYPE_CHECKING, Final, NamedTuple

from chaos.bench.load import BenchError
from tools.bench.builds import Build
from tools.bench.messenger_data import MESSAGES_PER_MIB, Messenger

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

BYTES_PER_S: Final = 20_000_000 / 8
ROUND_TRIP_S: Final = 0.1
BUFFER_S: Final = 0.05
"""How far a sender may be ahead of the link."""
SEGMENT_BYTES: Final = 32 << 10
MAX_SLOWDOWN: Final = 1.5
STEPS: Final = ("first backup", "restore", "backup of 100 new messages")
_REQUEST: Final = re.compile(rb" HTTP/1\.1\r\n")
_HOST: Final = "127.0.0.1"


class Cost(NamedTuple):
    """What one step took."""

    seconds: float
    requests: int


class Link:
    """A TCP proxy whose connections share the speed of each direction; it counts HTTP requests."""

    def __init__(self, server_port: int) -> None:
        self._server_port = server_port
        self._free_at = {"up": 0.0, "down": 0.0}
        self.requests = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Carry one connection."""
        await asyncio.sleep(ROUND_TRIP_S)  # the handshake
        answers, server = await asyncio.open_connection(_HOST, self._server_port)
        await asyncio.gather(
            self._carry("up", reader, server), self._carry("down", answers, writer)
        )

    async def _carry(
        self, way: str, source: asyncio.StreamReader, target: asyncio.StreamWriter
    ) -> None:
        loop = asyncio.get_running_loop()

        def deliver(data: bytes) -> None:
            if not target.is_closing():
                target.write(data)

        with contextlib.suppress(ConnectionError):
            while data := await source.read(SEGMENT_BYTES):
                self.requests += len(_REQUEST.findall(data))
                sent = max(self._free_at[way], loop.time()) + len(data) / BYTES_PER_S
                self._free_at[way] = sent
                loop.call_at(sent + ROUND_TRIP_S / 2, deliver, data)
                await asyncio.sleep(sent - BUFFER_S - loop.time())
        loop.call_at(max(self._free_at[way], loop.time()) + ROUND_TRIP_S, target.close)


@contextlib.asynccontextmanager
async def _rclone(protocol: str, folder: Path) -> AsyncIterator[int]:
    """Serve a folder; yields the port."""
    (folder / "bucket").mkdir(parents=True)
    with socket.create_server((_HOST, 0)) as free:
        port = free.getsockname()[1]
    login = ["--auth-key=bench,bench"] if protocol == "s3" else []
    arguments = [protocol, str(folder), f"--addr={_HOST}:{port}", "--config=", "--quiet", *login]
    server = await asyncio.create_subprocess_exec("rclone", "serve", *arguments)
    try:
        while server.returncode is None:
            with contextlib.suppress(ConnectionError), socket.create_connection((_HOST, port)):
                break
            await asyncio.sleep(0.1)
        else:
            raise BenchError(f"rclone did not serve {protocol}; S3 needs version 1.65 or later")
        yield port
    finally:
        if server.returncode is None:
            server.kill()
        await server.wait()


def _storage(protocol: str, port: int, secret: Path) -> list[str]:
    if protocol == "webdav":
        return [f"--storage=webdav://{_HOST}:{port}/bucket/phone"]
    secret.touch(0o600)
    secret.write_text("bench")
    options = (f"endpoint_url=http://{_HOST}:{port}", "key=bench", f"secret=@{secret}")
    return ["--storage=s3://bucket/phone", *(f"--storage-option={each}" for each in options)]


async def _measure(build: Build, protocol: str, place: Path, mib: int) -> list[Cost]:
    """The cost of each of `STEPS`."""
    environment = build.environment() | {
        "AWS_EC2_METADATA_DISABLED": "true",
        "XDG_STATE_HOME": str(place / "state"),
    }
    app = Messenger(place)

    async def run(*command: object) -> Cost:
        began, before = time.perf_counter(), link.requests
        process = await asyncio.create_subprocess_exec(
            *map(str, command), env=environment, stdin=DEVNULL, stdout=PIPE, stderr=STDOUT
        )
        said, _ = await process.communicate()
        if process.returncode:
            raise BenchError(f"{protocol}: {said.decode(errors='replace')}")
        return Cost(time.perf_counter() - began, link.requests - before)

    backup = (*build.program, "backup")
    async with _rclone(protocol, place / "server") as port:
        link = Link(port)
        async with await asyncio.start_server(link.serve, _HOST, 0) as proxy:
            storage = _storage(protocol, proxy.sockets[0].getsockname()[1], place / "secret")
            await asyncio.to_thread(app.add_messages, mib * MESSAGES_PER_MIB)
            await run(*backup, "enable", "--key", "--digits-file", place / "digits", *storage)
            costs = [await run(*backup, "create", app.database)]
            costs.append(await run(*backup, "restore", place / "restored"))
            await run("diff", "-r", app.database, place / "restored" / app.database.name)
            await asyncio.to_thread(app.add_messages, 100)
            return [*costs, await run(*backup, "create", app.database)]


def compare(root: Path, mib: int, baseline: str) -> bool:
    """Print the table; returns whether this checkout is fast enough. Raises BenchError."""
    builds = {"new": Build(), "old": Build.of(baseline, root / "baseline")}
    protocols = {"s3": "S3", "webdav": "WebDAV"}

    async def measure_all() -> list[list[Cost]]:
        return await asyncio.gather(
            *(
                _measure(build, protocol, root / f"{protocol}-{name}", mib)
                for protocol in protocols
                for name, build in builds.items()
            )
        )

    results, slowdowns = iter(asyncio.run(measure_all())), []
    sys.stdout.write(f"\n| 20 Mbit/s, 100 ms | this checkout | {baseline} | ratio of the times |\n")
    sys.stdout.write("|---|---|---|---|\n")
    for protocol in protocols.values():
        for step, new, old in zip(STEPS, next(results), next(results), strict=True):
            slowdowns.append(new.seconds / old.seconds)
            cells = (f"{each.seconds:.0f} s, {each.requests:,} requests" for each in (new, old))
            sys.stdout.write(
                f"| {protocol}, {step} | {' | '.join(cells)} | {slowdowns[-1]:.2f} |\n"
            )
    return max(slowdowns) <= MAX_SLOWDOWN
