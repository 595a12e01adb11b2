"""The interfaces through which the host uses time, disk, network, HSM and randomness.

Each has a real implementation (store, links, runtime) and a simulated one (`chaos.sim`). All calls
and callbacks are made on the loop thread; only `Disk` and `Background` use other threads. A
callback never runs inside the call that asked for it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, Protocol, TypeVar

from cluster.levels import FIRST_LEVEL

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from contextlib import AbstractContextManager
    from random import Random

    from cluster.types import NodeId
    from quorumvault_engines._engines import Tally

Table = Literal["meta", "group", "log", "records", "ledger", "marks"]
TABLES: Final[tuple[Table, ...]] = ("meta", "group", "log", "records", "ledger", "marks")

Op = tuple[Literal["put", "put_packed", "delete", "delete_range"], Table, bytes, bytes]
"""The name and the arguments of a method of `Batch`; a "delete" ends with b""."""

T = TypeVar("T")


class Batch:
    """Writes of one turn, applied in order, all or nothing, with one fsync."""

    __slots__ = ("level", "ops")

    def __init__(self) -> None:
        self.ops: list[Op] = []
        self.level = FIRST_LEVEL
        """The store's format rises to this level in the same transaction; it never falls."""

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        """Write `value` (without MAC: the store adds it) under `key`, replacing any other."""
        self.ops.append(("put", table, key, value))

    def put_packed(self, table: Table, prefix: bytes, packed: bytes) -> None:
        """Write each value of `packed` (see `ReadView.packed`) under `prefix` + its id."""
        self.ops.append(("put_packed", table, prefix, packed))

    def delete(self, table: Table, key: bytes) -> None:
        """Remove `key`; no error when absent."""
        self.ops.append(("delete", table, key, b""))

    def delete_range(self, table: Table, lo: bytes, hi: bytes) -> None:
        """Remove every key with lo ≤ key < hi."""
        self.ops.append(("delete_range", table, lo, hi))

    def __len__(self) -> int:
        return len(self.ops)


class ReadView(Protocol):
    """Durable contents; a wrong MAC raises and so ends the node (I9)."""

    def get(self, table: Table, key: bytes) -> bytes | None:
        """The value (without MAC) or None."""
        ...

    def items(self, table: Table, lo: bytes, hi: bytes) -> Iterator[tuple[bytes, bytes]]:
        """(key, value) pairs with lo ≤ key < hi, ascending."""
        ...

    def packed(
        self, table: Table, prefix: bytes, shard: int = 0, shards: int = 1
    ) -> Iterator[bytes]:
        """The rows whose key is `prefix` + a record id of this shard, ascending.

        Each chunk is one or more whole `id[32] ‖ u32(len value) ‖ value`, up to about 1 MiB.
        """
        ...


class Store(ReadView, Protocol):
    """The read side of the store; `get` and `items` see the last durable batch."""

    def take_tally(self, table: Table, prefix: bytes) -> Tally | None:
        """The census of `packed(table, prefix)`, if the store made it when it was opened.

        It is for the shards and the limit of the store's identity. There is none after a batch, the
        second time, or if a row is not valid.
        """
        ...

    def reading(self) -> AbstractContextManager[ReadView]:
        """One consistent read transaction, usable from the thread that opens it."""
        ...


class Disk(Protocol):
    """Writes batches, one at a time."""

    def submit(self, batch: Batch, done: Callable[[], None]) -> None:
        """Write and fsync on the disk thread, then call `done` on the loop thread.

        Any failure ends the process at once, so a call of `done` means that the batch is durable.
        """
        ...


class Background(Protocol):
    """Runs long jobs, such as building a snapshot, on another thread."""

    def run(self, job: Callable[[], T], done: Callable[[T | Exception], None]) -> None:
        """Run `job`, then call `done` with its result or exception."""
        ...


class Clock(Protocol):
    """Time; safety never depends on it (I10)."""

    def monotonic_ns(self) -> int:
        """Nanoseconds since an arbitrary start."""
        ...

    def unix_s(self) -> float:
        """The wall clock, for the audit trail."""
        ...


class Network(Protocol):
    """Links to the peers, authenticated by mTLS."""

    def send(self, to: NodeId, frame: bytes) -> bool:
        """Queue one host frame; False if it was dropped: the link is down or its buffer full."""
        ...

    def answered(self, peer: NodeId, rtt_ns: int) -> None:
        """The peer has answered a status heartbeat, which shows that frames reach it."""
        ...

    def cut(self, peer: NodeId, reason: str) -> None:
        """Close the links with a peer that broke the protocol; it may connect again."""
        ...

    def workers_of(self, peer: NodeId) -> int:
        """The peer's number of workers, as its link last told."""
        ...

    def version_of(self, peer: NodeId) -> int:
        """The lowest version among the links to the peer's workers; a link that is down has LINK_4.

        The peer may come back with an older release. So ask in the same step of the event loop in
        which the frame is sent: a frame never outlives the connection for which it was queued.
        """
        ...

    def fetch_snapshot(
        self,
        from_node: NodeId,
        name: str,
        into: str,
        *,
        shard: int,
        size: int,
        done: Callable[[bool], None],
    ) -> None:
        """Copy file `name` from the peer's worker that has `shard` to `into` in our own directory.

        After `done(False)` there is no file `into`: the peer has no such file, the link was lost,
        the file was longer than `size`, or there was no progress for 60 s.
        """
        ...


class Stamper(Protocol):
    """Writes the HSM stamp, one at a time."""

    def write(self, data: bytes, done: Callable[[bool], None]) -> None:
        """Replace the stamp, then call `done(True)`; `done(False)`: the HSM is unavailable."""
        ...


class SnapshotWriter(Protocol):
    """A file being written."""

    def write(self, data: bytes, /) -> object:
        """Append."""
        ...

    def close(self) -> None:
        """Flush and close (no fsync needed: a snapshot file is only a copy)."""
        ...


class SnapshotReader(Protocol):
    """A file being read."""

    def read(self, size: int, /) -> bytes:
        """The next bytes, at most `size`; empty at the end."""
        ...

    def close(self) -> None:
        """Close."""
        ...


class SnapshotFiles(Protocol):
    """The snapshot directory. Peers can fetch the files whose names begin with `out-`."""

    def create(self, name: str) -> SnapshotWriter:
        """A new file, replacing any other of that name."""
        ...

    def open(self, name: str) -> SnapshotReader:
        """Raises FileNotFoundError."""
        ...

    def remove(self, name: str) -> None:
        """No error when absent."""
        ...

    def names(self) -> Sequence[str]:
        """Every file there, sorted."""
        ...

    def free_bytes(self) -> int:
        """Free space of the disk."""
        ...


@dataclass(frozen=True, slots=True)
class Ports:
    """The interfaces of one host; `wake` asks its driver for a turn soon."""

    clock: Clock
    disk: Disk
    store: Store
    background: Background
    network: Network
    stamper: Stamper
    files: SnapshotFiles
    random: Random
    wake: Callable[[], None]
