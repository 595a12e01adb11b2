"""Time, memory and disk space of a large move and a compaction.

Run it with `pytest -s tests/trials/move_trial.py`. The variable ACCOUNTS sets the size.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cluster.storage.layout import data_files
from tests.support.node.stopped_node import StoppedNode

ACCOUNTS = int(os.environ.get("ACCOUNTS", "500000"))
MOVE = """
import pathlib, sys
from node.startup.start import claim_node, prepare_node
claimed = claim_node(pathlib.Path(sys.argv[1]))
with claimed.closing:
    prepare_node(claimed, print)
"""
COMPACT = """
import pathlib, sys
from node.startup.compaction import compact
from quorumvault_admin.restore.node import read_config
compact(*read_config(pathlib.Path(sys.argv[1])), print)
"""


def measure(node, name, program, workers):
    """Run the program, check its memory, and return its CPU time."""
    node.configure(workers)
    began, before, peak_mib = time.monotonic(), sum(os.times()[2:4]), 0
    with subprocess.Popen([sys.executable, "-c", program, node.config]) as process:
        while process.poll() is None:
            status = Path(f"/proc/{process.pid}/status").read_text()
            if found := re.search(r"RssAnon:\s*(\d+)", status):
                peak_mib = max(peak_mib, int(found[1]) >> 10)
            time.sleep(0.05)
    wall_s, cpu_s = time.monotonic() - began, sum(os.times()[2:4]) - before
    disk_mib = sum(file.stat().st_size for file in data_files(node.data)) >> 20
    sys.stdout.write(f"{name} {workers=} {wall_s=:.1f} {cpu_s=:.1f} {peak_mib=} {disk_mib=}\n")
    assert process.returncode == 0
    assert peak_mib < 200 + (64 * ACCOUNTS >> 20)  # All are locked, so a start lists each one.
    return cpu_s


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_a_move_needs_little_memory_and_a_compaction_at_most_twice_its_time(tmp_path, monkeypatch):
    node = StoppedNode(tmp_path)
    monkeypatch.setenv("SOFTHSM2_CONF", str(node.folder / "softhsm2.conf"))
    node.refill(shards=16, accounts=ACCOUNTS)
    compaction_s = measure(node, "compaction", COMPACT, 1)
    moves_s = [measure(node, "move", MOVE, workers) for workers in (4, 1)]
    assert compaction_s <= 2 * min(moves_s)
