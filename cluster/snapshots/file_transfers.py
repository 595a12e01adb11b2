"""Builds and fetches the files that nodes exchange: snapshots and ledger rows (ADR 0011).

The disk needs free space of several times a file's size. Files that are still being fetched have
not used all of their space yet, so they are counted as well. The size of a file that this node
builds is not known in advance. Writing stops when the file would take too much space, and is tried
again only when more space is free.

An offered file may be deleted or damaged. A receiver that fails to use it may be lying, so only the
sender's own check decides whether the file is built again.
"""

from __future__ import annotations

import errno
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from cluster.limits import FILE_CHECK_NS, SNAPSHOT_SPACE
from cluster.snapshots.snapshot_file import NoRoomError, is_intact
from cluster.storage.disk_space import SpaceLevel

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.ports import SnapshotFiles, Store
    from cluster.raft.messages import LedgerOffer
    from cluster.raft.state import HostState
    from cluster.snapshots.snapshot_file import SnapshotManifest
    from cluster.types import NodeId, ShardId

T = TypeVar("T")

SHORTAGES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
"""The errors that mean that this process is short of descriptors or memory. They do not show that
the file is damaged."""


class IncomingFiles:
    """Fetches files from peers."""

    def __init__(self, core: HostState) -> None:
        self._ports = core.ports
        self._sizes: dict[str, int] = {}
        self._fetched = 0

    def __bool__(self) -> bool:
        """Whether any file is being fetched or waits to be processed."""
        return bool(self._sizes)

    def has_room(self, size: int) -> bool:
        """Whether the disk has room for one more file of `size` bytes."""
        needed = (sum(self._sizes.values()) + size) * SNAPSHOT_SPACE
        return needed <= self._ports.files.free_bytes()

    def fetch(
        self, peer: NodeId, shard: int, name: str, size: int, done: Callable[[str, bool], None]
    ) -> str:
        """Fetch the peer's file `name`; returns the name of the copy.

        `done(copy, ok)` is called later. The copy's name is a new one each time, since an earlier
        fetch of the same file may still go on.
        """
        self._fetched += 1
        copy = f"in-{self._fetched}-{name}"
        self._sizes[copy] = size
        self._ports.network.fetch_snapshot(
            peer, name, copy, shard=shard, size=size, done=partial(done, copy)
        )
        return copy

    def uncount(self, copy: str) -> None:
        """Stop reserving disk space for a fetched file, although it may still arrive."""
        self._sizes.pop(copy, None)

    def remove(self, copy: str) -> None:
        """Delete a fetched file that was processed or is no longer wanted."""
        self.uncount(copy)
        self._ports.files.remove(copy)


class FileCheck:
    """Checks one offered file of this node when a peer seems unable to use it."""

    def __init__(self, core: HostState, offer: SnapshotManifest | LedgerOffer) -> None:
        self._core = core
        self._offer = offer
        self._hashing: set[NodeId] = set()
        """The peers for which the file is being hashed."""
        self._pauses: dict[NodeId, tuple[int, int]] = {}
        """For each peer, when the file may next be hashed at its request, and the pause after that.
        The pauses are separate, so that a lying peer does not delay the check for an honest one."""

    def run(self, peer: NodeId, done: Callable[[bool], None]) -> None:
        """Check whether the offered file is missing or damaged, and call `done(is_lost)`.

        The file is hashed in the background, with growing pauses for each peer. If it is missing,
        or may not be hashed for this peer yet, `done` is called at once.
        """
        core, offer, files = self._core, self._offer, self._core.ports.files
        due, pause_ns = self._pauses.get(peer, (0, FILE_CHECK_NS))
        is_missing = self._is_missing()
        if is_missing or peer in self._hashing or core.now() < due:
            done(is_missing)
            return

        def hashed(result: bool | Exception) -> None:  # noqa: FBT001 - the job's result
            self._hashing.remove(peer)
            self._pauses[peer] = core.now() + pause_ns, 2 * pause_ns
            done(self._is_lost(result))
            core.ports.wake()

        self._hashing.add(peer)
        core.ports.background.run(
            lambda: is_intact(files, offer.name, size=offer.size, sha256=offer.sha256), hashed
        )

    def _is_missing(self) -> bool:
        try:
            self._core.ports.files.open(self._offer.name).close()
        except OSError as error:
            return isinstance(error, FileNotFoundError)
        return False

    def _is_lost(self, result: bool | Exception) -> bool:  # noqa: FBT001 - the job's result
        """Whether the result of hashing shows that the file is missing or damaged.

        Only damage raises an alarm, because an operator may delete the folder.
        """
        if isinstance(result, FileNotFoundError):
            return True
        if result is True or (isinstance(result, OSError) and result.errno in SHORTAGES):
            return False
        if isinstance(result, Exception) and not isinstance(result, OSError):
            raise result
        self._core.alarm(
            f"shard {self._offer.shard}: a file that this node offered to others is damaged or"
            " unreadable, and is built again: check the disk"
        )
        return True


class FileBuilder:
    """Builds files of one kind for peers, on the background thread and one at a time."""

    def __init__(self, core: HostState, prefix: str, what: str) -> None:
        """`prefix` begins the name of each file, and `what` describes such a file in alarms."""
        self._core = core
        self._prefix = prefix
        self._what = what
        self.busy = False
        self.sizes: dict[ShardId, int] = {}
        """The size of each shard's last file, even if that was not finished."""

    def has_room(self, shard: ShardId) -> bool:
        """Whether the disk has room for a file like the shard's last one."""
        core = self._core
        if core.room is not SpaceLevel.ENOUGH:
            return False
        size = self.sizes.get(shard, 0)
        if size * SNAPSHOT_SPACE <= core.ports.files.free_bytes():
            return True
        core.alarm(
            f"shard {shard}: no disk space for a file of {size} bytes that another node needs: free"
            f" {SNAPSHOT_SPACE} times as much"
        )
        return False

    def build(
        self,
        shard: ShardId,
        job: Callable[[Store, SnapshotFiles, str], T],
        done: Callable[[T | None], None],
    ) -> None:
        """Run `job(store, files, name)`, then `done` with its result, or None if it failed."""
        core = self._core
        store, files = core.ports.store, core.ports.files
        name = f"{self._prefix}-{shard}-{core.ports.random.randbytes(12).hex()}"
        self.busy = True

        def built(result: T | Exception) -> None:
            self.busy = False
            if isinstance(result, Exception):
                if isinstance(result, NoRoomError):
                    self.sizes[shard] = result.size
                core.alarm(f"shard {shard}: no {self._what} could be built: {result}")
                files.remove(name)
                done(None)
            else:
                done(result)

        core.ports.background.run(lambda: job(store, files, name), built)
