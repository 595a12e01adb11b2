"""Store, snapshot directory and free space of a simulated machine, in memory.

LMDB commits a batch with one page write after the fsync, so a power cut leaves all of a batch or
nothing of it. The tables here hold what was fsynced; a batch in flight is `SimWorker.pending`.
The free space is judged as in `cluster.host.runtime` and before a start (ADR 0011).
"""

from __future__ import annotations

import bisect
import contextlib
import errno
import hashlib
import io
import os
from typing import TYPE_CHECKING, Final

from cluster.levels import FIRST_LEVEL
from cluster.ports import TABLES, Batch, Op, Table
from cluster.schema import WHOLE_TABLE, decode_group, group_key, record_prefix
from cluster.storage.disk_space import FULL_BYTES, SHORT_BYTES, Space, SpaceLevel, space_level
from cluster.storage.format import Macs, StoreDamagedError
from cluster.types import ShardId
from quorumvault_engines.encoding import u32
from quorumvault_engines.identifiers import ID_BYTES, shard_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from cluster.host.host import Host

Rows = dict[bytes, bytes]


class SimStore:
    """The tables of the store."""

    def __init__(self, tables: dict[Table, Rows] | None = None) -> None:
        self.tables: dict[Table, Rows] = tables or {table: {} for table in TABLES}
        self.level = FIRST_LEVEL

    def get(self, table: Table, key: bytes) -> bytes | None:
        """The value under `key`, or None."""
        return self.tables[table].get(bytes(key))

    def items(self, table: Table, lo: bytes, hi: bytes) -> Iterator[tuple[bytes, bytes]]:
        """(key, value) pairs with lo ≤ key < hi, ascending."""
        rows = self.tables[table]
        keys = sorted(rows)
        for key in keys[bisect.bisect_left(keys, lo) : bisect.bisect_left(keys, hi)]:
            yield key, rows[key]

    def packed(
        self, table: Table, prefix: bytes, shard: int = 0, shards: int = 1
    ) -> Iterator[bytes]:
        """Yield the packed rows one at a time, so that even a small store has several chunks."""
        for key, value in self.items(table, prefix, prefix + WHOLE_TABLE[1]):
            record_id = key[len(prefix) :]
            if shard_of(record_id, shards) == shard:
                yield record_id + u32(len(value)) + value

    def ledger_key(self, record_id: bytes, shards: int) -> bytes:
        """The key of a record's ledger row in this store."""
        shard = ShardId(shard_of(record_id, shards))
        group = decode_group(self.tables["group"][group_key(shard)])
        return record_prefix(shard, group.slot) + record_id

    def take_tally(self, table: Table, prefix: bytes) -> None:
        """Return None, because this store does not keep count of its rows.

        `boot` then counts the rows itself.
        """

    @contextlib.contextmanager
    def reading(self) -> Iterator[SimStore]:
        """Yield a view of the store that later writes do not change."""
        yield self.copy()

    def copy(self) -> SimStore:
        """An image of the disk as of now."""
        image = SimStore({table: dict(rows) for table, rows in self.tables.items()})
        image.level = self.level
        return image

    def apply(self, batch: Batch) -> None:
        """Apply a batch, which is durable from then on."""
        self.level = max(self.level, batch.level)
        for kind, table, first, second in single_ops(batch):
            rows = self.tables[table]
            if kind == "put":
                rows[bytes(first)] = bytes(second)
            elif kind == "delete":
                rows.pop(bytes(first), None)
            else:
                for key in [key for key in rows if first <= key < second]:
                    del rows[key]


def single_ops(batch: Batch) -> Iterator[Op]:
    """The writes of a batch, with one "put" for each row of a "put_packed"."""
    for op in batch.ops:
        kind, table, prefix, packed = op
        if kind != "put_packed":
            yield op
            continue
        stream = io.BytesIO(packed)
        while record_id := stream.read(ID_BYTES):
            value = stream.read(int.from_bytes(stream.read(4), "big"))
            yield "put", table, prefix + record_id, value


