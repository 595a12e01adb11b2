"""Finds the files of SoftHSM tokens and fsyncs them, which SoftHSM itself never does.

A new stamp must be durable before the old one is destroyed, or a power failure could lose both
(I4, I9). SoftHSM also ignores a failed write, so a full disk is recognised here. Hardware tokens
need no help.
"""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from hsm.errors import HsmUnavailable, TokenDiskFull
from hsm.softhsm_format import attributes, label_of_whole

if TYPE_CHECKING:
    from collections.abc import Sequence

HEADER: Final = "token.object"
COPY: Final = "token.object.copy"
"""The file with a safety copy of the token's header. It exists only during a login, and after an
interrupted one (`hsm.softhsm_header`)."""
_DIRECTORY_SETTING: Final = "directories.tokendir"
_SECTOR_BYTES: Final = 512
_STAMP_INODES: Final = 2
"""The free inodes needed to write a stamp. SoftHSM keeps a file and a lock file for each object."""


class HeaderCopy(msgspec.Struct, frozen=True):
    """The safety copy of a SoftHSM token's header file, which is stored beside it as JSON."""

    header: bytes
    objects: frozenset[str]
    """The token's object files. If all of them are gone, the token was initialised again."""


class TokenFiles(NamedTuple):
    """The files and folders to which a node needs access, each folder before its content."""

    read: list[Path]
    """SoftHSM's configuration and the node's token; all tokens if the node's is not found."""
    written: list[Path]
    """The folder of the node's own token, in which each stamp is a new file."""


def token_files(module: Path, label: str) -> TokenFiles:
    """Return the files and folders that a node needs for a SoftHSM token.

    The lists end at the first folder or file that cannot be read. They are empty for other modules.
    """
    found = TokenFiles([], [])
    if not is_softhsm(module):
        return found
    with suppress(OSError, ValueError, RuntimeError):  # A user may have no home directory.
        found.read.append(_configuration())
        found.read.append(_configured_token_dir())
        folders = sorted(token_folders(module))
        found.written.extend(folder for folder in folders if _has_label(folder, label))
        for folder in found.written or folders:
            found.read.append(folder)
            found.read.extend(sorted(folder.glob("*.object")))
            found.read.extend([folder / "generation", folder / COPY])
    return found


def _has_label(folder: Path, label: str) -> bool:
    """Whether `folder` holds the token with this label, by its header or else the header's copy."""
    try:
        found = label_of_whole((folder / HEADER).read_bytes())
        if found is None:
            copy = msgspec.json.decode((folder / COPY).read_bytes(), type=HeaderCopy)
            found = label_of_whole(copy.header)
    except (OSError, msgspec.DecodeError):
        return False
    return found == label


def sync_token_files(module: Path, folders: Sequence[Path] = ()) -> None:
    """Fsync the files of all SoftHSM tokens; does nothing for other modules.

    A file that this process may not open is skipped, because this process cannot have written it. A
    caller that already has the result of `token_folders` may pass it as `folders`.

    Raises:
        HsmUnavailable: a file could not be synced, so a power failure may undo the last write.

    """
    folders = folders or token_folders(module)
    try:
        # A library behind a link of another name may have its configuration in an unknown place.
        if not folders and "softhsm" in module.name:
            folders = _folders_in(_configured_token_dir())  # This raises the cause.
        for folder in folders:
            with suppress(PermissionError):
                for name in os.listdir(folder):  # noqa: PTH208 - each stamp would be slower
                    if not name.endswith(".lock"):
                        # Another worker may just have replaced its stamp.
                        with suppress(FileNotFoundError, PermissionError):
                            sync_file(f"{folder}/{name}")
                sync_file(folder)
        if folders:
            sync_file(folders[0].parent)
    except OSError as error:
        raise failure("syncing", error) from error


def sync_file(path: Path | str) -> None:
    """Fsync a file or folder; raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def failure(doing: str, error: OSError) -> HsmUnavailable:
    """Return the error for a failed call on a token's files."""
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return TokenDiskFull()
    return HsmUnavailable(f"{doing} {error.filename or 'the token'}: {error.strerror}")


