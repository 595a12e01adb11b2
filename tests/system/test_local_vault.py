"""A running demo takes faults from `chaos inject` and from `LocalVault`."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from chaos.driver import unsupported
from chaos.notation import KINDS, read_schedule
from chaos.process.disk import why_no_power_cut
from chaos.process.preparation import NEVER
from quorumvault import Unavailable, WrongPassword
from quorumvault.testing import DemoError, LocalVault
from tests.support import forked
from tests.support.abilities import needs_root
from tests.support.sdk.served_vault import skip_argon2
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

PASSWORD = "correct horse battery staple"
NOBODY = 65534


@pytest.fixture(autouse=True)
def _fast_passwords(monkeypatch):
    skip_argon2(monkeypatch)


def inject(file, *words):
    done = forked.run(["chaos", "inject", *words, "--connection", file])
    return done.returncode, done.stdout + done.stderr


def entries(vault):
    return {each["id"]: each for each in json.loads(vault.connection_file.read_text())["nodes"]}


def processes(folder):
    found = psutil.process_iter(["cmdline"])
    return [each for each in found if str(folder) in " ".join(each.info["cmdline"] or ())]


@pytest.fixture(scope="module")
def demo():
    with LocalVault(shards=2, workers=[2, 1, 1, 1, 1], limit=7) as made:
        yield made
    assert processes(made.connection_file.parent) == []
    assert not made.connection_file.parent.exists()


@pytest.fixture
def vault(demo):
    yield demo
    demo.reset()


def test_by_default_there_are_no_sign_in_limits_and_no_webhook(vault):
    vault.client("alice", token=vault.token("alice", auth_time=1)).register(PASSWORD)
    with pytest.raises(DemoError, match="pass webhook=URL"):
        _ = vault.webhook_secret


def test_a_fault_is_in_force_when_the_command_returns(vault):
    folder, file = Path(entries(vault)[1]["data_dir"]).parent, vault.connection_file
    assert inject(file, "pause", "1") == (0, "pause 1: SIGSTOP\n")
    assert [each.status() for each in processes(folder)] == ["stopped"] * 2
    assert inject(file, "kill", "1", "2")[0] == 0
    assert processes(folder) == []
    assert [each["pid"] for each in entries(vault).values()][:2] == [None, None]
    assert inject(file, "pause", "1")[0] == 1
    assert inject(file, "start", "1")[0] == 0
    assert entries(vault)[1]["pid"] in [each.pid for each in processes(folder)]
    assert inject(file, "heal") == (0, "heal: healthy: 2 more nodes may fail\n")


def test_a_test_can_cut_off_a_leader_and_ask_one_node(vault):
    key = vault.client("alice").register(PASSWORD).backup_key
    leader = vault.leader("alice")
    vault.partition([leader])
    assert (successor := vault.leader("alice")) != leader
    with pytest.raises(WrongPassword) as wrong:
        vault.client("alice").recover("a wrong guess")
    assert wrong.value.remaining == 6
    assert vault.client("alice", node=successor).recover(PASSWORD) == key
    vault.reset()
    assert vault.client("alice", node=leader).status().state == "none"


def test_one_fault_does_not_end_another(vault):
    first = psutil.Process(entries(vault)[1]["pid"])
    vault.pause(1)
    vault.inject("disk-copied", 1)
    assert first.status() == "stopped"
    vault.kill(2)
    with pytest.raises(DemoError, match="a replacement needs three other nodes"):
        vault.replace(3)
    assert entries(vault)[3]["pid"]
    assert "drained and ended" in vault.inject("stop", 1)


def test_healing_ends_a_fault_that_repeats(vault):
    with ThreadPoolExecutor(1) as pool:
        before = entries(vault)[3]["pid"]
        looping = pool.submit(vault.inject, "restart-loop", 3, times=1000, every_ms=500)
        wait_until(lambda: entries(vault)[3]["pid"] != before, "the loop has begun")
        vault.heal()
        assert "1000 times" not in looping.result()


def test_the_demo_adopts_a_node_that_was_killed_and_restarted_by_hand(vault):
    node = entries(vault)[1]
    os.kill(node["pid"], signal.SIGKILL)
    wait_until(lambda: entries(vault)[1]["pid"] is None, "the file shows that it is dead")
    with subprocess.Popen(node["restart"], stderr=subprocess.DEVNULL) as stray:
        try:
            wait_until(lambda: entries(vault)[1]["pid"] == stray.pid, "the file has its pid")
            vault.wait_until_healthy()
            vault.pause(1)
            folder = Path(node["data_dir"]).parent
            assert [each.status() for each in processes(folder)] == ["stopped"] * 2
            vault.kill(1)
            assert processes(folder) == []
        finally:
            stray.kill()


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("explode 1", "there is no fault 'explode'; choose one of kill,"),
        ("kill 1 9", "there is no node '9'; the nodes are 1, 2, 3, 4, 5"),
        ("unplug 1", "use the driver 'docker'"),
        ("disk-slow 1 ms=5", "start the demo with --faults disk-slow"),
    ],
)
def test_a_refused_fault_breaks_nothing(demo, words, said):
    before = entries(demo)
    code, text = inject(demo.connection_file, *words.split())
    assert code == 2
    assert said in text
    assert entries(demo) == before


def test_the_file_of_another_vault_reaches_no_demo(demo, tmp_path):
    ours, other = json.loads(demo.connection_file.read_text()), tmp_path / "other.json"
    for change, code, said in (
        ({"control": None}, 2, "no other vault takes faults"),
        ({"control": "/run/other.sock"}, 2, "no other vault takes faults"),
        ({"control": "@quorumvault-demo-ended"}, 3, "has ended"),
        ({"cluster_id": "00112233-4455-6677-8899-aabbccddeeff"}, 2, "of another vault"),
    ):
        other.write_text(json.dumps(ours | change))
        found, text = inject(other, "kill", "1")
        assert (found, said in text) == (code, True)
    assert entries(demo)[1]["pid"]


@needs_root
def test_another_user_is_refused_by_the_demo_itself(demo):
    file = json.loads(demo.connection_file.read_text())
    request = {"cluster_id": file["cluster_id"], "command": "inject", "words": ["kill", "1"]}
    with socket.socket(socket.AF_UNIX) as caller:
        os.seteuid(NOBODY)
        try:
            caller.connect(file["control"].replace("@", "\0"))
        finally:
            os.seteuid(0)
        caller.sendall(json.dumps(request).encode() + b"\n")
        assert json.loads(caller.recv(1000))["outcome"] == "denied"
    assert entries(demo)[1]["pid"]


@pytest.mark.gate
def test_a_load_can_follow_an_abandoned_one_and_outlasts_a_long_outage(vault):
    with pytest.raises(ZeroDivisionError), vault.load():
        raise ZeroDivisionError
    vault.pause(1)
    with vault.load():
        with pytest.raises(DemoError, match="one at a time"), vault.load():
            pass
        vault.pause(2, 3)
        for _ in range(3):  # Together these calls take longer than the load's users would wait.
            with pytest.raises(Unavailable):
                vault.client("alice").status()


def test_a_phone_takes_the_options_of_the_sdk(vault, tmp_path):
    vault.client("alice", state_file=tmp_path / "state").register(PASSWORD)
    assert (tmp_path / "state").exists()
    vault.pause(3)
    began = time.monotonic()
    with pytest.raises(Unavailable):
        vault.client("alice", node=3, timeout_s=0.5).recover(PASSWORD)
    assert time.monotonic() - began < 20  # The default is 30 s.


@pytest.mark.gate
def test_the_nodes_end_with_a_killed_demo_beside_a_package_named_chaos(tmp_path, monkeypatch):
    for name in ("chaos", "cluster", "hsm", "node"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").touch()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with LocalVault(shards=1) as killed:
        folder = killed.connection_file.parent
        psutil.Process(entries(killed)[1]["pid"]).parent().kill()
        wait_until(lambda: processes(folder) == [], "the nodes have ended")
    assert not folder.exists()


@pytest.mark.gate
def test_closing_spares_a_vault_that_the_program_keeps(tmp_path, monkeypatch):
    wrapper = tmp_path / "wrapper"
    wrapper.write_text(f'#!/bin/sh\nexec {sys.prefix}/bin/quorumvault "$@" --root {tmp_path}/kept')
    wrapper.chmod(0o755)
    monkeypatch.setenv("QUORUMVAULT_COMMAND", str(wrapper))
    LocalVault(shards=1).close()
    assert (tmp_path / "kept/cluster/cluster.json").exists()


def test_a_demo_that_cannot_start_says_why():
    with pytest.raises(DemoError, match="--faults partition: there is no simulated WAN"):
        LocalVault(wan="none", faults=["partition"])


def test_a_missing_program_is_named(monkeypatch):
    monkeypatch.setenv("QUORUMVAULT_COMMAND", "/nowhere/quorumvault")
    with pytest.raises(DemoError, match=r"'/nowhere/quorumvault'.* set QUORUMVAULT_COMMAND"):
        LocalVault()


def test_the_module_imports_neither_pytest_nor_the_server():
    script = "import sys, quorumvault.testing; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    foreign = ("pytest", "node", "cluster", "hsm", "chaos", "typer")
    assert set(foreign).isdisjoint(modules)


EVERY_FAULT = """
    kill 1; start 1; stop 2; restart-loop 3 times=2 every_ms=100; heal
    power-cut 1 2 3 4 5; heal; pause 1; resume 1
    cut 1 2; partition 1,2; flap 3 times=2 every_ms=100; reset-links 4; heal
    slow-wire low_ms=5 high_ms=20; link-slow 1 ms=50; lookup-slow 2 ms=100; hsm-slow 3 ms=50
    disk-slow 4 ms=20; disk-full 5; disk-freed 5; heal
    disk-fails 1; hsm-gone 2; hsm-back 2; heal
    disk-copied 3; kill 3; start 3; disk-restored 3; byte-flipped 4 where=0.3; heal
    clock-jump 1 ms=-7200000; clock-drift 2 rate=2; clock-strobe 3 ms=500 times=2 every_ms=50; heal
    transfer 5 shard=0; drain 1; undrain 1; replace 2