def flipped_byte_is_found(store: SimStore, where: float) -> bool:
    """Change one stored byte, and return whether the real integrity checks detect it.

    `where` is the byte's position, from 0 to 1. As in `cluster.storage.format`, the stored bytes
    are the values with their MACs.
    """
    macs = Macs(hashlib.sha256(b"state key").digest())
    stored = [
        (table, key, macs.mac(table, key, value) + value)
        for table, rows in store.tables.items()
        for key, value in rows.items()
    ]
    at = int(where * (sum(len(data) for _, _, data in stored) - 1))
    for place, (table, key, data) in enumerate(stored):
        if at < len(data):
            changed = data[:at] + bytes((data[at] ^ 0x10,)) + data[at + 1 :]
            stored[place] = (table, key, changed)
            break
        at -= len(data)
    try:
        for table, key, data in stored:
            macs.open(table, key, data)
    except StoreDamagedError:
        return True
    return False


class SimFiles:
    """The snapshot directory."""

    def __init__(self, files: dict[str, bytes], space: SimSpace) -> None:
        self.files = files
        self._space = space

    def create(self, name: str) -> SimWriter:
        """Create a file for writing."""
        return SimWriter(self.files, name, self._space)

    def open(self, name: str) -> SimReader:
        """Open a file for reading. Raise FileNotFoundError if it does not exist."""
        if name not in self.files:
            raise FileNotFoundError(name)
        return SimReader(self.files[name])

    def remove(self, name: str) -> None:
        """Remove a file if it exists."""
        self.files.pop(name, None)

    def names(self) -> list[str]:
        """Return the names of all files, sorted."""
        return sorted(self.files)

    def free_bytes(self) -> int:
        """Free bytes of the disk."""
        return self._space.left


class SimWriter:
    """A file being written; it appears in the directory when it is closed."""

    def __init__(self, files: dict[str, bytes], name: str, space: SimSpace) -> None:
        self.files, self.name, self._space = files, name, space
        self.parts: list[bytes] = []

    def write(self, data: bytes) -> None:
        """Append data to the file.

        Raises:
            OSError: no space is left.

        """
        if sum(map(len, self.parts)) + len(data) > self._space.left:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), self.name)
        self.parts.append(data)

    def close(self) -> None:
        """Make the file appear in the directory."""
        self.files[self.name] = b"".join(self.parts)


class SimReader:
    """A file being read."""

    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def read(self, size: int) -> bytes:
        """Read up to `size` further bytes."""
        chunk = self.data[self.at : self.at + size]
        self.at += size
        return chunk

    def close(self) -> None:
        """Do nothing, because a file in memory needs no closing."""


TOTAL: Final = 64 * SHORT_BYTES
FILL_FROM_BYTES: Final = 2 * SHORT_BYTES
"""A disk begins to fill up from this many free bytes, which are still enough for a node."""
FILL_TO_BYTES: Final = (0, 0, FULL_BYTES // 2, FULL_BYTES // 2, SHORT_BYTES // 2)
"""The amounts of free space that a fault may leave on a disk.

With 0 bytes, the next commit fails. Below `FULL_BYTES`, the node accepts no log entries. Below
`SHORT_BYTES`, it leads no shard.
"""


class SimSpace:
    """A machine's free space; `files` are its snapshot files."""

    def __init__(self, files: Mapping[str, bytes]) -> None:
        self.free = TOTAL
        """The bytes that would be free if there were no snapshot files."""
        self._files = files
        self._room = SpaceLevel.ENOUGH

    @property
    def left(self) -> int:
        """The bytes that are free now."""
        return max(0, self.free - sum(map(len, self._files.values())))

    def report_to(self, host: Host) -> None:
        """Tell the Raft host how scarce disk space is, if that changed since the last report."""
        if self.free == TOTAL and self._room is SpaceLevel.ENOUGH:
            return
        room = space_level(self._room, _space(self.left))
        if room is not self._room:
            self._room = room
            host.set_room(room)

    def reset(self) -> None:
        """Forget the last report, because a new process does not know the free space yet."""
        self._room = SpaceLevel.ENOUGH

    @property
    def too_little(self) -> bool:
        """Whether a starting process must wait for space, even after deleting its snapshots."""
        return space_level(SpaceLevel.FULL, _space(self.free)) is SpaceLevel.FULL


def _space(free: int) -> Space:
    return Space(map_used=0, map_total=1, disk_free=free, disk_total=TOTAL)
