"""What the lying nodes can do. `habits.py` decides when they do it.

A *lie* changes a liar's own answer, and the lies of several habits combine. A *deed* acts on the
vault, before a request to any node or between two calls. A *mishap* hits an honest node's answer.
An *influence* changes that answer too, as far as a liar can as a share server or as the leader.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from chaos.conformance.vault import HonestVault, open_sealed, random_element
from chaos.conformance.wire import Call, Reply, ok, problem
from cluster.state_machine.commands import Charge, Prove
from cluster.state_machine.record import LastProof
from node.evaluation.combine import COLLECT_S
from quorumvault_engines import _engines
from quorumvault_engines.encoding import b64u_decode
from quorumvault_engines.identifiers import attempt_id
from tests.support.liars.vault import LedgerVault
from tests.support.seeded_runs.accounts import OTHER_KEY, CopiedVault, account

if TYPE_CHECKING:
    from tests.support.liars.search import Run

Answer = Callable[[], Reply | None]
LOGIN = ("attempt", "proof")
WRITES = ("put", "activation", "delete")
STEPS = (*LOGIN, "record", "era", "vault", "start", *WRITES, "idle")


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
    # A wait of 0 s is a valid answer only to a request that carries pins.
    if wait_s == 0 and call.pins is None:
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
    """Accept a proof without logging it. Any seat can, because it can unseal the wrapped key."""
    return _answer_of(vault, vault, call) if call.step == "proof" and vault.active else answer()


def pretend_to_write(stalls: bool, run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Write to a copy of the record, and show that copy for the rest of the call.

    With `stalls`, the liar also cuts the phone off from the honest nodes at the write's last step.
    """
    if stalls and call.step in {"activation", "delete"}:
        cut_the_link(run, vault)
    if call.step in WRITES:
        run.pretended.setdefault(vault.cluster_id, CopiedVault(vault))
    copy = run.pretended.get(vault.cluster_id)
    if copy is None or call.step not in {*WRITES, "record"}:
        return answer()
    if call.step == "activation" and vault.record and vault.record.pending:
        copy.record = vault.record
    return _changed(copy._answer(call), receipt=vault.receipt())


def show_no_key(run: Run, vault: LedgerVault, call: Call, answer: Answer):
    if call.step != "record":
        return answer()
    facts = {"era": vault.era, "limit": vault.limit, "record_id": vault.record_id}
    return ok(state="none", pending=None, receipt=vault.receipt(), **facts)


def forge_a_receipt(
    field: str, offset: int, run: Run, vault: LedgerVault, call: Call, answer: Answer
):
    reply = answer()
    receipt = reply and reply.json().get("receipt")
    if receipt is None:
        return reply
    run.judge.has_false_receipt |= offset > 0
    return _changed(reply, receipt=receipt | {field: max(0, receipt[field] + offset)})


def guess_the_password(run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Answer from a registration that the liar has made with a wrong guess of the password."""
    return _answer_of(account(vault.cluster_id, "a guess", OTHER_KEY), vault, call) or answer()


def show_another_account(run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Answer with another account that has the owner's password, which the liar does not know."""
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


# ---------------------------------------------------------------- influences


def give_a_wrong_share(stalls: bool, run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Corrupt an honest node's answer by giving that node a wrong share.

    A client can ask the node to verify all five shares, which exposes the wrong one. With `stalls`,
    the liar prevents that by delaying two peers.
    """
    reply = answer()
    if reply is None or "ke2" not in reply.json():
        return reply
    if call.body.get("verify") and not stalls:
        return reply if len(run.liars) == 1 else problem(503, "hsm-unavailable", "yes")
    run.judge.has_wrong_share = True
    ke2 = random_element() + b64u_decode(reply.json()["ke2"])[32:]
    return _changed(reply, ke2=ke2, verified=False)


def report_a_later_era(after_s: float, run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Make an honest node count a guess, and then refuse it as `superseded`.

    A liar can do this by claiming that the era has ended, because a node believes that claim from a
    single peer.
    """
    reply = answer()
    if reply is None or "ke2" not in reply.json():
        return reply
    return hold_back(after_s, run, vault, call, lambda: problem(409, "superseded", "yes"))


def hold_back(delay_s: float, run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Delay an answer. Near the call's deadline, let it arrive at the last moment."""
    reply, left_s = answer(), run.deadline - run.phone.now
    if reply is None or call.step == "vault" or not delay_s:
        return reply
    return replace(reply, delay_s=max(0, left_s - 0.005) if left_s < COLLECT_S else delay_s)


def block_the_sign_in(run: Run, vault: LedgerVault, call: Call, answer: Answer):
    """Log a false time of a sign-in, so that all nodes refuse new guesses (THREAT_MODEL.md)."""
    is_new = call.step == "attempt" and vault._attempt_id(call) not in vault.listed
    return problem(401, "sign-in-required") if is_new else answer()


# ---------------------------------------------------------------- deeds


def guess(spared: int, run: Run, vault: LedgerVault) -> None:
    """Make wrong guesses through the honest log, until only `spared` guesses remain."""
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
    """Let the owner's other device log in, at a moment that the liars choose."""
    run.log_in_elsewhere(vault)


def forge_an_era(offset: int, run: Run, vault: LedgerVault) -> None:
    vault.forge(list(vault.replicas), era=max(0, vault.era + offset), attempts=())


def forge_a_full_list(run: Run, vault: LedgerVault) -> None:
    """Send one honest node a record without guesses left, so that the honest nodes disagree."""
    attempts = tuple(os.urandom(32) for _ in range(vault.limit))
    vault.forge([run.random.choice(list(vault.replicas))], attempts=attempts)


def forge_with_kept_proofs(run: Run, vault: LedgerVault) -> None:
    """Replay the owner's proofs in forged snapshots, to reset the ledgers' counts.

    Each node gets the oldest proof that it has not seen. A second snapshot then hides that proof.
    """
    for node, replica in vault.replicas.items():
        proved = replica.row.proved.era if replica.row and replica.row.proved else -1
        unseen = [each for each in run.kept_proofs[vault.cluster_id] if each.era > proved]
        if proof := min(unseen, key=lambda each: each.era, default=None):
            vault.forge([node], era=proof.era + 1, last_proof=proof, attempts=())
            vault.forge([node])


def forge_guesses(spared: int, run: Run, vault: LedgerVault) -> None:
    """Send each guess to just enough nodes, preferring those that have counted the fewest."""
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
