"""The interrupted attempts of clients without a state file, for later calls in the same process.

An application may make a new `Vault` for each call. Without this table each interrupted call would
cost a guess. An attempt is either here or with one call, never both: it is signed only once.

The process also remembers whose last guess it has used, whether or not there is a state file.
"""

from __future__ import annotations

import contextlib
import os
from collections import OrderedDict, deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from quorumvault._protocol.state import OpenAttempt

MAX_ACCOUNTS: Final = 10_000
USED_UP_S: Final = 120.0

_attempts: Final[OrderedDict[bytes, list[OpenAttempt]]] = OrderedDict()  # by registration id
_used_up: Final[deque[tuple[bytes | None, float]]] = deque(maxlen=64)

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_attempts.clear)


def put(registration_id: bytes | None, attempt: OpenAttempt) -> None:
    """Keep an attempt; there are several only after calls that ran at the same time."""
    if registration_id is None:
        return
    _attempts[registration_id] = [*_attempts.pop(registration_id, ()), attempt]
    with contextlib.suppress(KeyError):  # another thread was faster
        while len(_attempts) > MAX_ACCOUNTS:
            _attempts.popitem(last=False)


def take(registration_id: bytes | None) -> list[OpenAttempt]:
    """Remove and return the attempts for a registration."""
    return _attempts.pop(registration_id or b"", [])


def note_used_up(registration_id: bytes | None, now: float) -> None:
    """This process has spent the registration's last guess on a wrong password."""
    _used_up.append((registration_id, now + USED_UP_S))


def was_used_up(registration_id: bytes | None, now: float) -> bool:
    """Whether that happened recently, so that no other device is likely to give guesses back."""
    return now < dict(_used_up.copy()).get(registration_id, 0)
