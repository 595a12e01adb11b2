"""The second reader's manifests of format 1."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.support.backup.second_objects import (
    CONTENT_BYTES,
    MANIFEST,
    MOST,
    Keys,
    Path_,
    need,
    open_object,
    unpad,
)
from tests.support.backup.second_pages import Entry, number, path_of, value_of

if TYPE_CHECKING:
    pass


@dataclass
class Listing:
    """The checked contents of a manifest."""

    generation: int
    backup_id: bytes
    created_s: int = 0
    tool: str = ""
    entries: list[Entry] = field(default_factory=list)
    chunks: list[tuple[bytes, int]] = field(default_factory=list)


class Checker:
    """Checks the rules about the order of frames."""

    def __init__(self, generation: int, backup_id: bytes) -> None:
        self.listing = Listing(generation, backup_id)
        self.used: set[int] = set()
        self.ids: set[bytes] = set()
        self.folders: set[Path_] = {()}
        self.started = self.ended = False
        self.open: Entry | None = None

    def frame(self, fields: object) -> None:
        need(isinstance(fields, list) and fields, "a frame is no array")
        assert isinstance(fields, list)
        tag, *rest = fields
        known = {1: 4, 2: 2, 3: 3, 4: 4, 5: 1, 6: 4}
        need(type(tag) is int and len(rest) == known.get(tag), "a frame of no known type")
        need(not self.ended, "a frame after the end")
        need(self.started == (tag != 1), "the head is not first, or comes twice")
        need(self.open is None or tag in (2, 5), "a file's parts do not follow it")
        getattr(self, f"_{('head', 'chunk', 'folder', 'file', 'parts', 'end')[tag - 1]}")(*rest)

    def _head(self, generation: object, backup_id: object, created: object, tool: object) -> None:
        named = (self.listing.generation, self.listing.backup_id)
        need((number(generation, 1), backup_id) == named, "the head is another's")
        need(isinstance(backup_id, bytes), "backup_id is not bin")
        need(isinstance(tool, str) and len(tool) <= 128, "no tool")
        self.listing.created_s, self.listing.tool = number(created), str(tool)
        self.started = True

    def _chunk(self, chunk_id: object, length: object) -> None:
        need(isinstance(chunk_id, bytes) and len(chunk_id) == 32, "no chunk_id")
        assert isinstance(chunk_id, bytes)
        need(chunk_id not in self.ids, "a chunk comes twice")
        self.ids.add(chunk_id)
        self.listing.chunks.append((chunk_id, number(length, 1, CONTENT_BYTES)))

    def _entry(self, path: object, mtime: object, mode: object) -> Entry:
        entry = Entry(path_of(path), number(mtime, -(2**63), MOST), number(mode, 0, 4095))
        last = self.listing.entries[-1].path if self.listing.entries else ()
        need(entry.path > last, "paths do not ascend")
        need(entry.path[:-1] in self.folders, "a parent was not listed as a folder")
        self.listing.entries.append(entry)
        return entry

    def _folder(self, path: object, mtime: object, mode: object) -> None:
        self.folders.add(self._entry(path, mtime, mode).path)

    def _file(self, path: object, size: object, mtime: object, mode: object) -> None:
        entry = self._entry(path, mtime, mode)
        entry.size = number(size)
        self.open = entry if entry.size else None

    def _parts(self, parts: object) -> None:
        need(self.open is not None, "parts without a file")
        assert self.open is not None
        need(isinstance(parts, list) and 1 <= len(parts) <= 1024, "no parts")
        assert isinstance(parts, list)
        for part in parts:
            need(isinstance(part, list) and len(part) == 3, "no part")
            chunk, offset, length = number(part[0]), number(part[1]), number(part[2], 1)
            need(chunk < len(self.listing.chunks), "a part of no chunk")
            chunk_id, whole = self.listing.chunks[chunk]
            need(offset + length <= whole, "a part behind its chunk's end")
            self.used.add(chunk)
            self.open.parts.append(((chunk_id, b"", whole), offset, length))
        assert self.open.size is not None
        need(self.open.have <= self.open.size, "more parts than the file has bytes")
        if self.open.have == self.open.size:
            self.open = None

    def _end(self, files: object, folders: object, total: object, chunks: object) -> None:
        sizes = [entry.size for entry in self.listing.entries if entry.size is not None]
        found = (len(sizes), len(self.folders) - 1, sum(sizes), len(self.listing.chunks))
        told = (number(files), number(folders), number(total), number(chunks))
        need(told == found, "the end does not agree with what came")
        need(len(self.used) == len(self.listing.chunks), "a chunk that nothing uses")
        self.ended = True


def open_manifest(keys: Keys, generation: int, backup_id: bytes, data: bytes) -> Listing:
    aad = keys.manifest_aad(generation, backup_id)
    plain = open_object(data, MANIFEST, keys.manifest, aad)
    checker, at = Checker(generation, backup_id), 0
    while not checker.ended:
        need(at + 4 <= len(plain), "a manifest without an end")
        (length,) = struct.unpack_from(">I", plain, at)
        need(1 <= length <= 65_536, "a frame of an impossible length")
        need(at + 4 + length <= len(plain), "a frame that is longer than the manifest")
        checker.frame(value_of(plain[at + 4 : at + 4 + length]))
        at += 4 + length
    unpad(plain, at)
    return checker.listing
