"""Reads manifests of format 1, which list all files themselves; nothing writes them any more.

    object  = "QVB" ‖ u8 1 ‖ u8 2 ‖ stream of the frames, then zeros up to the padded size
    frame   = u32be length ‖ msgpack array [type, fields …]

Such a manifest is streamed, never held in memory as a whole.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Annotated, BinaryIO, Final, TypeAlias

import msgspec
from msgspec import Meta

from quorumvault.backup.format.documents import Manifest, Text
from quorumvault.backup.format.entries import (
    Chunk,
    ChunkId,
    Count,
    EntryChecker,
    EntryPath,
    File,
    Folder,
    Length,
    Mode,
    Record,
    Time,
    Totals,
    decode,
)
from quorumvault.backup.format.objects import MAGIC, PREAMBLE_BYTES, check_preamble, padded
from quorumvault.storage.errors import raise_damaged
from quorumvault_engines.encoding import enc, u64
from quorumvault_engines.stream import Opener

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.format.entries import Entry, Part
    from quorumvault.backup.format.keys import Keys

SERIES_V1: Final = bytes(16)
"""Format 1 does not record devices, so all its backups belong to this series."""
DEVICE_V1: Final = "format-1"
MAX_FRAME_BYTES: Final = 65_536
GATE: Final = MAGIC + bytes((2, 2))
"""The content of an object that poses as the newest manifest. It makes clients that know only
format 1 stop and ask for an update."""

_PREAMBLE: Final = MAGIC + bytes((1, 2))
_READ_BYTES: Final = 1_048_576
_LENGTH_BYTES: Final = 4


class _Head(Record, frozen=True, tag=1):
    generation: Count
    backup_id: bytes
    created_s: Count
    tool: Text


class _Chunk(Record, frozen=True, tag=2):
    id: ChunkId
    length: Length


class _Folder(Record, frozen=True, tag=3):
    path: EntryPath
    mtime_ns: Time
    mode: Mode


class _File(Record, frozen=True, tag=4):
    path: EntryPath
    size: Count
    mtime_ns: Time
    mode: Mode


class _Parts(Record, frozen=True, tag=5):
    parts: Annotated[tuple[tuple[Count, Count, Length], ...], Meta(min_length=1, max_length=1_024)]


class _End(Record, frozen=True, tag=6):
    files: Count
    folders: Count
    bytes: Count
    chunks: Count


_Frame: TypeAlias = _Head | _Chunk | _Folder | _File | _Parts | _End
_decoder: Final[msgspec.msgpack.Decoder[_Frame]] = msgspec.msgpack.Decoder(_Frame)


def gate_name(keys: Keys) -> str:
    """Return the name of the false newest manifest that stops clients of format 1."""
    return keys.manifest_name(2**62 - 1, b"\xff" * 16, 1)


class ReaderV1:
    """Reads one manifest from `source`; call only one of its methods, once.

    Raises:
        Damaged: it is not the manifest that was stored under this name, or breaks a rule.
        FutureVersion: a newer version of the format.
        StorageError: from `source`.

    """

    def __init__(self, keys: Keys, generation: int, backup_id: bytes, source: BinaryIO) -> None:
        self._name = keys.manifest_name(generation, backup_id, 1)
        self._head = _Head(generation, backup_id, 0, "")
        self._source = source
        aad = enc("backup-manifest", keys.key_id, u64(generation), backup_id)
        self._opener = Opener(keys.manifest_key, aad)
        self._checker = EntryChecker()
        self._chunks: list[Chunk] = []
        self._used: set[int] = set()
        check_preamble(self._name, _PREAMBLE, _read_exactly(source, PREAMBLE_BYTES))

    def manifest(self) -> Manifest:
        """Convert to a format 2 manifest, with all chunks listed in `reserved`."""
        for _ in self.entries():
            pass
        return Manifest(
            generation=self._head.generation,
            backup_id=self._head.backup_id,
            created_s=self._head.created_s,
            tool=self._head.tool,
            series=SERIES_V1,
            device=DEVICE_V1,
            registration=b"",
            continues=b"",
            finished=True,
            totals=self._checker.totals,
            sources=(),
            kept=(),
            seen=(),
            pages=(),
            reserved=tuple(self._chunks),
        )

    def entries(self) -> Iterator[Entry]:
        """Yield the entries; a missing one is detected only at the end."""
        try:
            for entry in self._entries(_frames(self._plaintext())):
                self._checker.check(entry)
                yield entry
        except ValueError as error:
            raise_damaged(self._name, str(error))

    def encrypted(self) -> Iterator[bytes]:
        """The stored object piece by piece, for a copy on the disk.

        Each piece is authenticated, so a malicious storage can't fill the disk: at most 2 MiB of
        forged data is returned.
        """
        yield _PREAMBLE
        try:
            while data := self._source.read(_READ_BYTES):
                self._opener.feed(data)
                yield data
            self._opener.finish()
        except ValueError as error:
            raise_damaged(self._name, str(error))

    def _plaintext(self) -> Iterator[bytes]:
        while data := self._source.read(_READ_BYTES):
            yield self._opener.feed(data)
        yield self._opener.finish()

    def _entries(self, frames: Iterator[_Frame]) -> Iterator[Entry]:
        head = next(frames)
        if not isinstance(head, _Head):
            raise ValueError("the head is first, and nowhere else")  # noqa: TRY004 - damage
        if (head.generation, head.backup_id) != (self._head.generation, self._head.backup_id):
            raise ValueError("the head of another backup")
        self._head = head
        others = self._collect_chunks(frames)
        for frame in others:
            match frame:
                case _Folder():
                    yield Folder(frame.path, frame.mtime_ns, frame.mode, None, (), 0)
                case _File(path, size, mtime_ns, mode):
                    parts = tuple(self._parts(size, others))
                    yield File(path, mtime_ns, mode, None, (), size, 0, 0, 0, False, parts)
                case _End():
                    self._check_end(frame)
                case _Parts():
                    raise ValueError("more parts than the file has bytes")
                case _:
                    raise ValueError("the head is first, and nowhere else")

    def _collect_chunks(self, frames: Iterator[_Frame]) -> Iterator[_Frame]:
        """Remember the manifest's items that describe chunks, and yield all its other items."""
        for frame in frames:
            if isinstance(frame, _Chunk):
                self._chunks.append(Chunk(frame.id, b"", frame.length))
            else:
                yield frame

    def _parts(self, left: int, frames: Iterator[_Frame]) -> Iterator[Part]:
        while left > 0 and isinstance(frame := next(frames), _Parts):
            for number, offset, length in frame.parts:
                if number >= len(self._chunks):
                    raise ValueError("a part of an undeclared chunk")
                self._used.add(number)
                left -= length
                yield self._chunks[number], offset, length

    def _check_end(self, end: _End) -> None:
        if len({chunk.id for chunk in self._chunks}) < len(self._chunks):
            raise ValueError("a chunk is declared twice")
        if len(self._used) < len(self._chunks):
            raise ValueError("a chunk that no file uses")
        totals = Totals(end.files, end.folders, end.bytes)
        if totals != self._checker.totals or end.chunks != len(self._chunks):
            raise ValueError("the totals in the last frame are wrong")


