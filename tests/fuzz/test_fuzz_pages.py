"""The product and the second reader refuse the same pages and documents, and read the others."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import msgpack

from quorumvault.backup.errors import Damaged
from quorumvault.backup.format.documents import open_document
from quorumvault.backup.format.entries import Totals
from quorumvault.backup.format.pages import page_chunks, read_pages
from tests.support.backup import second_pages
from tests.support.backup.manifest_kit import KEY, KEYS, as_second
from tests.support.backup.page_kit import DOCUMENTS, FOLDER, NEW, OLD, SYMLINK
from tests.support.backup.second_msgpack import pack
from tests.support.backup.second_objects import Keys, Refused
from tests.support.backup.second_series import plaintext, seal_document
from tests.support.fuzz.fuzz_kit import decoded, foreign_msgpack, fuzz

pytestmark = pytest.mark.slow

FILE = (4, (b"photos", b"a"), 1, 2, (3, 4), [(b"user.a", b"v")], 12, 5, 6, 7, True, [(0, 995, 5)])
FRAMES = [FOLDER, FILE, (5, [(None, 0, 3)]), (5, [(1, 0, 4)]), SYMLINK]


def body(frames):
    return msgpack.encode(([NEW, OLD], frames))


def agree(bodies):
    expected = decoded(second_pages.entries_of, Refused, bodies)
    listed = [decoded(page_chunks, ValueError, each) for each in bodies]
    if expected is None:
        with pytest.raises(ValueError, match=r"^(?!the totals)"):
            list(read_pages(bodies, Totals(0, 0, 0)))
        return
    entries = list(read_pages(bodies, Totals(*second_pages.totals_of(expected))))
    assert list(map(as_second, entries)) == expected
    needed = {part[0] for entry in entries for part in getattr(entry, "parts", ())}
    assert needed <= {None}.union(*listed)


@given(foreign_msgpack(st.just(body(FRAMES))))
@fuzz(100)
def test_both_readers_agree_on_any_body(data):
    agree([data])


@given(st.data())
@fuzz(80)
def test_both_readers_agree_on_frames_moved_doubled_or_left_out(data):
    frames = list(FRAMES)
    frame = frames.pop(data.draw(st.integers(0, 4)))
    for place in data.draw(st.lists(st.integers(0, 5), max_size=2)):
        frames.insert(place, frame)
    cut = data.draw(st.integers(0, len(frames)))
    agree([body(frames[:cut]), body(frames[cut:])])


@given(st.sampled_from(list(DOCUMENTS.values())), st.data())
@fuzz(100)
def test_both_readers_agree_on_any_document(document, data):
    keys, kind = Keys(KEY), type(document)
    value = data.draw(foreign_msgpack(st.just(msgpack.encode(document))))
    obj = seal_document(keys, "name", kind.KIND, plaintext(value))
    ours = decoded(lambda each: open_document(KEYS, "name", each, kind), Damaged, obj)
    theirs = decoded(
        lambda each: second_pages.open_document(keys, "name", kind.KIND, each), Refused, obj
    )
    assert msgpack.encode(ours) == pack(theirs)
