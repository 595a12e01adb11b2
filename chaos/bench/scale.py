"""Measures a large vault: disk, memory, logins, a restart, and the catch-up of a new node."""

from __future__ import annotations

import argparse
import asyncio
import itertools
import os
import shutil
import statistics
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from chaos.bench.fill import fill
from chaos.bench.load import Accounts, BenchError, Load, Phones, repeat
from chaos.bench.measure import measure_logins
from chaos.process import replacement
from chaos.process.cluster import SEATS, ClusterError, ProcessCluster
from chaos.process.reopening import reopen
from cluster.membership import cluster_file
from cluster.storage.format import DATA_FILE

BASELINE: Final = 10_000
MAX_ACCOUNTS: Final = 30_000
"""More than the runs use."""
DISK_BYTES_PER_RECORD: Final = 2_400
"""On each node, with room for snapshots."""
WAIT_S: Final = 3_600
CATCH_UP_CLIENTS: Final = 4

say = partial(print, flush=True)


@dataclass
class Vault:
    """A filled vault that runs."""

    cluster: ProcessCluster
    records: int
    accounts: Accounts


async def start(stack: AsyncExitStack, folder: Path, records: int) -> Vault:
    """Start the vault of this size in the folder; fill it first if it is new."""
    root, accounts = folder / str(records), Accounts(min(records, MAX_ACCOUNTS), "scale-")
    if (root / "filled").exists():
        file = cluster_file.load(root / "cluster" / "cluster.json")
        cluster = await reopen(root, file, wan=None, witness=False, say=say)
        stack.push_async_callback(cluster.stop)
    else:
        if root.exists():
            raise BenchError(f"{root} is no completely filled vault: use another folder")
        needed = records * SEATS * DISK_BYTES_PER_RECORD
        if shutil.disk_usage(folder).free < needed:
            raise BenchError(f"{folder} needs {needed / 1e9:.1f} GB free: use fewer records")
        say(f"filling {records:,} records; {accounts.count:,} of them can log in")
        cluster = await ProcessCluster.create(root, wan="none")
        stack.push_async_callback(cluster.stop)
        began = time.process_time()
        fill(cluster, accounts, records)
        (root / "filled").touch()
        say(f"fill: {time.process_time() - began:.1f} CPU-seconds")
    files = cluster.nodes[1].data_dir.rglob(DATA_FILE)
    say(f"disk: {sum(each.stat().st_size for each in files) / records:,.0f} bytes a record")
    for number in cluster.nodes:
        await cluster.spawn(number)
    await cluster.until_ready(cluster.nodes, WAIT_S)
    return Vault(cluster, records, accounts)


def memory_mib(vault: Vault) -> float:
    """The memory of node 1, without the cached pages of its store."""
    status = Path(f"/proc/{vault.cluster.connection()['nodes'][0]['pid']}/status").read_text()
    return int(status.partition("RssAnon:")[2].split()[0]) / 1024


async def compare(small: Vault, large: Vault, load: Load, runs: int) -> None:
    """Load the vaults in turn, while the other one is idle."""
    more = (memory_mib(large) - memory_mib(small)) * 1e6 / (large.records - small.records)
    say(f"memory: {memory_mib(large):.0f} MiB a node, {more:+.1f} MiB a million records")
    rates: dict[int, list[float]] = {small.records: [], large.records: []}
    for vault in (small, large) * runs:
        file = vault.cluster.connection_file
        run = await asyncio.to_thread(measure_logins, file, load, vault.accounts)
        rates[vault.records].append(run.logins_per_second)
        say(
            f"  {vault.records:,} records: {run.logins_per_second:g} logins/s, "
            f"{run.node_cpu_ms_per_login} ms of node CPU each, {sum(run.failures.values())} failed"
        )
    before, after = map(statistics.median, rates.values())
    change = f"{after / before - 1:+.1%}" if before else "no baseline"
    say(f"logins/s: {after:g} against {before:g}, {change} (goal: -5% at most)")


async def restart(cluster: ProcessCluster) -> None:
    """Restart one node."""
    await cluster.terminate(1)
    began = time.monotonic()
    await cluster.spawn(1)
    await cluster.until_ready([1], WAIT_S)
    say(f"restart to ready: {time.monotonic() - began:.1f} s (goal: under 10 s)")


async def catch_up(vault: Vault) -> None:
    """Replace the node of the last seat while clients log in at the others."""
    cluster, turns = vault.cluster, itertools.count()
    if not cluster.words:
        say("catch-up: needs a new folder, because the custodians' words are not stored")
        return
    phones = Phones(cluster.connection_file)
    new = await replacement.replace(cluster, SEATS, wait_s=None)
    began, logins, failed = time.monotonic(), 0, 0

    async def join() -> float:
        await replacement.until_voter(cluster, SEATS, WAIT_S)
        await cluster.until_ready([new], WAIT_S)
        return time.monotonic() - began

    async def log_in() -> None:
        turn = next(turns)
        phone = phones.new(vault.accounts.of_client(0, 1, turn))
        await phone.log_in(phones.url(turn % (SEATS - 1)))

    joining = asyncio.create_task(join())
    async with phones.session:
        while not joining.done():
            tally = await repeat([log_in] * CATCH_UP_CLIENTS, 1)
            logins, failed = logins + tally.completed, failed + tally.failures.total()
    seconds = await joining
    say(
        f"catch-up: {vault.records / seconds:,.0f} records/s (goal: at least 50,000); "
        f"{seconds:.1f} s, with {logins:,} logins and {failed:,} failures"
    )


async def measure(options: argparse.Namespace) -> None:
    """Print each figure as soon as it is known."""
    async with AsyncExitStack() as stack:
        folder = Path(options.keep or stack.enter_context(tempfile.TemporaryDirectory()))
        await asyncio.to_thread(folder.mkdir, parents=True, exist_ok=True)
        large = await start(stack, folder, options.records)
        if options.runs:
            async with AsyncExitStack() as baseline:
                small = await start(baseline, folder, options.baseline)
                await compare(small, large, Load(seconds=options.seconds), options.runs)
        await restart(large.cluster)
        await catch_up(large)


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, required=True, help="size of the large vault")
    parser.add_argument("--baseline", type=int, default=BASELINE, help="size of the small vault")
    parser.add_argument("--runs", type=int, default=3, help="on each vault; 0 skips the comparison")
    parser.add_argument("--seconds", type=float, default=Load.seconds, help="length of a run")
    parser.add_argument("--keep", type=os.path.abspath, help="folder to keep and reuse vaults in")
    options = parser.parse_args()
    if not Load.clients <= options.baseline < options.records:
        parser.error(f"--baseline must be at least {Load.clients} and less than --records")
    if options.runs < 0 or options.seconds <= 0:
        parser.error("--runs must be 0 or more, and --seconds more than 0")
    try:
        asyncio.run(measure(options))
    except (BenchError, ClusterError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    main()
