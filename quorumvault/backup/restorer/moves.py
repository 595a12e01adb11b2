"""Moves restored files from the staging folder to the target, and logs each move.

The log is a sequence of frames: `u32be length ‖ msgpack`, first the totals, then a path for each
move.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
from typing import TYPE_CHECKING

import msgspec

from quorumvault.backup.errors import TargetExists
from quorumvault.backup.format.entries import logs_of
from quorumvault.backup.paths import path_text
from quorumvault.backup.restorer.databases import database_of, leftover_log, may_be_database
from quorumvault.backup.restorer.notices import Difference, Differences
from quorumvault.backup.restorer.safe_moves import move_no_replace, open_folder, target_error
from quorumvault.storage.messages import Message, Remedy
from quorumvault.storage.part_files import write_all

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.format.entries import EntryPath
    from quorumvault.backup.restorer.left_out import LeftOut


class Moves:
    """Moves restored files from the staging folder to the target, merging existing folders.

    Each path is logged before it is moved; `earlier` are the ones that a killed call logged.
    If `skipped` is given, name conflicts are recorded there instead of raising an error. What the
    disk refuses to move goes to `left_out`, and stays in the tree.

    Attributes:
        remade: the folders that were created in the target instead of being moved, each with its
            status in the tree.
    """

    def __init__(
        self,
        tree: int,
        target: int,
        log: int,
        earlier: set[EntryPath],
        skipped: Differences | None,
        *,
        left_out: LeftOut,
    ) -> None:
        self._left_out = left_out
        self._tree = tree
        self._target = target
        self._log = log
        self._earlier = earlier
        self._skipped = skipped
        self._skipped_databases: set[EntryPath] = set()
        self._databases: dict[
            EntryPath, list[EntryPath]
        ] = {}  # the moved files of each, with its logs
        self._whole_folders = True
        self.remade: dict[EntryPath, os.stat_result] = {}

    def run(self, *, whole_folders: bool) -> None:
        """Move all staged entries to the target; raises TargetError or OSError.

        With `whole_folders`, a folder is moved with its contents. Otherwise files move one by one.
        """
        self._whole_folders = whole_folders
        waiting: list[EntryPath] = [()]
        while waiting:
            folder = waiting.pop()
            try:
                with (
                    open_folder(self._tree, folder) as source,
                    open_folder(self._target, folder) as goal,
                ):
                    names = sorted(map(os.fsencode, os.listdir(source)))  # noqa: PTH208
                    paths = ((*folder, name) for name in names)
                    waiting += [path for path in paths if not self._try_move(source, goal, path)]
            except OSError as error:
                if not folder:
                    raise
                self._left_out.add(folder, error)
        for path, status in self.remade.items():
            self._copy_metadata(path, status)

    def _copy_metadata(self, path: EntryPath, status: os.stat_result) -> None:
        """Copy owner, mode, attributes and time from a staged folder to its folder in the target.

        Errors are ignored. What this disk cannot store was reported when the folder was staged.
        """
        with (
            contextlib.suppress(OSError),
            open_folder(self._tree, path) as source,
            open_folder(self._target, path) as goal,
        ):
            with contextlib.suppress(OSError):
                os.fchown(goal, status.st_uid, status.st_gid)
            with contextlib.suppress(OSError):
                shutil.copystat(source, goal)  # type: ignore[arg-type]  # it takes descriptors too
            os.utime(goal, ns=(status.st_mtime_ns, status.st_mtime_ns))

    def _try_move(self, source: int, goal: int, path: EntryPath) -> bool:
        """Move an entry to the target, or leave it out if the disk refuses it.

        Returns False for a folder whose contents must still be merged into the target's folder.

        If a refused entry is a database or its log, the database and all its logs stay in the
        staging tree.
        """
        database = database_of(path)
        item = None if database is None else self._databases.get(database)
        if item is not None and database in self._left_out.paths:
            self._left_out.add_partner(path)
            return True
        try:
            moved = self._move(source, goal, path)
        except OSError as error:
            if database in self._earlier:  # the user may have changed it, so it can't go back
                raise target_error(error, path_text(path)) from error
            self._left_out.add(path, error)
            self._databases.setdefault(path, [])
            for partner in item or ():
                self._take_back(partner)
            return True
        if item is not None:
            item.append(path)
        return moved

    def _take_back(self, path: EntryPath) -> None:
        try:
            move_back(self._tree, self._target, path)
        except OSError as error:
            raise target_error(error, path_text(path)) from error
        self._left_out.add_partner(path)

    def _move(self, source: int, goal: int, path: EntryPath) -> bool:
        """Move a file or folder; False for a folder that must be merged into an existing one."""
        name = path[-1]
        ours = os.stat(name, dir_fd=source, follow_symlinks=False)
        if _is_database(ours):
            self._databases[path] = [path]
        database = database_of(path)
        if database is not None and self._is_another_database(goal, database, ours):
            if self._skipped is None:
                message = Message(
                    f"{path_text(database)} was changed since a restore was interrupted, so its log"
                    " would corrupt it. ",
                    Remedy("skip-database", "Restore only the files that are missing"),
                    ", and restore the database again to another folder",
                )
                raise TargetExists(message)
            self._skipped.add(Difference.APPEARED_MEANWHILE, path)
            return True
        # Do not log a name that exists: it would count as ours, and might be moved back.
        if not exists(goal, (name,)):
            for log in logs_of(path) if _is_database(ours) else ():
                if exists(goal, log[-1:]):
                    raise leftover_log(path, log)
            write_all(self._log, frame(msgspec.msgpack.encode(path)))
        try:
            if stat.S_ISDIR(ours.st_mode) and not self._whole_folders:
                os.mkdir(name, 0o700, dir_fd=goal)
                self.remade[path] = ours
                return False
            move_no_replace(source, name, goal, name)
        except FileExistsError:
            existing = os.stat(name, dir_fd=goal, follow_symlinks=False)
            if stat.S_ISDIR(ours.st_mode) and stat.S_ISDIR(existing.st_mode):
                self._adopt_folder(path, ours)
                return False
            self._complete_move(source, goal, path, ours, existing)
        return True

    def _adopt_folder(self, path: EntryPath, ours: os.stat_result) -> None:
        """Add a folder that exists in the target to `remade`, if a killed restore created it."""
        if path in self._earlier and not self._whole_folders:
            self.remade[path] = ours

    def _is_another_database(self, goal: int, database: EntryPath, log: os.stat_result) -> bool:
        """Whether the target's database was replaced or modified, so `log` no longer matches."""
        if database in self._skipped_databases:
            return True
        if database not in self._earlier or not exists(goal, database[-1:]):
            return False
        status = os.lstat(database[-1], dir_fd=goal)
        return _is_database(status) and log.st_ctime_ns <= status.st_mtime_ns <= status.st_ctime_ns

    def _complete_move(
        self,
        source: int,
        goal: int,
        path: EntryPath,
        ours: os.stat_result,
        existing: os.stat_result,
    ) -> None:
        """Handle a name that exists in the target: finish an interrupted move, skip, or raise."""
        name = path[-1]
        if os.path.samestat(ours, existing):
            os.unlink(name, dir_fd=source)
            return
        # Releases up to 0.3.0 reserved the name with an empty file.
        if path in self._earlier and stat.S_ISREG(existing.st_mode) and not existing.st_size:
            os.rename(name, name, src_dir_fd=source, dst_dir_fd=goal)
            return
        if self._skipped is not None:
            self._skipped.add(Difference.APPEARED_MEANWHILE, path)
            if _is_database(ours):
                self._skipped_databases.add(path)
            return
        text = path_text(path)
        if self._earlier:
            message = Message(
                f"{text} was created in the target since a restore was interrupted; it was not"
                " touched. The files that were already restored stay; to restore the others, move"
                f" {text} away and try again, or ",
                Remedy("skip-existing", "restore only the files that are missing"),
            )
            raise TargetExists(message)
        raise TargetExists(
            f"{text} was created in the target during the restore; it was not touched, and nothing"
            " was restored: move it away and try again"
        )


def _is_database(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) and may_be_database(status.st_size)


def move_back(tree: int, target: int, path: EntryPath) -> None:
    """Undo the move of a path, if it was moved."""
    if not exists(tree, path) and exists(target, path):
        with open_folder(tree, path[:-1]) as goal, open_folder(target, path[:-1]) as source:
            move_no_replace(source, path[-1], goal, path[-1])


def exists(root: int, path: EntryPath) -> bool:
    """Whether there is anything at `path` below the open folder `root`."""
    try:
        with open_folder(root, path[:-1]) as folder:
            os.stat(path[-1], dir_fd=folder, follow_symlinks=False)
    except OSError:
        return False
    return True


def frame(data: bytes) -> bytes:
    """Prefix one record of the log of moves with its length."""
    return len(data).to_bytes(4, "big") + data


def frames(data: bytes) -> Iterator[bytes]:
    """Yield each complete record of the log of moves; a kill may have cut off the last one."""
    start = 0
    while len(data) - start >= 4:
        end = start + 4 + int.from_bytes(data[start : start + 4], "big")
        if end > len(data):
            return
        yield data[start + 4 : end]
        start = end
