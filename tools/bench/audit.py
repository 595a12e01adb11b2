"""`python -m tools.bench.audit`: the time and the traffic of `audit show`, with long trails.

The trails are written before the nodes start, and without summaries, as 0.10.0 leaves them.
"""

import asyncio
import contextlib
import json
import os
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from copy import copy
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Annotated, Final, TypeVar
from urllib.parse import urlsplit

import typer

from chaos.bench.load import BenchError
from chaos.local.cluster import ProcessCluster, ProcessNode
from chaos.local.forwarder import CHUNK_BYTES
from chaos.local.python_process import spawn_context
from cluster.membership import cluster_file
from cluster.storage.data_dir import DataDir
from node.audit.database import BLOCK_LINES, DIRECTORY_NAME, Database
from node.audit.lines import RELEASED, Line
from node.audit.summaries import summarize
from node.audit.trail import Trail
from quorumvault_admin.client import AdminClient
from quorumvault_engines.text import timestamp
from tools.bench.builds import Build, clean_up_when_terminated
from tools.bench.fill import state_key_of

T = TypeVar("T")

RECORD: Final = "ab" * 32
HISTORY: Final = 20
"""The events of that record. They are spread over the whole trail."""
DELETED_EVERY: Final = 10


def _events(node: int, count: int) -> Iterator[Line]:
    now = timestamp(time.time())
    for number in range(count):
        record = RECORD if number % (count // HISTORY) == 1 else os.urandom(32).hex()
        asker = {"issuer": "demo", "token_digest": "0" * 32, "request_id": "0" * 41}
        yield Line(
            kind=RELEASED if number % DELETED_EVERY else "deleted",
            id=f"0-0-{number}-0",
            tenant="demo",
            account=record[32:],
            record=record,
            version=3,
            guesses_remaining=10,
            at=now,
            index=number,
            position=0,
            details={**asker} if number % 5 + 1 == node else None,
        )


def _opened(node: ProcessNode, key: bytes) -> Database:
    life = str(cluster_file.load(node.cluster_file).life_id)
    return Database(node.data_dir / DIRECTORY_NAME, life, node.id, key)


def _fill(node: ProcessNode, count: int) -> bytes:
    """Write the trail, and return its key."""
    key, events = state_key_of(node), _events(node.id, count)
    DataDir.claim(node.data_dir, cluster_file.load(node.cluster_file).cluster_id, node.id).release()
    with contextlib.closing(_opened(node, key)) as database:
        while some := list(islice(events, 20_000)):
            database.append(some)
    return key


def _summarize(node: ProcessNode, key: bytes) -> float:
    """Write the remaining summaries without the node's pauses; return the CPU time for a line."""

    async def finish(trail: Trail) -> None:
        while not await summarize(trail):
            pass

    database = _opened(node, key)
    lines, began = len(database.unsummarized()) * BLOCK_LINES, time.process_time()
    with contextlib.closing(Trail(database)) as trail:
        asyncio.run(finish(trail))
    return (time.process_time() - began) / lines if lines else 0.0


def _for_each_node(work: Callable[..., T], *arguments: Iterable[object]) -> list[T]:
    with spawn_context() as spawn, ProcessPoolExecutor(5, spawn, max_tasks_per_child=1) as pool:
        return list(pool.map(work, *arguments))


@contextlib.asynccontextmanager
async def _relayed(file: Path) -> AsyncIterator[tuple[Path, list[list[int]]]]:
    """Yield a connection file with relays, and the sizes of the pieces on each connection."""
    content, connections = json.loads(await asyncio.to_thread(file.read_bytes)), list[list[int]]()

    async def forward(
        source: asyncio.StreamReader, to: asyncio.StreamWriter, sizes: list[int]
    ) -> None:
        with contextlib.closing(to), contextlib.suppress(OSError):
            while piece := await source.read(CHUNK_BYTES):
                sizes.append(len(piece))
                to.write(piece)
                await to.drain()

    async def relay(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(sizes := list[int]())
        from_node, to_node = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(forward(reader, to_node, sizes), forward(from_node, writer, sizes))

    async with contextlib.AsyncExitStack() as closing:
        for number, url in enumerate(urls := content["admin"]["urls"]):
            server = await asyncio.start_server(
                partial(relay, urlsplit(url).port or 0), "127.0.0.1"
            )
            closing.callback(server.close)
            urls[number] = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        relayed = file.with_name("relayed.json")
        relayed.write_text(json.dumps(content))
        yield relayed, connections


async def _show(file: Path, expected: str, *options: str) -> float:
    """Run the command, and return its seconds."""
    began, argv = time.perf_counter(), (*Build().program, "audit", "show", f"--connection={file}")
    process = await asyncio.create_subprocess_exec(*argv, *options, stdout=asyncio.subprocess.PIPE)
    rows = (await process.communicate())[0].decode().splitlines()
    if process.returncode or expected not in (str(len(rows)), *rows[-1].split()[:1]):
        raise BenchError(f"audit show {' '.join(options)} has not printed what the trails contain")
    return time.perf_counter() - began


async def _slowest_write(file: Path, work: asyncio.Task[float]) -> float:
    """The longest time of an operator's act, which needs a node's event loop and its trail."""
    client, slowest_s = AdminClient.from_connection(file), 0.0
    while not work.done():
        began = time.perf_counter()
        await asyncio.to_thread(client.fetch, 1, "POST", "/v1/undrain")
        slowest_s = max(slowest_s, time.perf_counter() - began)
        await asyncio.sleep(0.1)
    return slowest_s


def _cpu_s(cluster: ProcessCluster) -> float:
    """The CPU time of the running nodes and of all processes that have ended."""
    ended = os.times()
    stats = (Path(f"/proc/{node.pid}/stat").read_text() for node in cluster.nodes.values())
    ticks = sum(int(x) for stat in stats for x in stat.rpartition(")")[2].split()[11:13])
    return ended.children_user + ended.children_system + ticks / os.sysconf("SC_CLK_TCK")


async def measure(root: Path, count: int, runs: int) -> float:
    """Print the figures of a vault with `count` lines in each trail; return a history's seconds."""
    cluster = await ProcessCluster.create(root, wan="none")
    try:
        nodes = [copy(node) for node in cluster.nodes.values()]  # These never get a process.
        keys = _for_each_node(partial(_fill, count=count), nodes)
        began, file = time.perf_counter(), cluster.connection_file
        await cluster.start()
        typer.echo(
            f"{count:,} lines: the nodes are ready after {time.perf_counter() - began:.1f} s"
        )
        history = partial(_show, file, str(HISTORY), "--account", RECORD)
        first = asyncio.create_task(history())
        write_s = await _slowest_write(file, first)
        typer.echo(f"  a history at once: {await first:.1f} s; slowest write: {write_s:.2f} s")
        await cluster.terminate(*cluster.nodes, timeout_s=120)
        if line_s := max(_for_each_node(_summarize, nodes, keys)):
            typer.echo(f"  the summaries take {line_s * 1e6:.1f} µs of CPU time for each line")
        await cluster.start()
        cpu_s = _cpu_s(cluster)
        times = sorted([await history() for _ in range(runs)])
        typer.echo(
            f"  a history with summaries: {' '.join(f'{x:.2f}' for x in times)} s, and"
            f" {(_cpu_s(cluster) - cpu_s) / runs:.2f} s of CPU time in the command and all nodes"
        )
        deleted = str(count // DELETED_EVERY)
        for expected, *options in (
            (str(HISTORY), "--account", RECORD),
            (deleted, "--kind", "deleted", "--count"),
        ):
            async with _relayed(file) as (relayed, connections):
                seconds = await _show(relayed, expected, *options)
            moved = f"{sum(map(sum, connections)):,} bytes on {len(connections)} connections"
            typer.echo(f"  {options[0]} finds {expected} lines: {moved}, {seconds:.1f} s")
        return statistics.median(times)
    finally:
        await cluster.stop()


def main(
    lines: Annotated[int, typer.Option(ge=1000, description="In each long trail.")] = 1_000_000,
    runs: Annotated[int, typer.Option(ge=1, description="Of each history.")] = 5,
) -> None:
    """Compare a vault with long trails with one whose trails have a tenth of the lines."""
    clean_up_when_terminated()
    medians = []
    for count in (lines // 1000 * 1000, lines // 1000 * 100):
        with tempfile.TemporaryDirectory() as folder:
            medians.append(asyncio.run(measure(Path(folder, "vault"), count, runs)))
    typer.echo(f"a history, long trails against short ones: {medians[0] / medians[1]:.2f}")


if __name__ == "__main__":
    typer.run(main)
