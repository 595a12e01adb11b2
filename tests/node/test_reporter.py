"""Disk, event loop and certificates in the status report."""

from __future__ import annotations

import datetime as dt
from uuid import UUID

import pytest
from cryptography import x509

from cluster.limits import TICK_MS
from cluster.transport.certificates import create_authority, issue, node_uri
from node.monitoring.timings import BATCHES, LAG_S, Timings
from node.status.reporter import certificate_lines

VAULT = UUID(int=7)


class Clock:
    def __init__(self):
        self.now = 100.0

    def __call__(self):
        return self.now


def test_before_the_first_batch_there_is_no_p99():
    assert Timings().fsync_p99_ms() is None
    assert Timings().loop_lag_ms() == 0.0


@pytest.mark.parametrize(
    ("batches", "p99_ms"),
    [
        ([0.002], 2.0),
        ([0.001] * 99 + [0.5], 1.0),
        ([0.5] + [0.001] * 98 + [0.7], 500.0),
        ([0.001] * 980 + [0.03] * 20, 30.0),
    ],
)
def test_the_p99_of_batch_durations_is_reported(batches, p99_ms):
    timings = Timings()
    for seconds in batches:
        timings.batch(seconds)
    assert timings.fsync_p99_ms() == p99_ms


def test_only_the_last_thousand_batches_count():
    timings = Timings()
    for _ in range(BATCHES):
        timings.batch(9.0)
    for _ in range(BATCHES):
        timings.batch(0.004)
    assert timings.fsync_p99_ms() == 4.0


def test_the_longest_delay_is_reported_for_ten_seconds():
    clock = Clock()
    timings = Timings(clock)
    timings.tick_late(0.25)
    for _ in range(int(LAG_S * 1000 / TICK_MS)):
        timings.tick_late(0.001)
        assert timings.loop_lag_ms() == 250.0
        clock.now += TICK_MS / 1000
    clock.now = 110.1
    timings.tick_late(0.002)
    assert timings.loop_lag_ms() == 2.0
    clock.now += LAG_S + 1
    assert timings.loop_lag_ms() == 0.0


@pytest.fixture
def certificates():
    authority = create_authority("table")
    issued = issue(
        authority, uri=node_uri(VAULT, 3), hosts=["127.0.0.1"], days=30, server=True, client=True
    )
    own, root = map(x509.load_pem_x509_certificate, (issued.cert_pem, authority.cert_pem))
    return own, root


def test_the_status_has_subject_and_expiry_of_each_certificate(certificates):
    own, authority = certificates
    node_line, authority_line = certificate_lines(own, [authority], dt.datetime.now(dt.UTC))
    assert (node_line.name, authority_line.name) == ("node", "authority")
    assert node_line.days_left in (29, 30)
    assert authority_line.days_left > 3640
    assert node_line.subject
    end = own.not_valid_after_utc
    assert dt.datetime.fromisoformat(node_line.not_after) == end
    assert node_line.not_after.endswith("Z")
    hour = dt.timedelta(hours=1)
    for at, left in ((end - hour, 0), (end + hour, -1)):
        assert certificate_lines(own, [], at)[0].days_left == left
    assert certificate_lines(own, [], end)[0].days_left == 0


def test_the_wait_for_a_core_is_that_of_the_last_ten_seconds(tmp_path, monkeypatch):
    monkeypatch.setattr("node.monitoring.timings.SCHEDSTAT", file := tmp_path / "schedstat")
    clock, waited_ns = Clock(), 0
    timings = Timings(clock)
    timings.tick_late(0)  # without the file
    assert timings.cpu_wait() == 0
    for share, seconds, expected in ((0.8, 20, 0.8), (0, 5, 0.4), (0, 5, 0)):
        for _ in range(2 * seconds):
            clock.now += 0.5
            waited_ns += int(share * 5e8)
            file.write_text(f"1 {waited_ns} 2\n")
            timings.tick_late(0)
        assert timings.cpu_wait() == pytest.approx(expected, abs=0.05)
