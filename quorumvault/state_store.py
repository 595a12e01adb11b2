"""Lets an application keep the state of an account in its own storage (docs/apps/python.md)."""

from __future__ import annotations

from typing import Protocol, runtime_checkable


@runtime_checkable
class StateStore(Protocol):
    """Implement this to keep an account's state in your own storage, and pass it as `state_file`.

    It holds one value of at most 64 KiB, and a lock. Each SDK call runs `acquire`, then `load`,
    then `save` any number of times, then `release`. These methods run one at a time, in any thread,
    with a copy of the caller's context variables. They may block. If one outlasts the call's time
    limit, the call fails, and `release` runs when that method has returned. Their exceptions become
    `StateFileError`. To tell the app that the value is lost or that there is no space, raise one
    with the `reason` "damaged" or "full".

    A store may also have a method `remove_state()`, which deletes the value durably. For a store
    without it, `Vault.remove_state` saves an empty state.
    """

    def acquire(self) -> bool:
        """Take the account's lock without waiting. Return False if any process holds it.

        The lock of a process that has died must become free.
        """

    def load(self) -> bytes | None:
        """Return the last saved value, never an older one; None if nothing was saved."""

    def save(self, state: bytes, /) -> None:
        """Replace the value atomically; return only when it would survive a power failure.

        It must raise, and write nothing, if the lock has passed to somebody else.
        """

    def release(self) -> None:
        """Give up the lock that `acquire` took."""
