"""Gives this node's shares: the only place that uses the OPRF key (I1, I2, I3, I9).

A share for an attempt is computed only when the host answers `Give`: the charge is applied on this
node, the attempt is in this node's own ledger, and that row is durable. The attempt id is computed
from the same KE1 that is evaluated. A share for a registration is computed only when the
registration id follows from the same request that is evaluated, so this path cannot evaluate a
guess for an existing registration. Each share given or refused goes into the witness file before
the answer is sent. Requests of this node itself are treated like those of peers.
"""

from __future__ import annotations

import asyncio
import hmac
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeVar, assert_never

from cluster.api import (
    Give,
    LaterEra,
    LedgerFull,
    NotAShareServer,
    ShareRefused,
    ShareVerdict,
    Wait,
)
from cluster.types import AttemptId, Era, RecordId
from hsm.errors import HsmError
from node.evaluation.messages import (
    Answer,
    Ask,
    AttemptAsk,
    AttemptShare,
    Declined,
    RegistrationAsk,
    RegistrationShare,
    VouchedShare,
)
from node.evaluation.recent_shares import RecentShares
from node.refusals import Reason
from quorumvault_engines import identifiers
from quorumvault_engines._engines import element_is_valid, threshold_share, threshold_share_proven

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from uuid import UUID

    from cluster.host.host import Host
    from node.evaluation.hsm_port import HsmPort
    from node.evaluation.witness import Kind, WitnessFile
    from node.monitoring.metrics import Metrics

MAX_WAIT_S: Final = 8.0
"""How long a request waits for its charge; the proposer has the same deadline."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Scheme:
    """This node's seat in its vault, the number of seats, and how many shares are needed."""

    cluster_id: UUID
    seat: int
    seats: int
    threshold: int


