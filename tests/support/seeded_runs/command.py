"""The command line of a search: it runs a range of seeds, or prints the trace of one."""

from __future__ import annotations

import argparse
import logging
from collections import defaultdict
from collections.abc import Callable

from tests.support.sdk.rust_core import PythonCore, RustCore
from tests.support.seeded_runs.app import App

CLIENTS = {"python": PythonCore, "core": RustCore}


def seed_range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def search(kind: type[App], combine: Callable, client: str, seeds: range) -> bool:
    """Print the figures and the broken rules; returns whether all rules held."""
    figures: dict[str, dict[int, int]] = defaultdict(dict)
    broken: dict[str, list[int]] = defaultdict(list)
    lines = []
    for seed in seeds:
        try:
            run = kind(seed, CLIENTS[client]).play()
        except Exception as error:
            error.add_note(f"in seed {seed}")
            raise
        for name, figure in (+run.judge.figures).items():
            figures[name][seed] = figure
        for rule in run.judge.findings:
            broken[rule].append(seed)
        if len(seeds) == 1:
            lines += [*run.trace, *map(": ".join, run.judge.findings.items())]
    lines += [
        f"{name}: {combine(each.values())} (most in seed {max(each, key=each.get)})"
        for name, each in sorted(figures.items())
    ]
    lines += [f"BROKEN: {rule}, in {len(each)} runs: {each[:8]}" for rule, each in broken.items()]
    title = f"{client}, {combine.__name__} of {len(seeds)} seeds"
    print(title, *lines, sep="\n  ", flush=True)  # noqa: T201
    return not broken


def main(package: str, kind: type[App], combine: Callable) -> int:
    """Run the command. `combine` is `max` or `sum`, and combines the figures of all runs."""
    parser = argparse.ArgumentParser(prog=f"python -m {package}", description=__doc__)
    parser.add_argument(
        "seeds", type=seed_range, help="a seed such as 7, or a range such as 0..999"
    )
    parser.add_argument("--client", choices=CLIENTS, help="by default, both")
    options = parser.parse_args()
    logging.getLogger().addHandler(logging.NullHandler())
    clients = [options.client] if options.client else CLIENTS
    held = [search(kind, combine, each, options.seeds) for each in clients]
    return 0 if all(held) else 1