"""


@pytest.mark.gate
@pytest.mark.timeout(1800)
@pytest.mark.skipif(why_no_power_cut() is not None, reason=str(why_no_power_cut()))
def test_every_fault_of_the_process_driver_can_be_injected_under_load():
    steps = [step.split() for line in EVERY_FAULT.strip().splitlines() for step in line.split(";")]
    assert {name for name, *_ in steps} == KINDS.keys() - unsupported(NEVER)
    with LocalVault(shards=1, faults=["all"]) as vault:
        alice = vault.client("alice")
        key = alice.register(PASSWORD).backup_key
        with vault.load():
            for words in steps:
                vault.inject(" ".join(words))
        assert 2 not in vault.nodes
        assert alice.recover(PASSWORD) == key
    assert str(vault.connection_file.parent) not in Path("/proc/mounts").read_text()


USERS_TESTS = """
import pytest

pytest_plugins = ["quorumvault.testing"]
files = []

@pytest.fixture
def local_vault_options():
    return dict(shards=1, faults={faults})

def test_first(local_vault):
    files.append(local_vault.connection_file)
    local_vault.client("alice").register("correct horse battery staple")
    local_vault.kill(1, 2, 3)

def test_fails(local_vault):
    assert local_vault.connection_file == files[0]
    assert local_vault.client("alice", node=1).status().state == "none"
    local_vault.pause(4)
    local_vault.partition([1, 2])
    pytest.fail("on purpose")

