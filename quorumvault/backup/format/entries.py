"""The entries of a backup: folders, files and symlinks, and the chunks that hold the files.

Numbers fit a signed 64-bit integer. A path is a tuple of its components as raw bytes, valid UTF-8
or not, exactly as the file system had them. The fields are stored in this order (backup-format.md).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, TypeAlias, TypeVar

from msgspec import Meta, MsgspecError, Struct

from quorumvault.backup.format.keys import CHUNK_ID_BYTES, COPY_BYTES

if TYPE_CHECKING:
    from msgspec.msgpack import Decoder

MAX_COMPONENT_BYTES: Final = 1_024  # NAME_MAX is 255 bytes, or 255 UTF-16 units (765 bytes)
MAX_DEPTH: Final = 512
MAX_PATH_BYTES: Final = 32_768
CONTENT_BYTES: Final = 4 * 1_048_576 - 4
"""The most content in one chunk. With the four bytes of its length, that is exactly 4 MiB."""
INT64: Final = 2**63 - 1
DATABASE_LOGS: Final = (b"-journal", b"-wal")
"""SQLite keeps recent changes in files with the name of the database and these suffixes."""

_RESERVED_NAMES: Final = frozenset({b"", b".", b".."})

Count: TypeAlias = Annotated[int, Meta(ge=0, le=INT64)]
Time: TypeAlias = Annotated[int, Meta(ge=-INT64 - 1, le=INT64)]
Mode: TypeAlias = Annotated[int, Meta(ge=0, le=0o7777)]
Length: TypeAlias = Annotated[int, Meta(ge=1, le=CONTENT_BYTES)]
ChunkId: TypeAlias = Annotated[bytes, Meta(min_length=CHUNK_ID_BYTES, max_length=CHUNK_ID_BYTES)]
EntryPath: TypeAlias = tuple[bytes, ...]
Location: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=MAX_PATH_BYTES)]
Attributes: TypeAlias = tuple[tuple[bytes, bytes], ...]
_OwnerId: TypeAlias = Annotated[int, Meta(ge=0, le=2**32 - 1)]
_Value = TypeVar("_Value")


class Record(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """Base class of the structures that are stored as a msgpack array of exactly their fields."""


class Chunk(Record, frozen=True, order=True):
    """One stored copy of a chunk.

    Attributes:
        id: the keyed hash of its content.
        copy: 8 random bytes of this upload; empty if format 1 stored it.
        length: the size of its content in bytes.

    """

    id: ChunkId
    copy: bytes
    length: Length

    def __post_init__(self) -> None:
        check_copy(self.copy)


def check_copy(copy: bytes) -> None:
    """Raise ValueError unless the value is a valid id for one stored copy of a chunk."""
    if len(copy) not in {0, COPY_BYTES}:
        raise ValueError(f"the copy of a chunk has 0 or {COPY_BYTES} bytes")


Part: TypeAlias = tuple[Chunk | None, int, int]
"""A consecutive range of a file, as (chunk, offset in the chunk, length). The chunk is None for a
hole in a sparse file."""


class _Common(Record, frozen=True):
    """The fields that the entries of files, folders and symlinks have in common.

    Attributes:
        mode: the lower 12 bits of a Unix mode.
        owner: user id and group id; None if unknown.
        attributes: name and value of each extended attribute; Linux keeps ACLs in them.
    """

    path: EntryPath
    mtime_ns: Time
    mode: Mode
    owner: tuple[_OwnerId, _OwnerId] | None
    attributes: Attributes


class Folder(_Common, frozen=True, tag=3):
    """A folder in a backup's list of files; the entries of its contents follow it.

    Attributes:
        disk: identifies the file system of a source or a mount point; 0 for other folders.
    """

    disk: Count


class File(_Common, frozen=True, tag=4):
    """A regular file.

    Attributes:
        ctime_ns, inode: tell the next backup whether the file has changed; 0 if unknown.
        link: identifies the file system if the file has several hard links; otherwise 0.
        ends_pack: it is the last of the small files in its chunk. Older releases do not always set
            it.
        parts: the ranges of chunks that hold its content, even if it is a hard link to an earlier
            file.
    """

    size: Count
    ctime_ns: Time
    inode: Count
    link: Count
    ends_pack: bool
    parts: tuple[Part, ...]

    @property
    def link_group(self) -> tuple[int, ...] | None:
        """An id shared by all hard links to one file; None if the file has only one link."""
        if not self.link:
            return None
        return self.link, self.inode, self.ctime_ns, self.mtime_ns, self.size


class Symlink(_Common, frozen=True, tag=7):
    """A symbolic link; it is never followed."""

    target: Location


Entry: TypeAlias = Folder | File | Symlink


class Totals(Record, frozen=True):
    """The number of files (with symlinks), of folders, and of bytes in all files of a backup."""

    files: Count
    folders: Count
    bytes: Count


def decode(decoder: Decoder[_Value], data: bytes | bytearray) -> _Value:
    """Decode one value; raises a ValueError that does not quote the data."""
    try:
        return decoder.decode(data)
    except (MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError("unknown or malformed fields") from error


class EntryChecker:
    """Checks the entries of a backup, one after another, and counts them.

    Paths ascend, compared component by component as bytes. So duplicates would be neighbours, and a
    folder's contents follow it directly, which makes the last folder enough to check that a parent
    was listed.
    """

    def __init__(self) -> None:
        self._path: EntryPath = ()
        self._folder: EntryPath = ()
        self._files = self._folders = self._bytes = 0

    @property
    def totals(self) -> Totals:
        """The totals of the entries checked so far."""
        return Totals(self._files, self._folders, self._bytes)

    def check(self, entry: Entry) -> None:
        """Check the next entry.

        Raises:
            ValueError: names the broken rule; quotes nothing of the entry.

        """
        path, parent = entry.path, entry.path[:-1]
        check_path(path)
        if path <= self._path:
            raise ValueError("paths do not ascend")
        if parent != self._folder and not is_within(self._folder, parent):
            raise ValueError("a path whose folder is not listed")
        self._path = path
        for name, _ in entry.attributes:
            if not name or b"\0" in name:
                raise ValueError("an attribute with an impossible name")
        if isinstance(entry, File):
            _check_parts(entry)
            self._bytes += entry.size
        elif isinstance(entry, Folder):
            self._folder = path
            self._folders += 1
            return
        elif b"\0" in entry.target:
            raise ValueError("a symlink with an impossible target")
        self._folder = parent
        self._files += 1


def _check_parts(file: File) -> None:
    left = file.size
    for chunk, offset, length in file.parts:
        if offset + length > (length if chunk is None else chunk.length):
            raise ValueError("a part beyond the end of its chunk")
        left -= length
    if left:
        raise ValueError("a file lacks parts" if left > 0 else "more parts than the file has bytes")


def is_within(path: EntryPath, folder: EntryPath) -> bool:
    """Whether `path` is `folder` or lies below it."""
    return path[: len(folder)] == folder


def clamp_time(mtime_ns: int) -> int:
    """The nearest time that an entry can hold: the years 1677 to 2262.

    File systems can have times outside this range: NTFS starts in 1601, Btrfs and tmpfs have no
    such limit.
    """
    if abs(mtime_ns) <= INT64:
        return mtime_ns
    return max(-INT64 - 1, min(INT64, mtime_ns))


def check_path(path: EntryPath) -> None:
    """Refuse an invalid path.

    Raises:
        ValueError: no component, too many or too long ones, or one that is empty, `.`, `..` or
            contains `/` or a zero byte.

    """
    if not 1 <= len(path) <= MAX_DEPTH:
        raise ValueError(f"a path of {len(path)} components; 1 to {MAX_DEPTH} are possible")
    joined = b"".join(path)
    if 0x2F in joined or 0 in joined or not _RESERVED_NAMES.isdisjoint(path):
        raise ValueError("a path with an impossible component")
    if len(joined) > MAX_COMPONENT_BYTES and max(map(len, path)) > MAX_COMPONENT_BYTES:
        raise ValueError(f"a path with a component of more than {MAX_COMPONENT_BYTES:,} bytes")
    if len(joined) > MAX_PATH_BYTES:
        raise ValueError(f"a path of more than {MAX_PATH_BYTES:,} bytes")


def logs_of(database: EntryPath) -> list[EntryPath]:
    """The paths where a database may have logs, sorted."""
    return [(*database[:-1], database[-1] + suffix) for suffix in DATABASE_LOGS]


def database_of(log: EntryPath) -> EntryPath | None:
    """The path of the database, if this is named like a log."""
    if not log[-1].endswith(DATABASE_LOGS):
        return None
    return (*log[:-1], log[-1].rpartition(b"-")[0])
