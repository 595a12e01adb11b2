"""Lets an application keep the state of an account in its own storage (docs/apps/python.md)."""

from __future__ import annotations

import contextlib
import inspect
import os
from typing import TYPE_CHECKING, Final, Protocol, TypeVar, runtime_checkable

from quorumvault import _arguments
from quorumvault._session import log
from quorumvault._state import State, StateFile, reason_of
from quorumvault.errors import StateFileError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

T = TypeVar("T")


@runtime_checkable
class StateStore(Protocol):
    """Implement this to keep an account's state in your own storage, and pass it as `state_file`.

    It holds one value of at most 64 KiB, and a lock. Each SDK call runs `acquire`, then `load`,
    then `save` any number of times, then `release`. These methods run one at a time, in any thread.
    They may block. If one outlasts the call's time limit, the call fails, and `release` runs when
    that method has returned. Their exceptions become `StateFileError`. To tell the app that the
    value is lost or that there is no space, raise one with the `reason` "damaged" or "full".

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


_METHODS: Final = ("acquire", "load", "save", "release")
_NOT_PLAIN: Final = "state_file: the methods of a StateStore must be plain, not async"


class _StoredState(StateFile):
    """A state whose bytes and lock are in the application's store."""

    def __init__(self, store: StateStore) -> None:
        super().__init__(None)
        self.durable = True
        self.name = f"the state in {type(store).__name__}"
        self._store = store

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        if not self._call("lock", self._store.acquire):
            raise self.in_use()
        try:
            yield
        finally:
            try:
                self._call("unlock", self._store.release)
            except StateFileError as error:  # this must not cost the caller its result
                log.warning("%s", error)

    def _read(self) -> bytes | None:
        found = self._call("read", self._store.load)
        return None if found is None else _arguments.binary(found, "the result of StateStore.load")

    def _write(self, text: bytes) -> None:
        self._call("write", lambda: self._store.save(text))

    def _erase(self) -> None:
        remove = getattr(self._store, "remove_state", None)
        if remove is None:
            self.save(State())
        elif inspect.iscoroutinefunction(remove):
            raise TypeError(_NOT_PLAIN)
        else:
            self._call("remove", remove)

    def _call(self, verb: str, method: Callable[[], T]) -> T:
        try:
            return method()
        except Exception as error:
            # Leave out the store's message: database drivers quote the values of a statement.
            raise StateFileError(
                f"cannot {verb} {self.name}: {type(error).__name__}", reason=reason_of(error)
            ) from error


def open_state(place: object) -> StateFile:
    """The state for the argument `state_file`; raises TypeError or ValueError."""
    if place is None:
        return StateFile(None)
    if isinstance(place, StateStore):
        if any(inspect.iscoroutinefunction(getattr(place, name)) for name in _METHODS):
            raise TypeError(_NOT_PLAIN)
        return _StoredState(place)
    if not isinstance(place, str | bytes | os.PathLike):
        expected = f"a path, None or a StateStore with the methods {', '.join(_METHODS)}"
        raise _arguments.wrong_type(place, "state_file", expected)
    path = _arguments.path(place, "state_file").absolute()  # the process may change its folder
    if path.name in {"", ".."}:
        raise ValueError("state_file must be the path of a file, not of a folder")
    return StateFile(path)
