"""No pin of a connection file is dropped in silence, by either client or by the commands."""

from __future__ import annotations

import json
from uuid import uuid4

import pytest

from quorumvault import ConnectionFileError, Unavailable
from quorumvault.events import EventReader
from quorumvault_admin.doctor import signing_keys
from tests.support.sdk.app_devices import DEVICES, app_entry
from tests.support.sdk.core_library import CoreError

NEAR_MISSES = [
    ("signingKeys", "opaquePublicKey", "nfdGuess"),
    ("SIGNING-KEYS", "opaque_public_key ", "NFD_guess"),
    ("signing_key", "opaque_pubilc_key", "nfd_guesses"),
    ("singing_keys", "public_key", "nfc_guess"),
    ("seat_signing_keys", "opaque_key", "nfd_gues"),
]
MEANT = ("signing_keys", "opaque_public_key", "nfd_guess")
each_device = pytest.mark.parametrize("device", DEVICES)


def warnings_of(device, served, content, caplog):
    caplog.clear()
    assert device(served, content, None, "t").status().state == "none"
    return [each.message for each in caplog.records if each.levelname == "WARNING"]


@each_device
def test_a_near_miss_is_reported_and_other_fields_are_not(device, served, caplog):
    entry = app_entry(served) | {"signing_keys": None}
    for names in NEAR_MISSES:
        found = warnings_of(device, served, entry | dict.fromkeys(names, "canary"), caplog)
        for name, meant, warning in zip(names, MEANT, found, strict=True):
            assert name.strip() in warning
            assert warning.endswith(f"rename it to {meant}.")
            assert "canary" not in warning
    others = dict.fromkeys(("", "é", "keys", "signing", "comment", "signature", "nfdGuess"), 1)
    harmless = others | {"nfd_guess": False, "signingKeys": None}
    assert warnings_of(device, served, entry | harmless, caplog) == []


@each_device
def test_a_near_miss_is_reported_in_every_kind_of_file(device, served, caplog):
    current = {"current": app_entry(served) | {"signingKeys": []}}
    for content in (current | {"retired": str(uuid4())}, {"ranges": [current | {"start": "0000"}]}):
        assert len(warnings_of(device, served, content, caplog)) == 1


@each_device
def test_a_pin_that_is_empty_or_misplaced_or_required_and_misspelt_is_refused(device, served):
    entry = app_entry(served) | {"ca_file": None}
    for content in (
        entry | {"signing_keys": []},
        entry | {"signing_keys": False},
        entry | {"opaque_public_key": ""},
        entry | {"ca_pem": ""},
        {"current": entry, "retired": str(uuid4()), "signing_keys": []},
        *(
            json.loads(json.dumps(entry).replace(f'"{name}"', f'"{name.title()}"'))
            for name in ("ca_pem", "cluster_id", "node", "seat")
        ),
    ):
        with pytest.raises((ConnectionFileError, CoreError), match="connection file"):
            device(served, content, None, "t").status()


def test_doctor_warns_of_a_near_miss(tmp_path):
    finding, _ = signing_keys.of_file({"endpoints": [], "signingKeys": []}, tmp_path)
    assert (finding.level, finding.next_step) == ("warn", "rename 'signingKeys' to signing_keys")


def test_the_event_reader_gives_its_token_to_no_other_vault_of_the_same_authority(served):
    file = served.folder / "other.json"
    file.write_text(json.dumps(app_entry(served) | {"cluster_id": str(uuid4())}))
    with EventReader.from_connection(file, token="t") as reader, pytest.raises(Unavailable):
        reader.account_key()
    assert served.tokens == []
