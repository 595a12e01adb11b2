"""Recovers a key from one vault."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from chaos import sealing
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from tests.support.sdk.erring.account import Account, Attempt, Proof
from tests.support.sdk.erring.nodes import Json, Stop

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence


def recover(account: Account, forms: Sequence[bytes]) -> bytes:
    """Return the key. The proof stays saved until `end` is called."""
    errs, state = account.errs, account.state
    if state.receipt:
        account.read()
    if (key := _send_saved_proof(account, forms)) is not None:
        return key
    _sign(account, forms)
    try:
        key = _prove(account)
    except Stop as stop:
        if stop.outcome != "superseded" or not errs("signs again after a refusal"):
            raise
    else:
        if not errs("signs again after a late proof"):
            return key
    end(account)
    _sign(account, forms)
    return _prove(account)


def end(account: Account) -> None:
    if not account.errs("keeps a finished proof"):
        account.state.attempts, account.state.proof = {}, None


def _send_saved_proof(account: Account, forms: Sequence[bytes]) -> bytes | None:
    errs, saved = account.errs, account.state.proof
    if saved is None:
        return None
    if saved.password not in forms:
        if not errs("holds back a proof after a typo"):
            count = 1 if errs("sends a proof to one node after a typo") else 2
            account.ask("POST", saved.path, saved.body, count)
            end(account)
        return None
    may_sign = saved.was_refused and not errs("never gives up a proof")
    try:
        return _prove(account)
    except Stop as stop:
        if stop.outcome == "superseded" and may_sign:
            return None
        raise


def _prove(account: Account) -> bytes:
    errs, proof = account.errs, account.state.proof
    confirmed_by = 2 if errs("believes two `superseded`") else 3
    try:
        [(_, answer)] = account.ask("POST", proof.path, proof.body, confirmed_by=confirmed_by)
    except Stop as stop:
        proof.was_refused |= stop.outcome == "superseded"
        raise
    account.state.own = b64u_encode(proof.registration_id)
    box = answer["wrapped_key"]
    return _open_box(account, sealing.open_backup_key, proof.export_key, proof.registration_id, box)


def _sign(account: Account, forms: Sequence[bytes]) -> None:
    """Guess, and save the proof if a form is right."""
    errs = account.errs
    needed = 3 + errs("needs four guesses for a form") - errs("needs two guesses for a form")
    password = forms[0]
    try:
        attempt, answer, export_key = _guess(account, password)
    except Stop as stop:
        if len(forms) == 1 or (stop.remaining or 0) < needed:
            raise
        password = forms[1]
        attempt, answer, export_key = _guess(account, password)
    if errs("checks the era with a read") and account.read()[0]["era"] != answer["era"]:
        raise Stop("superseded")
    own_id = b64u_decode(answer["registration_id"])
    seed = _open_box(account, sealing.open_proof_seed, export_key, own_id, answer["proof_box"])
    attempt_id = b64u_decode(answer["attempt_id"])
    message = identifiers.prove_message(account.cluster_id, own_id, answer["era"], attempt_id)
    signature = _engines.ed25519_sign(seed, message[errs("signs another message") :])
    body = {"ke1": attempt.ke1, "era": answer["era"], "signature": signature}
    path = f"/v1/attempts/{answer['attempt_id']}/proof"
    account.state.proof = Proof(password, path, body, export_key, own_id)
    account.save("a proof")


def _guess(account: Account, password: bytes) -> tuple[Attempt, Json, bytes]:
    """Return the attempt, the answer that has opened, and the export key."""
    errs, attempts = account.errs, account.state.attempts
    attempt = attempts.get(password)
    if errs("repeats the attempt of any password"):
        attempt = next(iter(attempts.values()), None)
    account.save("a repetition" if attempt else "an attempt")
    if errs("keeps one attempt"):
        attempts.clear()
    attempt = attempts[password] = attempt or Attempt(*_engines.opaque_login_start(password))
    wrong: list[Json] = []
    while len(wrong) < _tries_needed(account, wrong):
        try:
            node, answer = _send(account, attempt)
        except Stop as stop:
            if stop.outcome == "unavailable" and wrong:
                raise Stop("wrong-password", wrong[0]["guesses_remaining"]) from None
            if errs(f"drops its attempts after `{stop.outcome}`"):
                attempts.clear()
            raise
        with suppress(_engines.OpaqueOpenError):
            ke2 = b64u_decode(answer["ke2"])
            export_key, _ = _engines.opaque_login_finish(
                attempt.secret,
                password,
                _repaired(ke2) if errs("does not check the server's MAC") else ke2,
                hazmat_identity_ksf=True,
            )
            attempt.signed_for.add(node)
            return attempt, answer, export_key
        attempt.tried.add(node)
        wrong.append(answer)
    del attempts[password]
    raise Stop("wrong-password", wrong[0]["guesses_remaining"])


def _tries_needed(account: Account, wrong: list[Json]) -> int:
    is_last = any(each["guesses_remaining"] == 0 for each in wrong)
    is_certain = sum(each["verified"] for each in wrong) >= 2
    return 3 if is_last and not (is_certain or account.errs("asks two about a last guess")) else 2


def _send(account: Account, attempt: Attempt) -> tuple[int, Json]:
    errs, body = account.errs, {"ke1": attempt.ke1, "verify": bool(attempt.tried)}
    besides = set() if errs("gives a node several tries") else set(attempt.tried)
    if not errs("signs for the same node again"):
        besides |= attempt.signed_for
    try:
        [(node, answer)] = account.ask("POST", "/v1/attempts", body, besides=besides)
    except Stop as stop:
        if stop.outcome != "exhausted" or errs("does not repeat after `exhausted`"):
            raise
        besides = set() if errs("forgets the tries after `exhausted`") else besides
        [(node, answer)] = account.ask("POST", "/v1/attempts", body, besides=besides)
    expected = b64u_encode(identifiers.attempt_id(b64u_decode(answer["record_id"]), attempt.ke1))
    if answer["attempt_id"] != expected and not errs("accepts any `attempt_id`"):
        raise Stop("tampered")
    return node, answer


def _open_box(
    account: Account,
    open_box: Callable[[bytes, bytes, bytes], bytes],
    export_key: bytes,
    registration_id: bytes,
    text: str,
) -> bytes:
    box = b64u_decode(text)
    for each in (box, _repaired(box)) if account.errs("checks no tag") else (box,):
        with suppress(ValueError):
            return open_box(export_key, registration_id, each)
    raise Stop("tampered")


def _repaired(data: bytes) -> bytes:
    """The libraries always check a MAC, so leaving that out is imitated by mending the last bit."""
    return data[:-1] + bytes([data[-1] ^ 1])
