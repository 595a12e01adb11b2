"""Values that an application has pickled with release 0.9.0 or later can still be loaded.

Each release has pickled the list `VALUES` into `released_pickles.json`. Never make that file again.
"""

import base64
import copy
import json
import pickle
from dataclasses import replace
from uuid import UUID

import msgspec
import pytest

from quorumvault import Endpoint, RecordStatus, Registered
from quorumvault.backup import KeyLock
from quorumvault_engines.api import Receipt
from tests.support import ROOT
from tests.support.releases import since

PICKLES = json.loads((ROOT / "tests/support/sdk/released_pickles.json").read_text())
STATUS = RecordStatus("active", b"id", None, 1, 9, 10, Receipt(UUID(int=7), 1, 2, 3, 4), True)
VALUES = [
    Endpoint("https://node-1", 1, 2, "north"),
    Registered(b"id", b"key", True, ("doubt",)),
    STATUS,
]


@pytest.mark.parametrize("release", since("0.9.0"))
def test_the_values_of_a_release_are_loaded_with_all_of_the_current_fields(release):
    assert pickle.loads(base64.b64decode(PICKLES[release])) == VALUES  # noqa: S301


def test_a_key_lock_of_0_10_0_is_loaded_and_does_not_claim_to_be_safe():
    pickled = base64.b64decode(
        "gASVRAAAAAAAAACMIXF1b3J1bXZhdWx0LmJhY2t1cC5rZXkubG9ja19zdGF0ZZSMB0tleUxvY2uUk5QpgZRd"
        "lCiMBGhlbGSUSwVOTmViLg=="
    )
    assert pickle.loads(pickled) == KeyLock("held", 5, safety="at-risk")  # noqa: S301


def test_a_status_keeps_its_newest_fields_when_it_is_pickled_or_copied():
    status = replace(STATUS, moved_from=b"old", unfinished_registration=True)
    assert pickle.loads(pickle.dumps(status)) == copy.copy(status) == status  # noqa: S301


def test_libraries_that_read_annotations_still_take_a_registrations_key_for_bytes():
    result = Registered(b"id", b"key", True, ("doubt",))
    assert msgspec.json.decode(msgspec.json.encode(result), type=Registered) == result
