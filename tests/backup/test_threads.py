"""The worker pool runs every job or raises the first error, and leaves no thread behind."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator

import pytest

from quorumvault.backup.threads import ThreadPool


def left_behind() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name.startswith("backup-")]


@pytest.mark.timeout(60)
@pytest.mark.slow
def test_every_job_is_done_and_every_thread_ends() -> None:
    for threads in (1, 2, 5):
        for _ in range(200):
            done: list[int] = []
            with ThreadPool[int](threads, done.append) as pool:
                for number in range(20):
                    pool.put(number)
            assert sorted(done) == list(range(20))
    assert left_behind() == []


def put_many(threads: int) -> None:
    def fail(number: int) -> None:
        if number >= 3:
            raise ValueError(f"job {number}")

    with ThreadPool[int](threads, fail) as pool:
        for number in range(1_000):
            pool.put(number)


@pytest.mark.timeout(60)
def test_the_first_error_is_raised_and_put_does_not_block() -> None:
    for threads in (1, 2, 5):
        for _ in range(100):
            with pytest.raises(ValueError, match="job"):
                put_many(threads)
    assert left_behind() == []


def interrupted() -> None:
    def fail(_: int) -> None:
        raise ValueError("of a job")

    with ThreadPool[int](2, fail) as pool:
        pool.put(1)
        raise KeyboardInterrupt


def test_an_error_of_the_caller_ends_the_threads_and_is_raised_unchanged() -> None:
    with pytest.raises(KeyboardInterrupt):
        interrupted()
    assert left_behind() == []


@pytest.fixture
def ctrl_c() -> Iterator[None]:
    """Install Python's handler of SIGINT, because shells let background jobs ignore this signal."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.timeout(60)
@pytest.mark.usefixtures("ctrl_c")
@pytest.mark.parametrize("jobs", [2, 1_000], ids=["waiting for the last", "queueing"])
@pytest.mark.slow
def test_ctrl_c_is_raised_after_the_running_jobs_have_ended(jobs: int) -> None:
    at_work = threading.Semaphore(0)
    may_end = threading.Event()
    ended: list[int] = []

    def work(number: int) -> None:
        at_work.release()
        may_end.wait()
        ended.append(number)

    pool = ThreadPool[int](2, work)

    def interrupt() -> None:
        at_work.acquire()
        at_work.acquire()
        told = False
        while not told:  # send it again if it came just before the main thread began to wait
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
            with pool._changed:
                told = pool._changed.wait_for(lambda: pool._failed, timeout=1)
        may_end.set()

    helper = threading.Thread(target=interrupt)
    helper.start()
    with pytest.raises(KeyboardInterrupt):
        put_all(pool, jobs)
    assert left_behind() == []
    assert len(ended) == 2
    helper.join()


def put_all(pool: ThreadPool[int], count: int) -> None:
    with pool:
        for number in range(count):
            pool.put(number)
