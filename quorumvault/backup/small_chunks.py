"""Lets more threads work on small chunks than on large ones.

A request for a small chunk spends most of its time in round trips, so only many at once fill a
link. Those threads need little memory, because they use no buffer for a full chunk.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final, TypeVar

from quorumvault.backup.threads import ThreadPool

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.format.entries import Chunk

SMALL_CHUNK_BYTES: Final = 256 << 10
Job = TypeVar("Job")


def is_small(length: int) -> bool:
    """Whether a chunk with this much content counts as small."""
    return length <= SMALL_CHUNK_BYTES


@contextlib.contextmanager
def chunk_pool(
    catalog: Catalog, work: Callable[[Job], None]
) -> Iterator[Callable[[Chunk, Job], None]]:
    """Run `work` in thread pools, with more threads for small chunks than for large ones.

    Yields a function that queues a chunk and its argument for `work`. The first error cancels the
    queued work, and is raised.
    """
    failures: list[BaseException] = []

    def run(job: Job) -> None:
        try:
            if not failures:
                work(job)
        except BaseException as error:
            failures.append(error)
            raise

    with contextlib.ExitStack() as stack:
        pools: dict[int, ThreadPool[Job]] = {}

        def put(chunk: Chunk, job: Job) -> None:
            if failures:
                raise failures[0]
            size = catalog.requests if is_small(chunk.length) else catalog.transfers
            if size not in pools:
                pools[size] = stack.enter_context(ThreadPool(size, run))
            pools[size].put(job)

        yield put


def for_each_chunk(
    catalog: Catalog, chunks: Iterable[Chunk], work: Callable[[Chunk], None]
) -> None:
    """Call `work` for each chunk in some thread; raises the first error that occurs."""
    with chunk_pool(catalog, work) as put:
        for chunk in chunks:
            put(chunk, chunk)