def require_room(module: Path) -> None:
    """Raise TokenDiskFull if SoftHSM's disk has no room for a stamp."""
    root = token_dir(module)
    if root is None:
        return
    with suppress(OSError):
        disk = os.statvfs(root)
        # A file system without such a limit reports 0 of 0.
        if (disk.f_blocks and not disk.f_bavail) or (
            disk.f_files and disk.f_favail < _STAMP_INODES
        ):
            raise TokenDiskFull


class NewObjects:
    """Tracks the object files that SoftHSM creates from now on. Other modules have none."""

    def __init__(self, module: Path) -> None:
        self.folders = token_folders(module)
        self._known: dict[Path, frozenset[str]] = {}
        for folder in self.folders:
            with suppress(OSError):
                self._known[folder] = object_names(folder)

    def unfinished(self) -> Path | None:
        """Return a new object file that SoftHSM is writing or has failed to write, or None."""
        for folder, known in self._known.items():
            names: frozenset[str] = frozenset()
            with suppress(OSError):
                names = object_names(folder) - known
            for path in (folder / name for name in names):
                # A full disk ends a file at the end of a block, so only those files are read.
                with suppress(OSError):
                    if not path.stat().st_size % _SECTOR_BYTES and not attributes(
                        path.read_bytes()
                    ):
                        return path
        return None


def object_names(folder: Path) -> frozenset[str]:
    """Return the names of the files with a token's keys and stamps; raises OSError."""
    names = os.listdir(folder)  # noqa: PTH208 - each stamp would be slower
    return frozenset(name for name in names if name.endswith(".object") and name != HEADER)


def has_foreign_files(module: Path) -> bool:
    """Whether SoftHSM's token folders may belong to another user than this process's.

    That user could not use a file that this process creates there.
    """
    if not is_softhsm(module):
        return False
    try:
        folders = _folders_in(_configured_token_dir())
        return any(folder.stat().st_uid != os.geteuid() for folder in folders)
    except OSError:
        return True


def token_dir(module: Path) -> Path | None:
    """Return SoftHSM's token directory; None for another module, or without a configuration."""
    if is_softhsm(module):
        with suppress(OSError, ValueError, RuntimeError):  # A user may have no home directory.
            return _configured_token_dir()
    return None


def token_folders(module: Path) -> list[Path]:
    """Return the folder of each SoftHSM token, as far as this process can list them."""
    if (root := token_dir(module)) is not None:
        with suppress(OSError):
            return _folders_in(root)
    return []


@cache
def is_softhsm(module: Path) -> bool:
    """Whether the library, or the one that it is a link to, has "softhsm" in its name."""
    return any("softhsm" in each.name for each in (module, Path(os.path.realpath(module))))


def _folders_in(root: Path) -> list[Path]:
    with os.scandir(root) as entries:
        return [Path(entry) for entry in entries if entry.is_dir()]


def _configured_token_dir() -> Path:
    """Return the token directory that SoftHSM's configuration file names.

    As in SoftHSM, # begins a comment, and the last line with the setting counts.
    """
    for line in reversed(os.fsdecode(_configuration().read_bytes()).splitlines()):
        name, _, value = line.partition("#")[0].partition("=")
        if name.strip() == _DIRECTORY_SETTING and value.strip():
            return Path(value.strip())
    raise FileNotFoundError(errno.ENOENT, f"no {_DIRECTORY_SETTING} in SoftHSM's configuration")


def _configuration() -> Path:
    """Find SoftHSM's configuration in the same order as SoftHSM does."""
    chosen = os.environ.get("SOFTHSM2_CONF")
    if chosen:
        return Path(chosen)
    user = Path.home() / ".config" / "softhsm2" / "softhsm2.conf"
    return user if user.exists() else Path("/etc/softhsm/softhsm2.conf")