def _frames(stream: Iterator[bytes]) -> Iterator[_Frame]:
    pending = b""
    framed = 0
    for piece in stream:
        pending += piece
        start = 0
        while len(pending) - start >= _LENGTH_BYTES:
            until = start + _LENGTH_BYTES
            length = int.from_bytes(pending[start:until], "big")
            if length == 0:  # the padding
                raise ValueError("the last frame is missing")
            if length > MAX_FRAME_BYTES:
                raise ValueError(f"a frame of {length:,} bytes, the limit is {MAX_FRAME_BYTES:,}")
            if len(pending) - until < length:
                break
            frame = decode(_decoder, pending[until : until + length])
            start = until + length
            framed += _LENGTH_BYTES + length
            yield frame
            if isinstance(frame, _End):
                _check_padding(pending[start:], stream, padded(framed) - framed)
                return
        pending = pending[start:]
    raise ValueError("the last frame is missing")


def _check_padding(first: bytes, stream: Iterator[bytes], expected: int) -> None:
    for piece in chain((first,), stream):
        if piece != bytes(len(piece)):
            raise ValueError("its padding is not all zeros")
        expected -= len(piece)
        if expected < 0:
            break
    if expected:
        raise ValueError("its padding has the wrong length")


def _read_exactly(source: BinaryIO, size: int) -> bytes:
    data = b""
    while len(data) < size and (more := source.read(size - len(data))):
        data += more
    return data
