"""Nodes that lie, and servers that pose as the vault."""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from chaos.conformance.scenarios.group import Group
from chaos.conformance.trial import OTHER_PASSWORD, Trial
from chaos.conformance.vault import CLUSTER, SEATS, random_element
from chaos.conformance.wire import Call, Reply, problem
from cluster.transport.certificates import create_authority, node_uri
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.encoding import b64u_decode, b64u_encode

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.conformance.trial import Answer

SCENARIOS: Final = Group()

ALL: Final = len(SEATS)


def _change(
    trial: Trial, step: str, name: str, change: Callable[[Any], object], nodes: int = ALL
) -> None:
    """Make `nodes` nodes falsify the field `name` in their answers to this step."""

    def lie(_: Call, answer: Answer) -> Reply:
        reply = answer()
        return reply.but(**{name: change(reply.json()[name])}) if reply.status == 200 else reply

    trial.fault(step, lie, nodes=nodes)


def _flip(text: str) -> str:
    data = b64u_decode(text)
    return b64u_encode(data[:-1] + bytes([data[-1] ^ 1]))


def other_evaluation(text: str) -> bytes:
    """Replace the evaluation in a registration response or a KE2 with a random element."""
    return random_element() + b64u_decode(text)[32:]


@SCENARIOS.add(
    "substituted-registration",
    "One node stores another `wrapped_key`, and itself reports the client's `content`.",
    "Compare `content` at three data centers; if one differs, do not activate.",
    "registration",
)
def _substituted_registration(trial: Trial) -> None:
    claims: dict[int, dict[str, bytes]] = {}

    def substitute(call: Call, answer: Answer) -> Reply:
        if call.step == "put" and (not claims or call.node in claims):
            parts = map(call.binary, ("record", "proof_box", "wrapped_key"))
            content = identifiers.content(call.path_id, *parts)
            claims[call.node] = {"registration_id": call.path_id, "content": content}
            call.body["wrapped_key"] = _flip(call.body["wrapped_key"])
            return answer().but(content=content)
        if call.step == "record" and call.node in claims:
            return answer().but(pending=claims[call.node])
        return answer()

    trial.vault.two_step = set(SEATS)
    trial.vault.interfere = substitute
    trial.task("register", "tampered", never="activation")


@SCENARIOS.add(
    "substituted-evaluation",
    "Nodes evaluate the start of a registration with keys of their own.",
    "Three data centers must give the same `response`.",
    "registration",
)
def _substituted_evaluation(trial: Trial) -> None:
    _change(trial, "start", "response", other_evaluation)
    trial.task("register", "tampered", never="put")


@SCENARIOS.add(
    "lying-evaluation",
    "One node evaluates the right password wrongly.",
    "If KE2 does not open, send the same KE1 with `verify` to another data center.",
    "recovery",
)
def _lying_evaluation(trial: Trial) -> None:
    trial.given_key()
    _change(trial, "attempt", "ke2", other_evaluation, nodes=1)
    trial.task("recover", "ok")


@SCENARIOS.add(
    "lying-locked",
    "One node says that the key is destroyed.",
    "Believe a final refusal only from two data centers.",
    "refusals-and-retries",
)
def _lying_locked(trial: Trial) -> None:
    trial.given_key()
    trial.fault("attempt", lambda *_: problem(423, "locked"))
    trial.task("recover", "ok")


@SCENARIOS.add(
    "lying-superseded",
    "Two nodes keep the proof and say `superseded`, to get another one.",
    "Send the same proof to a third data center before you believe the refusal.",
    "a-refused-proof",
)
def _lying_superseded(trial: Trial) -> None:
    trial.given_key()
    trial.fault("proof", lambda *_: problem(409, "superseded"), nodes=2)
    trial.task("recover", "ok")


@SCENARIOS.add(
    "changed-registration-id",
    "One bit of `registration_id` is changed in the answers to the start.",
    "Recompute `registration_id`, and refuse an answer that differs.",
    "registration-the-bytes",
)
def _changed_registration_id(trial: Trial) -> None:
    _change(trial, "start", "registration_id", _flip)
    trial.task("register", "tampered", never="put")


@SCENARIOS.add(
    "changed-server-mac",
    "One bit of `server_mac` is changed in every KE2.",
    "A KE2 with a wrong `server_mac` does not open.",
    "login-the-bytes",
)
def _changed_server_mac(trial: Trial) -> None:
    trial.given_key()
    _change(trial, "attempt", "ke2", _flip)
    trial.task("recover", "wrong-password", "tampered", never="proof")