def test_hangs(running_vault):
    assert running_vault.client("alice").status().state == "none"
    print("\\nhanging", running_vault.connection_file.parent, flush=True)
    input()
"""


@contextmanager
def users_pytest(tmp_path, *options, tests=USERS_TESTS):
    faults = [] if why_no_power_cut() else ["power-cut"]
    (tmp_path / "test_mine.py").write_text(tests.format(faults=faults))
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "TMPDIR": str(tmp_path)}
    with subprocess.Popen(
        [sys.executable, "-m", "pytest", "-s", "-Werror", "--strict-markers", *options],
        cwd=tmp_path,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        process_group=0,
    ) as process:
        yield process


@pytest.mark.gate
def test_tests_share_a_healed_vault_and_a_failed_one_shows_its_faults_and_logs(tmp_path):
    with users_pytest(tmp_path) as process:
        said = process.communicate("\n")[0]
    assert "1 failed, 2 passed" in said
    assert "Failed: on purpose" in said
    first, second, logs = said.partition("Faults of the local vault")[2].splitlines()[1:4]
    assert (first.split(" ", 1)[1], second.split(" ", 1)[1]) == ("pause 4", "partition 1,2")
    assert len(read_schedule(f"{first}\n{second}\n{logs}", "the section")) == 3
    assert all("ready" in each.read_text() for each in Path(logs.split()[-1]).iterdir())
    assert len(list(Path(logs.split()[-1]).iterdir())) == 5


@pytest.mark.gate
def test_nothing_remains_if_pytest_is_killed_with_its_process_group(tmp_path):
    with users_pytest(tmp_path, "-k", "hangs") as process:
        folder = Path(next(line for line in process.stdout if "hanging" in line).split()[1])
        name = json.loads((folder / "connection.json").read_text())["control"]
        os.killpg(process.pid, signal.SIGKILL)
    wait_until(lambda: not folder.exists(), "the demo has deleted its folder")
    assert processes(folder) == []
    assert str(folder) not in Path("/proc/mounts").read_text()
    assert name not in Path("/proc/net/unix").read_text()


TESTS_OF_AN_APP = """
import pytest

