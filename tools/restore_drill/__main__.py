"""Loses a vault of five processes twice, restores it, and switches the old nodes on again."""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
from pathlib import Path

from chaos.local.cluster import ClusterError
from cluster.membership.cluster_file import MAX_SHARDS
from quorumvault.errors import VaultError
from tools.restore_drill import slowdown
from tools.restore_drill.drill import running


async def _run(root: Path, options: argparse.Namespace) -> list[str]:
    async with running(
        root, accounts=options.accounts, shards=options.shards, clients=options.clients
    ) as drill:
        if options.slowdown is not None:
            await slowdown.measure(drill, options.slowdown)
            return drill.failures
        await drill.fill()
        await drill.lose_everything()
        await drill.lose_majority()
        await drill.switch_old_nodes_on()
    return drill.failures


def main() -> None:
    """Exit code 1 if a step fails or a figure is not the promised one."""
    parser = argparse.ArgumentParser(prog="python -m tools.restore_drill", description=__doc__)
    parser.add_argument("--accounts", type=int, default=200, help="default: 200")
    parser.add_argument("--shards", type=int, default=16, help="default: 16")
    parser.add_argument("--clients", type=int, default=8, help="of the load; default: 8")
    parser.add_argument("--root", type=Path, help="a new folder that keeps data and logs")
    parser.add_argument(
        "--slowdown",
        type=int,
        nargs="?",
        const=slowdown.SECONDS,
        metavar="SECONDS",
        help=f"only measure what a backup costs the clients; default: {slowdown.SECONDS} s",
    )
    options = parser.parse_args()
    if min(options.accounts, options.clients, options.shards) < 1 or options.shards > MAX_SHARDS:
        parser.error(f"give at least 1 account and 1 client, and 1 to {MAX_SHARDS} shards")
    if options.root is not None and options.root.exists():
        parser.error(f"--root {options.root} exists: name a new folder")
    with tempfile.TemporaryDirectory(prefix="restore-drill-") as scratch:
        try:
            failures = asyncio.run(_run(Path(options.root or scratch).absolute(), options))
        except* (ClusterError, VaultError, TimeoutError) as errors:
            failures = [str(errors.exceptions[0]) or "the next step did not end in time"]
    if failures:
        sys.exit(f"The drill failed: {'; '.join(failures)}")
    sys.stdout.write("The drill passed.\n")


if __name__ == "__main__":
    main()
