"""The benchmark's limit on the nodes' CPU time."""

import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from chaos.bench.cpu import process_cpu_s
from tests.support.abilities import skip_unless_mounting_is_allowed
from tests.support.waiting import wait_until
from tools.bench import cpu_quota

pytestmark = pytest.mark.slow

CORES = 0.1
PROGRAM = """
import threading, time
sleeper = threading.Thread(target=time.sleep, args=[600])
sleeper.start()
print(sleeper.native_id, flush=True)
while True: pass
"""


@pytest.fixture
def busy():
    """A process that computes, and the id of its thread that sleeps."""
    with subprocess.Popen([sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE) as process:
        yield process.pid, int(process.stdout.readline())
        process.kill()


def cores_of(pid):
    began, before = time.monotonic(), process_cpu_s(pid)
    wait_until(lambda: process_cpu_s(pid) > before + 0.2)
    return (process_cpu_s(pid) - before) / (time.monotonic() - began)


def wake_ups(pid, thread):
    status = Path(f"/proc/{pid}/task/{thread}/status").read_text()
    return int(re.search(r"(?m)^voluntary_ctxt_switches:\s+(\d+)", status)[1])


def test_a_cgroup_is_used_where_possible_and_wakes_no_thread_and_is_removed(busy, capsys):
    skip_unless_mounting_is_allowed()  # who may do that may make cgroups
    own = cpu_quota._own_cgroup()
    pid, sleeper = busy
    cgroups = Path(f"/proc/{pid}/cgroup").read_text()
    with cpu_quota.limited([pid], CORES):
        if "signals pause the nodes" in capsys.readouterr().err:
            # Only in version 2 can a cgroup with processes give no quota to a child.
            assert not (own / "cpu.cfs_quota_us").exists()
            assert Path(f"/proc/{pid}/cgroup").read_text() == cgroups
            return
        (name,) = re.findall(r"quorumvault-bench-\w+", Path(f"/proc/{pid}/cgroup").read_text())
        before = wake_ups(pid, sleeper)
        assert cores_of(pid) < 1.3 * CORES
        assert wake_ups(pid, sleeper) - before < 5
    assert Path(f"/proc/{pid}/cgroup").read_text() == cgroups
    assert not (own / name).exists()


def test_without_cgroups_signals_hold_the_limit_and_the_user_is_told(
    busy, tmp_path, monkeypatch, capsys
):
    monkeypatch.setattr(cpu_quota, "CGROUPS", tmp_path)
    with cpu_quota.limited([busy[0]], CORES):
        assert cores_of(busy[0]) < 2 * CORES
    assert "signals pause the nodes" in capsys.readouterr().err
    cores_of(busy[0])  # it runs on


def test_no_process_leaves_the_limits_of_the_callers_cgroup(tmp_path, monkeypatch, capsys):
    own, tried = tmp_path / "own", []
    own.mkdir()
    for each in (tmp_path, own):
        (each / "cgroup.procs").touch()

    def refuse(**options):
        tried.append(options["dir"])
        raise PermissionError

    monkeypatch.setattr(cpu_quota, "_own_cgroup", lambda: own)
    monkeypatch.setattr(cpu_quota.tempfile, "mkdtemp", refuse)
    with cpu_quota.limited([], CORES):
        assert tried == [own]
    assert "signals pause the nodes" in capsys.readouterr().err
