"""Five nodes behind a router with real packets, which shows what a TCP proxy cannot.

With `-s`, each test prints its failed calls, lost guesses and longest wait.
"""

import json
import subprocess
import sys

import pytest

from tests.support import ROOT
from tests.support.abilities import needs_root

pytestmark = [pytest.mark.search, needs_root, pytest.mark.timeout(1800)]


def run(network, folder):
    command = ["unshare", "--net", sys.executable, "-m", "tests.support.system.real_packets"]
    row = json.loads(subprocess.check_output([*command, network, folder], cwd=ROOT))
    sys.stdout.write(f"\n{network}: {row}\n")
    assert row["calls"] > 0
    assert (row["failed"], row["lost_guesses"]) == (0, 0)
    return row


@pytest.mark.parametrize("network", ["lossy", "small_mtu"])
def test_every_call_succeeds(network, tmp_path):
    run(network, tmp_path)


@pytest.mark.parametrize(("network", "snapshots"), [("thin_log", 0), ("thin_snapshot", 1)])
def test_a_node_catches_up_over_a_thin_link(network, snapshots, tmp_path):
    row = run(network, tmp_path)
    assert row["caught_up_s"] is not None
    assert (row["snapshots_cut"], row["snapshots"]) == (0, snapshots)
