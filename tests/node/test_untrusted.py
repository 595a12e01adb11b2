"""Decoding another node's answer: strict types, limits, and texts of one short line."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from node.monitoring.status_report import StatusReport
from node.monitoring.untrusted import (
    MAX_ITEMS,
    MAX_TEXT,
    MAX_VALUES,
    Unintelligible,
    convert,
    decode,
)
from tests.support.node import five_reports as f


def wire(node=4):
    return msgspec.json.decode(msgspec.json.encode(f.report(node)))


def test_a_report_is_the_same_after_encoding_and_decoding():
    assert convert(wire(), StatusReport) == f.report(4)
    assert decode(msgspec.json.encode(f.report(4)), StatusReport) == f.report(4)


def test_the_report_of_the_largest_vault_is_accepted():
    most = f.changed(f.report(4), groups=[f.group(4, shard, 4) for shard in range(256)])
    assert decode(msgspec.json.encode(most), StatusReport) == most


def test_the_report_of_version_0_10_0_is_read():
    """During an upgrade two versions run together, so a new field needs a default."""
    sent = (Path(__file__).parent / "status_0.10.0.json").read_bytes()
    read = msgspec.to_builtins(decode(sent, StatusReport))
    assert msgspec.json.decode(sent).keys() <= read.keys()


def test_unknown_fields_of_a_newer_version_are_ignored():
    assert convert(wire() | {"moon": {"phase": 3}}, StatusReport) == f.report(4)


@pytest.mark.parametrize(
    "change",
    [
        {"node": "4"},
        {"node": None},
        {"groups": 7},
        {"groups": [{"shard": 0}]},
        {"peers": [[]]},
        {"uptime_s": float("nan")},
        {"uptime_s": float("inf")},
        {"incarnation": 2**53 + 1},
        {"incarnation": -(2**70)},
        {"moon": 10**400},
        {"hash_agreement": "perhaps"},
        {"alarms": ["x"] * (MAX_ITEMS + 1)},
        {"checks": {str(n): {"ok": True, "detail": ""} for n in range(MAX_ITEMS + 1)}},
        {"moon": [[[[[[[[[[1]]]]]]]]]]},
        {"moon": [[0] * MAX_ITEMS] * (MAX_VALUES // MAX_ITEMS)},
    ],
)
def test_a_malformed_report_is_refused_in_one_line(change):
    with pytest.raises(Unintelligible) as refused:
        convert(wire() | change, StatusReport)
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize(
    "data", [b"", b"\xff", b"[]", b"null", b"1e999", b"[" * 100_000, b'{"a":' * 100_000, b"{}"]
)
def test_malformed_bytes_are_refused(data):
    with pytest.raises(Unintelligible):
        decode(data, StatusReport)


def test_texts_are_one_printable_line_of_bounded_length():
    nasty = "a\nb\x1b[31m\u202e" + "x" * 10_000
    found = convert(
        wire() | {"alarms": [nasty], "checks": {nasty: {"ok": True, "detail": ""}}}, StatusReport
    )
    for text in (found.alarms[0], next(iter(found.checks))):
        assert len(text) == MAX_TEXT
        assert text.isprintable()
