"""Handles `POST /v1/attempts`: charge the guess, evaluate it, answer.

A node gives a share only for an attempt whose charge it has applied (I2). The answer depends only
on the outcome of this node's own Charge command. That outcome includes a copy of the registration's
id, its era and its sealed data, which the evaluation uses. The peers are asked for shares while the
command is proposed: they wait until they have applied it.

`node.problems` has the table of what `charged` says in each case.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NoReturn, assert_never

from cluster.api import Applied, NotAppended, Unknown
from cluster.state_machine.commands import Charge, ChargeOutcome, Grant, OutcomeStatus, SignIn
from cluster.state_machine.record import state_of
from hsm.errors import HsmError, SealBroken
from node.api import sign_in
from node.api.replica import charged_by, not_applied
from node.evaluation.combine import (
    ShareCollection,
    SupersededError,
    TooFewError,
    too_few,
)
from node.evaluation.messages import AttemptAsk, AttemptShare, Share
from node.problems import Charged, Code, Problem
from quorumvault_engines import identifiers
from quorumvault_engines._engines import opaque_ke2
from quorumvault_engines.api import AttemptAnswer, Bytes32, Ke2, ProofBox
from quorumvault_engines.text import period

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.api import ShareServer
    from cluster.state_machine.commands import Command
    from cluster.state_machine.record import Record
    from hsm.sealing import SealedContents
    from node.api.context import CallContext
    from node.api.tokens import Caller
    from quorumvault_engines.api import AttemptBody

MAX_ROUNDS: Final = 6
"""Charge commands in one request; another one is needed when the record has changed meanwhile."""
MAX_ROUNDS_S: Final = 8.0
"""A request proposes no further Charge command after this time. Together with the deadlines for the
command and for the shares, this limits a request to 24 s."""


@dataclass(slots=True)
class ChargeState:
    """What this request has charged so far."""

    charged: Charged = Charged.NO
    guesses_remaining: int | None = None


class Attempt:
    """Handles one `POST /v1/attempts` request, which is one guess of the password."""

    def __init__(
        self, context: CallContext, caller: Caller, body: AttemptBody, sent_after_ns: int
    ) -> None:
        """Prepare to handle one attempt.

        `sent_after_ns` is a time on this machine's monotonic clock before which the client cannot
        have sent the request.
        """
        self._sent_after_ns = sent_after_ns
        self._context = context
        self._caller = caller
        self._not_recent = sign_in.why_not_recent(caller, context.replica.clock())
        self._record_id = caller.record_id
        self._ke1 = body.ke1
        self._verify = body.verify
        self._attempt_id = identifiers.attempt_id(caller.record_id, body.ke1)
        self._so_far = ChargeState()
        self._share_servers: Sequence[ShareServer] = ()
        self._collection: ShareCollection | None = None
        self._asked_era = 0

    async def answer(self) -> AttemptAnswer:
        """Charge, evaluate, answer.

        Raises:
            Problem: `charged` says whether the guess was counted.

        """
        self._share_servers = self._context.share_servers(self._record_id)
        record, _ = self._context.replica.view(self._record_id)
        try:
            if self._may_be_charged(record):
                self._ask_shares(record.era)
            applied, outcome, grant = await self._charge(record.era)
            evaluation, verified, contents = await self._evaluate(grant)
        finally:
            if self._collection is not None:
                self._collection.close()
        ke2 = self._ke2(contents, evaluation)
        return AttemptAnswer(
            record_id=Bytes32(self._record_id),
            attempt_id=Bytes32(self._attempt_id),
            registration_id=Bytes32(grant.registration_id),
            era=grant.era,
            ke2=Ke2(ke2),
            proof_box=ProofBox(contents.proof_box),
            guesses_remaining=outcome.guesses_remaining,
            limit=self._context.cluster.limit,
            replayed=outcome.status is OutcomeStatus.REPLAYED,
            verified=verified,
            receipt=self._context.replica.receipt(applied.shard, applied.index, outcome.version),
        )

    def _may_be_charged(self, record: Record) -> bool:
        """Whether the charge is likely to succeed, so that peers can be asked for shares early.

        This is only a prediction. The outcome of the Charge command decides whether shares are
        given.
        """
        if record.active is None or self._not_recent:
            return False
        listed = self._attempt_id in record.attempts
        return listed or len(record.attempts) < self._context.cluster.limit

    def _ask_shares(self, era: int) -> ShareCollection:
        """Ask the peers for shares in this era; cancel the requests for an earlier one."""
        if self._collection is not None:
            self._collection.close()
        record_id, ke1, context = self._record_id, self._ke1, self._context
        self._asked_era = era
        self._collection = ShareCollection(
            context.exchange,
            self._share_servers,
            context.node_id,
            lambda number: AttemptAsk(number, record_id, era, ke1),
            threshold=context.cluster.threshold,
            thorough=self._verify,
            hedge=context.hedge,
            metrics=context.metrics,
            on_ask=lambda peer: context.replica.add_waiting(record_id, peer),
        )
        self._collection.begin()
        return self._collection

    async def _charge(self, era: int) -> tuple[Applied, ChargeOutcome, Grant]:
        """Propose the charge, again if the era was stale; returns the grant to evaluate."""
        loop = asyncio.get_running_loop()
        last_start = loop.time() + MAX_ROUNDS_S
        for _ in range(MAX_ROUNDS):
            if loop.time() > last_start:
                break
            if self._not_recent:
                era = await self._era_without_new_guess(self._not_recent)
            self._refuse_delayed_copy()
            result = await self._context.replica.propose(self._command(era))
            match result:
                case NotAppended():
                    raise not_applied(result, self._so_far.charged)
                case Unknown():
                    raise not_applied(result, self._so_far.charged.combined(Charged.UNKNOWN))
                case Applied():
                    outcome = result.outcome
                    if not isinstance(outcome, ChargeOutcome):
                        raise TypeError(f"Charge was answered by {type(outcome).__name__}")
                case _:
                    assert_never(result)
            self._so_far.charged = self._so_far.charged.combined(charged_by(result, outcome))
            self._context.metrics.charge(outcome, self._caller.tenant, self._context.cluster.limit)
            if outcome.status is OutcomeStatus.STALE:
                era = outcome.era
                self._ask_shares(era)
                continue
            if outcome.grant is None:
                self._refuse(outcome)
            self._so_far.guesses_remaining = outcome.guesses_remaining
            return result, outcome, outcome.grant
        raise Problem(
            Code.BUSY,
            "the record kept changing; ask again",
            charged=self._so_far.charged,
        )

    def _refuse_delayed_copy(self) -> None:
        """Refuse a request that may be a delayed copy of an attempt that was already counted.

        `cluster.host.late_copies` explains the risk. A Charge that cannot count in the record's
        present era is harmless, because it is stale in any later era. Such a request is not
        refused, so that the client gets the real answer.
        """
        replica = self._context.replica
        if not replica.may_be_late(self._record_id, self._attempt_id, self._sent_after_ns):
            return
        record, _ = replica.view(self._record_id)
        proven = record.last_proof is not None and record.last_proof.attempt_id == self._attempt_id
        remaining = state_of(record, self._context.cluster.limit).guesses_remaining
        if remaining and not proven and self._attempt_id not in record.attempts:
            raise Problem(
                Code.BUSY,
                "this request may be a late copy of an attempt that was counted already; if you "
                "still need the answer, send it again",
                charged=self._so_far.charged,
                retry_after_s=0,
            )

    def _command(self, era: int) -> Command:
        caller, most = self._caller, self._caller.limits.guesses_per_sign_in
        limit = None if most is None else SignIn(caller.auth_time or 0, most)
        charge = Charge(self._record_id, era, self._attempt_id)
        return self._context.replica.attributed(caller, charge, limit)

    async def _era_without_new_guess(self, reason: str) -> int:
        """Refuse the attempt if it is a new guess; otherwise return the record's current era.

        This is for a caller whose sign-in is too old to guess. It may still repeat an attempt that
        the record lists, which may be the last guess. The Charge cannot count in the returned era:
        within one era, a listed attempt stays listed, a full list stays full, and a missing key
        stays missing.
        """
        context, charged = self._context, self._so_far.charged
        record, _ = await context.replica.linearizable(self._record_id)
        remaining = state_of(record, context.cluster.limit).guesses_remaining
        if remaining and self._attempt_id not in record.attempts:
            raise sign_in.refusal(context, self._caller, reason, charged, remaining)
        return record.era

    def _refuse(self, outcome: ChargeOutcome) -> NoReturn:
        """Raise the problem for an outcome without a grant."""
        charged = self._so_far.charged
        match outcome.status:
            case OutcomeStatus.SUPERSEDED:
                raise _superseded(charged)
            case OutcomeStatus.SIGN_IN_REQUIRED:
                raise sign_in.refusal(
                    self._context, self._caller, "guesses", charged, outcome.guesses_remaining
                )
            case OutcomeStatus.NOT_REGISTERED:
                raise Problem(
                    Code.NOT_REGISTERED,
                    "this account has no active registration; register first",
                    charged=charged,
                )
            case OutcomeStatus.LOCKED:
                raise Problem(
                    Code.LOCKED,
                    "all guesses were used and the registration was deleted; register again, with "
                    "a new key",
                    charged=charged,
                    guesses_remaining=0,
                )
            case OutcomeStatus.EXHAUSTED:
                raise Problem(
                    Code.EXHAUSTED,
                    "no guesses are left; only an attempt made before can still be proven, and "
                    f"only within the grace period of {period(self._context.cluster.grace_s)}",
                    charged=charged,
                    guesses_remaining=0,
                )
            case _:
                raise TypeError(f"a Charge without grant ended as {outcome.status}")

    async def _evaluate(self, grant: Grant) -> tuple[bytes, bool, SealedContents]:
        """Collect shares for this grant and unseal the registration at the same time."""
        context = self._context
        collection = self._collection
        if collection is None or self._asked_era != grant.era:
            collection = self._ask_shares(grant.era)

        def counts(_seat: int, share: Share) -> bool:
            return (
                isinstance(share, AttemptShare)
                and share.registration_id == grant.registration_id
                and share.era == grant.era
            )

        collection.expect(grant.era, counts)
        try:
            contents = await context.device.unseal(
                self._record_id, grant.registration_id, grant.sealed
            )
            shares = await collection.shares()
        except SealBroken:
            context.report_broken_seal("attempt")
            raise self._hsm_unavailable() from None
        except HsmError:
            raise self._hsm_unavailable() from None
        except SupersededError:
            raise _superseded(self._so_far.charged) from None
        except TooFewError as error:
            raise too_few(
                error,
                charged=self._so_far.charged,
                guesses_remaining=self._so_far.guesses_remaining,
            ) from None
        settled = context.combine(
            shares,
            thorough=self._verify,
            record_id=self._record_id,
            registration_id=grant.registration_id,
            era=grant.era,
            attempt_id=self._attempt_id,
            charged=self._so_far.charged,
            guesses_remaining=self._so_far.guesses_remaining,
        )
        return settled.evaluation, settled.verified, contents

    def _hsm_unavailable(self) -> Problem:
        return self._context.hsm_unavailable(
            charged=self._so_far.charged, guesses_remaining=self._so_far.guesses_remaining
        )

    def _ke2(self, contents: SealedContents, evaluation: bytes) -> bytes:
        ake = self._context.ake
        try:
            return opaque_ke2(self._ke1, contents.record, evaluation, ake.private, ake.public)
        except ValueError:
            self._context.report_broken_seal("attempt")
            raise self._hsm_unavailable() from None


def _superseded(charged: Charged) -> Problem:
    return Problem(
        Code.SUPERSEDED,
        "the record has changed since this attempt; type the password again for a new one",
        charged=charged,
    )
