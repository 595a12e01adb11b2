"""Makes the client send the same requests in the same order whenever a seed is played."""

from __future__ import annotations

import contextlib
import os
import random
from concurrent.futures import Executor, Future
from typing import TYPE_CHECKING, Final, TypeVar
from unittest.mock import patch

from quorumvault.backup.format.keys import Keys

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

T = TypeVar("T")

PAGE_CONTENT_BYTES: Final = 65_532
SALT_BYTES: Final = 16


@contextlib.contextmanager
def repeatable(seed: int) -> Iterator[None]:
    """Draw all random bytes of this process from the seed, and run jobs in the calling thread."""
    draws = random.Random(seed)  # noqa: S311 - a seed reproduces
    with contextlib.ExitStack() as stack:
        stack.enter_context(patch.object(os, "urandom", draws.randbytes))
        stack.enter_context(patch.multiple(random, _urandom=draws.randbytes, uniform=draws.uniform))
        for name, value in _replacements().items():
            stack.enter_context(patch(f"quorumvault.{name}", value))
        yield


def _replacements() -> dict[str, object]:
    chunk_id = Keys.chunk_id
    return {
        # A page holds real inodes and change times, which must not decide its name.
        "backup.format.keys.Keys.chunk_id": lambda keys, content: chunk_id(
            keys, content[:SALT_BYTES] if len(content) == PAGE_CONTENT_BYTES else content
        ),
        "storage.executor.ThreadExecutor.submit": _submit,
        "backup.threads.ThreadPool.__enter__": lambda pool: pool,
        "backup.threads.ThreadPool.put": lambda pool, job: pool._work(job),  # noqa: SLF001 - its method
        "backup.threads.ThreadPool.__exit__": lambda *_: None,
        **{
            f"{module}.run_within": lambda _limit_s, call: call()
            for module in (
                "storage.remote",
                "backup.key.profile_storage",
                "backup.operations.status",
            )
        },
        # These would only take real time.
        "backup.operations.disable.LOOK_AGAIN_S": 0,
        "backup.key.verifier.COST": 4,
        "backup.key.digits.similar_keys": lambda _: (),
    }


def _submit(_: Executor, call: Callable[..., T], *arguments: object) -> Future[T]:
    future: Future[T] = Future()
    try:
        future.set_result(call(*arguments))
    except BaseException as error:  # noqa: BLE001 - the future raises it
        future.set_exception(error)
    return future
