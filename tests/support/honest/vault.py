"""Five honest nodes in memory, whose tenant limits the age of a sign-in (node/api/sign_in.py)."""

from __future__ import annotations

from chaos.conformance.wire import Call, Reply, problem
from cluster.state_machine.commands import OutcomeStatus, Prove
from cluster.state_machine.record import apply, is_last_proof
from tests.support.seeded_runs.accounts import CopiedVault


class SignInVault(CopiedVault):
    """A vault that can refuse an old sign-in."""

    @property
    def has_a_guess(self) -> bool:
        return self.active is not None and len(self.listed) < self.limit

    def refusal_of_old_sign_in(self, call: Call) -> Reply | None:
        """Return the refusal of a request that needs a recent sign-in, and otherwise None."""
        match call.step:
            case "attempt":
                is_refused = self.has_a_guess and self._attempt_id(call) not in self.listed
            case "proof":
                is_refused = self.standing_of(call) == "late"
            case step:
                is_refused = step in {"start", "put", "delete"}
        return problem(401, "sign-in-required") if is_refused else None

    def standing_of(self, proof: Call) -> str:
        """Whether a proof is "open", "repeated", "late" or "refused". This changes nothing."""
        if self.active is None:
            return "refused"
        if is_last_proof(self.record, proof.path_id, proof.body["era"]):
            return "repeated"
        signed = proof.body["era"], proof.path_id, proof.binary("signature")
        command = Prove(self.record_id, self.active.registration_id, *signed)
        status = apply(self.rules, self.record, command)[1].status
        return {OutcomeStatus.DONE: "open", OutcomeStatus.SAME: "late"}.get(status, "refused")
