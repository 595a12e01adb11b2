"""`make platforms`: runs the tests of other platforms and of older releases."""

import sys

from tools import ROOT
from tools.runs.command_line import PartsParser, run_here
from tools.runs.parts import PLATFORMS

if __name__ == "__main__":
    _, chosen = PartsParser("make platforms", PLATFORMS).parse()
    # The parts run one at a time, because most of them compile in the same folder.
    sys.exit(run_here(chosen or PLATFORMS, ROOT / "dist/platform-logs", 1))
