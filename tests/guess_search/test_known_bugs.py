"""The searches find the bug bank's bugs in the state machine, the ledger and the snapshots."""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest

from tools import bugbank
from tools.guess_search.product import AGREEMENT

FOUND_BY = {
    "05-count-lost-in-snapshot": None,  # it is in the reading of the file
    "06-retry-charged-twice": "honest-log",
    "08-lock-only-in-memory": "honest-log",
    "15-deduplication-lost-in-snapshot": None,  # it is in the reading of the file
    "16-proof-resets-another-registration": "honest-log",
    "17-expire-erases-a-proven-record": "honest-log",
    "20-registration-retry-resets": "honest-log",
    "21-old-registration-activated-again": "honest-log",
    "23-ledger-replaced-by-snapshot": "forged-log",
    "24-proof-without-era": "honest-log",
    "26-late-delete-obeyed": "honest-log",
    "33-grace-of-another-era-counts": None,  # it is in the clock of the grace period
    "37-list-not-filled": "honest-log",
    "38-era-not-lifted": "honest-log",
    "39-pending-kept": "honest-log",
    "43-proof-unblocks-stolen-token": None,  # it is in the sign-ins
    "54-second-ending-keeps-old-place": None,  # it is in the lists of locks and deletions
    "66-undo-gives-guesses-back": "honest-log",
}
"""A search finds a bug when the patched product differs from the model."""
SEARCHED_FILES = re.compile(r"(?m)^\+\+\+ b/cluster/(state_machine/|snapshots/contents)")
BUGS = [bug for bug in bugbank.bugs() if SEARCHED_FILES.search(bug.path.read_text())]


def test_the_table_lists_every_bug_in_these_files():
    assert list(FOUND_BY) == [bug.name for bug in BUGS]


@pytest.mark.search
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_a_search_finds_the_bug_if_the_table_says_so(bug, tmp_path):
    bugbank.copy_tree(tmp_path)
    assert not bugbank.apply(bug, tmp_path)
    finder = FOUND_BY[bug.name]
    parts = [finder] if finder else ["honest-log", "forged-log", "five-seats"]
    done = subprocess.run(
        [sys.executable, "-m", "tools.guess_search", *parts],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    is_found = AGREEMENT in done.stdout
    assert (is_found, done.returncode, done.stderr) == (bool(finder), bool(finder), ""), done.stdout
