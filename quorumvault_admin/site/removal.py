"""Deletes files and folders, and reports the data that remains because it is behind a link.

Links are never followed, because this code runs as root, and the node's user can create links to
anything. A link whose target remains is kept, so that a repeated command finds that data again.
"""

from __future__ import annotations

import os
import stat
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quorumvault_engines.durable_file import sync_directory
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

PUBLIC_NAMES: Final = frozenset({"ca.pem", "cert.pem", "cert.pem.old", "cluster.json"})
"""The names of files without secrets. Other copies of them need not be deleted."""


def files_in(paths: Iterable[Path]) -> Iterator[Path]:
    """Yield all that is at or below these paths, except folders. A link counts as a file."""
    for path in paths:
        if path.is_dir() and not path.is_symlink():
            with suppress(FileNotFoundError):  # A running node may have removed it.
                yield from files_in(sorted(path.iterdir()))
        elif os.path.lexists(path):
            yield path


def remove(paths: Sequence[Path], in_use: Sequence[Path]) -> list[str]:
    """Delete `paths`, and return a sentence for each file that is left.

    A file that is also reachable from `in_use` belongs to the present node, and is not reported as
    left.
    """
    left = _linked_elsewhere(paths, in_use)
    for path in paths:
        parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            _remove(parent, path, left)
        finally:
            os.close(parent)
        sync_directory(path.parent)
    return list(left.values())


def _linked_elsewhere(paths: Sequence[Path], in_use: Sequence[Path]) -> dict[Path, str]:
    files, used = {each: each.lstat() for each in files_in(paths)}, list(files_in(in_use))
    names = Counter((each.st_dev, each.st_ino) for each in files.values())
    for path in used:
        with suppress(FileNotFoundError):
            status = path.lstat()
            names[status.st_dev, status.st_ino] += 1
    covered = [each.parent.resolve() / each.name for each in (*paths, *in_use)]
    covered += [Path(os.path.realpath(each)) for each in used]
    left = {}
    for path, status in files.items():
        if path.name in PUBLIC_NAMES:
            continue
        if stat.S_ISLNK(status.st_mode):
            target = Path(os.path.realpath(path))
            if not any(map(target.is_relative_to, covered)) and _may_have_data(target):
                left[path] = (
                    f"{path} is a link to {path.readlink()}: delete this node's files there, and"
                    " then the link"
                )
        elif status.st_nlink > names[status.st_dev, status.st_ino]:
            left[path] = (
                f"{path} has other hard links: delete the files that"
                f" `find / -samefile {shell_word(path)}` lists"
            )
    return left


def _may_have_data(target: Path) -> bool:
    """Whether the target of a link may hold data.

    A missing target counts too, because it may be on a disk that is not mounted, or outside this
    container.
    """
    return any(files_in([target])) if target.is_dir() else target.is_file() or not target.exists()


def _remove(parent: int, path: Path, left: dict[Path, str]) -> None:
    """Delete an entry of the open folder `parent`, except what is in `left`; add failures to it."""
    if path in left:
        return
    try:
        if not stat.S_ISDIR(os.lstat(path.name, dir_fd=parent).st_mode):
            os.unlink(path.name, dir_fd=parent)
            return
        folder = os.open(path.name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
        try:
            for name in os.listdir(folder):  # noqa: PTH208 - it is a descriptor
                _remove(folder, path / name, left)
            os.fsync(folder)
        finally:
            os.close(folder)
        with suppress(OSError):  # It is a mount point, or its files are in `left`.
            os.rmdir(path.name, dir_fd=parent)
    except OSError as error:
        left[path] = f"{path} cannot be deleted ({error.strerror}): check its disk and permissions"
