"""Paths as text: printable, reversible, and checked against each system's rules."""

from __future__ import annotations

import sys
import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumvault.backup.paths import parse_path_text, path_text, real_path

COMPONENT = st.binary(min_size=1, max_size=40).filter(
    lambda name: b"/" not in name and b"\0" not in name and name not in {b".", b".."}
)


@given(st.lists(COMPONENT, min_size=1, max_size=5).map(tuple))
def test_what_is_shown_has_no_controls_and_names_the_same_file_when_typed_back(
    path: tuple[bytes, ...],
) -> None:
    text = path_text(path)
    assert "Cc" not in map(unicodedata.category, text)
    assert text.encode()
    assert path in parse_path_text(text)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ((b"Photos", "Grüße 🎉.jpg".encode()), "Photos/Grüße 🎉.jpg"),
        ((b"caf\xe9.txt",), r"caf\xe9.txt"),
        ((b"a\x1b[31mred",), r"a\x1b[31mred"),
        ((b"two\nlines",), r"two\x0alines"),
        (("gpj.\u202eexe".encode(),), r"gpj.\xe2\x80\xaeexe"),
        (("next\u0085line".encode(),), r"next\xc2\x85line"),
        ((b"back\\slash",), r"back\\slash"),
        ((b"a b",), "a b"),
    ],
)
def test_text_is_shown_unchanged_and_other_bytes_are_escaped(
    path: tuple[bytes, ...], text: str
) -> None:
    assert path_text(path) == text


def test_only_controls_separators_direction_overrides_and_the_backslash_are_escaped() -> None:
    overrides = {"LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI"}
    characters = [chr(each) for each in range(sys.maxunicode + 1) if not 0xD800 <= each < 0xE000]
    escaped = {
        each
        for each in characters
        if unicodedata.category(each) in {"Cc", "Zl", "Zp"}
        or unicodedata.bidirectional(each) in overrides
    }
    assert all(path_text((each.encode(),)).startswith(r"\x") for each in escaped)
    others = "".join(each for each in characters if each not in escaped and each != "\\")
    assert path_text((others.encode(),)) == others


@given(st.lists(st.text(min_size=1), min_size=1, max_size=3))
def test_the_real_path_has_no_escapes(names: list[str]) -> None:
    assert real_path(path_text(tuple(name.encode() for name in names))) == "/".join(names)


def test_a_path_that_is_not_utf_8_keeps_all_its_escapes() -> None:
    assert real_path(path_text((b"a\\b", b"caf\xe9"))) == r"a\\b/caf\xe9"


def test_a_name_that_is_typed_as_it_stands_on_the_disk_is_found_too() -> None:
    assert parse_path_text(r"a\x41") == ((b"aA",), (rb"a\x41",))
    assert parse_path_text("/Photos//2024/") == ((b"Photos", b"2024"),)
    assert parse_path_text("./Photos") == ((b"Photos",),)
