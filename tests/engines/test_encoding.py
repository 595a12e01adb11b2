"""The encodings, compared with those of the independent client."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumvault_engines import encoding
from tests.support.engines import sodium_client

LABELS = st.text(st.characters(max_codepoint=127), max_size=240)
FIELDS = st.lists(st.binary(max_size=300), max_size=40)


@given(LABELS, FIELDS)
def test_the_independent_client_produces_the_same_encoding(label: str, fields: list[bytes]) -> None:
    assert encoding.enc(label, *fields) == sodium_client.encode(label, *fields)


@given(LABELS, FIELDS, LABELS, FIELDS)
def test_different_inputs_never_have_the_same_encoding(
    label: str, fields: list[bytes], other_label: str, other_fields: list[bytes]
) -> None:
    same_input = (label, fields) == (other_label, other_fields)
    same_bytes = encoding.enc(label, *fields) == encoding.enc(other_label, *other_fields)
    assert same_input == same_bytes


@pytest.mark.parametrize("count", [0, 1, 254, 255])
def test_both_clients_encode_up_to_255_fields_identically(count: int) -> None:
    fields = [bytes((i,)) for i in range(count)]
    assert encoding.enc("many", *fields) == sodium_client.encode("many", *fields)


@pytest.mark.parametrize(
    ("label", "fields"),
    [
        ("x" * 241, []),
        ("x", [b""] * 256),
        ("é", []),
        ("\x80", [b"field"]),
        ("\ud800", []),
    ],
    ids=["label too long", "256 fields", "not ASCII", "above ASCII", "lone surrogate"],
)
def test_input_beyond_the_limits_is_refused(label: str, fields: list[bytes]) -> None:
    with pytest.raises(ValueError):
        encoding.enc(label, *fields)


@given(st.binary(max_size=80))
def test_base64url_survives_encoding_and_decoding(data: bytes) -> None:
    text = encoding.b64u_encode(data)
    assert encoding.b64u_decode(text) == data
    assert encoding.b64u_decode(text, len(data)) == data
    with pytest.raises(ValueError):
        encoding.b64u_decode(text, len(data) + 1)


@pytest.mark.parametrize(
    "text",
    ["AA==", "AA=", "AB", "AAB", "A", "AAAAA", "A+/A", "AA A", "AA\n", "AAé", "=", "AA.A"],
)
def test_base64url_that_is_not_canonical_is_refused(text: str) -> None:
    with pytest.raises(ValueError):
        encoding.b64u_decode(text)
