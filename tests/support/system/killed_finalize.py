"""Runs a node, and kills it at a chosen step while an upgrade is finalized.

    python killed_finalize.py STEP node run …

STEP is `written` (the new cluster file has its temporary name) or `renamed`.
"""

import os
import signal
import sys
from pathlib import Path

from quorumvault_cli.__main__ import run

STEP = sys.argv.pop(1)
replace = Path.replace


def reached(step: str, target: Path) -> None:
    if (step, Path(target).name) == (STEP, "cluster.json"):
        os.kill(os.getpid(), signal.SIGKILL)


def replacing(source, target):
    reached("written", target)
    replace(source, target)
    reached("renamed", target)


Path.replace = replacing
run()
