"""When a pool of connections asks a server again that has turned it away."""

from __future__ import annotations

import ftplib
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from threading import Barrier, Event

import paramiko
import pytest

from quorumvault.backup.errors import StorageDenied
from quorumvault.storage import pool
from tests.support.waiting import wait_until

PAUSE_S = 0.05
THREADS = 4
FTP_LIMIT, FTP_LOGIN = ftplib.error_temp("421 Too many"), ftplib.error_perm("530 No")  # noqa: S321
FTP_PASSWORD = ftplib.error_temp("430 Invalid username or password")  # noqa: S321


class Server:
    """Answers new connections with `refusal` while there is one, and notes their times."""

    def __init__(self, refusal: Exception | None) -> None:
        self.refusal, self.dials = refusal, []
        self.first_dials = Barrier(THREADS)

    def connect(self):
        refusal = self.refusal
        self.dials.append(time.monotonic())
        if len(self.dials) <= THREADS:
            self.first_dials.wait()
        if refusal:
            raise refusal
        return object()

    def pauses(self):
        return [after - before for before, after in pairwise(self.dials[THREADS - 1 :])]


@pytest.fixture(autouse=True)
def short_pause(monkeypatch):
    monkeypatch.setattr(pool, "FIRST_PAUSE_S", PAUSE_S)


@contextmanager
def long_calls(server):
    """The first connection is lent, and `THREADS` further calls each want to keep one."""
    connections, may_end = pool.Pool(object(), server.connect, lambda _: None), Event()

    def call():
        with connections.one():
            may_end.wait()

    with ThreadPoolExecutor(THREADS) as threads, connections.one():
        calls = [threads.submit(call) for _ in range(THREADS)]
        try:
            wait_until(lambda: len(server.dials) >= THREADS, "each call has dialled")
            yield connections
        finally:
            may_end.set()
    for each in calls:
        each.result()


@pytest.mark.parametrize("refusal", [ConnectionResetError(), TimeoutError(), FTP_LIMIT])
def test_the_pause_doubles_after_each_refusal(refusal):
    server = Server(refusal)
    with long_calls(server):
        wait_until(lambda: len(server.pauses()) >= 3, "three more were tried", 5)
    assert all(pause_s >= PAUSE_S * 2**number for number, pause_s in enumerate(server.pauses()))


def test_connections_that_were_refused_together_count_as_one_refusal(monkeypatch):
    monkeypatch.setattr(pool, "FIRST_PAUSE_S", 1000)
    server = Server(ConnectionResetError())
    with long_calls(server) as connections:
        wait_until(lambda: not connections._opening_count, "all were refused")
        assert connections._pause_s == 1000


def test_connections_return_one_at_a_time_so_that_a_firewall_counts_few():
    server = Server(ConnectionResetError())
    with long_calls(server):
        server.refusal = None
        wait_until(lambda: len(server.pauses()) >= THREADS, "more were opened", 5)
    assert min(server.pauses()) >= PAUSE_S


@pytest.mark.parametrize(
    "refusal",
    [StorageDenied("no key"), paramiko.AuthenticationException(), FTP_LOGIN, FTP_PASSWORD],
)
def test_a_refused_login_is_not_repeated_even_when_a_lost_connection_is_replaced(
    refusal, monkeypatch
):
    monkeypatch.setattr(pool, "FIRST_PAUSE_S", 1e-6)
    server = Server(refusal)
    with long_calls(server) as connections:
        pass
    with pytest.raises(EOFError), connections.one():
        raise EOFError
    server.refusal = None

    def call(_):
        with connections.one():
            time.sleep(0.01)  # the others want a connection meanwhile

    with ThreadPoolExecutor(THREADS) as threads:
        [*threads.map(call, range(THREADS))]
    assert len(server.dials) == THREADS + 1


def test_closing_ends_the_limit_of_a_refused_login():
    server = Server(FTP_LOGIN)
    with long_calls(server) as connections:
        wait_until(lambda: not connections._opening_count, "all were refused")
    connections.close()
    server.refusal = None
    with ThreadPoolExecutor(1) as threads, connections.one() as first:
        assert threads.submit(borrow, connections).result(5) is not first


def borrow(connections):
    with connections.one() as connection:
        return connection


def test_a_new_try_holds_up_no_call_and_leaves_no_connection_after_the_end():
    dials, closed, may_answer = [], [], Event()

    def connect():
        dials.append(None)
        if len(dials) == 1:
            raise TimeoutError
        may_answer.wait()
        return "late"

    connections = pool.Pool("first", connect, closed.append)
    with ThreadPoolExecutor(1) as threads:
        try:
            with connections.one():
                call = threads.submit(borrow, connections)
                wait_until(lambda: len(dials) == 2, "the pool tries again")
            assert call.result(5) == "first"
            connections.close()
        finally:
            may_answer.set()
    wait_until(lambda: closed == ["first", "late"], "both are closed", 5)
