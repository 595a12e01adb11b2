"""Measures a large vault: disk, memory, logins, a restart, a catch-up, a backup and a restore."""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import shutil
import statistics
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import aiohttp

from chaos.bench.cpu import CpuMeter, CpuUse
from chaos.bench.load import BenchError, Load, Phones, Tally
from chaos.bench.measure import measure_logins
from chaos.local.cluster import SEATS, ClusterError, ProcessCluster
from chaos.plain_session import RequestFailedError
from chaos.process import replacement
from quorumvault_admin.client import AdminClient
from tools.bench.builds import Build, clean_up_when_terminated
from tools.bench.large_vault import WAIT_S, Vault, anonymous_mib, say, start, store_bytes
from tools.bench.restore import lose_vault, restore_and_start

BASELINE: Final = 10_000
CATCH_UP_LOGINS_PER_S: Final = 10
PROGRESS_S: Final = 20
SECTOR_BYTES: Final = 512
SCALE: Final = 10
"""The time for a record is compared with that in a vault this many times smaller."""


def pid_of(cluster: ProcessCluster, number: int) -> int:
    """The process id of a node; raises BenchError if it has ended."""
    node = cluster.nodes[number]
    if node.process is None or not node.running:
        last = node.log.read_text(errors="replace").strip().rpartition("\n")[2]
        raise BenchError(f"node {number} has ended: {last}")
    return node.process.pid


def memory_mib(vault: Vault, node: int = 1) -> float:
    """The memory of a node, without the cached pages of its store."""
    return anonymous_mib(pid_of(vault.cluster, node))


def disk_use(cluster: ProcessCluster) -> tuple[int, int]:
    """The bytes read from the disk of the vault so far, and written to it; 0 if unknown."""
    device = cluster.connection_file.stat().st_dev
    try:
        counts = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
    except OSError:  # not a block device
        return 0, 0
    sectors = counts.split()
    return int(sectors[2]) * SECTOR_BYTES, int(sectors[6]) * SECTOR_BYTES


async def compare(small: Vault, large: Vault, load: Load, runs: int) -> None:
    """Load the vaults in turn, while the other one is idle."""
    more = (memory_mib(large) - memory_mib(small)) * 1e6 / (large.records - small.records)
    say(f"memory: {memory_mib(large):.0f} MiB a node, {more:+.1f} MiB a million records")
    rates: dict[int, list[float]] = {small.records: [], large.records: []}
    for vault in (small, large) * runs:
        file = vault.cluster.connection_file
        disk_before = disk_use(vault.cluster)
        run = await asyncio.to_thread(measure_logins, file, load, vault.accounts)
        rates[vault.records].append(run.logins_per_second)
        say(
            f"  {vault.records:,} records: {run.logins_per_second:g} logins/s, "
            f"{run.node_cpu_ms_per_login} ms of node CPU each, {sum(run.failures.values())} failed"
        )
        threads = (run.thread_cpu_ms_per_login or {}).items()
        say(f"    by thread: {', '.join(f'{kind} {ms}' for kind, ms in threads)}")
        read, written = (b - a for a, b in zip(disk_before, disk_use(vault.cluster), strict=True))
        say(f"    disk, with warm-up: {read / 1e6:,.0f} MB read, {written / 1e6:,.0f} written")
        for reason in run.invalid_because:
            say(f"    invalid: {reason}")
    changes = [after / before - 1 for before, after in zip(*rates.values(), strict=True) if before]
    if not changes:
        raise BenchError("no login succeeded in the small vault: see the lines above")
    say(
        f"logins/s: {statistics.median(changes):+.1%} in the median round, "
        f"{min(changes):+.1%} to {max(changes):+.1%} (goal: -5% at most)"
    )


async def restart(cluster: ProcessCluster) -> float:
    """Restart the node that is replaced next; another would take its shards back meanwhile."""
    node = max(cluster.nodes)
    await cluster.terminate(node)
    began = time.monotonic()
    await cluster.spawn(node)
    await cluster.until_ready([node], WAIT_S)
    seconds = time.monotonic() - began
    say(f"restart to ready: {seconds:.1f} s (goal: under 10 s)")
    return seconds


async def log_in_until(vault: Vault, end: asyncio.Future[float]) -> Tally:
    """Begin logins at the first four seats at a steady rate, however long they take."""
    phones, tally = Phones(vault.cluster.connection_file), Tally()

    async def log_in(turn: int) -> None:
        phone, began = phones.new(vault.accounts.of_client(0, 1, turn)), time.monotonic()
        try:
            await phone.log_in(phones.url(turn % (SEATS - 1)))
        except RequestFailedError as error:
            tally.failures[str(error)] += 1
        else:
            tally.latencies_s.append(time.monotonic() - began)

    async with phones.session, asyncio.TaskGroup() as logins:
        while not end.done():
            vault.accounts.login_number += 1
            logins.create_task(log_in(vault.accounts.login_number))
            await asyncio.wait([end], timeout=1 / CATCH_UP_LOGINS_PER_S)
    return tally


async def watch_until(vault: Vault, node: int, end: asyncio.Future[float]) -> float:
    """Show the progress of a new node; returns its highest memory use in MiB."""
    peak, report_at = 0.0, time.monotonic() + PROGRESS_S
    while not end.done():
        peak = max(peak, memory_mib(vault, node))
        await asyncio.wait([end], timeout=0.05)
        if time.monotonic() >= report_at:
            report_at += PROGRESS_S
            say(f"  the new store has {store_bytes(vault.cluster, node) / 1e6:,.0f} MB")
    return peak


