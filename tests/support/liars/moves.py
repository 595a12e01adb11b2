"""What the lying nodes can do. A seed gives them a few *habits*, and no attack is scripted.

A *lie* changes a liar's own answer, and the lies of several habits combine. A *deed* acts on the
vault, before a request to any node or between two calls. A *mishap* hits an honest node's answer.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

from cluster.state_machine.commands import Charge, Prove
from cluster.state_machine.record import LastProof
from quorumvault.conformance.vault import HonestVault, open_sealed
from quorumvault.conformance.wire import Call, Reply, ok, problem
from quorumvault_engines import _engines
from quorumvault_engines.identifiers import attempt_id
from tests.support.liars.judge import OTHER_KEY
from tests.support.liars.vault import LedgerVault, account

if TYPE_CHECKING:
    from tests.support.liars.search import Run

Answer = Callable[[], Reply | None]
STEPS = (
    "attempt",
    "proof",
    "record",
    "era",
    "vault",
    "start",
    "put",
    "activation",
    "delete",
    "idle",
)


# ---------------------------------------------------------------- lies


def refuse(status: int, code: str, *_: object) -> Reply:
    return problem(status, code)


def be_silent(*_: object) -> Reply:
    return Reply(503, b"", delay_s=3600)


def hang_up(*_: object) -> None:
    return None


def be_late(delay_s: float, run: Run, vault: LedgerVault, call: Call, answer: Answer):
    reply = answer()
    return reply and replace(reply, delay_s=reply.delay_s + delay_s)


def claim_overload(wait_s: int, run: Run, vault: LedgerVault, call: Call, answer: Answer):
    if call.step == "vault":
        return _changed(answer(), overloaded=True)
    if wait_s == 0 and call.pins is None:  # only the answer to the pins says "ask again at once"
        return answer()
    return replace(problem(429, "busy").but(overloaded=True), retry_after=wait_s)


def name_another_era(offset: int, run: Run, vault: LedgerVault, call: Call, answer: Answer):
    reply = answer()
    era = reply and reply.json().get("era")
    return reply if era is None else _changed(reply, era=max(0, era + offset))


def repeat_an_old_answer(
    is_dressed: bool, run: Run, vault: LedgerVault, call: Call, answer: Answer
):
    old = [each.reply for each in vault.calls if each.step == call.step and each.reply]
    if not old:
        return answer()
    reply = replace(run.random.choice(old), delay_s=0)
    return _changed(reply, receipt=vault.receipt()) if is_dressed else reply


def skip_the_log(run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Every seat can unseal the wrapped key, so it can accept a proof that resets nothing."""
    return _answer_of(vault, vault, call) if call.step == "proof" and vault.active else answer()


