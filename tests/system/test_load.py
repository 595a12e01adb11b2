"""A load keeps its last faults until calls have met them, and says what it has shown."""

from __future__ import annotations

import contextlib
import re
import threading
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest

from chaos.notation import read_schedule
from quorumvault import Vault, VaultError
from quorumvault.testing import DemoError, LocalVault, RuleBroken
from tests.support.system.known_bug import LEADER_FORGETS, command_with_bug
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system


@pytest.fixture(scope="class")
def demo():
    with LocalVault(shards=1, grace_s=121) as made:
        yield made


class TestReport:
    @pytest.fixture
    def vault(self, demo):
        yield demo
        demo.reset()

    def test_a_fault_at_the_end_of_the_block_lasts_and_is_met(self, vault, capsys):
        with warnings.catch_warnings(action="error"), vault.load() as load:
            vault.inject("link-slow", 2, ms=1)
            vault.inject("link-slow", 2, ms=0)
            vault.partition([1])
            with pytest.raises(DemoError, match="only after its block"):
                _ = load.report
        report = load.report
        short, partition = report.faults
        assert (short.fault, partition.fault) == ("link-slow 2 ms=1", "partition 1 2,3,4,5")
        assert short.began_s < partition.began_s
        assert partition.lasted_s >= 5
        assert partition.calls > 0
        assert report.calls == sum(report.results.values()) > report.results["ok"] > 0
        assert 0 < report.longest_gap_s < 60
        assert report.violations == ()
        assert report.text.splitlines()[0].endswith("but some checks did not run")
        seed = re.search(r"seed (\d+)", report.text)[1]
        with Vault.from_connection(
            vault.connection_file, f"load-{seed}-phone-1", state_file=None
        ) as phone:
            assert phone.status().state == "none"
        assert vault.seat(2) == 2
        with pytest.raises(DemoError, match="there is no node 6"):
            vault.seat(6)
        assert [each.partition(" did not")[0] for each in report.skipped_checks] == [
            "The check that an account is locked after its last guess (I3)"
        ]
        *_, began, healed = read_schedule("\n".join(vault.played), "the faults")
        assert healed.at_ms - began.at_ms > 4_900
        assert len(report.unmet) == (short.calls == 0)
        assert capsys.readouterr().err.splitlines() == list(report.unmet)

    @pytest.mark.gate
    def test_a_load_without_a_fault_passes_and_holds_nothing(self, vault):
        with vault.load() as load:
            pass
        assert (load.report.faults, load.report.held_s) == ((), 0)

    @pytest.mark.gate
    def test_a_fault_that_no_call_has_met_is_named_and_is_no_failure(self, vault, capsys):
        with warnings.catch_warnings(action="error"), vault.load() as load:
            vault.inject("slow-wire", low_ms=400, high_ms=400)  # No call is shorter than this.
            vault.inject("link-slow", 2, ms=1)
            vault.inject("link-slow", 2, ms=0)
            vault.heal()
        assert [each.calls for each in load.report.faults if each.fault == "link-slow 2 ms=1"] == [
            0
        ]
        assert "No call of the load met the fault 'link-slow 2 ms=1'" in capsys.readouterr().err
        assert load.report.held_s == 0

    @pytest.mark.gate
    def test_the_longest_gap_covers_an_outage_and_an_earlier_fault_is_listed(self, vault):
        vault.pause(1)
        with vault.load() as load:
            vault.pause(2, 3)
        assert [(x.fault, x.began_s > 0) for x in sorted(load.report.faults, key=repr)] == [
            ("pause 1", False),
            ("pause 2", True),
            ("pause 3", True),
        ]
        assert load.report.longest_gap_s > 4.5


OUTAGE_S = 25
LOGINS_FAIL = (
    "hsm-gone 1 2 3",
    "hsm-slow 1 2 3 ms=60000",
    "disk-slow 1 2 3 ms=60000",
    "disk-fails 1 2 3",
    "kill 1 2 3",
    "pause 1 2 3",
    "partition 1,2 3,4 5",
    "slow-wire low_ms=30000 high_ms=30000",
    "drain 1 2 3 4 5",
    "clock-jump 1 2 3 4 5 ms=1800000",
)


@pytest.mark.search
@pytest.mark.parametrize("fault", LOGINS_FAIL)
def test_the_longest_gap_is_what_an_outside_client_measures(fault):
    """The client is the SDK. Each login has a new phone, which has no pause left to wait for."""
    logins, is_over = [], threading.Event()

    def log_in():
        while not is_over.wait(0.3):
            with contextlib.suppress(VaultError):
                vault.client("alice", hazmat_identity_ksf=True, timeout_s=2).recover("right")
                logins.append(time.monotonic())

    with LocalVault(shards=1, limit=100, faults=fault.split()[:1]) as vault:
        vault.client("alice", hazmat_identity_ksf=True).register("right")
        with vault.load() as load, ThreadPoolExecutor() as pool:
            client = pool.submit(log_in)
            try:
                wait_until(lambda: logins, "a login succeeds")
                vault.inject(fault)
                is_over.wait(OUTAGE_S)  # the length of the fault
                before = len(logins)
                vault.heal()
                wait_until(lambda: len(logins) > before, "a login succeeds again")
            finally:
                is_over.set()
    client.result()
    measured_s = max(later - earlier for earlier, later in pairwise(logins))
    print(f"{fault}: {load.report.longest_gap_s:.1f} s, outside {measured_s:.1f} s")  # noqa: T201
    assert measured_s > OUTAGE_S - 3
    assert load.report.longest_gap_s == pytest.approx(measured_s, abs=3), load.report.text


@pytest.mark.search
@pytest.mark.parametrize("_", range(5))
def test_a_block_that_ends_with_its_partition_finds_a_known_bug(_, tmp_path, monkeypatch):
    monkeypatch.setenv("QUORUMVAULT_COMMAND", str(command_with_bug(tmp_path, LEADER_FORGETS)))
    with LocalVault() as vault:
        leader = vault.leader("alice")
        with pytest.raises(RuleBroken, match=r"\bI[1-8]\b"), vault.load() as load:
            vault.partition([leader])
    assert load.report.violations
