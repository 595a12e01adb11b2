"""Commits one batch to the store in a folder, as a program that a test can interrupt."""

import sys
from pathlib import Path

from cluster.ports import Batch
from cluster.storage.store import LmdbStore

KEY = bytes(range(32))


def commit(path: Path, value: bytes) -> None:
    store, batch = LmdbStore.open(path, KEY), Batch()
    try:
        batch.put("meta", b"value", value)
        store.commit(batch)
    finally:
        store.close()


if __name__ == "__main__":
    commit(Path(sys.argv[1]), sys.argv[2].encode())