def cpu_by_thread(cpu: CpuUse, records: int) -> str:
    """Microseconds a record."""
    threads = cpu.threads_s.items()
    return ", ".join(f"{kind} {sum(each) * 1e6 / records:.1f}" for kind, each in threads)


async def terms(cluster: ProcessCluster) -> dict[int, tuple[int, int]]:
    """The term and the leader of each shard, as the first node sees them."""
    client = AdminClient.from_connection(cluster.connection_file)
    status = (await asyncio.to_thread(client.answering))[min(cluster.nodes)]
    return {group.shard: (group.term, group.leader) for group in status.groups}


async def longest_batch_s(cluster: ProcessCluster, node: int) -> float:
    """The time of the node's slowest batch since its start, rounded up to a bucket."""
    async with aiohttp.request("GET", f"http://{cluster.nodes[node].entry.ops}/metrics") as answer:
        text = await answer.text()
    buckets = re.findall(r'disk_commit_seconds_bucket\{le="(.+?)"\} (\S+)', text)
    return next(float(bound) for bound, count in buckets if count == buckets[-1][1])


async def catch_up(vault: Vault) -> float:
    """Replace the node of the last seat; measure from its start until it votes and is ready."""
    cluster, records = vault.cluster, vault.records
    new = await replacement.replace(cluster, SEATS, wait_s=None)
    began, before = time.monotonic(), await terms(cluster)
    receiver = CpuMeter([pid_of(cluster, new)])
    senders = CpuMeter([pid_of(cluster, node) for node in cluster.nodes if node != new])

    async def join() -> float:
        await replacement.until_voter(cluster, SEATS, WAIT_S)
        await cluster.until_ready([new], WAIT_S)
        return time.monotonic() - began

    joined = asyncio.create_task(join())
    seconds, tally, peak_mib = await asyncio.gather(
        joined, log_in_until(vault, joined), watch_until(vault, new, joined)
    )
    say(f"catch-up: {records / seconds:,.0f} records/s in {seconds:.1f} s (goal: at least 40,000)")
    elections = sum(
        term - before[shard][0] - (leader == new)  # a transfer to the new node is no election
        for shard, (term, leader) in (await terms(cluster)).items()
    )
    say(
        f"longest batch: at most {await longest_batch_s(cluster, new):g} s on the new node, and "
        f"{elections} elections (goal: under 0.5 s, and none)"
    )
    times = tally.latencies_s or [0.0]
    say(
        f"  meanwhile {len(tally.latencies_s):,} logins, {tally.failures.total():,} failed; "
        f"median {statistics.median(times):.3f} s, longest {max(times):.3f} s"
    )
    for reason, count in tally.failures.most_common():
        say(f"    {count:,} times: {reason}")
    size = store_bytes(cluster, new) / records
    say(f"  new node: up to {peak_mib:.0f} MiB (goal: 600), {size:,.0f} bytes of disk a record")
    say(f"  CPU µs a record, its threads: {cpu_by_thread(receiver.read(), records)}")
    say(f"  CPU µs a record, other nodes: {cpu_by_thread(senders.read(), records)}")
    return seconds


async def operations(vault: Vault, *, keep: bool) -> dict[str, float]:
    """Time what grows with the vault; returns the seconds for a record."""
    seconds = {"start": await restart(vault.cluster)}
    if vault.cluster.words:
        seconds["catch-up"] = await catch_up(vault)
    else:
        say("catch-up: needs a new folder, because the custodians' words are not stored")
    if not keep:
        seconds |= await lose_vault(vault)
        site = await restore_and_start(vault, Build(), workers=1)
        seconds |= {"restore": site.restore.seconds, "first start": site.first_start.seconds}
    return {name: each / vault.records for name, each in seconds.items()}


async def measure(options: argparse.Namespace) -> None:
    """Print each figure as soon as it is known."""
    async with AsyncExitStack() as stack:
        folder = Path(options.keep or stack.enter_context(tempfile.TemporaryDirectory()))
        await asyncio.to_thread(folder.mkdir, parents=True, exist_ok=True)
        smaller, tenth = {}, options.records // SCALE
        if not options.keep and tenth > options.baseline:
            async with AsyncExitStack() as own:
                vault = await start(own, folder, tenth, options.baseline)
                smaller = await operations(vault, keep=False)
            await asyncio.to_thread(shutil.rmtree, vault.cluster.root)
        large = await start(stack, folder, options.records, options.baseline)
        if options.runs:
            async with AsyncExitStack() as baseline:
                small = await start(baseline, folder, options.baseline, options.baseline)
                await compare(small, large, Load(seconds=options.seconds), options.runs)
        larger = await operations(large, keep=bool(options.keep))
        if ratios := [f"{name} {larger[name] / each:.2f}" for name, each in smaller.items()]:
            say(f"time for a record: {', '.join(ratios)} times that with {tenth:,} (goal: 1.3)")


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, required=True, help="size of the large vault")
    parser.add_argument(
        "--baseline",
        type=int,
        default=BASELINE,
        help="size of the small vault, and accounts in use",
    )
    parser.add_argument("--runs", type=int, default=7, help="on each vault; 0 skips the comparison")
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
    clean_up_when_terminated()
    main()
