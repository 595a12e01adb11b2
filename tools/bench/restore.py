"""Measures what an operator waits for after a disaster, from the last backups to the first start.

Two nodes are backed up, with some logins in between, so that the restore has two backups to
compare. Then all nodes are destroyed, and one of them is restored and started.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from chaos.bench.cpu import process_cpu_s
from chaos.bench.load import BenchError, Phones
from chaos.local.cluster import ClusterError
from chaos.plain_session import RequestFailedError
from tools.bench.builds import Build, clean_up_when_terminated
from tools.bench.large_vault import WAIT_S, Vault, anonymous_mib, say, start
from tools.restore_drill import restore

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from chaos.local.cluster import ProcessCluster, ProcessNode

LOGINS_BETWEEN_BACKUPS: Final = 200
MEMORY_POLL_S: Final = 0.02


class Cost(NamedTuple):
    """What one command took. The memory leaves out the cached pages of the stores."""

    seconds: float
    cpu_s: float
    memory_mib: float


class SiteCosts(NamedTuple):
    """The costs of the two steps at a site."""

    restore: Cost
    first_start: Cost


async def lose_vault(vault: Vault, logins: int = LOGINS_BETWEEN_BACKUPS) -> dict[str, float]:
    """Make two backups, destroy the nodes, and prepare the restore; returns each step's seconds."""
    cluster, seconds = vault.cluster, {}
    older, newer, *_ = cluster.nodes
    await _back_up(cluster, older)
    await _log_in(vault, logins)
    began = time.monotonic()
    await _back_up(cluster, newer)
    seconds["backup"] = time.monotonic() - began
    await restore.destroy(cluster, *cluster.nodes)
    began = time.monotonic()
    plan = await restore.prepare(cluster, _storage(cluster))
    seconds["cluster restore"] = time.monotonic() - began
    backups = plan.chosen.backups
    if any(backups.second(shard) is None for shard in backups.cluster.shard_ids()):
        raise BenchError("the restore would not compare two backups")
    for name, each in seconds.items():
        say(f"{name}: {vault.records / each:,.0f} records/s in {each:.1f} s")
    await restore.provision(cluster, [older])
    return seconds


def _storage(cluster: ProcessCluster) -> Path:
    return cluster.root / "backups"


async def _back_up(cluster: ProcessCluster, node: int) -> None:
    options = ("--connection", cluster.connection_file, "--node", node, "--pace", 0)
    await restore.command("cluster", "backup", _storage(cluster), *options)


async def _log_in(vault: Vault, logins: int) -> None:
    phones, accounts = Phones(vault.cluster.connection_file), vault.accounts
    async with phones.session:
        for turn in range(min(logins, accounts.count)):
            try:
                await phones.new(accounts.of_client(0, 1, turn)).log_in(phones.url(turn))
            except RequestFailedError as error:
                raise BenchError(f"a login between the backups failed: {error}") from error


async def restore_and_start(vault: Vault, build: Build, workers: int, title: str = "") -> SiteCosts:
    """Restore and start the node that `lose_vault` has provisioned, and then undo both."""
    cluster = vault.cluster
    node = next(iter(cluster.nodes.values()))
    node.set_workers(workers)
    program = build.program
    environment = build.environment() | {"SOFTHSM2_CONF": node.environment["SOFTHSM2_CONF"]}
    load = [*program, "node", "restore", f"--config={node.config}", f"--from={_storage(cluster)}"]
    with _undone(node):
        loaded = await asyncio.to_thread(_run, load, environment)
        started = await _first_start(cluster, node, [*program, *node.arguments], environment)
    for name, cost in (("restore", loaded), ("first start", started)):
        say(
            f"{name}{title}: {vault.records / cost.seconds:,.0f} records/s in {cost.seconds:.1f} s,"
            f" {cost.cpu_s * 1e6 / vault.records:.1f} µs of CPU each, {cost.memory_mib:.0f} MiB"
        )
    return SiteCosts(loaded, started)


