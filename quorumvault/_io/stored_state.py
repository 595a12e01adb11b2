"""Opens the state that the argument `state_file` names: a file, or an application's own store."""

from __future__ import annotations

import contextlib
import inspect
import os
from typing import TYPE_CHECKING, Final, TypeVar

from quorumvault import _arguments
from quorumvault._io.state_file import StateFile, reason_of
from quorumvault._log import log
from quorumvault.errors import StateFileError
from quorumvault.state_store import StateStore

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

T = TypeVar("T")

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

    def read(self) -> str | None:
        if (found := self._call("read", self._store.load)) is None:
            return None
        return _arguments.binary(found, "the result of StateStore.load").decode(errors="replace")

    def write(self, text: str) -> None:
        self._call("write", lambda: self._store.save(text.encode()))

    def erase(self, empty: str) -> None:
        remove = getattr(self._store, "remove_state", None)
        if remove is None:
            self.write(empty)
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
