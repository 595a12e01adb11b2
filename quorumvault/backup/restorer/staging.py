"""The hidden folder that holds a restore until all of it is complete and checked.

    .quorumvault-restore-GENERATION-ID/   0700, locked while a call uses it
        ticket      which backup, and which part of it, is restored
        tree/       the files and folders
        moves       written once the tree is complete: what is moved to the target
        done        `moves`, renamed once everything is in the target; removed last

No file appears in the target before `moves` is on the disk. If a move fails, the call moves the
earlier ones back, unless it is partial. After a kill, the next call completes the moves, but never
undoes those of the killed call: the user may have changed these files since. If a call is killed
before `moves` exists, the next one reuses the tree, and compares every byte in it with the backup
(`fetch`).

Other users may be able to write to the target, and give the folder's name to something else. So its
contents are written and removed through its descriptor; by name only an empty folder is removed.
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import stat
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from quorumvault import _platform
from quorumvault.backup.errors import InUse, TargetError, TargetRefused
from quorumvault.backup.paths import comparable
from quorumvault.backup.restorer.moves import Moves, exists, frame, frames, move_back
from quorumvault.backup.restorer.notices import Difference
from quorumvault.backup.restorer.safe_moves import (
    DISK_FULL,
    FOLDER_FLAGS,
    clear_tree,
    has_exclusive_moves,
    open_folder,
    remove_tree,
    sync_disk,
    target_error,
)
from quorumvault.backup.restorer.tickets import PREFIX, Ticket, TicketFile, Totals
from quorumvault.backup.selector import Selector
from quorumvault.storage.messages import Message, Remedy
from quorumvault_engines import durable_file

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Reversible

    from quorumvault.backup.restorer.left_out import LeftOut
    from quorumvault.backup.restorer.notices import Differences

__all__ = ["PREFIX", "Staging", "staging_names"]

MAX_TICKET_BYTES: Final = 16 * 1_048_576  # `only` may list many paths
# Only the staging folders of format 1 clients contain a `manifest`.
_NAMES: Final = frozenset(
    ["ticket", "ticket.new", "manifest", "tree", "moves", "moves.new", "done", "done.new"]
) | {"probe", "probe-k", "probe-ä", "probe-ß", "probe-:"}
# Two names that some disks take for the same, and the function that makes them equal.
_FOLDS: Final = {
    ("\u00e4", "a\u0308"): comparable,
    ("k", "K"): str.lower,
    ("ß", "ss"): str.casefold,
}
_FILE: Final = os.O_RDWR | os.O_CREAT | _platform.O_NOFOLLOW

_Path = tuple[bytes, ...]


_Kind = TypeVar("_Kind")


def staging_names(target: int) -> list[str]:
    """The names of the staging folders in the target."""
    return sorted(name for name in os.listdir(target) if name.startswith(PREFIX))


class Staging:
    """The hidden folder in which a restore collects its files, open and locked.

    Attributes:
        ticket: which backup, and which part of it, is restored; None if that is unreadable.
        created: how many folders at the end of the target's path the first call created.
        request: how the first call selected the backup.
        resumed: the folder existed before this call.
    """

    def __init__(self, target: int, name: str, folder: int, *, resumed: bool) -> None:
        """Read which restore an open staging folder belongs to. Use `create` or `open` instead."""
        self._target = target
        self._folder = folder
        self.name = name
        self.resumed = resumed
        file = self._read("ticket", TicketFile)
        self.ticket = file.ticket if file else None
        self.created = file.created if file else 0
        self.request = file.request if file else Selector()

    # ------------------------------------------------------------ opening and removing

    @classmethod
    def create(cls, target: int, ticket: Ticket, created: int, request: Selector) -> Staging:
        """Create the staging folder, and save in it `ticket`, which says what is being restored.

        Raises:
            TargetRefused: no permission.
            NoSpace: no space.
            InUse: another call is restoring the same backup here.
        """
        try:
            os.mkdir(ticket.name, 0o700, dir_fd=target)
        except FileExistsError as error:
            raise _in_use(ticket.name) from error
        except OSError as error:
            raise target_error(error, "the folder to restore into") from error
        staging = cls._open(target, ticket.name, resumed=False)
        if os.listdir(staging.descriptor):  # noqa: PTH208 - of a descriptor
            staging.close()
            raise _replaced(ticket.name)
        try:
            staging._write("ticket", msgspec.msgpack.encode(TicketFile(ticket, created, request)))  # noqa: SLF001
            staging.ticket, staging.created, staging.request = ticket, created, request
            os.mkdir("tree", 0o700, dir_fd=staging.descriptor)
        except OSError as error:
            staging.remove()
            raise target_error(error, "the folder to restore into") from error
        return staging

    @classmethod
    def open(cls, target: int, name: str) -> Staging | None:
        """Open the folder of an earlier call; None if it belongs to somebody else.

        Raises:
            InUse: another call is using it.
            TargetRefused: it can't be opened.

        """
        try:
            status = os.stat(name, dir_fd=target, follow_symlinks=False)
            if not stat.S_ISDIR(status.st_mode) or not _is_private(status, target):
                return None
            return cls._open(target, name, resumed=True)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise target_error(error, name) from error

    @classmethod
    def _open(cls, target: int, name: str, *, resumed: bool) -> Staging:
        folder = os.open(name, FOLDER_FLAGS, dir_fd=target)
        try:
            _platform.lock(folder)
            if not _is_private(os.fstat(folder), target):  # replaced since it was checked
                raise _replaced(name)  # noqa: TRY301 - the folder is closed below
            return cls(target, name, folder, resumed=resumed)
        except BlockingIOError as error:
            os.close(folder)
            raise _in_use(name) from error
        except BaseException:
            os.close(folder)
            raise

    def close(self) -> None:
        """Close the folder; a later call can resume."""
        if self._folder >= 0:
            os.close(self._folder)
            self._folder = -1

    def remove(self) -> None:
        """Remove the folder with its contents.

        The file `ticket`, which identifies the restore, is removed first, so that no call resumes
        with half of the files. The file `done`, which marks a finished restore, is removed last.

        Raises:
            TargetRefused: the system does not allow it.
        """
        try:
            with contextlib.suppress(FileNotFoundError):
                os.unlink("ticket", dir_fd=self._folder)
                durable_file.fsync(self._folder)
            with contextlib.suppress(FileNotFoundError):
                remove_tree(self._folder, b"tree")
            with contextlib.suppress(FileNotFoundError):
                os.unlink("manifest", dir_fd=self._folder)
            clear_tree(self._folder)
            with contextlib.suppress(FileNotFoundError):
                named = os.stat(self.name, dir_fd=self._target, follow_symlinks=False)
                if os.path.samestat(named, os.fstat(self._folder)):
                    os.rmdir(self.name, dir_fd=self._target)
        except OSError as error:
            raise target_error(error, self.name) from error
        finally:
            self.close()

    # ------------------------------------------------------------ contents

    @property
    def descriptor(self) -> int:
        """The descriptor of the staging folder; -1 once it is closed."""
        return self._folder

    @contextlib.contextmanager
    def tree(self) -> Iterator[int]:
        """Open the subfolder `tree`, which holds the restored files, and create it if necessary."""
        with contextlib.suppress(FileExistsError):
            os.mkdir("tree", 0o700, dir_fd=self._folder)
        with open_folder(self._folder, (b"tree",)) as tree:
            yield tree

    def has_only_known_names(self) -> bool:
        """Whether the folder contains only files that this module creates."""
        return all(name in _NAMES for name in os.listdir(self._folder))  # noqa: PTH208

    def is_unused(self) -> bool:
        """Whether the folder holds no restored file that a later call could use."""
        with self.tree() as tree:
            return not os.listdir(tree)  # noqa: PTH208 - of a descriptor

    def walk(self, top: _Path = ()) -> Iterator[os.stat_result]:
        """Yield the file status of everything below the staged folder `top`."""
        waiting = [top]
        with self.tree() as tree:
            while waiting:
                path = waiting.pop()
                with open_folder(tree, path) as folder, os.scandir(folder) as entries:
                    for entry in entries:
                        yield entry.stat(follow_symlinks=False)
                        if entry.is_dir(follow_symlinks=False):
                            waiting.append((*path, os.fsencode(entry.name)))

    def remaining(self, paths: Iterable[_Path]) -> Iterator[os.stat_result]:
        """Yield the file status of these staged entries and their contents, skipping errors."""
        with self.tree() as tree:
            for path in paths:
                with contextlib.suppress(OSError), open_folder(tree, path[:-1]) as folder:
                    yield (status := os.lstat(path[-1], dir_fd=folder))
                    yield from self.walk(path) if stat.S_ISDIR(status.st_mode) else ()

    def check_disk(self) -> None:
        """Raise a TargetError unless a file can be written here the way that a restore does it."""
        try:
            for offset in (1, 0):
                with os.fdopen(self._open_file("probe", _FILE), "wb") as file:
                    os.pwrite(file.fileno(), b"\0", offset)
            os.unlink("probe", dir_fd=self._folder)
        except OSError as error:
            if error.errno in DISK_FULL:
                raise target_error(error, "the restored files") from error
            why = f"the disk of the target can't write and update a file: {error.strerror}"
            message = Message(why, ". Check the disk and its mount options", Remedy("check-mount"))
            raise TargetRefused(message) from error

    def folds(self) -> Iterator[Callable[[str], str]]:
        """Yield the normalisations, such as case folding, that this disk applies to compare names.

        If there is any, two different names in the backup may refer to the same file on this disk.
        """
        for pair, fold in _FOLDS.items():
            with contextlib.suppress(OSError):  # some disks hold only ASCII names
                if not self._distinguishes(*pair):
                    yield fold

    def _distinguishes(self, name: str, other: str) -> bool:
        os.close(self._open_file(f"probe-{name}", _FILE))
        try:
            os.stat(f"probe-{other}", dir_fd=self._folder, follow_symlinks=False)
        except FileNotFoundError:
            return True
        finally:
            os.unlink(f"probe-{name}", dir_fd=self._folder)
        return False

    # ------------------------------------------------------------ moves

    def moving(self) -> Totals | None:
        """Return the restore's saved totals if its files are moving to the target, else None."""
        log = self._log("moves")
        return log[0] if log else None

    def done(self) -> Totals | None:
        """Return the restore's saved totals if all its files are in the target, else None."""
        log = self._log("done")
        return log[0] if log else None

    def begin_moves(self, totals: Totals) -> None:
        """Record that all files are staged and on the disk, so that they may move to the target.

        Raises:
            OSError: the disk failed.
        """
        self._write("moves", frame(msgspec.msgpack.encode(totals)))

    def move_all(self, skipped: Differences | None, left_out: LeftOut) -> set[_Path]:
        """Move everything to the target; resumes the moves of a killed call.

        If `skipped` is given, name conflicts are recorded there instead of raising an error.

        Returns:
            The folders that were created in the target instead of being moved.

        Raises:
            TargetExists: a file appeared in the target meanwhile. Everything was moved back into
                the tree, except the moves of a killed call; then the same call resumes later.
            TargetError: as `left_out` decides; files are moved back in the same way.

        """
        log = self._log("moves")
        earlier = set(log[1]) if log else set()
        flags = os.O_WRONLY | os.O_APPEND | _platform.O_NOFOLLOW
        descriptor = self._open_file("moves", flags)
        try:
            with self.tree() as tree:
                moves = Moves(tree, self._target, descriptor, earlier, skipped, left_out=left_out)
                try:
                    moves.run(whole_folders=self._moves_folders())
                except (OSError, TargetError):
                    if not earlier:
                        self._move_back(tree, moves.remade)
                    raise
        finally:
            os.close(descriptor)
        return set(moves.remade)

    def _moves_folders(self) -> bool:
        """Whether the disk can be trusted to rename a folder.

        File systems that have neither exclusive renames nor hard links often only emulate it:
        `rclone mount` stops half way while it uploads, and fusefat loses the folder's files.
        """
        self._remove_probes()
        os.close(self._open_file("probe", _FILE))
        try:
            return has_exclusive_moves(self._folder, b"probe", b"probe-k")
        finally:
            self._remove_probes()

    def _remove_probes(self) -> None:
        for name in ("probe", "probe-k"):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(name, dir_fd=self._folder)

    def set_final_modes(
        self, totals: Totals, remade: Collection[_Path], differences: Differences
    ) -> None:
        """Set the final modes of the moved folders.

        A mode such as read-only is set last, because it would have prevented the move.
        """
        with self.tree() as tree:
            for path, mode in reversed(totals.final_modes):
                # Folders that existed in the target were not moved, and keep their own mode.
                is_new = path in remade or not exists(tree, path)
                if is_new and not _set_mode(self._target, path, mode):
                    differences.add(Difference.MODE_NOT_RESTORED, path)

    def finish(self, totals: Totals) -> None:
        """Record that all files are in the target, together with the restore's totals.

        Raises:
            OSError: the system does not allow it.
        """
        sync_disk(self._target)
        if totals == self.moving():
            os.rename("moves", "done", src_dir_fd=self._folder, dst_dir_fd=self._folder)
        else:
            self._write("done", frame(msgspec.msgpack.encode(totals)))
            os.unlink("moves", dir_fd=self._folder)
        durable_file.fsync(self._folder)

    def _move_back(self, tree: int, remade: Reversible[_Path]) -> None:
        log = self._log("moves")
        for path in reversed(log[1] if log else ()):
            move_back(tree, self._target, path)
        for path in reversed(remade):  # one that has a file of the user's stays
            with contextlib.suppress(OSError), open_folder(self._target, path[:-1]) as parent:
                os.rmdir(path[-1], dir_fd=parent)
        os.unlink("moves", dir_fd=self._folder)

    def _log(self, name: str) -> tuple[Totals, list[_Path]] | None:
        try:
            data = self._read_all(name, -1)
        except FileNotFoundError:
            return None
        try:
            totals, *moved = frames(data)
            paths = [msgspec.msgpack.decode(path, type=_Path) for path in moved]
            return msgspec.msgpack.decode(totals, type=Totals), paths
        except (ValueError, msgspec.MsgspecError) as error:
            why = f"{self.name} in the target is damaged or from a newer version"
            advice = "remove it, then restore the remaining files"
            raise TargetRefused(Message(f"{why}; {advice}", Remedy("restore-missing"))) from error

    # ------------------------------------------------------------ small files

    def _open_file(self, name: str, flags: int) -> int:
        return os.open(name, flags, 0o600, dir_fd=self._folder)

    def _read_all(self, name: str, limit: int) -> bytes:
        flags = os.O_RDONLY | _platform.O_NOFOLLOW
        with os.fdopen(self._open_file(name, flags), "rb") as file:
            return file.read(limit)

    def _read(self, name: str, kind: type[_Kind]) -> _Kind | None:
        try:
            return msgspec.msgpack.decode(self._read_all(name, MAX_TICKET_BYTES), type=kind)
        except (FileNotFoundError, msgspec.MsgspecError):
            return None

    def _write(self, name: str, data: bytes) -> None:
        """Write a file atomically and durably."""
        with os.fdopen(self._open_file(f"{name}.new", _FILE | os.O_TRUNC), "wb") as file:
            file.write(data)
            file.flush()
            durable_file.fsync(file.fileno())
        os.rename(f"{name}.new", name, src_dir_fd=self._folder, dst_dir_fd=self._folder)
        durable_file.fsync(self._folder)