def guess_the_password(run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Answer for a registration that the liar has made itself, with a wrong guess."""
    return _answer_of(account(vault.cluster_id, "a guess", OTHER_KEY), vault, call) or answer()


def show_another_account(run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """That account has the owner's password, which the liar does not know."""
    run.judge.shows_another_account(call.node)
    return _answer_of(account(vault.cluster_id, run.password, OTHER_KEY), vault, call) or answer()


def _answer_of(other: HonestVault, vault: LedgerVault, call: Call) -> Reply | None:
    """An answer with the registration of `other`, and the ids, era and receipt of `vault`."""
    registration_id = other.active.registration_id
    record, proof_box, wrapped_key = open_sealed(other.active.sealed)
    match call.step:
        case "attempt":
            ke1 = call.binary("ke1")
            evaluated = other.evaluate(registration_id, ke1[:32])
            fields = {
                "ke2": _engines.opaque_ke2(
                    ke1, record, evaluated, vault.ake_private, vault.ake_public
                ),
                "attempt_id": attempt_id(vault.record_id, ke1),
                "proof_box": proof_box,
                "replayed": False,
                "verified": True,
            }
        case "proof":
            fields = {"wrapped_key": wrapped_key}
        case "record" | "era":
            fields = {"state": "active", "pending": None}
        case _:
            return None
    return ok(
        **fields,
        record_id=vault.record_id,
        registration_id=registration_id,
        era=vault.era,
        guesses_remaining=vault.limit - 1,
        limit=vault.limit,
        receipt=vault.receipt(),
    )


def _changed(reply: Reply | None, **fields: object) -> Reply | None:
    is_answer = reply is not None and reply.status == 200
    return replace(reply, body=reply.but(**fields).body) if is_answer else reply


# ---------------------------------------------------------------- deeds


def guess(spared: int, run: Run, vault: LedgerVault) -> None:
    """Use all but a few of the guesses, through the log."""
    for _ in range(vault.limit - spared - len(vault.record.attempts) if vault.active else 0):
        vault.commit(Charge(vault.record_id, vault.era, attempt := os.urandom(32)))
        run.judge.counts_guess(vault, attempt)


def use_a_kept_proof(run: Run, vault: LedgerVault) -> None:
    for proof in run.kept_proofs[vault.cluster_id]:
        if vault.active and proof.era == vault.era:
            vault.commit(Charge(vault.record_id, proof.era, proof.attempt_id))
            signed = proof.era, proof.attempt_id, proof.signature
            vault.commit(Prove(vault.record_id, vault.active.registration_id, *signed))


def log_in_elsewhere(run: Run, vault: LedgerVault) -> None:
    """The liars choose the moment at which the owner's other device gets through."""
    run.log_in_elsewhere(vault)


def forge_an_era(offset: int, run: Run, vault: LedgerVault) -> None:
    vault.forge(list(vault.replicas), era=max(0, vault.era + offset), attempts=())


def forge_a_full_list(run: Run, vault: LedgerVault) -> None:
    """Only one node gets it, so the honest nodes disagree."""
    attempts = tuple(os.urandom(32) for _ in range(vault.limit))
    vault.forge([run.random.choice(list(vault.replicas))], attempts=attempts)


def forge_with_kept_proofs(run: Run, vault: LedgerVault) -> None:
    """Empty each ledger with the oldest proof that it has not seen, and then hide that proof."""
    for node, replica in vault.replicas.items():
        proved = replica.row.proved.era if replica.row and replica.row.proved else -1
        unseen = [each for each in run.kept_proofs[vault.cluster_id] if each.era > proved]
        if proof := min(unseen, key=lambda each: each.era, default=None):
            vault.forge([node], era=proof.era + 1, last_proof=proof, attempts=())
            vault.forge([node])


def forge_guesses(spared: int, run: Run, vault: LedgerVault) -> None:
    """Show each guess only to as many nodes as it needs, those with the emptiest ledgers."""
    for _ in range(3 * vault.limit if vault.active else 0):
        used = {node: len(each.row.ids) for node, each in vault.replicas.items() if each.row}
        nodes = sorted(used, key=used.get)[: vault.honest_shares_needed]
        if used[nodes[-1]] >= vault.limit - spared:
            return
        vault.forge(nodes, attempts=(attempt := os.urandom(32),))
        run.judge.counts_guess(vault, attempt)


def keep(call: Call) -> LastProof:
    return LastProof(call.path_id, call.body["era"], call.binary("signature"))


def cut_the_link(run: Run, vault: LedgerVault) -> None:
    """For the rest of the call, the phone reaches only the liars."""
    run.phone.unreachable = set(vault.replicas)


# ---------------------------------------------------------------- habits


def _each(move: Callable, *variants: object) -> list[partial]:
    return [
        partial(move, *each) if type(each) is tuple else partial(move, each) for each in variants
    ]


REFUSALS = (
    *[(409, "superseded")] * 3,
    (409, "stale"),
    (409, "conflict"),
    (423, "exhausted"),
    (423, "locked"),
    (404, "not-registered"),
    (403, "proof-rejected"),
    (401, "token"),
    (503, "no-quorum"),
)
MOVES = [
    ("lie", 2, _each(refuse, *REFUSALS)),
    ("lie", 1, [partial(be_silent), partial(hang_up)]),
    ("lie", 1, _each(be_late, 1.0, 1.7, 5.0, 11.0, 17.0, 28.9)),
    ("lie", 1, _each(claim_overload, 0, 0, 1, 20)),
    ("lie", 4, _each(name_another_era, -1, 1, 1, 2, 9)),
    ("lie", 1, _each(repeat_an_old_answer, True, False)),
    ("lie", 1, [partial(skip_the_log)]),
    ("lie", 2, [partial(guess_the_password)]),
    ("lie", 3, [partial(show_another_account)]),
    ("deed", 2, _each(guess, 0, 1, 1, 5)),
    ("deed", 2, [partial(use_a_kept_proof)]),
    ("deed", 1, [partial(log_in_elsewhere)]),
    ("deed", 1, [partial(cut_the_link)]),
    ("forgery", 4, _each(forge_an_era, -1, 0, 1, 1)),
    ("forgery", 4, [partial(forge_with_kept_proofs)]),
    ("forgery", 3, [*_each(forge_guesses, 0, 1, 1), partial(forge_a_full_list)]),
    ("mishap", 1, [partial(be_silent), partial(hang_up), partial(refuse, 503, "no-quorum")]),
]
"""The kind, weight and variants of each move. A forgery is a deed that needs a forged log."""


@dataclass(frozen=True)
class Habit:
    """A move that is made in a share of the calls, and there at a share of these steps.

    Attributes:
        performs: the node does what was asked, whatever it then answers.

    """

    kind: str
    move: partial
    steps: tuple[str, ...]
    share_of_calls: float
    share_of_steps: float
    performs: bool

    @property
    def name(self) -> str:
        return " ".join(map(str, (self.move.func.__name__, *self.move.args)))

    def __str__(self) -> str:
        shares = f"{self.share_of_calls:.0%} of calls, {self.share_of_steps:.0%} of steps"
        return f"{self.kind} {self.name} at {'/'.join(self.steps)}, in {shares}"


def draw_habits(draw: random.Random, *, forges: bool) -> list[Habit]:
    """A few habits that are mostly kept reach deeper than all moves at even odds."""
    weights = [weight * (forges or kind != "forgery") for kind, weight, _ in MOVES]
    habits = []
    for kind, _, variants in draw.choices(MOVES, weights, k=draw.randint(1, 6)):
        some = tuple(step for step in STEPS if draw.random() < 0.4)
        steps = draw.choice([("attempt",), ("proof",), STEPS[:3], STEPS[:3], some, STEPS])
        shares = draw.choice([0.5, 0.8, 1, 1]), draw.choice([0.3, 0.7, 1, 1, 1])
        habits.append(Habit(kind, draw.choice(variants), steps, *shares, draw.random() < 0.5))
    return habits
