"""Time, memory and disk space of a large move: `pytest -s tests/trials/move_trial.py`."""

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
PREPARE = """
import pathlib, sys
from node.startup.start import claim_node, prepare_node
claimed = claim_node(pathlib.Path(sys.argv[1]))
with claimed.closing:
    prepare_node(claimed, print)
"""


@pytest.mark.timeout(1800)
def test_a_large_move_needs_little_memory(tmp_path, monkeypatch):
    node = StoppedNode(tmp_path)
    monkeypatch.setenv("SOFTHSM2_CONF", str(node.folder / "softhsm2.conf"))
    node.refill(shards=16, accounts=ACCOUNTS)
    for workers in (4, 1):
        node.configure(workers)
        before, peak_mib = sum(os.times()[2:4]), 0
        with subprocess.Popen([sys.executable, "-c", PREPARE, node.config]) as move:
            while move.poll() is None:
                status = Path(f"/proc/{move.pid}/status").read_text()
                if found := re.search(r"RssAnon:\s*(\d+)", status):
                    peak_mib = max(peak_mib, int(found[1]) >> 10)
                time.sleep(0.05)
        cpu_s = sum(os.times()[2:4]) - before
        disk_mib = sum(file.stat().st_size for file in data_files(node.data)) >> 20
        sys.stdout.write(f"{workers=} {cpu_s=:.1f} {peak_mib=} {disk_mib=}\n")
        assert move.returncode == 0
        assert peak_mib < 200
