"""Handshakes get a bounded part of a busy worker's time, and all they need of a calm one's."""

import pytest

from cluster.limits import TICK_MS
from node.admission.handshakes import HOLD_S, SAVED_CREDITS, HandshakePacer
from node.admission.report import Refusals

TICK_S, LATE_S = TICK_MS / 1000, 0.3


class Connection:
    closed = 0

    def close(self):
        self.closed += 1


class Worker:
    def __init__(self):
        self.now, self.begun = 0.0, []
        self.refusals = Refusals(lambda: self.now)
        self.pacer = HandshakePacer(self.refusals, lambda: self.now)
        self.pacer.begin = lambda connection, _held_s: self.begun.append(connection) is None

    def tick(self, late_s, arrivals=0, recoveries=0):
        self.now += TICK_S + late_s
        self.pacer.tick(late_s)
        connection = Connection()
        for _ in range(arrivals):
            self.pacer.arrive(connection)
        for began_a_call in [True, False] * recoveries:
            self.pacer.finished(began_a_call)
        return connection


def test_nobody_waits_at_a_worker_whose_ticks_are_punctual():
    worker = Worker()
    for arrivals in [0] * round(5 / TICK_S) + [100] * 20:
        worker.tick(0.001, arrivals)
        assert worker.pacer.waiting == 0


@pytest.mark.parametrize(("arrivals", "handshakes"), [(2, 2), (3, 3), (5, 3.5), (40, 3.5)])
def test_the_handshakes_of_a_busy_worker_for_each_recovery(arrivals, handshakes):
    worker = Worker()
    for _ in range(1000):
        worker.tick(LATE_S, arrivals, recoveries=1)
    assert len(worker.begun) / 1000 == pytest.approx(handshakes, abs=0.4)
    assert worker.refusals.short() == ("cpu" if arrivals > handshakes else None)
    assert worker.pacer.waiting <= arrivals * HOLD_S / LATE_S


def test_a_worker_that_is_always_late_begins_the_newest_connection_and_closes_the_old():
    worker = Worker()
    older = worker.tick(LATE_S, SAVED_CREDITS + 5)
    newer = worker.tick(LATE_S, 1)
    while worker.pacer.waiting:
        worker.tick(LATE_S)
    assert worker.begun[SAVED_CREDITS] is newer
    assert older.closed == worker.refusals.counts["cpu"] > 0
