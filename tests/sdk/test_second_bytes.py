"""The cryptography of the second client produces the vector of docs/vectors.json."""

from __future__ import annotations

import json

from tests.support import ROOT
from tests.support.sdk import second_bytes as second

VALUES = json.loads((ROOT / "docs/vectors.json").read_text(encoding="utf-8"))["values"]
V = {name: bytes.fromhex(digits) for name, digits in VALUES.items()}
CLUSTER = "00112233-4455-6677-8899-aabbccddeeff"
PASSWORD, RID, KE1, KE2 = V["password"], V["registration_id"], V["ke1"], V["ke2"]


def test_the_second_client_registers_as_the_page_does() -> None:
    assert second.hash_to_group(PASSWORD) == V["password_element"]
    request = second.blinded(PASSWORD, V["registration_blind"])
    proof_key = second.sign_key(V["proof_seed"])
    assert (request, proof_key) == (V["request"], V["proof_key"])
    assert second.registration_id(V["record_id"], 4, request, proof_key) == RID
    sealed = second.finish_registration(
        password=PASSWORD,
        blind=V["registration_blind"],
        response=V["response"],
        registration=RID,
        backup_key=V["backup_key"],
        proof_seed=V["proof_seed"],
        envelope_nonce=V["envelope_nonce"],
        box_nonces=(V["proof_box_nonce"], V["wrapped_key_nonce"]),
    )
    assert sealed == second.Sealed(
        V["record"], V["proof_box"], V["wrapped_key"], V["content"], V["export_key"]
    )
    signature = second.activation_signature(V["proof_seed"], CLUSTER, RID)
    assert signature == V["activation_signature"]


def test_the_second_client_recovers_as_the_page_does() -> None:
    made = second.make_ke1(PASSWORD, V["login_blind"], V["client_nonce"], V["client_keyshare_seed"])
    assert made == (KE1, V["client_secret"])
    attempt = second.attempt_id(V["record_id"], KE1)
    assert attempt == V["attempt_id"]
    opened = second.open_ke2(PASSWORD, V["login_blind"], V["client_secret"], KE1, KE2)
    assert opened == second.Opened(V["server_public_key"], V["login_export_key"])
    seed = second.open_box(opened.export_key, "proof", V["proof_box"], RID)
    assert seed == V["proof_seed"]
    assert second.proof_signature(seed, CLUSTER, RID, 5, attempt) == V["prove_signature"]
    key = second.open_box(opened.export_key, "key", V["wrapped_key"], RID)
    assert key == V["backup_key"]
    assert second.hkdf(key, second.enc("backup-key-id"), 16) == V["key_id"]
