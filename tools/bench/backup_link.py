"""Compares two builds at backing up a messenger's database to S3 and WebDAV over a slow link.

rclone serves both protocols on loopback. Each build has its own server and link, and all run at the
same time, so that other load affects them alike. The link has no TLS, loss or slow start.
"""

from __future__ import annotations

import asyncio
import sys
import time
from dataclasses import replace
from subprocess import DEVNULL, PIPE, STDOUT
from typing import TYPE_CHECKING, Final, NamedTuple

from chaos.bench.load import BenchError
from tools.bench.backup_programs import environment_in
from tools.bench.builds import Build
from tools.bench.messenger_data import MESSAGES_PER_MIB, Messenger
from tools.bench.storage_servers import HOST, Link, rclone

if TYPE_CHECKING:
    from pathlib import Path

BYTES_PER_S: Final = 20_000_000 / 8
ROUND_TRIP_S: Final = 0.1
MAX_SLOWDOWN: Final = 1.5
STEPS: Final = ("first backup", "restore", "backup of 100 new messages")


class Cost(NamedTuple):
    """What one step took."""

    seconds: float
    requests: int


async def _measure(build: Build, protocol: str, place: Path, mib: int) -> list[Cost]:
    """The cost of each of `STEPS`."""
    environment = environment_in(place, build)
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
    with rclone(protocol, place / "server") as server:
        environment |= server.environment()
        link = Link(server.port, ROUND_TRIP_S, BYTES_PER_S)
        async with await asyncio.start_server(link.serve, HOST, 0) as proxy:
            storage = replace(server, port=proxy.sockets[0].getsockname()[1]).storage("phone")
            await asyncio.to_thread(app.add_messages, mib * MESSAGES_PER_MIB)
            await run(
                *backup, "enable", "--key", "--digits-file", place / "digits", "--storage", *storage
            )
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
