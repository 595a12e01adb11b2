"""Registers a key in one vault."""

from __future__ import annotations

import os
from itertools import islice
from typing import TYPE_CHECKING

from chaos import sealing
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from tests.support.sdk.erring.account import Account, Registration, was_used
from tests.support.sdk.erring.nodes import Json, Stop

if TYPE_CHECKING:
    from collections.abc import Collection


def register(
    account: Account, password: bytes, key: bytes, replaces: Collection[str] | None
) -> None:
    """Register the key in place of one of these registrations, or of any if that is None."""
    is_first = seal(account, password, key, replaces)
    finish(account, is_first=is_first)


def seal(account: Account, password: bytes, key: bytes, replaces: Collection[str] | None) -> bool:
    """Make and save a registration. Return whether its PUT may activate it."""
    errs, seed = account.errs, os.urandom(32)
    secret, request = _engines.opaque_registration_start(password)
    body = {"request": request, "proof_key": _engines.ed25519_public_key(seed)}
    early = errs("reads before the start") and account.read()
    start = _start(account, body)
    new_id = b64u_decode(start["registration_id"])
    expected = identifiers.registration_id(
        b64u_decode(start["record_id"]), start["era"], *body.values()
    )
    if new_id != expected and not errs("accepts any `registration_id`"):
        raise Stop("tampered")
    if not errs("does not read after the start"):
        check_consent(early or account.read(1 if errs("trusts one read") else 3), replaces)
    record, export_key, _ = _engines.opaque_registration_finish(
        secret, password, b64u_decode(start["response"]), hazmat_identity_ksf=True
    )
    boxes = {
        "record": record,
        "proof_box": sealing.seal_proof_seed(
            export_key, new_id, bytes(32) if errs("seals another seed") else seed
        ),
        "wrapped_key": sealing.seal_backup_key(
            export_key,
            bytes(32) if errs("seals for another id") else new_id,
            os.urandom(32) if errs("seals another key") else key,
        ),
    }
    account.state.registration = Registration(
        start["registration_id"],
        f"/v1/registrations/{start['registration_id']}{'=' * errs('pads the id')}",
        body | boxes | {"era": start["era"]},
        _engines.ed25519_sign(seed, identifiers.activation_message(account.cluster_id, new_id)),
        b64u_encode(identifiers.content(new_id, *boxes.values())),
    )
    account.save("a registration")
    return start.get("can_activate", False) and not was_used(start["era"])


def check_consent(records: list[Json], replaces: Collection[str] | None) -> None:
    active = {each["registration_id"] for each in records if "registration_id" in each}
    if replaces is not None and not active <= set(replaces):
        raise Stop("already-registered")


def _start(account: Account, body: Json) -> Json:
    errs = account.errs
    if errs("misspells a field"):
        body = {"request": body["request"], "proofKey": body["proof_key"]}
    count = 3 + errs("starts at four nodes") - errs("starts at two nodes")
    for _ in range(1 if errs("starts only once") else 2):
        answers = account.nodes.answers("POST", "/v1/registrations", body)
        starts = list(islice(answers, count))
        if len(starts) < count:
            raise Stop("unavailable")
        if len({each["era"] for _, each in starts}) > 1:
            continue
        if account.nodes.access.signing_keys and not errs("ignores the signing keys"):
            others = [] if errs("asks no further seat") else list(answers)
            return _signed(account, body["request"], starts + others)
        if len({each["response"] for _, each in starts}) == 1 or errs("compares no evaluation"):
            return starts[0][1]
    raise Stop("tampered")


def _signed(account: Account, request: bytes, starts: list[tuple[int, Json]]) -> Json:
    """An answer that three seats have proven."""
    keys = [b64u_decode(each) for each in account.nodes.access.signing_keys]
    counted, shares = [], []
    for seat, start in (each for each in starts if "share" in each[1]):
        new_id, response = b64u_decode(start["registration_id"]), b64u_decode(start["response"])
        names = "element", "point", "proof", "signature"
        share = tuple(b64u_decode(start["share"][name]) for name in names)
        binding = account.cluster_id.bytes, new_id, seat
        flaw = _engines.signed_share_flaw(keys, *binding, request, share)
        if flaw is None or account.errs("verifies no share"):
            counted.append(start)
            shares.append((seat, share[0], new_id, response))
    agreeing = (
        [0] if account.errs("combines no shares") else _engines.signed_shares_agreeing(shares)
    )
    if agreeing is None:
        raise Stop("tampered")
    return counted[agreeing[0]]


def finish(account: Account, *, is_first: bool = False) -> None:
    if not store(account, is_first=is_first):
        activate(account)
    confirm(account)


def store(account: Account, *, is_first: bool = False) -> bool:
    """Send the PUT of the saved registration. Return whether it is active."""
    saved = account.state.registration
    activation = {"signature": saved.signature, "confirm": True} if is_first else {}
    [(_, stored)] = account.ask("PUT", saved.path, saved.body | activation)
    if stored["state"] == "active" or (is_first and account.errs("takes `pending` for `active`")):
        return True
    _compare(account, "pending")
    return False


def activate(account: Account) -> None:
    saved = account.state.registration
    account.ask("POST", f"{saved.path}/activation", {"signature": saved.signature})


def confirm(account: Account) -> None:
    _compare(account, "active")
    account.state.own, account.state.registration = account.state.registration.id, None


def _compare(account: Account, state: str) -> None:
    errs, saved = account.errs, account.state.registration
    records = account.read(1 if errs(f"compares the {state} one at one node") else 3)
    shown = [
        each.get("content")
        for record in records
        for each in (record, record["pending"] or {})
        if each.get("registration_id") == saved.id
    ]
    if set(shown) - {saved.content, None} and not errs("compares no `content`"):
        raise Stop("tampered")
    is_shown = len(shown) - shown.count(None) >= min(2, len(records))
    if not (is_shown or errs("counts answers without `content`")):
        raise Stop("unavailable")
