"""Keeps the state of one account in a file, which is replaced atomically at each step.

A thief of the file can test passwords against the KE1 of an open attempt, so its mode is 0600.
"""

from __future__ import annotations

import contextlib
import errno
from typing import TYPE_CHECKING, cast

from msgspec import Struct

from quorumvault._files import release_lock, replace_file, take_lock
from quorumvault._protocol.state import FORMAT, MAX_STATE_BYTES, State
from quorumvault._protocol.state_format import decode_state, encode_state
from quorumvault.errors import StateFileError, StateReason, Unfinished
from quorumvault_engines.api import decode
from quorumvault_engines.durable_file import remove_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


def reason_of(error: Exception) -> StateReason:
    """Why a file or a store has failed with this exception."""
    if isinstance(error, StateFileError):
        return error.reason
    is_full = isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}
    return "full" if is_full else "inaccessible"


class _Version(Struct):
    format: int


class StateFile:
    """Reads and writes the state file; without a path the state is in memory only.

    Attributes:
        durable: the state outlives the process.
        is_busy: whether an operation that an earlier call has given up on is still running.

    """

    def __init__(self, path: Path | None) -> None:
        self.path = path
        self.name = "the state in memory" if path is None else f"the state file {path}"
        self.durable = path is not None
        self.is_busy: Callable[[], bool] = lambda: False
        self._memory = State()

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the file for one call.

        Raises:
            StateFileError: another call has it, or the folder cannot be written.

        """
        if self.path is None:
            yield
            return
        lock = self.path.with_name(self.path.name + ".lock")
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            held = take_lock(lock)
        except BlockingIOError as error:
            raise self.in_use() from error
        except OSError as error:
            raise StateFileError(
                f"cannot lock {self.name}: {error.strerror}; choose another path",
                reason=reason_of(error),
            ) from error
        try:
            yield
        finally:
            release_lock(held)

    def in_use(self) -> StateFileError:
        """The error for a lock that another call has."""
        return StateFileError(
            f"{self.name} is in use by another call; wait until it is over", reason="in-use"
        )

    def load(self) -> State:
        """Read the state; an empty one if there is no file.

        Raises:
            StateFileError: the file is damaged, too large, or written by a newer version.

        """
        text = self._read()
        if text is None:
            return self._memory
        if len(text) > MAX_STATE_BYTES:
            raise StateFileError(
                f"{self.name} is not a state file: it is too large", reason="damaged"
            )
        try:
            version = decode(_Version, text).format
            if version == FORMAT:
                return decode_state(text)
        except (ValueError, RecursionError) as error:
            # Leave out the decoder's message, which may quote secrets from the file.
            raise StateFileError(
                f"{self.name} is damaged; remove it to start afresh"
                " (rollback detection then starts afresh, too)",
                reason="damaged",
            ) from error
        raise StateFileError(
            f"{self.name} has format {version}, this version knows {FORMAT}: update quorumvault",
            reason="too-new",
        )

    def save(self, state: State) -> None:
        """Replace the file atomically and durably, mode 0600.

        Raises:
            StateFileError: the disk refused; the file is unchanged.

        """
        if self.durable:
            self._write(encode_state(state))
        else:
            self._memory = state

    def remove(self, *, force: bool) -> None:
        """Remove the state. Without `force`, it must be damaged or hold nothing unfinished.

        Raises:
            Unfinished: it holds an interrupted guess or registration.
            StateFileError: it cannot be read now, is too new, or the disk refused.

        """
        if not force and self._has_unfinished_work():
            raise Unfinished(
                f"{self.name} holds an interrupted guess or registration, which may be the only way"
                " to the key; nothing was removed. Recover the key or resume the registration"
                " first, or force the removal"
            )
        self._memory = State()
        if self.durable:
            self._erase()

    def _has_unfinished_work(self) -> bool:
        try:
            state = self.load()
        except StateFileError as error:
            if error.reason != "damaged":
                raise
            return False
        return state.has_open_attempt or state.has_open_registration

    def _erase(self) -> None:
        try:
            remove_file(cast("Path", self.path))
        except OSError as error:
            raise StateFileError(f"cannot remove {self.name}: {error.strerror}") from error

    def _read(self) -> bytes | None:
        if self.path is None:
            return None
        try:
            with self.path.open("rb") as file:
                return file.read(MAX_STATE_BYTES + 1)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StateFileError(f"cannot read {self.name}: {error}") from error

    def _write(self, text: bytes) -> None:
        try:
            replace_file(cast("Path", self.path), text)
        except OSError as error:
            raise StateFileError(
                f"cannot write {self.name}: {error.strerror}", reason=reason_of(error)
            ) from error
