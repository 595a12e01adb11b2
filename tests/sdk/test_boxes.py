"""proof_box and wrapped_key: golden vectors and changed bytes."""

from __future__ import annotations

import json

import pytest

from chaos import sealing
from tests.support import ROOT

VECTORS = json.loads((ROOT / "tests/vectors.json").read_text())
BLOBS = {name: bytes.fromhex(value) for name, value in VECTORS["blobs"].items()}
RID = bytes.fromhex(VECTORS["ids"]["registration_id"])
SEED = bytes.fromhex(VECTORS["ids"]["proof_seed"])
EXPORT = BLOBS["export_key"]


def test_the_golden_boxes_open():
    assert sealing.open_proof_seed(EXPORT, RID, BLOBS["proof_box"]) == SEED
    assert sealing.open_backup_key(EXPORT, RID, BLOBS["wrapped_key"]) == BLOBS["backup_key"]


def test_the_same_nonces_give_the_golden_bytes(monkeypatch):
    nonces = iter([BLOBS["proof_nonce"], BLOBS["wrap_nonce"]])
    monkeypatch.setattr("os.urandom", lambda _: next(nonces))
    assert sealing.seal_proof_seed(EXPORT, RID, SEED) == BLOBS["proof_box"]
    assert sealing.seal_backup_key(EXPORT, RID, BLOBS["backup_key"]) == BLOBS["wrapped_key"]


def test_a_box_with_any_changed_byte_does_not_open():
    box = BLOBS["proof_box"]
    for place in range(len(box)):
        changed = bytearray(box)
        changed[place] ^= 1
        with pytest.raises(ValueError, match="box"):
            sealing.open_proof_seed(EXPORT, RID, bytes(changed))


@pytest.mark.parametrize(("export_key", "registration"), [(bytes(64), RID), (EXPORT, bytes(32))])
def test_another_key_or_registration_opens_nothing(export_key, registration):
    with pytest.raises(ValueError, match="not sealed under this key"):
        sealing.open_backup_key(export_key, registration, BLOBS["wrapped_key"])


def test_one_kind_of_box_does_not_open_as_the_other():
    with pytest.raises(ValueError, match="not sealed"):
        sealing.open_backup_key(EXPORT, RID, BLOBS["proof_box"])


@pytest.mark.parametrize("size", [0, 996])
def test_a_backup_key_of_impossible_length_is_refused(size):
    with pytest.raises(ValueError, match="1-995"):
        sealing.seal_backup_key(EXPORT, RID, bytes(size))


def test_every_box_has_its_own_nonce():
    boxes = {sealing.seal_backup_key(EXPORT, RID, b"k") for _ in range(50)}
    assert len({box[1:13] for box in boxes}) == 50
