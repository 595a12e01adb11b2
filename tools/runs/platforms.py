"""`make platforms`: runs the tests of other platforms and of older releases."""

import sys

from tools.runs.gate import named_parts, run_here
from tools.runs.parts import PLATFORMS

if __name__ == "__main__":
    # The parts run one at a time, because most of them compile in the same folder.
    sys.exit(
        run_here(named_parts(PLATFORMS, "make platforms") or PLATFORMS, "dist/platform-logs", 1)
    )
