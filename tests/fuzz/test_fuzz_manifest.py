"""The product and the second reader refuse the same manifests of format 1, and read the others."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import msgpack

from quorumvault.backup.errors import Damaged, FutureVersion
from quorumvault_engines.encoding import u32
from tests.support.backup.manifest_kit import (
    GENERATION,
    HEAD,
    ID,
    KEY,
    SMALL,
    Chunk,
    End,
    File,
    Folder,
    Head,
    Parts,
    as_second,
    plain_of,
    read,
    sealed_plain,
)
from tests.support.backup.second_manifest_v1 import open_manifest
from tests.support.backup.second_objects import Keys, Refused
from tests.support.fuzz.fuzz_kit import decoded, fuzz

NAMES = st.sampled_from([b"a", b"b", b"a-", b"\xff", b"..", b""])
PATHS = st.lists(NAMES, max_size=3).map(tuple)
SMALL_INTS = st.integers(-1, 12)
FRAMES = st.one_of(
    st.builds(Head, st.sampled_from([7, 8]), st.just(ID), SMALL_INTS, st.just("t")),
    st.builds(Chunk, st.sampled_from([b"1" * 32, b"2" * 32]), SMALL_INTS),
    st.builds(Folder, PATHS, SMALL_INTS, SMALL_INTS),
    st.builds(File, PATHS, SMALL_INTS, SMALL_INTS, SMALL_INTS),
    st.builds(
        Parts,
        st.lists(st.tuples(SMALL_INTS, SMALL_INTS, SMALL_INTS), max_size=3).map(tuple),
    ),
    st.builds(End, SMALL_INTS, SMALL_INTS, SMALL_INTS, SMALL_INTS),
)


def damaged_or_right(plain):
    obj = sealed_plain(plain)
    entries = decoded(lambda data: list(map(as_second, read(data))), Damaged, obj)
    listing = decoded(lambda data: open_manifest(Keys(KEY), GENERATION, ID, data), Refused, obj)
    assert entries == (listing and listing.entries)
    return entries


@st.composite
def backups(draw):
    """The frames of a backup that obeys every rule."""
    names = st.sampled_from([b"a", b"b", b"a-", b"\xff"])
    paths = draw(st.sets(st.lists(names, min_size=1, max_size=3).map(tuple), max_size=6))
    folders = {path[:depth] for path in paths for depth in range(1, len(path))}
    folders |= {path for path in paths if draw(st.booleans())}
    frames, lengths, total = [HEAD], [], 0
    for path in sorted(paths | folders):
        if path in folders:
            frames.append(Folder(path, draw(SMALL_INTS), 0o755))
            continue
        parts, new = [], []
        for _ in range(draw(st.integers(0, 3))):
            if not lengths or draw(st.booleans()):
                lengths.append(draw(st.integers(1, 12)))
                new.append(Chunk(b"%032d" % len(lengths), lengths[-1]))
                number = len(lengths) - 1
            else:
                number = draw(st.integers(0, len(lengths) - 1))
            offset = draw(st.integers(0, lengths[number] - 1))
            parts.append((number, offset, draw(st.integers(1, lengths[number] - offset))))
        size = sum(length for _, _, length in parts)
        total += size
        frames.append(File(path, size, draw(SMALL_INTS), 0o644))
        frames += [*new, *([Parts(tuple(parts))] if parts else [])]
    files = len(paths | folders) - len(folders)
    return [*frames, End(files, len(folders), total, len(lengths))]


@pytest.mark.slow
@given(backups())
@fuzz(80)
def test_any_backup_is_read_back_unchanged(frames):
    paths = [frame.path for frame in frames if isinstance(frame, File | Folder)]
    assert [entry.path for entry in damaged_or_right(plain_of(*frames))] == paths


@pytest.mark.slow
@given(backups(), st.data())
@fuzz(100)
def test_a_backup_with_one_frame_exchanged_is_damaged_or_obeys_every_rule(frames, data):
    place = data.draw(st.integers(0, len(frames) - 1))
    frames[place : place + data.draw(st.integers(0, 1))] = [data.draw(FRAMES)]
    damaged_or_right(plain_of(*frames))


@pytest.mark.slow
@given(st.data())
@fuzz(100)
def test_frames_moved_doubled_or_left_out_are_damaged_or_obey_every_rule(data):
    frames = list(data.draw(backups()))
    for _ in range(data.draw(st.integers(1, 3))):
        place = data.draw(st.integers(0, len(frames) - 1))
        frame = frames.pop(place)
        for _ in range(data.draw(st.integers(0, 2))):
            frames.insert(data.draw(st.integers(0, len(frames))), frame)
        if not frames:
            return
    damaged_or_right(plain_of(*frames))


@pytest.mark.slow
@given(st.data())
@fuzz(100)
def test_plaintext_changed_anywhere_is_damaged_or_obeys_every_rule(data):
    plain = bytearray(plain_of(*SMALL))
    content = len(bytes(plain).rstrip(b"\0")) + 2
    for _ in range(data.draw(st.integers(1, 4))):
        place = data.draw(st.integers(0, content))
        plain[place] = data.draw(st.integers(0, 255))
    damaged_or_right(bytes(plain))


@given(st.binary(max_size=300))
@fuzz(80)
def test_any_plaintext_after_the_head_is_damaged_or_obeys_every_rule(noise):
    head = msgpack.encode(HEAD)
    damaged_or_right(u32(len(head)) + head + noise + bytes(4_096 - 4 - len(head) - len(noise)))


@given(st.binary(max_size=6_000))
@fuzz(80)
def test_random_bytes_are_reported_as_damaged_or_as_a_future_version(noise):
    for obj in (noise, b"QVB" + noise, b"QVB\x01\x02" + noise, b"QVB\x01\x02\x28" + noise):
        with pytest.raises((Damaged, FutureVersion)):
            read(obj)