pytest_plugins = ["quorumvault.testing"]
PASSWORD = "correct horse battery staple"

@pytest.fixture(scope="session")
def session_vault_options():
    return dict(shards=1)

@pytest.fixture(scope="session")
def app(session_vault):
    phone = session_vault.client("app")
    return phone, phone.register(PASSWORD).backup_key

def test_fails(app, session_vault, running_vault):
    running_vault.client("alice").register(PASSWORD)
    session_vault.kill(1, 2, 3)
    pytest.fail("on purpose")

def test_goes_on(app, session_vault, running_vault):
    assert running_vault.connection_file == session_vault.connection_file
    assert running_vault.client("alice", node=1).status().state == "none"
    assert app[0].recover(PASSWORD) == app[1]

def test_would_break_another_vault(app, local_vault):
    pass

class TestWithAFixtureOfTheSameName:
    @pytest.fixture
    def session_vault(self):
        return "the project's own"

    def test_works_as_before(self, session_vault, local_vault):
        local_vault.kill(1)
"""


@pytest.mark.gate
def test_a_sessions_vault_outlives_a_failed_test_and_is_healed(tmp_path):
    with users_pytest(tmp_path, tests=TESTS_OF_AN_APP) as process:
        said = process.communicate()[0]
    assert "1 failed, 2 passed, 1 error" in said
    assert "kill 1 2 3" in said.partition("Faults of the session's vault")[2]
    assert "inject its faults through session_vault" in said


TESTS_AFTER_A_REPLACEMENT = """
import pytest
from quorumvault.testing import DemoError

pytest_plugins = ["quorumvault.testing"]
files = []

def test_a_replacement_fails_half_way(local_vault):
    files.append(local_vault.connection_file)
    (local_vault.connection_file.parent / "node-6").mkdir()
    with pytest.raises(DemoError):
        local_vault.replace(2)

def test_the_next_test_gets_a_new_vault(local_vault):
    assert local_vault.connection_file != files[0]
    assert local_vault.nodes == [1, 2, 3, 4, 5]
"""


@pytest.mark.gate
def test_a_replacement_that_failed_half_way_leaves_its_vault_to_nobody(tmp_path):
    with users_pytest(tmp_path, tests=TESTS_AFTER_A_REPLACEMENT) as process:
        assert " 2 passed in " in process.communicate()[0]
