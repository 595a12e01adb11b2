"""A messenger's data for benchmarks: media with random names, and a database with random ids."""

from __future__ import annotations

import random
import sqlite3
from contextlib import closing
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

PICTURE_BYTES: Final = (20_000, 180_000)
MESSAGES_PER_MIB: Final = 3_570


class Messenger:
    """Writes the folders `media` and `database` below `root`, the same in every run."""

    def __init__(self, root: Path) -> None:
        self.media, self.database = root / "media", root / "database"
        self._draw = random.Random(1)  # noqa: S311 - the data must repeat
        self._pictures: list[Path] = []

    def change_pictures(self, added: int, deleted: int = 0) -> None:
        """Delete random pictures, and add new ones."""
        draw = self._draw
        for _ in range(deleted):
            self._pictures.pop(draw.randrange(len(self._pictures))).unlink()
        for _ in range(added):
            name = draw.randbytes(32).hex()
            path = self.media / name[:2] / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(draw.randbytes(draw.randrange(*PICTURE_BYTES)))
            self._pictures.append(path)

    def add_messages(self, count: int) -> None:
        """Add messages. Their index changes pages all over the file."""
        draw = self._draw
        rows = ((draw.randbytes(16).hex(), draw.randbytes(100).hex()) for _ in range(count))
        self.database.mkdir(exist_ok=True)
        with closing(sqlite3.connect(self.database / "messages.db")) as database, database:
            database.execute("PRAGMA cache_size = -32000")
            database.execute("CREATE TABLE IF NOT EXISTS message (id TEXT PRIMARY KEY, body TEXT)")
            database.executemany("INSERT INTO message VALUES (?, ?)", rows)
