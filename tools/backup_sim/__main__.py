"""Plays nights of backups with ordinary mishaps, and checks that every file comes back.

python -m tools.backup_sim --seeds 1..20 --nights 100
python -m tools.backup_sim --seeds 1..200 --nights 30 --several-storages
python -m tools.backup_sim --seeds 1..200 --nights 6 --vault-troubles

With several storages, `storages/promises.py` states which backups must still open. With vault
troubles, a backup must open if its command exited with 0 and gave no warning, and the messages'
remedies must always lead to a working password or digits.
"""

from __future__ import annotations

import argparse
import logging
import multiprocessing
import sys
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial

from tools.backup_sim.play import Plan, Result, play, reduce, shorten


def main() -> int:
    """The exit code: 1 if a file was lost, or if no backup or no chunk was ever removed."""
    parser = argparse.ArgumentParser(prog="python -m tools.backup_sim", description=__doc__)
    parser.add_argument("--seeds", type=_seeds, default="1..20", help="A..B or A")
    parser.add_argument("--nights", type=int, default=100)
    parser.add_argument("--jobs", type=int, default=1, help="parallel processes")
    parser.add_argument(
        "--reduce", action="store_true", help="leave out the mishaps that a loss does not need"
    )
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument(
        "--several-storages",
        dest="kind",
        action="store_const",
        const="several-storages",
        help="play households with a provider, two folders and two disks, of which one is away",
    )
    kinds.add_argument(
        "--vault-troubles",
        dest="kind",
        action="store_const",
        const="vault-troubles",
        help="play outages, expired tokens, replaced keys and new account ids",
    )
    parser.set_defaults(kind="one-storage")
    given = parser.parse_args()
    results = []
    # Python 3.14 no longer forks by default, and other processes would not find this module.
    with ProcessPoolExecutor(given.jobs, multiprocessing.get_context("fork")) as pool:
        plans = (Plan(seed, given.nights, kind=given.kind) for seed in given.seeds)
        for result, text in pool.map(partial(_run, reduced=given.reduce), plans):
            results.append(result)
            sys.stdout.write(text)
            sys.stdout.flush()
    backups = sum(result.backups_removed for result in results)
    chunks = sum(result.chunks_removed for result in results)
    lost = sum(bool(result.lost) for result in results)
    commands = sum((result.commands for result in results), Counter[str]())
    sys.stdout.writelines(f"{count:7} {name}\n" for name, count in sorted(commands.items()))
    sys.stdout.write(
        f"{len(results)} seeds, {lost} with a loss; {backups} backups and {chunks} chunks expired\n"
    )
    is_idle = not (backups and chunks) and given.kind != "vault-troubles"  # that is about keys
    if is_idle:
        sys.stdout.write("nothing expired, so this tested little: play more nights\n")
    return 1 if lost or is_idle else 0


def _seeds(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def _run(plan: Plan, *, reduced: bool) -> tuple[Result, str]:
    """Play a seed; returns the result and what to print."""
    logging.disable(logging.WARNING)  # the client warns of each mishap
    began, seed = time.process_time(), plan.seed
    result = play(plan)
    took = f"{time.process_time() - began:.1f} s of CPU"
    if not result.lost:
        return result, f"seed {seed}: every file came back ({took})\n"
    shown = shorten(result)
    if reduced:
        shown = reduce(shown)
    lines = "".join(f"  {line}\n" for line in shown.log)
    return result, f"seed {seed}: LOST in {shown.lost} ({took})\n{lines}"


if __name__ == "__main__":
    sys.exit(main())
