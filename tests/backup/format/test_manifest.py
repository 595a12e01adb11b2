"""Manifests of format 1: valid ones are read, and invalid ones are refused."""

import io
import tracemalloc
from itertools import pairwise

import pytest
from msgspec import msgpack

from quorumvault.backup.errors import Damaged, FutureVersion, StorageUnreachable
from quorumvault.backup.format.entries import (
    MAX_COMPONENT_BYTES,
    MAX_DEPTH,
    Chunk,
    Totals,
    check_path,
)
from quorumvault.backup.format.manifest_v1 import ReaderV1
from quorumvault.backup.format.objects import seal_chunk
from quorumvault.backup.stored import parse_manifest_name
from quorumvault_engines.encoding import u32
from tests.support.backup.manifest_kit import (
    GENERATION,
    HEAD,
    ID,
    KEYS,
    ONE,
    SMALL,
    TWO,
    End,
    File,
    Folder,
    Head,
    Parts,
    as_second,
    entries_in,
    plain_of,
    raw,
    read,
    sealed_plain,
    written,
)
from tests.support.backup.second_pages import Entry


def test_every_entry_comes_back():
    chunk = (ONE.id, b"", 9)
    assert list(map(as_second, read(written(SMALL)))) == [
        Entry((b"photos",), 1, 0o755),
        Entry((b"photos", b"a.jpg"), -1, 0o644, size=5, parts=[(chunk, 0, 5)]),
        Entry((b"photos", b"\xff.jpg"), 3, 0o600, size=0),
        Entry((b"z.db",), 3, 0o600, size=4, parts=[(chunk, 5, 4)]),
    ]


def test_a_format_1_manifest_counts_as_a_finished_backup_that_uses_all_its_chunks():
    manifest = ReaderV1(KEYS, GENERATION, ID, io.BytesIO(written(SMALL))).manifest()
    assert (manifest.created_s, manifest.tool) == (HEAD.created_s, HEAD.tool)
    assert (manifest.finished, manifest.totals) == (True, Totals(3, 1, 9))
    assert manifest.reserved == (Chunk(ONE.id, b"", 9),)


def test_an_empty_backup_has_a_head_and_an_end():
    assert read(written([HEAD, End(0, 0, 0, 0)])) == []


def test_many_parts_fill_several_frames():
    parts = [(0, place, 1) for place in range(2_500)]
    frames = [Parts(parts[start : start + 1_024]) for start in (0, 1_024, 2_048)]
    (file,) = read(written([HEAD, File((b"big",), 2_500, 0, 0), TWO, *frames, End(1, 0, 2_500, 1)]))
    assert [offset for _, offset, _ in file.parts] == list(range(2_500))


class Trickle(io.RawIOBase):
    """A source that returns a few bytes at a time, as a network does."""

    def __init__(self, data, step):
        self._data, self._step = io.BytesIO(data), step

    def read(self, size=-1):
        return self._data.read(min(size, self._step))


@pytest.mark.parametrize("step", [1, 7, 4_000])
def test_short_reads_from_the_source_are_handled(step):
    assert list(entries_in(Trickle(written(SMALL), step))) == read(written(SMALL))


def test_a_storage_error_is_passed_on_unchanged():
    class Away(io.RawIOBase):
        def read(self, size=-1):
            raise StorageUnreachable("away")

    with pytest.raises(StorageUnreachable):
        list(entries_in(Away()))


# ------------------------------------------------------------------ names


def test_a_manifest_name_has_the_generation_and_the_backup_id():
    assert parse_manifest_name(KEYS.manifest_name(7, ID)) == (7, ID)
    assert parse_manifest_name("qv2-x/manifests/0000000000000007-" + ID.hex()) == (7, ID)
    assert parse_manifest_name("qv2-x/manifests/0000000000000001-" + ID.hex()) == (1, ID)
    assert parse_manifest_name("qv2-x/manifests/7fffffffffffffff-" + ID.hex()) == (2**63 - 1, ID)