@contextlib.contextmanager
def _undone(node: ProcessNode) -> Iterator[None]:
    """Put the unused token back afterwards, because a node that has run cannot be loaded again."""
    unused = shutil.copytree(node.token_dir, node.folder / "unused-tokens")
    try:
        yield
    finally:
        shutil.rmtree(node.data_dir, ignore_errors=True)
        shutil.rmtree(node.token_dir)
        unused.rename(node.token_dir)


def _run(argv: Sequence[str], environment: Mapping[str, str]) -> Cost:
    """Run a command, while no other child of this process ends."""
    began, cpu_before, peak_mib = time.monotonic(), _children_cpu_s(), 0.0
    with (
        tempfile.TemporaryFile() as output,
        subprocess.Popen(argv, env=environment, stdout=output, stderr=output) as process,
    ):
        while process.poll() is None:
            peak_mib = max(peak_mib, anonymous_mib(process.pid))
            time.sleep(MEMORY_POLL_S)
        if process.returncode:
            output.seek(0)
            raise BenchError(f"node restore failed: {output.read().decode(errors='replace')}")
    return Cost(time.monotonic() - began, _children_cpu_s() - cpu_before, peak_mib)


def _children_cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


async def _first_start(
    cluster: ProcessCluster, node: ProcessNode, argv: Sequence[str], environment: Mapping[str, str]
) -> Cost:
    """Start the node until it listens. It has then checked its stores, and lacks only a quorum."""
    began = time.monotonic()
    with node.log.open("ab") as log:
        node.process = await asyncio.create_subprocess_exec(
            *argv,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        await cluster.until_listening(node.id, WAIT_S)
        seconds, pids = time.monotonic() - began, node.pids
        return Cost(seconds, sum(map(process_cpu_s, pids)), sum(map(anonymous_mib, pids)))
    finally:
        await node.end()


def _say_ratios(name: str, rounds: Sequence[tuple[Cost, Cost]]) -> None:
    """Print the median ratios of rounds, each of which has this build's cost and the other's."""
    seconds = statistics.median(own.seconds / other.seconds for own, other in rounds)
    cpu = statistics.median(own.cpu_s / other.cpu_s for own, other in rounds)
    memory = statistics.median(own.memory_mib / other.memory_mib for own, other in rounds)
    say(
        f"{name}, against the other build: {seconds:.2f} of the time, {cpu:.2f} of the CPU time,"
        f" {memory:.2f} of the memory"
    )


async def measure(options: argparse.Namespace) -> None:
    """Print each figure as soon as it is known."""
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        other = options.other and Build.of(options.other, folder / "other")
        vault = await start(stack, folder, options.records, options.logins)
        await lose_vault(vault, options.logins)
        for workers in options.workers:
            say(f"with workers = {workers}")
            rounds = []
            for _ in range(options.rounds):
                own = await restore_and_start(vault, Build(), workers)
                if other:
                    rounds.append((own, await restore_and_start(vault, other, workers, ", other")))
            if rounds:
                _say_ratios("restore", [(a.restore, b.restore) for a, b in rounds])
                _say_ratios("first start", [(a.first_start, b.first_start) for a, b in rounds])


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=200_000, help="size of the vault")
    parser.add_argument(
        "--logins", type=int, default=LOGINS_BETWEEN_BACKUPS, help="between the two backups"
    )
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 2], help="of the new node")
    parser.add_argument("--rounds", type=int, default=3, help="for each number of workers")
    parser.add_argument("--other", help="also restore with this checkout, in which setup has run")
    options = parser.parse_args()
    if not 0 < options.logins < options.records:
        parser.error("--logins must be at least 1 and less than --records")
    if min(options.rounds, *options.workers) < 1:
        parser.error("--rounds and --workers must be 1 or more")
    try:
        asyncio.run(measure(options))
    except (BenchError, ClusterError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    clean_up_when_terminated()
    main()
