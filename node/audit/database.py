"""The SQLite file of a node's audit trail. Every call blocks, and every write ends with an fsync.

The head of the chain has a MAC under a key from the HSM. So a node never continues, and never
signs, a chain that was rewritten on its disk.
"""

from __future__ import annotations

import hmac
import sqlite3
import time
from contextlib import closing, contextmanager
from itertools import chain
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cluster.state_machine.outbox import START, Position
from cluster.transport.certificates import CLOCK_SKEW
from node.audit.lines import FIRST_PREV, Details, Line, decode_line, encode_line
from quorumvault_engines.durable_file import sync_directory
from quorumvault_engines.encoding import enc
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from pathlib import Path

DIRECTORY_NAME: Final = "audit"
FILE_NAME: Final = "trail.sqlite"
PRUNE_LINES: Final = 20_000
"""The most lines that one transaction removes; an operator's call may wait behind it."""
INSERT_ROWS: Final = 32
"""How many lines one SQL statement inserts. Each statement gives up the interpreter lock and must
wait to get it back, so fewer statements are faster."""
SEARCH_S: Final = 0.5
"""How long one call to prune searches the remaining lines. All writes to the trail wait for it."""
GAP_TENANT: Final = ""
"""The tenant name under which the lines that report missing events are indexed. No real tenant can
have it."""
BLOCK_LINES: Final = 240
"""The lines with one summary. This is part of the file's format; two summaries fill a page."""
SKIP_BLOCKS: Final = 1000
"""The most summaries that one step of a search reads."""
_SCHEMA: Final = f"""
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
PRAGMA secure_delete = ON;
PRAGMA temp_store = MEMORY;
PRAGMA wal_autocheckpoint = 64;
PRAGMA journal_size_limit = 524288;
BEGIN;
CREATE TABLE IF NOT EXISTS lines (
    seq INTEGER PRIMARY KEY, tenant TEXT, shard INT, entry INT, position INT, line BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS events ON lines (tenant, shard, entry, position) WHERE tenant NOT NULL;
CREATE TABLE IF NOT EXISTS state (id INTEGER PRIMARY KEY, json BLOB NOT NULL, mac BLOB NOT NULL);
CREATE TABLE IF NOT EXISTS summaries (
    block INTEGER PRIMARY KEY, latest TEXT NOT NULL, terms BLOB NOT NULL
);
CREATE TRIGGER IF NOT EXISTS forget AFTER DELETE ON lines
WHEN NOT EXISTS (SELECT 1 FROM lines WHERE seq < old.seq) BEGIN
    DELETE FROM summaries WHERE block = old.seq / {BLOCK_LINES};
END;
COMMIT;
"""  # noqa: S608
"""The settings and tables of the database. The trigger deletes the summaries of pruned lines, even
if the pruning is done by an older release that knows no summaries."""
_EVENTS: Final = """
SELECT entry, position, line FROM lines
WHERE tenant = ? AND shard = ? AND (entry, position) > (?, ?) ORDER BY entry, position LIMIT ?
"""
_EARLIEST: Final = """
SELECT min(substr(CAST(line AS TEXT), instr(CAST(line AS TEXT), '"time":"') + 8, 24)) FROM lines
WHERE seq >= ? AND seq < ?
"""


class TrailError(Exception):
    """The trail cannot be read or written; the message names the next step."""


class TrailDamagedError(TrailError):
    """The file is not as this node wrote it."""


class UndeliveredError(Exception):
    """Lines were not removed because sinks lack them; the message has the sinks' names."""


class State(Struct):
    """The number and hash of the audit trail's last line, and the progress stored with them.

    The progress is each shard's newest recorded and newest pruned event, and the last line that
    each sink has acknowledged.
    """

    seq: int = 0
    hash: str = FIRST_PREV
    positions: dict[int, Position] = {}
    """For each shard, the newest event."""
    pruned: dict[int, Position] = {}
    """For each shard, the newest event that was removed."""
    consumers: dict[str, int] = {}
    """For each sink, the last line that it acknowledged."""

    def consumers_before(self, seq: int) -> list[str]:
        """The sinks that have not acknowledged line number `seq`."""
        return sorted(name for name, last in self.consumers.items() if last < seq)