@pytest.mark.parametrize(
    "name",
    [
        "",
        "0000000000000000-" + ID.hex(),
        "8000000000000000-" + ID.hex(),
        "000000000000000A-" + ID.hex(),
        "0000000000000007-" + ID.hex()[1:],
        "0000000000000007-" + ID.hex() + "\n",
        "0000000000000007-" + ID.hex() + ".part",
        "x0000000000000007-" + ID.hex(),
        "qv1-x/chunks/0000000000000007-" + ID.hex(),
        "qv1-x/manifests/old/0000000000000007-" + ID.hex(),
        "qv1-x/manifests/old/manifests/0000000000000007-" + ID.hex(),
        "/manifests/0000000000000007-" + ID.hex(),
        "desktop.ini",
    ],
)
def test_a_name_that_is_not_a_manifest_has_no_generation(name):
    assert parse_manifest_name(name if "/" in name else f"qv2-x/manifests/{name}") is None


# ------------------------------------------------------------------ the storage is hostile


def test_every_changed_byte_is_detected_and_the_object_is_named():
    whole = written(SMALL)
    for place in range(len(whole)):
        changed = bytearray(whole)
        changed[place] ^= 1 << place % 8
        with pytest.raises((Damaged, FutureVersion)) as caught:
            read(changed)
        assert isinstance(caught.value, Damaged) or place == 3
        assert KEYS.manifest_name(GENERATION, ID, 1) in str(caught.value)


def test_every_truncation_and_every_appended_byte_is_detected():
    whole = written(SMALL)
    for length in [*range(100), *range(100, len(whole), 61), len(whole) - 1]:
        with pytest.raises(Damaged):
            read(whole[:length])
    for more in (b"\0", b"QVB", whole):
        with pytest.raises(Damaged):
            read(whole + more)


@pytest.mark.parametrize(
    "foreign",
    [
        lambda: written(SMALL, generation=GENERATION + 1),
        lambda: written(SMALL, backup_id=bytes(16)),
        lambda: written(SMALL, key=bytes(32)),
        lambda: bytes(seal_chunk(KEYS, KEYS.chunk_id(b"x"), b"x")),
        lambda: b"QVB\1\2" + bytes(seal_chunk(KEYS, bytes(32), b"x"))[5:],
        lambda: bytes(4_157),
    ],
    ids=["generation", "backup_id", "key", "chunk", "chunk said to be a manifest", "zeros"],
)
def test_a_manifest_under_another_name_is_damaged(foreign):
    with pytest.raises(Damaged) as caught:
        read(foreign())
    assert caught.value.objects == (KEYS.manifest_name(GENERATION, ID, 1),)


def big(count):
    """Two of these chains of folders fill almost a segment."""
    paths = [(b"%05d" % number, *[b"x" * 1_000] * 30) for number in range(count)]
    folders = [Folder(path[:depth], 0, 0) for path in paths for depth in range(1, 32)]
    return [HEAD, *folders, End(0, len(folders), 0, 0)]


def test_segments_of_a_big_manifest_cannot_be_reordered():
    one, two = written(big(10)), written(big(10))
    assert len(read(one)) == 10 * 31
    cuts = [5, *range(5 + 1_048_576, len(one), 1_048_576), len(one)]
    first, second, third, *rest = (one[a:b] for a, b in pairwise(cuts))
    start = one[:5] + first
    for changed in (
        [start, third, second, *rest],
        [start, second, second, third, *rest],
        [start, third, *rest],
        [start, second, third, *rest[:-1]],
        [start, two[cuts[1] : cuts[2]], third, *rest],
        [two[:45], one[45:]],
    ):
        with pytest.raises(Damaged):
            read(b"".join(changed))


def test_a_later_version_is_reported_as_such():
    with pytest.raises(FutureVersion, match="format version 9"):
        read(b"QVB\x09\x01whatever")


# ------------------------------------------------------------------ the writer is hostile


A, B = Folder((b"a",), 0, 0), Folder((b"b",), 0, 0)
EMPTY = File((b"e",), 0, 0, 0)
NINE = File((b"n",), 9, 0, 0)
ALL_OF_ONE = Parts(((0, 0, 9),))


def deep(*path):
    return Folder(path, 0, 0)


