"""Makes the requests to a provider, and retries a failed one if that may help.

A failed connection or server is tried again a few times. A rate limit or a lock lasts longer, so
the request waits until it ends. A server at its limit on connections answers 503 or hangs up, so
such a request is also repeated for as long as the requests beside it succeed.
"""

from __future__ import annotations

import os
import random
import sys
import time
from concurrent.futures import Future, as_completed
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

from quorumvault.storage.errors import StorageError, TooShortError
from quorumvault.storage.failures import Failure, classify, detach, provider_error

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from quorumvault.storage.urls import StorageUrl

T = TypeVar("T")

MAX_PAUSE_S: Final = 15.0


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """Time limits and retries of requests.

    Attributes:
        call_s: seconds for which a request may move no bytes.
        bytes_per_s: the slowest transfer to wait for, if a package does not show its progress.
        tries: attempts in all, if the errors are transient.
        pause_s: seconds before the second attempt; doubled for each further one, at most 15, and
            shortened at random by up to half so that many devices don't retry at the same time.
        patience_s: seconds in all to wait for a rate limit or a lock to end.

    """

    call_s: float = 60.0
    bytes_per_s: float = 4096.0
    tries: int = 5
    pause_s: float = 0.5
    patience_s: float = 300.0


class Calls:
    """Makes requests to one storage.

    Args:
        location: the storage's URL.
        policy: the retries. The caller applies its time limits.
        atomic: a write may be repeated while the first one is still running. If false, a write that
            timed out is not retried.

    """

    def __init__(self, location: StorageUrl, policy: RetryPolicy, *, atomic: bool) -> None:
        self._location = location
        self._policy = policy
        self._atomic = atomic
        self._running: dict[Future[bool], int] = {}
        """For each running attempt, whether it will succeed, and the id of its process."""

    def make(self, action: str, name: str, call: Callable[[], T]) -> T:
        """Make a request, and repeat it after a temporary error.

        Args:
            action: a verb, for the error; "write" if the request stores an object.
            name: the object's name, for the error; "" for the storage itself.
            call: the request; it may raise the exceptions of any package.

        Raises:
            StorageError: the last attempt failed.

        """
        policy = self._policy
        patient_until = time.monotonic() + policy.patience_s
        pause_s = policy.pause_s
        left = policy.tries
        handled = sys.exception()
        while True:
            others = self._running.copy()
            try:
                return self._attempt(call)
            except (StorageError, TooShortError):
                raise
            except Exception as error:  # each package has its own exceptions
                detach(error, handled)
                failure = classify(error)
                if failure.kind in {"busy", "locked"}:
                    again = time.monotonic() + pause_s < patient_until
                else:
                    left -= 1
                    again = self._is_retryable(action, failure) and (
                        left > 0 or _was_crowded_out(failure, others | self._running.copy())
                    )
                if not again:
                    raise provider_error(error, self._location, action, name) from error
            time.sleep(pause_s * random.uniform(0.5, 1.0))  # noqa: S311 - no secret
            pause_s = min(pause_s * 2, MAX_PAUSE_S)

    def _attempt(self, call: Callable[[], T]) -> T:
        outcome: Future[bool] = Future()
        has_succeeded = False
        try:
            self._running[outcome] = os.getpid()
            result = call()
            has_succeeded = True
            return result
        finally:
            self._running.pop(outcome, None)
            outcome.set_result(has_succeeded)

    def _is_retryable(self, action: str, failure: Failure) -> bool:
        if failure.kind == "timeout":
            return action != "write" or self._atomic
        if failure.status == 405:
            # Go's WebDAV package, which rclone and SeaweedFS use, answers an upload with "Method
            # Not Allowed" whenever it could not store the body, even if the cause is temporary.
            return action == "write" and self._location.protocol == "webdav"
        if failure.kind == "capped":  # a server's limit on bandwidth may last only seconds
            return (failure.status or 0) >= 500
        return failure.kind == "unreachable"


def _was_crowded_out(failure: Failure, others: Mapping[Future[bool], int]) -> bool:
    """Whether the server may have refused a request because of the others that it was serving.

    It waits until one of the `others` succeeds, or all have failed. Requests that were inherited
    from a parent process are ignored, because they never end in this process.
    """
    if failure.kind != "unreachable" or failure.status not in {None, 503}:
        return False
    ours = [outcome for outcome, process in others.items() if process == os.getpid()]
    return any(outcome.result() for outcome in as_completed(ours))
