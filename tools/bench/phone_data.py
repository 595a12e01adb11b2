"""Generates the files of a phone from a seed, for tests and for the backup benchmark.

Messages, photos, videos, voice notes and call records have the sizes of a messenger's folder: many
small voice notes, most bytes in videos. Media do not compress; messages do.
"""

from __future__ import annotations

import hashlib
import json
import os
import random
import sqlite3
from contextlib import closing
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

KIB: Final = 1024
MIB: Final = 1024 * KIB

SAID: Final = "see you at the harbour tomorrow bring both tickets and tell nobody yet"
PIECE_BYTES: Final = 4 * MIB
"""Media are written in pieces of this size."""


def make_phone(folder: Path, size: int, seed: int, *, canary: str = "") -> int:
    """Fill `folder` with about `size` bytes; every message and file name contains `canary`.

    Returns:
        the total size of the files.
    """
    rng = random.Random(seed)  # noqa: S311 - a seed repeats it
    mark = f"-{canary}" if canary else ""
    for name in ("Photos/2026", "Videos", "Voice Notes", "Empty"):
        (folder / name).mkdir(parents=True)
    _messages(folder / f"messages{mark}.db", max(200, size // (20 * KIB)), rng, canary)
    calls = [{"with": canary or "Zoë", "at": n, "seconds": rng.randrange(900)} for n in range(500)]
    (folder / f"calls{mark}.json").write_text(json.dumps(calls))
    (folder / "Empty" / "nothing.txt").touch()
    left = size - sum(path.stat().st_size for path in files_below(folder))
    number = 0
    while left > 0:
        number += 1
        kind = rng.random()
        if kind < 0.70:
            name, wanted = f"Voice Notes/Grüße {number}{mark}.opus", rng.randrange(8, 200) * KIB
        elif kind < 0.97:
            name, wanted = f"Photos/2026/IMG_{number:05}{mark}.jpg", rng.randrange(1, 4) * MIB + 7
        else:
            name, wanted = f"Videos/VID {number}{mark}.mp4", rng.randrange(15, 60) * MIB + 13
        wanted = min(wanted, left)
        _media(folder / name, wanted, rng, canary)
        left -= wanted
    return sum(path.stat().st_size for path in files_below(folder))


def a_day_later(folder: Path, seed: int) -> None:
    """Add twenty messages and a voice note, delete a photo."""
    rng = random.Random(seed)  # noqa: S311 - a seed repeats it
    database = next(folder.glob("messages*.db"))
    _write_messages(database, 20, rng, "")
    _media(folder / "Voice Notes" / f"new {seed}.opus", 30 * KIB, rng, "")
    photos = sorted((folder / "Photos" / "2026").iterdir())
    if photos:
        photos[len(photos) // 2].unlink()


def files_below(folder: Path) -> Iterator[Path]:
    """Every file, in no particular order."""
    for place, _, names in os.walk(folder):
        for name in names:
            yield folder / place / name


def fingerprint(folder: Path) -> dict[str, tuple[str, int, int]]:
    """The digest, mode and modification time (ns) of every file and folder below."""
    seen: dict[str, tuple[str, int, int]] = {}
    for path in sorted(folder.rglob("*")):
        about = path.lstat()
        if path.is_dir():
            digest = "folder"
        else:
            with path.open("rb") as file:
                digest = hashlib.file_digest(file, "sha256").hexdigest()
        name = str(path.relative_to(folder))
        seen[name] = (digest, about.st_mode & 0o777, about.st_mtime_ns)
    return seen


def _messages(path: Path, count: int, rng: random.Random, canary: str) -> None:
    with closing(sqlite3.connect(path)) as database:
        database.execute("CREATE TABLE messages (id INTEGER PRIMARY KEY, at INTEGER, said TEXT)")
        database.commit()
    _write_messages(path, count, rng, canary)


def _write_messages(path: Path, count: int, rng: random.Random, canary: str) -> None:
    with closing(sqlite3.connect(path)) as database:
        for _ in range(count):
            said = " ".join(rng.choices(SAID.split(), k=rng.randrange(4, 60)))
            row = (rng.randrange(1 << 40), f"{said} {canary}")
            database.execute("INSERT INTO messages (at, said) VALUES (?, ?)", row)
        database.commit()


def _media(path: Path, size: int, rng: random.Random, canary: str) -> None:
    """Write random bytes that contain the canary where it fits."""
    with path.open("wb") as file:
        left = size
        while left:
            piece = rng.randbytes(min(left, PIECE_BYTES))
            if canary and len(piece) > len(canary):
                piece = canary.encode() + piece[len(canary.encode()) :]
            file.write(piece)
            left -= len(piece)


def small_file(folder: Path, number: int) -> Path:
    """The path of one of the files that `make_small_files` writes."""
    return folder / f"{number // 5_000}/folder-{number // 100}/note-{number}"


def make_small_files(folder: Path, count: int, max_bytes: int = 15_000) -> None:
    """Write random files, a hundred into each subfolder."""
    for number in range(count):
        path = small_file(folder, number)
        if not number % 100:
            path.parent.mkdir(parents=True)
        path.write_bytes(os.urandom(number * 7_919 % max_bytes))


def make_photos(folder: Path, mib: int) -> None:
    """Write random files of 1 to 6 MiB into a new folder."""
    folder.mkdir()
    left, number = mib * MIB, 0
    while left:
        size = min(left, random.Random(number).randrange(MIB, 6 * MIB))  # noqa: S311
        (folder / f"photo-{number}.jpg").write_bytes(os.urandom(size))
        left, number = left - size, number + 1
