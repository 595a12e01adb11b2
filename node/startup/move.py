"""Moves a node's shards into the stores of another number of workers, at a start (I4, I9).

1. Check the old stores as a start does, and the free space.
2. Write the marker.
3. Copy. Open the copies again, check them as a start does, and compare them with the old stores.
4. Write the stamps of the new workers.
5. Replace the node's stamp. Before this step only the old stores count, after it only the new ones.
6. Delete the stores and stamps that do not count, then the marker.

A start that finds the marker checks the stores that count, and does step 6. A restore uses steps 2
and 4 to 6 for the stores that it has loaded.

A *rewrite* replaces one store by a copy, with steps 1 and 3 alone. The copy fits the same stamp, so
a rename makes it count. It compacts any store, and converts one from before level 5.
"""

from __future__ import annotations

import dataclasses
import errno
import os
import shutil
import time
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from cluster.next_step import replace_node
from cluster.raft.boot import BootRefused, own_stamp
from cluster.raft.hsm_stamp import encode_workers, next_incarnation
from cluster.regroup import regroup, regrouped_stamps, same_contents, without_applied_log
from cluster.storage import layout
from cluster.storage.data_dir import DataDirError
from cluster.storage.disk_space import Space, bytes_to_start
from cluster.storage.format import DATA_FILE, REPLACE_NODE, StoreError
from cluster.storage.snapshot_dir import STAT_BLOCK_BYTES
from cluster.storage.store import LmdbStore
from cluster.workers import WorkerSlot
from hsm import HsmError, stamps
from node import systemd
from node.startup.conversion import UnconvertedStore, needs_conversion
from node.startup.stores import check_layout, open_store, read_stamps
from quorumvault_engines.durable_file import sync_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from pathlib import Path

    from cluster.membership.config import ClusterConfig
    from cluster.raft.boot import BootState
    from cluster.storage.data_dir import DataDir
    from hsm import Hsm
    from hsm.token import OpenToken
    from node.config.node_toml import NodeConfig

    _Store = tuple[LmdbStore, BootState]
    _Stores = Sequence[_Store]
    TokenCall = Callable[[Callable[[OpenToken], object]], object]

SPACE_FACTOR: Final = 1.25
"""Room for the copy, relative to the pages in use. It is written in key order, so it is denser."""
RESERVE_BYTES: Final = 256 << 10
PROGRESS_EVERY_S: Final = 5.0
STEP_TIMEOUT_S: Final = 1800
SLOW_BYTES_PER_S: Final = 20_000_000
"""systemd waits STEP_TIMEOUT_S for a step of a start, plus the stores' size at this rate."""


