"""No byte of a stored backup can change without `verify` noticing."""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING

import pytest

from quorumvault.backup.catalog import Catalog
from quorumvault.backup.errors import Damaged
from quorumvault.backup.file_list import FileLists
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.stored import damaged_copies, read_chunk, spare_name
from quorumvault.storage.client import Storage
from tests.support.backup.calls import create, restore, select, verify
from tests.support.sampling import strides
from tools.bench.phone_data import files_below

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.slow


KEYS = Keys.of(bytes(range(32)))
HEADER_BYTES = 45
"""Preamble, salt and nonce prefix."""
TAG_BYTES = 16


@pytest.mark.parametrize("stride", strides(7))
def test_every_mutation_of_every_stored_byte_is_noticed(workdir: Path, stride: int) -> None:
    """The function that reads the object is tested with each byte, `verify` and `restore` with one
    of each kind.
    """
    source = workdir / "phone"
    source.mkdir()
    (source / "messages.db").write_bytes(b"see you at the harbour" * 20)
    (source / "photo.jpg").write_bytes(os.urandom(700))
    target = workdir / "target"
    buffer = bytearray(1 << 22)
    with Storage(str(workdir / "storage")) as storage:
        create(storage, KEYS, [source], profile=workdir / "profile")
        backup = select(Catalog(storage, KEYS))

        def read_both_copies():
            if damaged_copies(storage, KEYS, backup.name, backup.manifest):
                raise Damaged("a copy of the manifest")

        readers = dict.fromkeys((backup.name, spare_name(backup.name)), read_both_copies)
        for chunk in FileLists(storage, workdir / "cache", 1).chunks(backup):
            name = KEYS.chunk_name(chunk.id, chunk.copy)
            readers[name] = partial(read_chunk, storage, KEYS, chunk, into=buffer)
        paths = list(files_below(workdir / "storage"))
        assert len(paths) == 5
        for path in paths:
            has_spare = "chunks" not in path.parts or path.stat().st_size > 65_536
            right = path.read_bytes()
            edges = {
                *range(0, HEADER_BYTES, stride),
                HEADER_BYTES,
                len(right) // 2,
                len(right) - TAG_BYTES,
            }
            step = 61 if len(right) > 65_536 else 1  # a page is a chunk too, only longer
            for at in {
                *range(0, len(right), step * stride),
                *range(HEADER_BYTES),
                *edges,
                len(right) - 1,
            }:
                changed = bytearray(right)
                changed[at] ^= (0x01, 0x80, 0xFF)[(at + 1) % 3]
                path.write_bytes(changed)
                works = [readers[str(path.relative_to(workdir / "storage"))]]
                if at in edges or at == len(right) - 1:
                    works.append(lambda: verify(storage, KEYS))
                    works += [] if has_spare else [lambda: restore(storage, KEYS, target)]
                for work in works:
                    with pytest.raises(Damaged):
                        work()
            path.write_bytes(right)
        assert not target.exists()
        verify(storage, KEYS)
