"""Counts the requests to a storage, and how many round trips they take in a row, without a clock.

A folder stands in for a server. The jobs of every thread pool run at once in the calling thread, in
virtual time: a request takes one round trip, a job begins when one of its pool's threads is free,
and whoever waits for a job goes on at the time of its end. S3 needs up to two round trips less,
because its first request does not go alone.
"""

from __future__ import annotations

import contextlib
import heapq
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field

import pytest

from quorumvault.backup.threads import ThreadPool
from quorumvault.storage.client import PARALLEL_REQUESTS, Storage
from quorumvault.storage.executor import ThreadExecutor

REQUESTS = ("list", "folders", "get", "open", "size", "put", "put_file", "delete")


@dataclass
class Request:
    kind: str
    name: str
    round: int


@dataclass
class Trips:
    """The requests so far; `in_a_row` is the virtual time of the caller."""

    requests: list[Request] = field(default_factory=list)
    in_a_row: int = 0
    _free_at: dict[object, list[int]] = field(default_factory=dict)

    def rounds(self, kind: str, part: str) -> list[int]:
        """The round of each request of this kind whose name contains `part`."""
        return [each.round for each in self.requests if each.kind == kind and part in each.name]

    def counting(self, kind: str):
        real = getattr(Storage, kind)

        def request(storage, *arguments):
            if name := arguments[0] if arguments else "/":  # an empty `delete` sends nothing
                self.in_a_row += 1
                self.requests.append(Request(kind, str(name), self.in_a_row))
            return real(storage, *arguments)

        return request

    def submit(self, pool, size: int, job, *arguments) -> Future:
        free_at, now = self._free_at.setdefault(pool, [0] * size), self.in_a_row
        self.in_a_row = max(now, free_at[0])
        future = _Done(self)
        try:
            future.set_result(job(*arguments))
        except Exception as error:  # noqa: BLE001 - the future raises it
            future.set_exception(error)
        future.end, self.in_a_row = self.in_a_row, now
        heapq.heapreplace(free_at, future.end)
        return future

    def put(self, pool: ThreadPool, job) -> None:
        if error := self.submit(pool, len(pool._threads), pool._work, job).exception():
            raise error

    def join(self, pool, wait: bool = True, **_) -> None:
        if wait:
            self.in_a_row = max([self.in_a_row, *self._free_at.get(pool, ())])


class _Done(Future):
    def __init__(self, trips: Trips) -> None:
        super().__init__()
        self._trips, self.end = trips, 0

    def done(self):
        return self.end <= self._trips.in_a_row

    def result(self, timeout=None):
        self._trips.in_a_row = max(self._trips.in_a_row, self.end)
        return super().result(timeout)


@contextlib.contextmanager
def counted(*executor_users: str) -> Iterator[Trips]:
    """Count for the storages that are opened in the block, as on a machine with two cores.

    `executor_users` are the modules whose `ThreadPoolExecutor` makes requests too.
    """
    trips = Trips()

    class Executor(ThreadPoolExecutor):
        def submit(self, *job):
            return trips.submit(self, self._max_workers, *job)

        def shutdown(self, **options):
            trips.join(self, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(PARALLEL_REQUESTS, "folder", PARALLEL_REQUESTS["s3"])
        patch.setattr("quorumvault.backup.catalog.default_threads", lambda _: 4)
        for kind in REQUESTS:
            patch.setattr(Storage, kind, trips.counting(kind))
        patch.setattr(
            ThreadExecutor, "submit", lambda pool, *job: trips.submit(pool, pool._size, *job)
        )
        patch.setattr(ThreadExecutor, "shutdown", lambda pool, **how: trips.join(pool, **how))  # noqa: PLW0108
        patch.setattr(ThreadPool, "__enter__", lambda pool: pool)
        patch.setattr(ThreadPool, "put", lambda pool, job: trips.put(pool, job))  # noqa: PLW0108
        patch.setattr(ThreadPool, "__exit__", lambda pool, *_: trips.join(pool))
        for module in executor_users:
            patch.setattr(f"{module}.ThreadPoolExecutor", Executor)
        yield trips
