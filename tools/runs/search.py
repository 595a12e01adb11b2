"""`make search`: looks for new bugs for a limited time.

All parts together take many hours, so each run takes them in a new random order. They run one at a
time, because some of them measure the speed of real nodes.
"""

from __future__ import annotations

import argparse
import random
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

from tools import ROOT
from tools.runs.gate import INTERRUPTED
from tools.runs.parts import PYTEST, PYTHON, Part
from tools.runs.results import not_passed, table
from tools.runs.runner import Runner, say

SIMULATIONS, SEEDS_IN_A_SIMULATION = 10, 20


def marked_functions() -> list[str]:
    """The test functions that have a case with the mark `search`."""
    argv = [
        PYTHON,
        "-m",
        "pytest",
        "--collect-only",
        "-q",
        "-m",
        "search",
        "tests",
        "clients/tests",
    ]
    listed = subprocess.run(argv, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if listed.returncode:
        sys.exit(f"{listed.stdout}\npytest could not collect the tests: read the lines above.")
    return sorted(set(re.findall(r"(?m)^[\w/]+\.py::[\w:]+", listed.stdout)))


def all_parts(seed: int) -> Iterator[Part]:
    pytest = (f"QUORUMVAULT_TEST_SEED={seed}", *PYTEST, "--exitfirst", f"--hypothesis-seed={seed}")
    for function in marked_functions():
        yield Part(function, (*pytest, "-m", "search", function))
    for file in sorted(ROOT.glob("tests/fuzz/test_*.py")):
        command = (*pytest, "--timeout=3600", f"tests/fuzz/{file.name}")
        yield Part(f"fuzz {file.stem}", ("QUORUMVAULT_FUZZ_EXAMPLES=3000", *command))
    yield Part("fuzz rust", ("make", "fuzz-rust"))
    for number in range(SIMULATIONS):
        first = seed + number * SEEDS_IN_A_SIMULATION
        seeds = f"{first}..{first + SEEDS_IN_A_SIMULATION - 1}"
        yield Part(
            f"simulation {seeds}", (".venv/bin/quorumvault", "chaos", "sim", "--seeds", seeds)
        )
    yield Part("life with its chosen seeds", (*PYTEST, "tests/trials/life_trial.py"))
    patches = sorted(ROOT.glob("tools/bugs/*.patch"))
    # The bank's first row is the control, in which all checks must pass without a patch.
    yield Part("bug bank's control", ("make", "bug-bank", f"ARGS=--part 1 {len(patches) + 1}"))
    for patch in patches:
        yield Part(f"bug {patch.stem}", ("make", "bug-bank", f"ARGS={patch.stem}"))
    for path in tomllib.loads((ROOT / "tools/mutation/plan.toml").read_text()):
        yield Part(f"mutation {path}", ("make", "mutation", f"ARGS={Path(path).stem}"))
    yield Part("soak of the SDK", ("make", "soak-sdk", "MINUTES=10"))
    yield Part("five HSM modules", (PYTHON, "tests/trials/mixed_vault_trial.py"))
    incidents = ("QUORUMVAULT_ALERT_FACTOR=1", *pytest, "tests/deploy/test_incidents.py")
    yield Part("incidents with the real delays", incidents)


def main() -> int:
    parser = argparse.ArgumentParser(usage='make search [MINUTES=60] [ARGS="OPTION ..."]')
    parser.add_argument("--minutes", type=float, required=True, help="the time limit")
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="repeat a run")
    parser.add_argument("--only", default="", help="run the parts whose names contain this text")
    options = parser.parse_args()
    if not options.minutes > 0:
        parser.error("MINUTES must be a number above 0")
    runner = Runner(ROOT, ROOT / f"dist/search/{options.seed}")
    parts = [part for part in all_parts(options.seed) if options.only in part.name]
    if not parts:
        parser.error(f"no part has {options.only!r} in its name")
    random.Random(options.seed).shuffle(parts)
    say(f"Searching for {options.minutes:g} minutes with --seed {options.seed}.")
    runner.run(parts, limit_s=60 * options.minutes)

    failed = not_passed(runner.results, runner.results)
    say(f"\n{table(runner.results, runner.results)}\n")
    say(f"{len(runner.results)} of {len(parts)} parts have ended, and {len(failed)} did not pass.")
    for part in parts:
        if part.name in failed:
            say(runner.advice(part))
    if not runner.results:
        say("The search has no result, because no part has ended. Give it more MINUTES.")
    return INTERRUPTED if runner.was_interrupted else int(bool(failed) or not runner.results)


if __name__ == "__main__":
    sys.exit(main())