@pytest.mark.parametrize(
    ("frames", "what"),
    [
        ((), "last frame is missing"),
        ((HEAD,), "last frame is missing"),
        ((HEAD, A), "last frame is missing"),
        ((A, HEAD), "head is first"),
        ((HEAD, HEAD), "head is first"),
        ((HEAD, A, HEAD), "head is first"),
        ((Head(8, ID, 0, ""),), "another backup"),
        ((Head(7, bytes(16), 0, ""),), "another backup"),
        ((HEAD, A, A), "ascend"),
        ((HEAD, B, A), "ascend"),
        ((HEAD, EMPTY, EMPTY), "ascend"),
        ((HEAD, deep(b"e"), EMPTY), "ascend"),
        ((HEAD, deep(b"a-"), deep(b"a")), "ascend"),
        ((HEAD, A, B, deep(b"a", b"x")), "ascend"),
        ((HEAD, deep(b"a", b"x")), "folder is not listed"),
        ((HEAD, A, deep(b"b", b"x")), "folder is not listed"),
        ((HEAD, A, deep(b"a", b"x", b"y")), "folder is not listed"),
        ((HEAD, EMPTY, deep(b"e", b"x")), "folder is not listed"),
        ((HEAD, A, File((b"a", b"x"), 0, 0, 0), deep(b"a", b"x", b"y")), "folder is not listed"),
        ((HEAD, deep()), "0 components"),
        ((HEAD, deep(b"")), "impossible component"),
        ((HEAD, deep(b".")), "impossible component"),
        ((HEAD, deep(b"..")), "impossible component"),
        ((HEAD, deep(b"a/b")), "impossible component"),
        ((HEAD, deep(b"/")), "impossible component"),
        ((HEAD, deep(b"a\0")), "impossible component"),
        ((HEAD, deep(b"x" * (MAX_COMPONENT_BYTES + 1))), "more than 1,024"),
        ((HEAD, deep(*[b"x"] * (MAX_DEPTH + 1))), "513 components"),
        ((HEAD, deep(*[b"x" * 1_000] * 33)), "more than 32,768"),
        ((HEAD, deep(*[b"x" * 1_000] * 66)), "limit is 65,536"),
        ((HEAD, ONE, ONE, End(0, 0, 0, 2)), "twice"),
        ((HEAD, ONE, TWO, ONE, End(0, 0, 0, 3)), "twice"),
        ((HEAD, ONE, End(0, 0, 0, 1)), "no file uses"),
        ((HEAD, NINE, ONE, TWO, ALL_OF_ONE, End(1, 0, 9, 2)), "no file uses"),
        ((HEAD, Parts(((0, 0, 1),))), "more parts|undeclared chunk"),
        ((HEAD, NINE, ALL_OF_ONE), "undeclared chunk"),
        ((HEAD, NINE, ONE, Parts(((1, 0, 9),))), "undeclared chunk"),
        ((HEAD, NINE, ONE, Parts(((0, 1, 9),))), "beyond"),
        ((HEAD, NINE, TWO, Parts(((0, 0, 10),))), "more parts"),
        ((HEAD, NINE, TWO, Parts(((0, 0, 9),)), Parts(((0, 0, 1),))), "more parts"),
        ((HEAD, EMPTY, ONE, Parts(((0, 0, 1),))), "more parts"),
        ((HEAD, NINE, ONE, Parts(((0, 0, 8),)), End(1, 0, 9, 1)), "lacks parts"),
        ((HEAD, NINE, EMPTY), "lacks parts"),
        ((HEAD, NINE, ONE, deep(b"x")), "lacks parts"),
        ((HEAD, End(0, 0, 0, 0), A), "padding"),
        ((HEAD, A, End(0, 0, 0, 0)), "totals in the last frame"),
        ((HEAD, A, End(0, 2, 0, 0)), "totals in the last frame"),
        ((HEAD, NINE, ONE, ALL_OF_ONE, End(1, 0, 8, 1)), "totals in the last frame"),
        ((HEAD, NINE, ONE, ALL_OF_ONE, End(1, 0, 9, 2)), "totals in the last frame"),
        ((HEAD, b""), "last frame is missing"),
        ((HEAD, b"\xc1"), "unknown or malformed"),
        ((HEAD, [7]), "unknown or malformed"),
        ((HEAD, [7, b"a", 1]), "unknown or malformed"),
        ((HEAD, ["folder", [b"a"], 0, 0]), "unknown or malformed"),
        ((HEAD, [3, [b"a"], 0]), "unknown or malformed"),
        ((HEAD, [3, [b"a"], 0, 0, 0]), "unknown or malformed"),
        ((HEAD, [3, ["a"], 0, 0]), "unknown or malformed"),
        ((HEAD, [3, [b"a"], 0, 0o10000]), "unknown or malformed"),
        ((HEAD, [3, [b"a"], 2**63, 0]), "unknown or malformed"),
        ((HEAD, [3, [b"a"], 0.0, 0]), "unknown or malformed"),
        ((HEAD, [4, [b"a"], -1, 0, 0]), "unknown or malformed"),
        ((HEAD, [2, bytes(31), 1]), "unknown or malformed"),
        ((HEAD, [2, bytes(32), 0]), "unknown or malformed"),
        ((HEAD, [2, bytes(32), 4_194_301]), "unknown or malformed"),
        ((HEAD, NINE, ONE, [5, []]), "unknown or malformed"),
        ((HEAD, NINE, ONE, [5, [[0, 0, 0]]]), "unknown or malformed"),
        ((HEAD, NINE, ONE, [5, [[0, -1, 1]]]), "unknown or malformed"),
        ((HEAD, NINE, TWO, [5, [[0, 0, 1]] * 1_025]), "unknown or malformed"),
        ((HEAD, msgpack.encode(A) + b"\0"), "unknown or malformed"),
        ((HEAD, msgpack.encode(A)[:-1]), "unknown or malformed"),
        ((HEAD, b"\x91" * 60_000), "unknown or malformed"),
        ((b"\x95\x01\x07\xc4\x10" + ID + b"\x00\xa1\xff",), "unknown or malformed"),
    ],
)
def test_a_manifest_that_breaks_a_rule_is_damaged(frames, what):
    with pytest.raises(Damaged, match=what):
        read(sealed_plain(plain_of(*frames)))


