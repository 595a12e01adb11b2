"""Locates the stores of a node's workers in its data directory.

A single worker has `store/`, and worker I of N has `store-N/I/`. A *move* copies the data to the
layout for another number of workers, so two layouts can exist at once. Only the HSM's stamp says
which of them is valid. A marker file shows that the node created the other one itself, and so may
delete it.
"""

from __future__ import annotations

import re
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cluster.storage.format import DATA_FILE
from cluster.storage.snapshot_dir import STAT_BLOCK_BYTES
from quorumvault_engines.durable_file import sync_directory

if TYPE_CHECKING:
    from pathlib import Path

STORE_NAME: Final = "store"
CONVERTING: Final = "converting"
"""The folder, inside that of a store, in which a conversion or compaction makes its copy."""
_COUNT: Final = "([1-9][0-9]{0,2})"
_FOLDER: Final = re.compile(f"{STORE_NAME}(?:-{_COUNT})?")
_MARKER: Final = re.compile(f"moving-{_COUNT}-to-{_COUNT}")


def folder(data_dir: Path, workers: int) -> Path:
    """Return the folder that holds the stores of a node with this number of workers."""
    return data_dir / (STORE_NAME if workers == 1 else f"{STORE_NAME}-{workers}")


def store_paths(data_dir: Path, workers: int) -> list[Path]:
    """The store of each worker."""
    root = folder(data_dir, workers)
    return [root] if workers == 1 else [root / str(index) for index in range(workers)]


def all_store_paths(data_dir: Path) -> list[Path]:
    """The stores of every layout that has a folder, without looking inside; raises OSError."""
    matches = filter(None, (_FOLDER.fullmatch(each.name) for each in sorted(data_dir.iterdir())))
    return [path for match in matches for path in store_paths(data_dir, int(match[1] or 1))]


def layouts(data_dir: Path) -> dict[int, list[Path]]:
    """Return the existing LMDB files, by their layout's number of workers; raises OSError."""
    found: dict[int, list[Path]] = {}
    for entry in sorted(data_dir.iterdir()):
        if match := _FOLDER.fullmatch(entry.name):
            workers = int(match[1] or 1)
            files = (path / DATA_FILE for path in store_paths(data_dir, workers))
            if existing := [file for file in files if file.exists()]:
                found[workers] = existing
    return found


def data_files(data_dir: Path) -> list[Path]:
    """The LMDB file of every store; none if the directory cannot be read."""
    try:
        return [file for files in layouts(data_dir).values() for file in files]
    except OSError:
        return []


def remove(data_dir: Path, workers: int) -> None:
    """Delete the stores of this many workers durably, also behind links; raises OSError."""
    for path in (*store_paths(data_dir, workers), folder(data_dir, workers)):
        if not path.exists():
            continue
        (path / DATA_FILE).unlink(missing_ok=True)
        sync_directory(path)
        shutil.rmtree(path, ignore_errors=True)  # a link or mount point stays, without data
    sync_directory(data_dir)


def marker(data_dir: Path, source: int, target: int) -> Path:
    """Return the path of the empty file that marks a running change of the number of workers."""
    return data_dir / f"moving-{source}-to-{target}"


def unfinished_move(data_dir: Path) -> tuple[int, int] | None:
    """Return the old and new number of workers if a change was interrupted; raises OSError."""
    for entry in sorted(data_dir.iterdir()):
        if (match := _MARKER.fullmatch(entry.name)) and match[1] != match[2]:
            return int(match[1]), int(match[2])
    return None


def spare_copies(data_dir: Path) -> list[Path]:
    """Return the LMDB files that an interrupted conversion or compaction of a store has left.

    The next start deletes them. Raises OSError.
    """
    copies = (file.parent / CONVERTING / DATA_FILE for file in data_files(data_dir))
    return [file for file in copies if file.exists()]


def leftover_bytes(data_dir: Path) -> int:
    """The least disk space that the next start frees after an interrupted move or rewrite."""
    with suppress(OSError):
        if move := unfinished_move(data_dir):
            found = layouts(data_dir)
            blocks = (sum(file.stat().st_blocks for file in found.get(n, ())) for n in move)
            return min(blocks) * STAT_BLOCK_BYTES
        return sum(file.stat().st_blocks for file in spare_copies(data_dir)) * STAT_BLOCK_BYTES
    return 0
