"""A restore of some paths reads few pages, and gives the same files as one that reads them all."""

from __future__ import annotations

import shutil
import sys
import unicodedata

import pytest
from msgspec.structs import replace

from quorumvault.backup.catalog import Catalog
from quorumvault.backup.errors import Damaged, NotInBackup
from quorumvault.backup.format import pages
from quorumvault.backup.format.entries import EntryChecker, Folder
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.restorer.selection import Selection
from quorumvault.backup.restorer.spans import spans_of
from tests.support.backup.backup_builder import (
    MTIME_NS,
    Tree,
    content_of,
    file_entry,
    put_backup,
    put_chunk,
    put_entries,
)
from tests.support.backup.calls import restore
from tests.support.backup.round_trips import counted

KEYS = Keys.of(bytes(range(32)))
TOP = Folder((b"top",), MTIME_NS, 0o755, None, (), 0)
COMPOSED, DECOMPOSED = (unicodedata.normalize(form, "été") for form in ("NFC", "NFD"))
NAMES = [
    *(f"{folder}/{number}" for folder in ("a", "chat.db 2", "m/n", "z") for number in range(12)),
    *("chat.db-journal", "chat.db-wal", "m/last", "m.txt", "\N{KELVIN SIGN}"),
    *(f"{folder}/{name}" for folder in (COMPOSED, DECOMPOSED) for name in (COMPOSED, DECOMPOSED)),
]
TREE = Tree(
    {f"top/{name}": name.encode() for name in NAMES} | {"top/chat.db": bytes(512)},
    folders={"top": 0o751, "top/m": 0o750, "top/m/n": 0o711, "top/empty": 0o755},
)


@pytest.fixture
def storage(folder_storage, monkeypatch):
    """Its pages list about two entries each."""
    monkeypatch.setattr(pages, "FULL_BODY_BYTES", 100)
    return folder_storage


def restored(storage, target, only, **options):
    """The files with their modes and times, and the number of chunks that were read."""
    with counted() as trips:
        restore(storage, KEYS, target, only=only, **options)
    found = {
        path: (content, (target / path).stat().st_mode, (target / path).stat().st_mtime_ns)
        for path, content in content_of(target).items()
    }
    shutil.rmtree(target)
    return found, len(trips.rounds("get", "/chunks/"))


def lose_page(storage, number):
    page = Catalog(storage, KEYS).backups[0].manifest.pages[number]
    storage.delete([KEYS.chunk_name(page.id, page.copy)])


@pytest.mark.parametrize("threads", [1, 4])
@pytest.mark.parametrize(
    "only",
    ["a/0", "z/9", "m", "m/n/5", "empty", "chat.db", "a/3 z/3", f"{COMPOSED}/{DECOMPOSED}"],
)
def test_the_result_is_that_of_the_whole_list(storage, tmp_path, monkeypatch, only, threads):
    put_backup(storage, KEYS, TREE)
    paths = [f"top/{each}" for each in only.split()]
    found, reads = restored(storage, tmp_path / "target", paths, threads=threads)
    monkeypatch.setattr(Selection, "spans", lambda _: None)
    expected, all_reads = restored(storage, tmp_path / "target", paths, threads=threads)
    assert found == expected
    assert reads < all_reads


def test_patterns_rare_spellings_and_typos_are_understood(storage, tmp_path):
    put_backup(storage, KEYS, TREE)
    target = tmp_path / "target"
    assert {"top/a/7", "top/z/7"} < restored(storage, target, ["top/*/7"])[0].keys()
    assert "top/\N{KELVIN SIGN}" in restored(storage, target, ["top/K"])[0]
    with pytest.raises(NotInBackup, match="similar names: top/m/last"):
        restore(storage, KEYS, target, only=["top/a/1", "top/z/last"])


def test_a_folder_with_a_rare_spelling_is_restored_whole(storage, tmp_path):
    mixed = "e\N{COMBINING ACUTE ACCENT}t\N{LATIN SMALL LETTER E WITH ACUTE}"
    files = {f"top/{mixed}/{number}": b"1" for number in range(30)}
    put_backup(storage, KEYS, Tree(files | {"top/\N{SNOWMAN}": b"2"}))
    assert files.keys() < restored(storage, tmp_path / "target", [f"top/{COMPOSED}"])[0].keys()


@pytest.mark.parametrize(
    ("typed", "twin"),
    [
        (COMPOSED, "e\u0301t\u00e9"),
        ("K", "\N{KELVIN SIGN}"),
        ("\u1ec7", "e\u0302\u0323"),
        ("\u8c48", "\uf900"),
        ("\ud55c" * 20, "\ud55c" * 9 + "\ud558\u11ab" + "\ud55c" * 10),
    ],
    ids=["mixed forms", "a sign", "accents in another order", "an ideograph", "a long name"],
)
def test_a_twin_with_a_rare_spelling_is_restored_too(storage, tmp_path, monkeypatch, typed, twin):
    wanted = {f"top/{name}/file": name.encode() for name in (typed, twin)}
    beside = [name for each in (typed, twin) for name in (each[:-1] + "!", each + "!")]
    others = {f"top/{name}/{number}": b"" for name in beside for number in range(40)}
    put_backup(storage, KEYS, Tree(wanted | others))
    found, reads = restored(storage, tmp_path / "target", [f"top/{typed}/file"], threads=2)
    monkeypatch.setattr(Selection, "spans", lambda _: None)
    expected, all_reads = restored(storage, tmp_path / "target", [f"top/{typed}/file"], threads=2)
    assert wanted.keys() < found.keys()
    assert found == expected
    assert reads < all_reads


@pytest.mark.slow
def test_every_character_is_sought_in_place_of_its_decomposition():
    for character in map(chr, range(sys.maxunicode + 1)):
        if unicodedata.decomposition(character)[:1] not in {"", "<"}:
            (span,) = spans_of((unicodedata.normalize("NFD", character).encode(),))
            assert (character.encode(),) in {each.first for each in span.narrowed()}


@pytest.mark.parametrize("only", [["top/3"], ["top/2", "top/4"], ["top/7"]])
def test_a_file_whose_parts_fill_several_pages_is_whole(storage, tmp_path, only):
    chunk = put_chunk(storage, KEYS, bytes(range(256)))
    parts = [(chunk, start, 1) for start in range(256)]
    put_entries(storage, KEYS, [TOP, *(file_entry(f"top/{n}", parts) for n in range(8))])
    restore(storage, KEYS, tmp_path / "target", only=only, threads=2)
    assert content_of(tmp_path / "target") == {"top": None} | dict.fromkeys(only, bytes(range(256)))


def test_a_lost_page_within_the_selection_is_reported(storage, tmp_path):
    put_backup(storage, KEYS, TREE)
    lose_page(storage, 3)
    with pytest.raises(Damaged, match="is missing"):
        restore(storage, KEYS, tmp_path / "target", only=["top/a"])
    assert restore(storage, KEYS, tmp_path / "target", only=["top/a"], partial=True).partial


@pytest.mark.parametrize("cut", [30, 59])
def test_a_file_that_lacks_parts_is_not_skipped_silently(storage, tmp_path, monkeypatch, cut):
    files = [file_entry(f"top/{number:02}") for number in range(60)]
    files[cut] = replace(files[cut], size=1)
    with monkeypatch.context() as patch:
        patch.setattr(EntryChecker, "check", lambda *_: None)
        put_entries(storage, KEYS, [TOP, *files])
    with pytest.raises(Damaged, match="a file lacks parts"):
        restore(storage, KEYS, tmp_path / "target", only=["top"])
