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
    """Read access to the node's store. `get` and `items` see the last durable batch."""

    def take_tally(self, table: Table, prefix: bytes) -> Tally | None:
        """Return the counts and hash of the rows under `prefix`, as computed on opening the store.

        They assume the number of shards and the guess limit in the store's identity row. The result
        is None once a batch was written, on a second call, or if a row is not valid.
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
    """The host's source of time. A wrong time never breaks a safety rule (I10)."""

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
        """Return the peer's number of workers, as the peer stated it when a link last came up."""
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
        """Replace the stamp, then call `done(True)`, or `done(False)` if the HSM is unavailable."""
        ...


class SnapshotWriter(Protocol):
    """A file being written."""

    def write(self, data: bytes, /) -> object:
        """Append `data` to the file."""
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
        """Close the file."""
        ...


class SnapshotFiles(Protocol):
    """The snapshot directory. Peers can fetch the files whose names begin with `out-`."""

    def create(self, name: str) -> SnapshotWriter:
        """Create a file for writing, and replace any other file of that name."""
        ...

    def open(self, name: str) -> SnapshotReader:
        """Open a file for reading; raises FileNotFoundError."""
        ...

    def remove(self, name: str) -> None:
        """Delete the file if it exists."""
        ...

    def names(self) -> Sequence[str]:
        """Return the names of all files in the snapshot directory, sorted."""
        ...

    def free_bytes(self) -> int:
        """Free space of the disk."""
        ...


@dataclass(frozen=True, slots=True)
class Ports:
    """Everything through which one host reaches the outside. `wake` requests a turn soon."""

    clock: Clock
    disk: Disk
    store: Store
    background: Background
    network: Network
    stamper: Stamper
    files: SnapshotFiles
    random: Random
    wake: Callable[[], None]