def test_the_longest_paths_are_kept():
    for path in ((b"x" * MAX_COMPONENT_BYTES,), (b"x",) * MAX_DEPTH, (b"x" * 1_024,) * 32):
        check_path(path)
        folders = [deep(*path[:depth]) for depth in range(1, len(path) + 1)]
        frames = [HEAD, *folders, End(0, len(folders), 0, 0)]
        assert [each.path for each in read(written(frames))] == [each.path for each in frames[1:-1]]
    for path in ((), (b"x",) * (MAX_DEPTH + 1), (b"x" * 1_024,) * 32 + (b"x",)):
        with pytest.raises(ValueError, match="a path"):
            check_path(path)


def test_frames_that_fill_the_padded_size_without_an_end_are_damaged():
    """There is no room for padding, so only the missing end shows the damage."""
    frames = [deep(b"%02d" % number + b"x" * 1_000) for number in range(3)]
    missing = 4_096 - len(b"".join(u32(len(frame)) + frame for frame in raw(HEAD, *frames)))
    frames.append(deep(b"9" * (missing - len(raw(deep(b"9" * 300))[0]) - 4 + 300)))
    plain = plain_of(HEAD, *frames)
    assert len(plain) == 4_096
    assert plain[:4_096].endswith(raw(frames[-1])[0])
    with pytest.raises(Damaged, match="last frame is missing"):
        read(sealed_plain(plain))


def test_neighbouring_names_sort_as_components_not_as_text():
    """`a-` sorts before `a/x` as text; as components a folder's contents come first."""
    frames = [HEAD, A, deep(b"a", b"x"), deep(b"a-"), End(0, 3, 0, 0)]
    assert [each.path for each in read(written(frames))] == [each.path for each in frames[1:-1]]


@pytest.mark.parametrize(
    "spoil",
    [
        lambda plain: plain + bytes(1),
        lambda plain: plain[:-1],
        lambda plain: plain[:-1] + b"\1",
        lambda plain: plain + bytes(2 * 1_048_576),
        lambda plain: plain + bytes(2 * 1_048_576) + b"\1",
        lambda plain: plain.rstrip(b"\0"),
    ],
)
def test_padding_is_exact(spoil):
    with pytest.raises(Damaged):
        read(sealed_plain(spoil(plain_of(*SMALL))))


def test_a_frame_of_4_gib_is_refused_before_it_is_read():
    head = msgpack.encode(HEAD)
    source = io.BytesIO(sealed_plain(u32(len(head)) + head + b"\xff" * 8_000_000))
    with pytest.raises(Damaged, match="limit is 65,536"):
        list(entries_in(source))
    assert source.tell() < 3 * 1_048_576


def test_big_manifests_need_little_memory():
    whole = written(big(36))
    assert len(whole) > 16 * 1_048_576
    tracemalloc.start()
    try:
        count = sum(1 for _ in entries_in(io.BytesIO(whole)))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert count == 36 * 31
    assert peak < 8 * 1_048_576