def _is_private(status: os.stat_result, target: int) -> bool:
    """Whether the folder with this status is ours, and nobody else can write to it.

    On a disk that stores no owners or modes, it is enough that a new file gets the same owner.
    """
    if status.st_uid == os.geteuid() and not status.st_mode & 0o022:
        return True
    # On exFAT, the mount's options decide the owner and the mode. A new file shows that.
    name = f".quorumvault-probe-{secrets.token_hex(8)}"
    with os.fdopen(os.open(name, _FILE | os.O_EXCL, 0o600, dir_fd=target), "wb") as file:
        ours = os.fstat(file.fileno())
    os.unlink(name, dir_fd=target)
    return bool(ours.st_mode & 0o177) and status.st_uid == ours.st_uid


def _replaced(name: str) -> TargetRefused:
    return TargetRefused(
        f"{name} was replaced by another folder during the restore; nothing was restored"
    )


def _set_mode(target: int, path: _Path, mode: int) -> bool:
    try:
        with open_folder(target, path) as folder:
            # Change only the owner's bits: `metadata` has set the others.
            os.fchmod(folder, os.fstat(folder).st_mode & 0o7077 | mode & 0o700)
    except OSError as error:
        # We can't enter a folder whose final mode a killed call has set already. Modes are set
        # deepest first, so those below it are set too. A folder that was left out has no mode.
        return error.errno in {errno.EACCES, errno.ENOENT}
    return True


def _in_use(name: str) -> InUse:
    return InUse(f"another restore is running in {name}; wait until it ends")
