"""Damage that leaves every MAC and sum right, but would mislead LMDB, refuses the start (I9)."""

from contextlib import closing

import pytest

from cluster.ports import Batch
from cluster.storage.format import DATA_FILE, StoreDamagedError
from cluster.storage.store import LmdbStore

KEY = bytes(32)
PAGE = 4096


class Image:
    """The bytes of a store after transaction 3, whose meta page is page 1, and places in them."""

    def __init__(self, data: bytes) -> None:
        self.data = bytearray(data)
        self.last_page = PAGE + 136
        table = data.index(b"log", self.number(PAGE + 128) * PAGE) + 3
        self.depth, self.entries = table + 6, table + 32
        self.child = self.node(self.number(table + 40), 1)
        self.separator = self.child + 8
        self.lower_bound = self.number(self.child, 6) * PAGE + 12
        free_row = self.node(self.number(PAGE + 80), 0)
        self.freed_by, self.freed_count = free_row + 8, free_row + 16

    def number(self, at: int, width: int = 8) -> int:
        return int.from_bytes(self.data[at : at + width], "little")

    def node(self, page: int, position: int) -> int:
        return page * PAGE + self.number(page * PAGE + 16 + 2 * position, 2)


@pytest.mark.parametrize(
    ("place", "step", "message"),
    [
        ("separator", 1, "not those that its branch says"),
        ("separator", -1, "not those that its branch says"),
        ("child", -1, "is used twice"),
        ("child", 100, "does not exist"),
        ("lower_bound", -2, "leave a gap"),
        ("depth", 1, "of kind 2, not 1"),
        ("entries", 1, "entries: 40 .*, not .*entries: 41"),
        ("last_page", 1, "no tree contains it"),
        ("freed_by", 9, "its keys are out of order"),
        ("freed_count", -1, "invalid row in the free list"),
    ],
)
def test_damage_to_the_page_structure_is_reported(tmp_path, place, step, message):
    batch = Batch()
    for number in range(40):
        batch.put("log", bytes((number,)), bytes(400))
    with closing(LmdbStore.open(tmp_path, KEY)) as store:
        store.commit(batch)
    image = Image((tmp_path / DATA_FILE).read_bytes())
    image.data[getattr(image, place)] += step
    (tmp_path / DATA_FILE).write_bytes(image.data)
    with pytest.raises(StoreDamagedError, match=rf"page \d+: .*{message}"):
        LmdbStore.open(tmp_path, KEY)