def check_room(node: NodeConfig, shards: int, source: int, used: int) -> None:
    """Refuse a move of `used` bytes from `source` workers, if a disk or the map is too small.

    Raises:
        DataDirError, OSError.

    """
    target = node.workers
    parts = [used * len(WorkerSlot(i, target, shards).shards) // shards for i in range(target)]
    _check_copies(node, parts, f"workers = {target}: the move", f"or set workers = {source}")


def check_room_to_convert(node: NodeConfig, path: Path, used: int) -> None:
    """Refuse the conversion of the store in `path`, like `check_room`."""
    _check_copies(node, _only(node, path, used), "the conversion", "then start the node")


def _only(node: NodeConfig, path: Path, used: int) -> list[int]:
    return [used if each == path else 0 for each in layout.store_paths(node.data_dir, node.workers)]


def _check_copies(node: NodeConfig, used: Sequence[int], what: str, then: str) -> None:
    parts = [int(SPACE_FACTOR * each) for each in used]
    if lack := lacking_space(node, parts, layout.spare_copies(node.data_dir)):
        raise DataDirError(f"{what} {lack}: free space, {then}") from OSError(errno.ENOSPC, lack)
    if max(parts) > node.store.map_bytes:
        raise DataDirError(
            f"{what} needs a store of {max(parts)} bytes, and store.map_bytes is"
            f" {node.store.map_bytes}: raise it, {then}"
        )


def lacking_space(node: NodeConfig, parts: Sequence[int], replaced: Iterable[Path] = ()) -> str:
    """Describe the disk that is too small for new stores of these sizes; empty if none is.

    The space of the files in `replaced` counts as free. Raises OSError.
    """
    # The folder of a store may exist already, as a link to another disk or as a mount point.
    places = [
        next(each for each in (path, *path.parents) if each.exists())
        for path in layout.store_paths(node.data_dir, node.workers)
    ]
    devices, files = [place.stat().st_dev for place in places], [each.stat() for each in replaced]
    for place, device in zip(places, devices, strict=True):
        disk = os.statvfs(place)
        free, total = disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize
        free += sum(file.st_blocks * STAT_BLOCK_BYTES for file in files if file.st_dev == device)
        needed = sum(part for part, on in zip(parts, devices, strict=True) if on == device)
        needed += bytes_to_start(Space(0, node.store.map_bytes, free, total))
        if free < needed:
            return f"needs {needed} bytes free in {place}, which has {free}"
    return ""


def begin(directory: DataDir, source: int, target: int) -> None:
    """Write the marker file of a move (step 2 in the module's docstring); raises OSError."""
    layout.marker(directory.path, source, target).touch(0o600)
    sync_directory(directory.path)
    directory.set_format(several_stores=True)


def stamp_workers(token: OpenToken, stamped: Sequence[bytes]) -> bytes:
    """Write the new workers' stamps to the HSM (step 4), and return the node's stamp for step 5."""
    if len(stamped) == 1:
        return stamped[0]
    for index, stamp in enumerate(stamped):
        stamps.write(token, stamp, stamps.label_of(index, len(stamped)))
    return encode_workers(len(stamped))


def clean_up(directory: DataDir, call: TokenCall, source: int, target: int, *, keep: int) -> None:
    """Delete the stores and stamps that are not those of `keep` workers, and then the marker.

    This is step 6 in the module's docstring. Raises HsmError and OSError.
    """
    root, other = directory.path, source if keep == target else target
    layout.remove(root, other)
    if other > 1:
        for index in range(other):
            call(partial(stamps.destroy, label=stamps.label_of(index, other)))
    directory.set_format(several_stores=keep > 1)
    layout.marker(root, source, target).unlink()
    sync_directory(root)


@dataclass(frozen=True, slots=True)
class ShardMover:
    """Copies the stores of a locked data directory: to move, convert or compact them."""

    node: NodeConfig
    config: ClusterConfig
    directory: DataDir
    hsm: Hsm
    report: Callable[[str], None]
    task: str = "moving shards"
    """The beginning of each line that is reported."""

    def run(self) -> int:
        """Finish an interrupted move, and make a new one if needed; returns the next incarnation.

        Raises:
            BootRefused, DataDirError, HsmError, StoreError, OSError.

        """
        stamped = self._recover()
        if len(stamped) != self.node.workers:
            self._move(stamped)
        else:
            self._convert(stamped)
        return next_incarnation(stamped)

    def compact(self) -> None:
        """Rewrite each store without its applied log entries. It raises the same errors as `run`.

        All stores are checked first, so that a refusal changes none of them.
        """
        stamped, node = self._recover(), self.node
        if len(stamped) != node.workers:
            raise DataDirError(
                f"the stores are for workers = {len(stamped)}, and the configuration says"
                f" {node.workers}: start the node first, so that it moves its shards"
            )
        paths = layout.store_paths(self.directory.path, node.workers)
        with ExitStack() as undo:
            self._reserve_room(undo)
            sources = self._open(undo, stamped)
            for path, (store, _) in zip(paths, sources, strict=True):
                parts = _only(node, path, store.space().map_used)
                _check_copies(node, parts, "the compaction", "then repeat the command")
            for index, (path, (store, state)) in enumerate(zip(paths, sources, strict=True)):
                self._rewrite((store, without_applied_log(state)), stamped, index, path)

    def _reserve_room(self, undo: ExitStack) -> None:
        """Create a file that reserves disk space, in case a copy fills the disk and is interrupted.

        The next start must log in to the HSM before it deletes the copy, and a SoftHSM token on the
        same disk needs space for a login. That start first empties the folder with this file, which
        frees the space.
        """
        reserve = self.directory.snapshots / "reserve"
        with suppress(OSError):  # The check of the free space follows.
            reserve.touch(0o600)
            undo.callback(reserve.unlink, missing_ok=True)
            reserve.write_bytes(os.urandom(RESERVE_BYTES))  # Zeros might be compressed.

    def _recover(self) -> list[bytes]:
        """Clean up after an interrupted move or rewrite; returns the stamp of each worker."""
        stamped = self.hsm.call(read_stamps)
        config, workers = self.config, len(stamped)
        starts = max(own_stamp(stamp, config).incarnation for stamp in stamped)
        try:
            check_layout(self.directory.path, workers, config.shards)
        except BootRefused as error:
            if config.begins_with_backup and not starts:
                raise BootRefused(
                    f"restore {config.epoch} is not loaded completely: mount the node's disks, and"
                    " repeat 'quorumvault-local restore' or 'quorumvault node restore'"
                ) from error
            raise
        self._extend_timeout()
        for path in layout.store_paths(self.directory.path, workers):
            _remove_spare_copy(path)
        if move := layout.unfinished_move(self.directory.path):
            self._progress(f"a move was interrupted; the stores for workers = {workers} count")
            with ExitStack() as undo:
                self._open(undo, stamped)
            if workers == move[1]:  # the new stamp may not be durable yet
                self.hsm.call(lambda token: stamps.write(token, stamps.read(token)))
            clean_up(self.directory, self.hsm.call, *move, keep=workers)
        return stamped

    def _move(self, stamped: Sequence[bytes]) -> None:
        root, source, target = self.directory.path, len(stamped), self.node.workers
        self._progress(f"from workers = {source} to {target}")
        with ExitStack() as undo:
            self._reserve_room(undo)
            sources = self._open(undo, stamped)
            used = sum(store.space().map_used for store, _ in sources)
            check_room(self.node, self.config.shards, source, used)
            try:
                begin(self.directory, source, target)
                layout.folder(root, target).mkdir(mode=0o700, exist_ok=True)
                sync_directory(root)
                self._copy(sources, dict(enumerate(layout.store_paths(root, target))))
                switch = self._check_and_stamp(sources)
            except (BootRefused, StoreError, OSError) as error:
                with suppress(OSError, HsmError):  # the next start does the rest
                    clean_up(self.directory, self.hsm.call, source, target, keep=source)
                raise StoreError(
                    f"the stores could not be copied ({self._reason(error)}); the old ones are"
                    f" unchanged: check the disk and start again, or set workers = {source}"
                ) from error
            self.hsm.call(partial(stamps.write, data=switch))
        clean_up(self.directory, self.hsm.call, source, target, keep=target)
        self._progress("done")

    def _convert(self, stamped: Sequence[bytes]) -> None:
        """Rewrite each store of a lower level. All are checked first, as for a compaction."""
        paths = layout.store_paths(self.directory.path, len(stamped))
        due = {index: path for index, path in enumerate(paths) if needs_conversion(path)}
        if not due:
            return
        with ExitStack() as undo:
            self._reserve_room(undo)
            sources = {i: self._open_one(undo, stamped, i, path) for i, path in due.items()}
            for index, path in due.items():
                check_room_to_convert(self.node, path, sources[index][0].space().map_used)
            for index, path in due.items():
                self._progress(f"converting {path} to level {self.config.level}")
                self._rewrite(sources[index], stamped, index, path)
                self._progress(f"converted {path}")

    def _rewrite(self, source: _Store, stamped: Sequence[bytes], index: int, path: Path) -> None:
        """Replace the store in `path` by a checked copy."""
        aside = path / layout.CONVERTING
        try:
            with closing(source[0]), ExitStack() as undo:  # Closing frees the old file's space.
                self._copy([source], {index: aside})
                self._compare([source], [self._open_one(undo, stamped, index, aside)])
                (aside / DATA_FILE).replace(path / DATA_FILE)
        except (BootRefused, StoreError, OSError) as error:
            raise StoreError(
                f"{path} could not be rewritten ({self._reason(error)}), and has lost nothing:"
                " check the disk, then try again"
            ) from error
        finally:
            _remove_spare_copy(path)

    def _reason(self, error: Exception) -> str:
        """Return the error's message without its advice to replace the node.

        A damaged copy is no reason to replace the node.
        """
        reason = str(error).removesuffix(f": {REPLACE_NODE}")
        return reason.removesuffix(f": {replace_node(self.node.node_id)}")

    def _open(self, undo: ExitStack, stamped: Sequence[bytes]) -> _Stores:
        paths = layout.store_paths(self.directory.path, len(stamped))
        return [self._open_one(undo, stamped, index, path) for index, path in enumerate(paths)]

    def _open_one(
        self, undo: ExitStack, stamped: Sequence[bytes], index: int, path: Path
    ) -> _Store:
        self._progress(f"checking {path}")
        config = self.config.for_worker(WorkerSlot(index, len(stamped), self.config.shards))
        key, incarnation = self.hsm.state_key, next_incarnation(stamped)
        kind = UnconvertedStore if needs_conversion(path) else LmdbStore
        store, state = open_store(
            undo, self.node, config, key, stamped[index], incarnation, path=path, kind=kind
        )
        # Only a running node needs these entries, whose size grows with the deleted accounts.
        groups = tuple(dataclasses.replace(each, ended=b"") for each in state.groups)
        return store, dataclasses.replace(state, groups=groups)

    def _copy(self, sources: _Stores, paths: Mapping[int, Path]) -> None:
        """Make the stores of the workers in `paths`, which must get all shards of the sources."""
        workers = self.node.workers
        level = max(self.config.level, *(store.level for store, _ in sources))
        most = sum(store.space().map_used for store, _ in sources)
        create = partial(
            LmdbStore.open, state_key=self.hsm.state_key, map_bytes=self.node.store.map_bytes
        )
        with ExitStack() as undo:
            copies = {i: undo.enter_context(closing(create(path))) for i, path in paths.items()}
            report_at = 0.0
            for index, batch in regroup(sources, replace(self.config, level=level), workers):
                if time.monotonic() >= report_at:
                    done = sum(copy.space().map_used for copy in copies.values())
                    self._progress(f"copied {done >> 20} of about {most >> 20} MiB")
                    report_at = time.monotonic() + PROGRESS_EVERY_S
                if index in copies:
                    copies[index].commit(batch)

    def _compare(self, sources: _Stores, copies: _Stores) -> None:
        if not same_contents(sources, copies, self.config.shards):
            raise StoreError("the copy differs from the original")

    def _check_and_stamp(self, sources: _Stores) -> bytes:
        """Compare the copies with the old stores, and write the new workers' stamps.

        Returns the node's new stamp. Once that is written, the copies replace the old stores.
        """
        workers = self.node.workers
        stamped = regrouped_stamps([state for _, state in sources], self.config, workers)
        with ExitStack() as undo:
            self._compare(sources, self._open(undo, stamped))
        return self.hsm.call(partial(stamp_workers, stamped=stamped))

    def _progress(self, line: str) -> None:
        self._extend_timeout()
        self.report(f"{self.task}: {line}")

    def _extend_timeout(self) -> None:
        size = sum(file.stat().st_size for file in layout.data_files(self.directory.path))
        seconds = STEP_TIMEOUT_S + size // SLOW_BYTES_PER_S
        systemd.notify(f"EXTEND_TIMEOUT_USEC={seconds * 1_000_000}")


def _remove_spare_copy(path: Path) -> None:
    """Delete the temporary folder that a finished or interrupted rewrite of a store has left."""
    if (path / layout.CONVERTING).exists():
        sync_directory(path)  # The rename must be durable before the node writes to the new file.
        shutil.rmtree(path / layout.CONVERTING)
        sync_directory(path)