class ShareService:
    """Answers requests for shares; used on the event loop."""

    def __init__(
        self,
        scheme: Scheme,
        host: Host,
        device: HsmPort,
        witness: WitnessFile,
        metrics: Metrics,
        *,
        recent: RecentShares | None = None,
    ) -> None:
        self._scheme = scheme
        self._host = host
        self._device = device
        self._witness = witness
        self._metrics = metrics
        self._max_wait_s = MAX_WAIT_S
        self._recent = recent or RecentShares()

    async def attempt(self, ask: AttemptAsk) -> Answer:
        """Answer a request for an attempt; waits until the charge is applied and durable here.

        The caller cancels this coroutine when the requesting node cancels.
        """
        attempt = AttemptId(identifiers.attempt_id(ask.record_id, ask.ke1))
        element = ask.ke1[:32]
        if not element_is_valid(element):
            return self._refuse(ask, Reason.REFUSED, "not a group element")
        verdict = await self._verdict(RecordId(ask.record_id), Era(ask.era), attempt)
        match verdict:
            case Give():
                return await self._give_attempt(ask, attempt, element, verdict)
            case Wait():
                return self._refuse(ask, Reason.TIMEOUT, "not charged here")
            case LaterEra(era):
                return self._refuse(ask, Reason.LATER_ERA, "the record is in a later era", era)
            case LedgerFull():
                return self._refuse(ask, Reason.LEDGER_FULL, "the ledger is full")
            case NotAShareServer(reason):
                return self._refuse(ask, Reason.NOT_A_GIVER, reason)
            case ShareRefused(reason):
                return self._refuse(ask, Reason.REFUSED, reason)
            case _:
                assert_never(verdict)

    async def _verdict(self, record_id: RecordId, era: Era, attempt: AttemptId) -> ShareVerdict:
        """Wait for the Raft host to decide whether this node may give a share for the attempt.

        Returns `Wait` if it has not decided within MAX_WAIT_S.
        """
        verdict = self._host.share_verdict(record_id, era, attempt)
        if not isinstance(verdict, Wait):
            return verdict
        loop = asyncio.get_running_loop()
        decided: asyncio.Future[ShareVerdict] = loop.create_future()

        def look() -> None:
            if not decided.done():
                verdict = self._host.share_verdict(record_id, era, attempt)
                if not isinstance(verdict, Wait):
                    decided.set_result(verdict)

        def give_up() -> None:
            look()
            if not decided.done():
                decided.set_result(Wait())

        # The host writes a watched row at once. One that changed before needs the request.
        unwatch = self._host.watch(record_id, look)
        timer = loop.call_later(self._max_wait_s, give_up)
        try:
            self._host.sync_ledger_row(record_id)
            return await decided
        finally:
            timer.cancel()
            unwatch()

    async def _give_attempt(
        self, ask: AttemptAsk, attempt: bytes, element: bytes, verdict: Give
    ) -> Answer:
        scheme = self._scheme

        async def compute() -> bytes:
            prfs = await self._device.subset_prfs(verdict.registration_id)
            return threshold_share(scheme.seat, scheme.seats, scheme.threshold, prfs, element)

        try:
            share = await self._once(ask, verdict.registration_id + element, compute)
        except HsmError:
            return self._refuse(ask, Reason.HSM_AWAY, "the HSM is away")
        except ValueError:
            return self._refuse(ask, Reason.REFUSED, "not a group element")
        self._witness.write(
            "attempt",
            "given",
            record_id=ask.record_id,
            registration_id=verdict.registration_id,
            era=verdict.era,
            attempt_id=attempt,
            element=share,
        )
        self._metrics.share("attempt", "given")
        return AttemptShare(ask.ask, verdict.registration_id, verdict.era, share)

    async def registration(self, ask: RegistrationAsk) -> Answer:
        """Answer a request for a registration."""
        computed = identifiers.registration_id(ask.record_id, ask.era, ask.request, ask.proof_key)
        if not hmac.compare_digest(computed, ask.registration_id):
            return self._refuse(ask, Reason.REFUSED, "registration_id does not match")
        if not element_is_valid(ask.request):
            return self._refuse(ask, Reason.REFUSED, "not a group element")
        scheme = self._scheme

        async def compute() -> tuple[bytes, bytes, bytes]:
            prfs = await self._device.subset_prfs(computed)
            return threshold_share_proven(
                scheme.cluster_id.bytes,
                computed,
                scheme.seat,
                scheme.seats,
                scheme.threshold,
                prfs,
                ask.request,
            )

        try:  # the id covers the request, so it names the share
            share, point, proof = await self._once(ask, computed, compute)
        except HsmError:
            return self._refuse(ask, Reason.HSM_AWAY, "the HSM is away")
        except ValueError:
            return self._refuse(ask, Reason.REFUSED, "not a group element")
        self._witness.write(
            "registration",
            "given",
            record_id=ask.record_id,
            registration_id=computed,
            era=ask.era,
            element=share,
        )
        self._metrics.share("registration", "given")
        fields = ask.ask, computed, ask.era, share, point, proof
        # The share may be an earlier result, but a vouch must be newer than the request (I7).
        voters = self._host.vouch(RecordId(ask.record_id))
        return RegistrationShare(*fields) if voters is None else VouchedShare(*fields, voters)

    async def _once(
        self, ask: Ask, name: bytes, compute: Callable[[], Coroutine[Any, Any, T]]
    ) -> T:
        """Compute a share, or use an earlier result. An unavailable HSM gives neither (I9)."""
        if not self._device.healthy:
            raise HsmError("the HSM is away")
        return await self._recent.get(ask.record_id, name, compute)

    def _refuse(self, ask: Ask, reason: Reason, why: str, era: int = 0) -> Declined:
        if isinstance(ask, AttemptAsk):
            kind: Kind = "attempt"
            attempt, registration = identifiers.attempt_id(ask.record_id, ask.ke1), b""
        else:
            kind = "registration"
            attempt, registration = b"", ask.registration_id
        self._witness.write(
            kind,
            "refused",
            record_id=ask.record_id,
            registration_id=registration,
            era=ask.era,
            attempt_id=attempt,
            reason=f"{reason}: {why}",
        )
        self._metrics.share(kind, str(reason))
        return Declined(ask.ask, reason, era)