class Pruned(Struct, frozen=True):
    """The result of one request to remove the audit lines from before a date."""

    removed: int
    oldest: str
    """When the oldest remaining line was written."""
    more: bool
    """The call reached its limit, so another one may remove more lines."""
    earliest: str = ""
    """The earliest date of any remaining line; empty if the node has not searched them all."""
    searching: bool = False
    """The search for `earliest` has not ended, and another call continues it."""


class Summary(NamedTuple):
    """A summary of BLOCK_LINES consecutive audit lines, which lets a search skip that block.

    `latest` is the latest date in the block. `terms` has a short hash of each kind of line, tenant,
    account and record that occurs in it (see `summaries.py`).
    """

    block: int
    latest: str
    terms: bytes


class Database:
    """An open trail, for one thread at a time. Every method may raise TrailError."""

    def __init__(self, directory: Path, life: str, node: int, key: bytes) -> None:
        self._path = directory / FILE_NAME
        self._life, self._node, self._key = life, node, key
        self.loss = ""
        """Which lines were found missing when the file was opened."""
        self._searched: dict[range, str | None] = {}
        """The earliest date in each range of line numbers that has been searched."""
        with trail_errors(self._path):
            directory.mkdir(mode=0o700, exist_ok=True)
            self._path.touch(mode=0o600)
            sync_directory(directory.parent)
            self._db = sqlite3.connect(self._path, check_same_thread=False)
            try:
                self._db.executescript(_SCHEMA)
                self.state = self._load()
                """The state as of the last commit. The object is replaced and never modified, so
                any thread may read it."""
            except BaseException:
                self._db.close()
                raise

    def _mac(self, data: bytes) -> bytes:
        return hmac.digest(self._key, enc("audit-state", self._life.encode(), data), "sha256")

    def _load(self) -> State:
        row = self._db.execute("SELECT CAST(json AS BLOB), CAST(mac AS BLOB) FROM state").fetchone()
        if row and not hmac.compare_digest(self._mac(row[0]), row[1]):
            raise _damaged(self._path, "its head has a wrong MAC")
        state = msgspec.json.decode(row[0], type=State) if row else State()
        if self._db.execute("SELECT 1 FROM lines WHERE seq > ?", (state.seq,)).fetchone():
            raise _damaged(self._path, "it has lines after its head")
        return state

    @contextmanager
    def _writing(self) -> Iterator[State]:
        with trail_errors(self._path), self._db:
            state = self._load()  # a commit that reported an error may have taken effect
            yield state
            data = msgspec.json.encode(state)
            self._db.execute("REPLACE INTO state VALUES (1, ?, ?)", (data, self._mac(data)))
        self.state = state

    def _insert(
        self, state: State, lines: Iterable[Line], sign: Callable[[Line], Line] | None = None
    ) -> None:
        now, rows = timestamp(time.time()), []
        for each in lines:
            if each.shard is not None:
                if each.place <= state.positions.get(each.shard, START):
                    continue
                state.positions[each.shard] = each.place
            state.seq += 1
            line = replace(
                each, seq=state.seq, time=now, life=self._life, node=self._node, prev=state.hash
            )
            data, state.hash = encode_line(sign(line) if sign else line)
            tenant = GAP_TENANT if line.kind == "gap" else line.tenant
            rows.append((state.seq, tenant, line.shard, line.index, line.position, data))
        for start in range(0, len(rows), INSERT_ROWS):
            some = rows[start : start + INSERT_ROWS]
            marks = ", ".join(["(?, ?, ?, ?, ?, ?)"] * len(some))
            self._db.execute(f"INSERT INTO lines VALUES {marks}", [*chain(*some)])  # noqa: S608

    def append(self, lines: Iterable[Line], sign: Callable[[Line], Line] | None = None) -> int:
        """Add the lines, except events that the trail has already.

        Returns the number of the trail's last line.
        """
        with self._writing() as state:
            self._insert(state, lines, sign)
        return state.seq

    def resume_after(self, head: State, lines: Iterable[Line]) -> None:
        """Append `lines` after the line that `head` describes, although this file lacks that line.

        The lost lines then show as missing, and their numbers are not used again.
        """
        with self._writing() as state:
            state.seq, state.hash = head.seq, head.hash
            self._insert(state, lines)

    def read(self, after: int, limit: int) -> list[tuple[int, bytes]]:
        """Numbers and lines, oldest first."""
        query = "SELECT seq, CAST(line AS BLOB) FROM lines WHERE seq > ? ORDER BY seq LIMIT ?"
        with trail_errors(self._path):
            return self._db.execute(query, (after, limit)).fetchall()

    def read_block(self, block: int) -> list[bytes]:
        """Return the lines of a block, in any order.

        SQLite joins them into one row, so that the interpreter lock is acquired only once.
        """
        query = (
            "SELECT CAST(group_concat(line, char(10)) AS BLOB) FROM lines"
            " WHERE seq >= ? AND seq < ?"
        )
        with trail_errors(self._path):
            found = self._db.execute(query, (block * BLOCK_LINES, (block + 1) * BLOCK_LINES))
            data: bytes | None = found.fetchone()[0]
        return data.split(b"\n") if data else []

    def unsummarized(self) -> range:
        """Return the numbers of the full blocks that follow the last summarized one.

        The oldest block needs no summary, because pruning shrinks it.
        """
        with trail_errors(self._path):
            (last,) = self._db.execute("SELECT max(block) FROM summaries").fetchone()
            first = self._oldest() // BLOCK_LINES
        return range(max(first, last or 0) + 1, (self.state.seq + 1) // BLOCK_LINES)

    def add_summaries(self, summaries: Iterable[Summary]) -> None:
        """Store the next summaries, except those of blocks that were pruned meanwhile."""
        start = self.unsummarized().start
        with trail_errors(self._path), self._db:
            kept = [each for each in summaries if each.block >= start]
            self._db.executemany("INSERT INTO summaries VALUES (?, ?, ?)", kept)

    def find_block(self, block: int, since: str, terms: Sequence[Sequence[bytes]]) -> int | None:
        """Go back from a block to the next one that a search must read; None if there is none.

        Skipped blocks have no line from `since` on, or no term from one of the lists in `terms`.
        """
        tests = "".join(f" AND ({' OR '.join(['instr(terms, ?)'] * len(x))})" for x in terms)
        query = (
            "SELECT block FROM summaries WHERE block > ? AND block <= ? AND latest >= ?"  # noqa: S608
            f"{tests} ORDER BY block DESC LIMIT 1"
        )
        if block >= self.unsummarized().start:
            return block
        with trail_errors(self._path):
            floor = max(self._oldest() // BLOCK_LINES, block - SKIP_BLOCKS)
            row = self._db.execute(query, (floor, block, since, *chain(*terms))).fetchone()
        return None if block < floor else int(row[0]) if row else floor

    def events(self, tenant: str, shard: int, after: Position, limit: int) -> list[Line]:
        """The tenant's events and the gaps of one shard, in log order."""
        with trail_errors(self._path):
            rows = [
                row
                for name in (tenant, GAP_TENANT)
                for row in self._db.execute(_EVENTS, (name, shard, *after, limit))
            ]
            return [decode_line(data) for _, _, data in sorted(rows)[:limit]]

    def changes(self, after: int) -> tuple[State, list[tuple[str, int]]]:
        """Return the trail's state, and which tenants and shards have new events or gaps.

        The second value has a (tenant, shard) pair for each that occurs after line number `after`.
        """
        query = (
            "SELECT DISTINCT tenant, shard FROM lines NOT INDEXED"
            " WHERE seq > ? AND tenant NOT NULL AND shard NOT NULL"
        )
        with trail_errors(self._path):
            return self.state, self._db.execute(query, (after,)).fetchall()

    def set_consumers(self, names: Iterable[str]) -> None:
        """Keep the positions of these consumers only; a new one starts at the oldest line."""
        with self._writing() as state:
            start = self._oldest() - 1
            state.consumers = {name: state.consumers.get(name, start) for name in names}

    def acknowledge(self, name: str, seq: int) -> None:
        """Store that a consumer has all lines up to `seq`."""
        with self._writing() as state:
            if name in state.consumers:
                state.consumers[name] = max(state.consumers[name], seq)

    def _oldest(self) -> int:
        return int(self._db.execute("SELECT min(seq) FROM lines").fetchone()[0] or 1)

    def size(self) -> int:
        """Return the bytes in use, without the free pages.

        The file can be larger: it reuses free pages, and only a compaction shrinks it.
        """
        with trail_errors(self._path):
            return used_bytes(self._db)

    def prune(self) -> list[str]:
        """Remove up to a tenth of the lines; return the consumers that lack some of them."""
        with self._writing() as state:
            oldest = self._oldest()
            through = oldest + min(PRUNE_LINES, (state.seq - oldest) // 10)
            behind = state.consumers_before(through)
            self._remove(state, through, {"undelivered": ", ".join(behind)} if behind else {})
        return behind

    def prune_before(self, before: str) -> Pruned:
        """Remove up to PRUNE_LINES of the oldest lines that were written before a `timestamp`.

        Raises:
            UndeliveredError: a sink lacks one of these lines. Otherwise an operator could erase
                their own acts before a sink has a copy.

        """
        with self._writing() as state:
            through, removed = self._written_before(before)
            if behind := state.consumers_before(through):
                raise UndeliveredError(", ".join(behind))
            if removed:
                self._remove(state, through, {"before": before})
        with trail_errors(self._path):
            self._db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            kept = [decode_line(data).time for _, data in self.read(0, 1)]
            more = removed >= PRUNE_LINES
            earliest = "" if more else self._earliest()
        return Pruned(removed, min(kept, default=""), more, earliest or "", earliest is None)

    def _earliest(self) -> str | None:
        """Continue the search for the earliest date of any line; return None if it is unfinished.

        If the clock was ever wrong, the first line need not have the earliest date. Lines never
        change, so the result for each range of lines is cached. Only the first and the last range
        change their bounds.
        """
        deadline, first, end = time.monotonic() + SEARCH_S, self._oldest(), self.state.seq + 1
        starts = range(first - first % PRUNE_LINES, end, PRUNE_LINES)
        blocks = [range(max(first, each), min(end, each + PRUNE_LINES)) for each in starts]
        self._searched = {each: self._searched[each] for each in blocks if each in self._searched}
        for block in blocks:
            if block not in self._searched:
                found = self._db.execute(_EARLIEST, (block.start, block.stop))
                (self._searched[block],) = found.fetchone()
                if first < block.start and block.stop < end and time.monotonic() >= deadline:
                    return None
        return min(filter(None, self._searched.values()), default="")

    def _written_before(self, before: str) -> tuple[int, int]:
        """Return the number of the last line to remove, and how many lines that makes.

        A chain can lose only its beginning, so the search ends at the first line from `before` on.
        It passes over lines that a wrong clock has dated in the future, because they would
        otherwise protect all later lines until that date.
        """
        future, through, count = timestamp(time.time() + CLOCK_SKEW.total_seconds()), 0, 0
        query = "SELECT seq, CAST(line AS BLOB) FROM lines ORDER BY seq"
        with closing(self._db.execute(query)) as rows:
            for number, (seq, data) in enumerate(rows, 1):
                written = decode_line(data).time
                if before <= written <= future or count >= PRUNE_LINES:
                    break
                if written < before:
                    through, count = seq, number
        return through, count

    def _remove(self, state: State, through: int, details: Details) -> None:
        query = "SELECT shard, entry, position FROM lines WHERE seq <= ? ORDER BY seq"
        for shard, index, position in self._db.execute(query, (through,)):
            if shard is not None:
                state.pruned[shard] = index, position
        self._db.execute("DELETE FROM lines WHERE seq <= ?", (through,))
        self._insert(state, [Line(kind="pruned", details={"through": through, **details})])

    def close(self) -> None:
        """Close the file."""
        self._db.close()


def used_bytes(db: sqlite3.Connection) -> int:
    """The size of the pages that are in use."""
    pages, free, page_bytes = (
        int(db.execute(f"PRAGMA {name}").fetchone()[0])
        for name in ("page_count", "freelist_count", "page_size")
    )
    return (pages - free) * page_bytes


def _damaged(path: Path, reason: object) -> TrailDamagedError:
    return TrailDamagedError(
        f"audit trail {path} is damaged ({reason}): stop the node, move {path.parent} away for"
        " inspection, and start the node"
    )


@contextmanager
def trail_errors(path: Path) -> Iterator[None]:
    """Raise the errors of SQLite and of the disk as TrailError."""
    try:
        yield
    except (sqlite3.OperationalError, OSError) as error:
        if getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_BUSY:
            raise TrailError(f"audit trail {path} is in use: stop its node first") from error
        raise TrailError(
            f"audit trail {path} cannot be used ({error}): check disk space and permissions"
        ) from error
    except (sqlite3.DatabaseError, msgspec.DecodeError, UnicodeDecodeError) as error:
        raise _damaged(path, error) from error
