"""Pages: chunks that each list some entries of a backup, and the chunks that these need.

    content = 16 random bytes ‖ u32be length ‖ body ‖ zeros up to a multiple of 64 KiB, less 4
    body    = msgpack array [chunks, frames]

Chunk numbers start at 0 in each page, and a keyed hash of a path decides where a page ends. So a
changed file changes its own page and seldom the next. Errors are `ValueError`s that quote nothing.
"""

from __future__ import annotations

import hashlib
import itertools
import os
from typing import TYPE_CHECKING, Annotated, Final, Generic, NamedTuple, TypeAlias, TypeVar

import msgspec
from msgspec import Meta, Raw
from msgspec.structs import astuple, replace

from quorumvault.backup.format.entries import (
    CONTENT_BYTES,
    INT64,
    Chunk,
    Count,
    EntryChecker,
    File,
    Folder,
    Record,
    Symlink,
    decode,
)
from quorumvault_engines.encoding import u32

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from quorumvault.backup.format.entries import Entry, EntryPath, Part, Totals
    from quorumvault.backup.format.keys import Keys, Octets

PAGE_BYTES: Final = 65_536
MIN_BODY_BYTES: Final = 45_056
SPREAD_BYTES: Final = 6_144
"""Mean number of bytes after the minimum until a path ends the page."""
FULL_BODY_BYTES: Final = PAGE_BYTES - 4_096
"""A page is ended once its body has this size, which leaves room for an ordinary last entry."""
FRAME_PARTS: Final = 48
"""Parts in a frame; with their chunks they take 3 KiB."""

_SALT_BYTES: Final = 16
_HEAD_BYTES: Final = _SALT_BYTES + 4
_CHUNK_BYTES: Final = 50  # the most that one chunk reference adds to a body

_Numbered: TypeAlias = tuple[tuple[Count | None, Count, Annotated[int, Meta(ge=1, le=INT64)]], ...]
_Frames = TypeVar("_Frames")
PlacedFile: TypeAlias = tuple[File, Chunk, int]
"""A file, the one chunk that holds it, and its offset there. Its own `parts` are not resolved."""


class _StoredFile(File, frozen=True, tag=4):
    parts: _Numbered  # type: ignore[assignment]  # numbers stand for the chunks


class _MoreParts(Record, frozen=True, tag=5):
    """More chunk ranges of the preceding file, whose entry may be in an earlier page."""

    parts: Annotated[_Numbered, Meta(min_length=1)]


class _Body(Record, Generic[_Frames], frozen=True):
    chunks: tuple[Chunk, ...]
    frames: _Frames


_Frame: TypeAlias = Folder | _StoredFile | _MoreParts | Symlink
_encode: Final = msgspec.msgpack.Encoder().encode
_WHOLE: Final = msgspec.msgpack.Decoder(_Body[tuple[_Frame, ...]])
_CHUNKS_ONLY: Final = msgspec.msgpack.Decoder(_Body[Raw])


def page_content(body: bytes) -> bytes:
    """Add a random salt, a length and padding to encoded entries, which makes them a page.

    The salt gives the page a new chunk_id on every call.
    """
    content = os.urandom(_SALT_BYTES) + u32(len(body)) + body
    return content + _padding(len(content))


def page_body(content: Octets) -> bytes:
    """Return the encoded entries of a page, without its salt, length and padding."""
    end = _HEAD_BYTES + int.from_bytes(content[_SALT_BYTES:_HEAD_BYTES], "big")
    if end > len(content) or bytes(content[end:]) != _padding(end):
        raise ValueError("the padding of a page is wrong")
    return bytes(content[_HEAD_BYTES:end])


def _padding(length: int) -> bytes:
    return bytes(-(length + 4) % PAGE_BYTES)  # the chunk adds 4 bytes of its own


def page_chunks(body: bytes) -> tuple[Chunk, ...]:
    """The chunks that the files of a page need; much faster than reading its entries."""
    return decode(_CHUNKS_ONLY, body).chunks


def outer_paths(body: bytes) -> tuple[EntryPath, EntryPath] | None:
    """The first and the last path of a page, unchecked; None if it only continues a file."""
    paths = [each.path for each in decode(_WHOLE, body).frames if not isinstance(each, _MoreParts)]
    return (paths[0], paths[-1]) if paths else None


def placed_files(body: bytes) -> list[PlacedFile]:
    """Return each file of a page that lies in a single chunk, with that chunk and its offset.

    This is faster than `read_pages`, but does not check the entries.
    """
    page = decode(_WHOLE, body)
    chunks: dict[int | None, Chunk] = dict(enumerate(page.chunks))
    return [
        (frame, chunks[part[0]], part[1])
        for frame in page.frames
        if isinstance(frame, _StoredFile) and len(frame.parts) == 1
        if (part := frame.parts[0])[0] in chunks and part[1] + frame.size <= chunks[part[0]].length
    ]


class Gap(NamedTuple):
    """The range of paths that a lost page listed, between `after` and `before`.

    An empty path means that the range is open at that end.
    """

    after: EntryPath
    before: EntryPath

    def contains(self, path: EntryPath) -> bool:
        """Whether the lost page would have listed this path."""
        return self.after < path and (not self.before or path < self.before)


