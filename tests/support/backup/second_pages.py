"""Describes values, pages and documents for the second reader, following backup-format.md."""

from __future__ import annotations

import struct
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from tests.support.backup.second_msgpack import Unpacker
from tests.support.backup.second_objects import (
    CONTENT_BYTES,
    FORMER_KEY,
    MANIFEST,
    MOST,
    MOVED,
    REGISTRATION,
    REMOVAL_LIST,
    Keys,
    Path_,
    Refused,
    enc,
    need,
    open_object,
    unpad,
)

Chunk = tuple[bytes, bytes, int]


@dataclass
class Entry:
    """An entry is a file if it has a size, a symlink if it has a target, and otherwise a folder."""

    path: Path_
    mtime_ns: int
    mode: int
    owner: tuple[int, int] | None = None
    attributes: tuple[tuple[bytes, bytes], ...] = ()
    size: int | None = None
    parts: list[tuple[Chunk | None, int, int]] = field(default_factory=list)
    target: bytes | None = None
    same_file: tuple[int, ...] | None = None

    @property
    def have(self) -> int:
        return sum(length for _, _, length in self.parts)


# ---- values


def value_of(data: bytes) -> Any:
    unpacker = Unpacker(data)
    try:
        value = unpacker.value()
    except (ValueError, RecursionError) as error:
        raise Refused(f"no msgpack of the format: {error}") from error
    need(unpacker.at == len(data), "more than one value")
    return value


def typed(kind: Any, value: Any) -> Any:
    """Check a value against `kind`, which is a checking function, a tuple or a list.

    A tuple describes an array with exactly those fields. A list of one kind describes an array of
    any length.
    """
    if callable(kind):
        return kind(value)
    need(type(value) is list, "no array")
    kinds = kind * len(value) if isinstance(kind, list) else kind
    need(len(kinds) == len(value), "another number of fields")
    return tuple(map(typed, kinds, value))


def number(value: object, low: int = 0, high: int = MOST) -> int:
    need(type(value) is int, "no integer where one should be")
    assert isinstance(value, int)
    need(low <= value <= high, f"{value} is not in {low} … {high}")
    return value


def path_of(value: object) -> Path_:
    need(isinstance(value, list) and 1 <= len(value) <= 512, "no path")
    assert isinstance(value, list)
    for name in value:
        need(type(name) is bytes and 1 <= len(name) <= 1024, "no name")
        need(name not in (b".", b"..") and not {0, 0x2F} & set(name), "a name that is none")
    need(sum(map(len, value)) <= 32_768, "a path that is too long")
    return tuple(value)


def binary(*lengths: int) -> Any:
    def check(value: Any) -> Any:
        need(type(value) is bytes and (not lengths or len(value) in lengths), "no such bin")
        return value

    return check


def text(value: Any) -> Any:
    need(type(value) is str and len(value) <= 128, "no text")
    return value


def boolean(value: Any) -> Any:
    need(type(value) is bool, "no boolean")
    return value


def location(value: Any) -> Any:
    need(type(value) is bytes and 1 <= len(value) <= 32_768 and 0 not in value, "no location")
    return value


def attributes(value: Any) -> Any:
    pairs = typed([(binary(), binary())], value)
    need(all(name and 0 not in name for name, _ in pairs), "bad names")
    return pairs


def nil_or(kind: Any) -> Any:
    return lambda value: None if value is None else typed(kind, value)


ID, COPY, TIME = binary(16), binary(0, 8), partial(number, low=-(2**63))
CHUNK = (binary(32), COPY, partial(number, low=1, high=CONTENT_BYTES))
OWNER = nil_or((partial(number, high=2**32 - 1),) * 2)
COMMON = (number, path_of, TIME, partial(number, high=4095), OWNER, attributes)
PARTS = [(nil_or(number), number, partial(number, low=1))]
FRAMES = {
    3: (*COMMON, number),
    4: (*COMMON, number, TIME, number, number, boolean, PARTS),
    5: (number, PARTS),
    7: (*COMMON, location),
}
MANIFEST_FIELDS = {
    "generation": number,
    "backup_id": ID,
    "created": number,
    "tool": text,
    "series": ID,
    "device": text,
    "registration": binary(*range(33)),
    "continues": binary(0, 16),
    "finished": boolean,
    "totals": (number, number, number),
    "sources": [location],
    "kept": [(path_of, number, number)],
    "seen": [(ID, text, number)],
    "pages": [CHUNK],
    "reserved": [CHUNK],
}
DOCUMENTS = {
    MANIFEST: tuple(MANIFEST_FIELDS.values()),
    REMOVAL_LIST: ([(binary(32), COPY)],),
    FORMER_KEY: (binary(32),),
    MOVED: (ID, boolean),
    REGISTRATION: (binary(32), ID),
}


# ---- pages


def body_of(content: bytes) -> bytes:
    need((4 + len(content)) % 65_536 == 0, "a page of another size")
    end = 20 + struct.unpack_from(">I", content, 16)[0]
    need(0 <= len(content) - end < 65_536 and not any(content[end:]), "a page's zeros are wrong")
    return content[20:end]


def frame_of(value: Any) -> Any:
    need(type(value) is list and value and number(value[0]) in FRAMES, "no known frame")
    return typed(FRAMES[value[0]], value)


def entries_of(bodies: list[bytes]) -> list[Entry]:
    entries: list[Entry] = []
    folders: set[Path_] = {()}
    for body in bodies:
        chunks, frames = typed(([CHUNK], [frame_of]), value_of(body))
        for kind, *fields in frames:
            if kind == 5:
                need(fields[0] and entries and entries[-1].size is not None, "stray parts")
                entries[-1].parts += [_part(chunks, *part) for part in fields[0]]
                continue
            entry = Entry(*fields[:5])
            need(not entries or entries[-1].path < entry.path, "paths do not ascend")
            need(entry.path[:-1] in folders, "a parent was not listed as a folder")
            entries.append(entry)
            if kind == 3:
                folders.add(entry.path)
            elif kind == 7:
                entry.target = fields[5]
            else:
                size, ctime, inode, link, _, parts = fields[5:]
                entry.size, entry.parts = size, [_part(chunks, *part) for part in parts]
                entry.same_file = (link, inode, ctime, entry.mtime_ns, size) if link else None
    need(all(entry.have == (entry.size or 0) for entry in entries), "parts do not add up")
    return entries


def _part(chunks: list[Chunk], at: int | None, offset: int, length: int) -> Any:
    if at is None:
        need(offset == 0, "a hole with an offset")
        return None, 0, length
    need(at < len(chunks) and offset + length <= chunks[at][2], "a part outside of its chunk")
    return chunks[at], offset, length


def totals_of(entries: list[Entry]) -> tuple[int, int, int]:
    folders = sum(entry.size is None and entry.target is None for entry in entries)
    return len(entries) - folders, folders, sum(entry.size or 0 for entry in entries)


# ---- documents


def open_document(keys: Keys, name: str, kind: int, data: bytes) -> Any:
    need(len(data) <= 16_777_216, "a document that is too large")
    plain = open_object(data, kind, keys.manifest, enc("backup-document", name.encode()), 2)
    value = unpad(plain, 4 + int.from_bytes(plain[:4]))[4:]
    return typed(DOCUMENTS[kind], value_of(value))
