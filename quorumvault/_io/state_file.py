"""Keeps the state of one account in a file, which is replaced atomically at each step.

A thief of the file can test passwords against the KE1 of an open attempt, so its mode is 0600.
"""

from __future__ import annotations

import contextlib
import errno
from typing import TYPE_CHECKING, Final

from quorumvault._files import release_lock, replace_file, take_lock
from quorumvault.errors import StateFileError, StateReason
from quorumvault_engines.durable_file import remove_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

MAX_STATE_BYTES: Final = 65_536
"""The core refuses a larger state."""

_NEXT_STEPS: Final[dict[int | None, str]] = {
    **dict.fromkeys(
        (errno.EMFILE, errno.ENFILE), "; close some files or raise their limit, and try again"
    ),
    **dict.fromkeys(
        (errno.EACCES, errno.EPERM, errno.EROFS), "; let this user write the file and its folder"
    ),
    **dict.fromkeys(
        (errno.ENOENT, errno.ENOTDIR, errno.EEXIST, errno.ENAMETOOLONG, errno.ELOOP),
        "; choose another path",
    ),
}
"""The advice that an error message gives for each errno.

Another path is advised only if no file can exist at this one, because a new path would lose the
saved attempts.
"""


def reason_of(error: Exception) -> StateReason:
    """Classify an exception of a state file or store, for example as "full" or "inaccessible"."""
    if isinstance(error, StateFileError):
        return error.reason
    is_full = isinstance(error, OSError) and error.errno in {errno.ENOSPC, errno.EDQUOT}
    return "full" if is_full else "inaccessible"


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
        self._memory: str | None = None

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
            step = _NEXT_STEPS.get(error.errno, "")
            raise StateFileError(
                f"cannot lock {self.name}: {error.strerror}{step}", reason=reason_of(error)
            ) from error
        try:
            yield
        finally:
            release_lock(held)

    def in_use(self) -> StateFileError:
        """Return the error which says that another call holds the lock."""
        return StateFileError(
            f"{self.name} is in use by another call; wait until it is over", reason="in-use"
        )

    def read(self) -> str | None:
        """The text of the state, which only the core interprets; None if there is no file."""
        if self.path is None:
            return self._memory
        try:
            with self.path.open("rb") as file:
                return file.read(MAX_STATE_BYTES + 1).decode(errors="replace")
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StateFileError(f"cannot read {self.name}: {error}") from error

    def write(self, text: str) -> None:
        """Replace the file atomically and durably, mode 0600.

        Raises:
            StateFileError: the disk refused; the file is unchanged.

        """
        if self.path is None:
            self._memory = text
            return
        try:
            replace_file(self.path, text.encode())
        except OSError as error:
            raise StateFileError(
                f"cannot write {self.name}: {error.strerror}", reason=reason_of(error)
            ) from error

    def erase(self, empty: str) -> None:  # noqa: ARG002 - for a subclass
        """Remove the state. A store that cannot remove anything writes `empty` instead."""
        self._memory = None
        if self.path is not None:
            try:
                remove_file(self.path)
            except OSError as error:
                raise StateFileError(f"cannot remove {self.name}: {error.strerror}") from error
