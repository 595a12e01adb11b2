"""Runs a range of seeds, or prints the trace of one: `python -m tests.support.liars 0..999`."""

from __future__ import annotations

import argparse
import logging
import sys
from collections import defaultdict

from tests.support.liars.search import Run
from tests.support.sdk.python_flows import PythonFlows
from tests.support.sdk.rust_core import RustCore

CLIENTS = {"python": PythonFlows, "core": RustCore}


def seed_range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def search(client: str, seeds: range) -> bool:
    """Print the highest figures and the broken rules; returns whether all rules held."""
    highest: dict[str, tuple[int, int]] = {}
    broken: dict[str, list[int]] = defaultdict(list)
    lines = []
    for seed in seeds:
        run = Run(seed, CLIENTS[client]).play()
        for rule, figure in run.judge.figures.items():
            if figure > highest.get(rule, (0, 0))[0]:
                highest[rule] = figure, seed
        for rule in run.judge.findings:
            broken[rule].append(seed)
        if len(seeds) == 1:
            lines += [*run.trace, *map(": ".join, run.judge.findings.items())]
    lines += [
        f"most {rule}: {most} (seed {seed})" for rule, (most, seed) in sorted(highest.items())
    ]
    lines += [f"BROKEN: {rule}, in {len(each)} runs: {each[:8]}" for rule, each in broken.items()]
    print(f"{client}, {len(seeds)} seeds", *lines, sep="\n  ", flush=True)  # noqa: T201
    return not broken


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.liars", description=__doc__)
    parser.add_argument(
        "seeds", type=seed_range, help="a seed such as 7, or a range such as 0..999"
    )
    parser.add_argument("--client", choices=CLIENTS, help="by default, both")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)
    held = [search(each, options.seeds) for each in CLIENTS if options.client in {None, each}]
    return 0 if all(held) else 1


if __name__ == "__main__":
    sys.exit(main())
