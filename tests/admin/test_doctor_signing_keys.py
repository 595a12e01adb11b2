"""What `doctor` says about signing keys, and how `make signing-keys` reads that."""

from __future__ import annotations

import json
from pathlib import Path
from subprocess import CompletedProcess

import pytest
from msgspec.structs import asdict

from quorumvault_admin.doctor import judge, signing_keys
from quorumvault_engines._engines import ed25519_public_key
from quorumvault_engines.encoding import b64u_encode
from stackctl import StackError
from stackctl.tasks import signing_key_in

*KEYS, STRANGER = (b64u_encode(ed25519_public_key(bytes([n]) * 32)) for n in range(6))


def of_file(**fields):
    return signing_keys.of_file({"endpoints": []} | fields, Path("app.json"))


@pytest.mark.parametrize("fields", [{}, {"signing_keys": None}])
def test_a_file_without_keys_gets_advice_and_no_warning(fields):
    finding, keys = of_file(**fields)
    assert (finding.level, keys) == ("ok", None)
    assert finding.found.startswith("app.json has no signing_keys")
    assert "older-releases.md" in finding.next_step


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"signing_keys": []}, "has 0 keys"),
        ({"signing_keys": KEYS[:4]}, "has 4 keys"),
        ({"signing_keys": [*KEYS[:4], KEYS[1]]}, "seats 2 and 5"),
        ({"signing_keys": [*KEYS[:4], KEYS[4][:-1]]}, "signing_keys[4]"),
        ({"signing_keys": KEYS[0]}, "signing_keys"),
        ({"current": "new.json", "previous": "old.json"}, "two vaults"),
        ({"ranges": []}, "two vaults"),
    ],
)
def test_a_file_that_cannot_be_checked_is_a_failure(fields, words):
    finding, keys = of_file(**fields)
    assert (finding.level, keys) == ("fail", None)
    assert words in finding.found


@pytest.mark.parametrize("seat", range(1, 6))
def test_each_seat_notices_only_its_own_wrong_key(seat):
    _, listed = of_file(signing_keys=[*KEYS[: seat - 1], STRANGER, *KEYS[seat:]])
    findings = {n: signing_keys.of_seat(n, key, listed) for n, key in enumerate(KEYS, start=1)}
    assert [n for n, each in findings.items() if each.level != "ok"] == [seat]
    assert STRANGER in findings[seat].next_step


def printed(*findings) -> CompletedProcess[str]:
    return CompletedProcess(
        [], 4, json.dumps({"findings": [asdict(each) for each in findings]}), ""
    )


def test_compose_takes_the_key_despite_a_warning():
    output = printed(judge.warn("fsync", "slow", "wait"), signing_keys.of_seat(2, KEYS[1], None))
    assert signing_key_in(output, "node-2") == KEYS[1]


@pytest.mark.parametrize(
    ("output", "words"),
    [
        (printed(judge.fail("HSM", "no token", "insert it")), "cannot read its HSM.*no token"),
        (CompletedProcess([], 1, "", "container is not running"), "all five nodes must run"),
    ],
)
def test_compose_says_why_a_node_has_no_key(output, words):
    with pytest.raises(StackError, match=f"node-2.*{words}"):
        signing_key_in(output, "node-2")