def _changed(step: str, name: str, trial: Trial) -> None:
    trial.given_key()
    _change(trial, step, name, _flip)
    trial.task("recover", "tampered", never="proof" if step == "attempt" else "")


for _step, _name, _rule in (
    ("attempt", "attempt_id", "Recompute `attempt_id`, and refuse an answer that differs."),
    ("attempt", "proof_box", "Check the tag of `proof_box`; if it is wrong, sign nothing."),
    ("proof", "wrapped_key", "Check the tag of `wrapped_key`; if it is wrong, return no key."),
):
    SCENARIOS.add(
        f"changed-{_name.replace('_', '-')}",
        f"One bit of `{_name}` is changed in the answers to the {_step}.",
        _rule,
        "login-the-bytes",
    )(partial(_changed, _step, _name))


@SCENARIOS.add(
    "rollback",
    "The vault is restored from an older copy, which gives guesses back.",
    "Save the newest receipt, and stop at an older one.",
    "receipts",
)
def _rollback(trial: Trial) -> None:
    trial.given_key()
    copy = trial.vault.record, trial.vault.index
    trial.task("recover", "wrong-password", password=OTHER_PASSWORD)
    trial.vault.record, trial.vault.index = copy
    trial.task("status", "rollback")


@SCENARIOS.add(
    "other-suite",
    "The vault names a weaker Argon2id.",
    "Refuse a vault whose `suite` or `ksf` differs.",
    "reaching-the-vault",
)
def _other_suite(trial: Trial) -> None:
    trial.vault.ksf = "argon2id-v19-t1-m8-p1"
    trial.task("register", "unsupported", "tampered", never="start")


@SCENARIOS.add(
    "other-opaque-key",
    "The vault has another OPAQUE key than the one in the task.",
    "Refuse a vault whose `opaque_public_key` is not the pinned one.",
    "reaching-the-vault",
)
def _other_opaque_key(trial: Trial) -> None:
    vault = trial.vault
    vault.ake_private, vault.ake_public = _engines.opaque_derive_key_pair(os.urandom(32))
    trial.task("register", "tampered", never="start")
    trial.task("recover", "tampered", never="attempt")


def _certificate(wrong: Callable[[int], dict[str, Any]], trial: Trial) -> None:
    trial.given_key()
    trial.task("status", "ok", remaining=trial.vault.limit)  # it can connect at all
    try:
        for node in SEATS:
            parts = wrong(node)
            trial.listeners.certify(node, **parts)
            if "seat" in parts:  # its answers claim that it replaced the pinned node
                trial.vault.replaced[node] = node + ALL
        trial.task("status", "unavailable", "tampered", never="record")
    finally:
        for node in SEATS:
            trial.listeners.certify(node)


_CERTIFICATES: Final[dict[str, Callable[[int], dict[str, Any]]]] = {
    "authority": lambda _: {"authority": create_authority("conformance")},
    "host": lambda _: {"host": "other.invalid"},
    "cluster": lambda node: {"uri": node_uri(uuid4(), node)},
    "node": lambda node: {"uri": node_uri(CLUSTER, node % ALL + 1)},
    "seat": lambda node: {"uri": node_uri(CLUSTER, node + ALL), "seat": node % ALL + 1},
}
for _name, _wrong in _CERTIFICATES.items():
    SCENARIOS.add(
        f"certificate-{_name}",
        f"Each endpoint changes to a certificate of another {_name}.",
        "Check authority, host, URI and seat in every handshake, before the token is sent.",
        "reaching-the-vault",
        needs_tls=True,
    )(partial(_certificate, _wrong))


@SCENARIOS.add(
    "certificate-successor",
    "Each node is replaced by one with a higher id, in the same seat and at the same URL.",
    "Accept a later node if its certificate names the pinned seat.",
    "reaching-the-vault",
    needs_tls=True,
)
def _successor(trial: Trial) -> None:
    trial.task("status", "ok", "not-registered")
    try:
        for seat in SEATS:
            trial.vault.replaced[seat] = seat + ALL
            trial.listeners.certify(seat, uri=node_uri(CLUSTER, seat + ALL), seat=seat)
        trial.register()
    finally:
        for seat in SEATS:
            trial.listeners.certify(seat)