def read_pages(bodies: Iterable[bytes], totals: Totals) -> Iterator[Entry]:
    """The entries of all pages of a backup, checked against each other and against `totals`."""
    checker = EntryChecker()
    for entry in _entries(bodies, after_gap=False):
        checker.check(entry)
        yield entry
    if checker.totals != totals:
        raise ValueError("the totals are wrong")


def read_intact_pages(bodies: Iterable[bytes | None], gaps: set[Gap]) -> Iterator[Entry]:
    """Yield the entries of the intact pages, and add the lost ranges of paths to `gaps`.

    In `bodies`, None stands for a lost page.
    """
    checker, in_gap, is_cut = EntryChecker(), False, False
    last: EntryPath = ()
    for intact, run in itertools.groupby(bodies, key=bool):
        in_gap, is_cut = in_gap or not intact, False
        for entry in _entries(filter(None, run), after_gap=in_gap):
            if is_cut:
                raise ValueError("a file lacks parts")
            if isinstance(entry, File) and sum(part[2] for part in entry.parts) < entry.size:
                is_cut = True
                continue  # its other parts are in the lost page
            if in_gap:
                gaps.add(Gap(last, entry.path))
            # A folder that only the lost page lists is replaced by a private one.
            above = (entry.path[:length] for length in range(1, len(entry.path)) if in_gap)
            folders = [Folder(each, entry.mtime_ns, 0o700, None, (), 0) for each in above]
            for each in (*(folder for folder in folders if folder.path > last), entry):
                checker.check(each)
                yield each
            last, in_gap = entry.path, False
    if is_cut:  # no lost page follows that could have had its other parts
        raise ValueError("a file lacks parts")
    if in_gap:
        gaps.add(Gap(last, ()))


def _entries(bodies: Iterable[bytes], *, after_gap: bool) -> Iterator[Entry]:
    file: _StoredFile | None = None  # held back until all its parts are read
    parts: list[Part] = []
    for body in bodies:
        page = decode(_WHOLE, body)
        chunks: dict[int | None, Chunk | None] = dict(enumerate(page.chunks))
        chunks[None] = None
        for frame in page.frames:
            if file is not None and type(frame) is not _MoreParts:
                yield _with_parts(file, parts)
                file = None
            if isinstance(frame, _StoredFile):
                file, parts = frame, []
            elif not isinstance(frame, _MoreParts):
                yield frame
                continue
            elif file is None and after_gap:
                continue
            elif file is None:
                raise ValueError("parts without a file")
            try:
                parts += [(chunks[number], start, length) for number, start, length in frame.parts]
            except KeyError:
                raise ValueError("a part of an undeclared chunk") from None
    if file is not None:
        yield _with_parts(file, parts)


def _with_parts(file: _StoredFile, parts: list[Part]) -> File:
    return replace(File(*astuple(file)), parts=tuple(parts))


class PageWriter:
    """Lists entries in pages, and passes the body of each page to `store`.

    Raises:
        ValueError: a reader would refuse an entry; its page is not stored.

    """

    def __init__(self, keys: Keys, store: Callable[[bytes], None]) -> None:
        self._hash_key = keys.boundary_hash(b"pages")
        self._store = store
        self._checker = EntryChecker()
        self._numbers: dict[Chunk, int] = {}
        self._frames: list[Raw] = []
        self._bytes = 0

    def add(self, entry: Entry) -> None:
        """List the next entry."""
        self._checker.check(entry)
        if not isinstance(entry, File):
            weight = self._append(entry)
        elif len(parts := entry.parts) <= 1:
            weight = self._append(replace(entry, parts=self._number(parts)))
        else:
            weight = self._append(replace(entry, parts=self._number(parts[:FRAME_PARTS])))
            weight += _CHUNK_BYTES * (len(parts) - 1)
            for start in range(FRAME_PARTS, len(parts), FRAME_PARTS):
                self._append(_MoreParts(self._number(parts[start : start + FRAME_PARTS])))
        if self._bytes >= MIN_BODY_BYTES:
            draw = hashlib.blake2s(b"/".join(entry.path), key=self._hash_key, digest_size=4)
            if int.from_bytes(draw.digest()) * SPREAD_BYTES < weight << 32:
                self._end_page()

    def finish(self) -> Totals:
        """End the last page."""
        if self._frames:
            self._end_page()
        return self._checker.totals

    def _number(self, parts: tuple[Part, ...]) -> _Numbered:
        numbered = []
        for chunk, offset, length in parts:
            number = None
            if chunk is not None and (number := self._numbers.get(chunk)) is None:
                number = self._numbers[chunk] = len(self._numbers)
                self._bytes += _CHUNK_BYTES
            numbered.append((number, offset, length))
        return tuple(numbered)

    def _append(self, frame: Entry | _MoreParts) -> int:
        data = _encode(frame)
        self._frames.append(Raw(data))
        self._bytes += len(data)
        if self._bytes >= FULL_BODY_BYTES:
            self._end_page()
        return len(data)

    def _end_page(self) -> None:
        body = _encode((tuple(self._numbers), self._frames))
        if _HEAD_BYTES + len(body) > CONTENT_BYTES:
            raise ValueError("an entry that is too large for a page")
        # Check the limits here: neither encoding nor reading back does.
        decode(_WHOLE, body)
        self._store(body)
        self._numbers, self._frames, self._bytes = {}, [], 0
