"""Types for ids and counters, so that a shard is never taken for a seat."""

from __future__ import annotations

from enum import IntEnum
from typing import Final, NewType


class HostStopped(Exception):  # noqa: N818 - it says what happened, and the node ends with it
    """The node must not go on; the process exits with one line."""


NodeId = NewType("NodeId", int)
"""Raft id of one node; never used again, not even by the node that replaces it."""
Seat = NewType("Seat", int)
"""1 to 5: the data center's share in the threshold scheme."""
ShardId = NewType("ShardId", int)
Term = NewType("Term", int)
Index = NewType("Index", int)
Era = NewType("Era", int)
RecordId = NewType("RecordId", bytes)
RegistrationId = NewType("RegistrationId", bytes)
AttemptId = NewType("AttemptId", bytes)

MAX_COUNTER: Final = 2**53
"""Eras and versions stay below it: the API has them as JSON numbers."""
EPOCH_SPAN: Final = 2**40
"""After a restore, eras, versions and log indexes begin at its epoch times this."""
MAX_EPOCH: Final = MAX_COUNTER // EPOCH_SPAN - 1


class Access(IntEnum):
    """How well clients can use a node or shard, from best to worst.

    Nodes exchange these numbers.
    """

    OPEN = 0
    HINDERED = 1
    """Some clients may not get through, for example under overload."""
    CLOSED = 2


class InvariantError(Exception):
    """A rule was about to be broken; the node stops."""


def check(condition: bool, message: str) -> None:  # noqa: FBT001 - reads as an assertion
    """Stop the node when an invariant does not hold; never switched off.

    Raises:
        InvariantError: with `message`, which names the thing and the place.

    """
    if not condition:
        raise InvariantError(message)
