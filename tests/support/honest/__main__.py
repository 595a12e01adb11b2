"""Runs a range of seeds, or prints the trace of one: `python -m tests.support.honest 0..999`."""

import sys

from tests.support.honest.search import Run
from tests.support.seeded_runs.command import main

if __name__ == "__main__":
    sys.exit(main(__package__, Run, sum))
