"""Notices when a file that a worker keeps open has been deleted, moved or replaced, and is back.

Event sinks and SoftHSM open their files by name for each use, so they are not listed here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.storage.data_dir import IDENTITY_NAME, LOCK_NAME
from cluster.storage.format import LOCK_FILE
from cluster.storage.open_file import OpenFile
from node.audit.database import DIRECTORY_NAME, FILE_NAME

if TYPE_CHECKING:
    from node.startup.start import OpenedNode

FILES_ARE_BACK: Final = "the node halted when its store was gone, and its files are back"
"""Part of the last log line of a halted node that exits so that it is started again."""
SETTLE_ROUNDS: Final = 3
"""How many checks in a row, one per second, must find the files back before the node exits.
Whatever moved the files may not have finished, and a start that misses a file is refused and not
repeated."""


class OpenFiles:
    """The open files of one worker. Create this object after the worker has opened all of them."""

    def __init__(self, opened: OpenedNode) -> None:
        folder, store = opened.directory.path, opened.store.file
        self._data = [store]
        others = [store.path.with_name(LOCK_FILE)]
        if opened.trail is not None:
            names = (FILE_NAME, f"{FILE_NAME}-wal")
            self._data += [OpenFile(folder / DIRECTORY_NAME / name) for name in names]
            # A node cannot start without its identity file. Keeping the file open lets an operator
            # rescue it together with the data if the directory is deleted.
            opened.closing.enter_context((folder / IDENTITY_NAME).open("rb"))
            self._data.append(OpenFile(folder / IDENTITY_NAME))
            others.append(folder / LOCK_NAME)
        if opened.config.witness.file is not None:
            others.append(opened.config.witness.file)
        self._others = [OpenFile(path) for path in others]

    def lost(self) -> tuple[str, ...]:
        """Return the paths of the missing data files. A restart would lose their contents."""
        return tuple(str(file.path) for file in self._data if file.is_gone())

    def alarms(self) -> tuple[str, ...]:
        """Return an alarm for each missing file that a restart would simply create again.

        These alarms advise a restart, so they are left out while a data file is missing too.
        """
        gone = [file.path for file in self._others if file.is_gone()]
        if not gone or self.lost():
            return ()
        return tuple(f"{path} was deleted, moved or replaced: restart the node" for path in gone)


class RestartRule:
    """Decides when a halted node exits, so that its supervisor starts it again.

    The node cannot resume without a restart, because a halted Raft host has dropped its callbacks.
    It must not exit before all files are back, because the process may have the only copy of a file
    that is still missing.
    """

    def __init__(self) -> None:
        self._rounds = 0

    def is_due(self, *, halted: bool, files_in_place: bool) -> bool:
        """Count one check of all workers' data files; return whether the node should exit."""
        self._rounds = self._rounds + 1 if halted and files_in_place else 0
        return self._rounds >= SETTLE_ROUNDS
