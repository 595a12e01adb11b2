"""The parts of a running node that the handlers of the client API use."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from node.evaluation.combine import settle
from node.problems import Charged, Code, Problem

if TYPE_CHECKING:
    from collections.abc import Mapping

    import structlog

    from cluster.api import ShareServer
    from cluster.membership.cluster_file import ClusterFile
    from cluster.types import NodeId
    from node.api.replica import Replica
    from node.evaluation.combine import Hedge, Settled
    from node.evaluation.exchange import Exchange
    from node.evaluation.hsm_port import HsmPort
    from node.evaluation.messages import Share
    from node.evaluation.witness import WitnessFile
    from node.monitoring.metrics import Metrics


@dataclass(frozen=True, slots=True)
class AkeKeys:
    """The vault's OPAQUE key pair, 32 bytes each."""

    private: bytes = field(repr=False)
    public: bytes


@dataclass(frozen=True, slots=True)
class CallContext:
    """The parts of the node that request handlers use. `node.assembly` creates it once."""

    cluster: ClusterFile
    node_id: NodeId
    seat: int
    replica: Replica
    device: HsmPort
    exchange: Exchange
    hedge: Hedge
    ake: AkeKeys
    signing_seed: bytes = field(repr=False)
    witness: WitnessFile
    metrics: Metrics
    log: structlog.typing.FilteringBoundLogger

    def share_servers(self, record_id: bytes) -> list[ShareServer]:
        """The nodes that can give shares for a record, one for each seat.

        Raises:
            Problem: 503 hsm-unavailable, charged `no`: there are fewer than the threshold;
                no-quorum if nodes are unavailable. A guess that cannot be evaluated is not charged.

        """
        self.require_hsm()
        servers = self.replica.share_servers(record_id)
        if len(servers) < self.cluster.threshold:
            if (heard := self.replica.nodes_heard()) < self.cluster.threshold:
                raise Problem(
                    Code.NO_QUORUM,
                    f"only {heard} of the {self.cluster.threshold} nodes needed are reachable; "
                    "nothing was charged",
                )
            raise Problem(
                Code.HSM_UNAVAILABLE,
                f"{len(servers)} of the {self.cluster.threshold} seats needed can give shares now; "
                "nothing was charged, ask again",
            )
        return servers

    def require_hsm(self) -> None:
        """Check this node's own HSM.

        Raises:
            Problem: 503 hsm-unavailable, charged `no`.

        """
        if not self.device.healthy:
            raise Problem(
                Code.HSM_UNAVAILABLE,
                "this node's HSM is unavailable; nothing was charged, ask another node",
            )

    def hsm_unavailable(
        self, *, charged: Charged = Charged.NO, guesses_remaining: int | None = None
    ) -> Problem:
        """The problem when the HSM fails during a request."""
        return Problem(
            Code.HSM_UNAVAILABLE,
            "this node's HSM cannot open the registration now; ask again, at any node",
            charged=charged,
            guesses_remaining=guesses_remaining,
        )

    def combine(
        self,
        shares: Mapping[int, Share],
        *,
        thorough: bool,
        record_id: bytes,
        registration_id: bytes,
        era: int,
        attempt_id: bytes = b"",
        charged: Charged = Charged.NO,
        guesses_remaining: int | None = None,
    ) -> Settled:
        """Combine the shares for an attempt, or for a registration if there is no `attempt_id`.

        Raises:
            Problem: 503 hsm-unavailable: the shares disagree, and the wrong one cannot be
                identified.

        """
        kind = "attempt" if attempt_id else "registration"
        elements = {seat: share.element for seat, share in shares.items()}
        settled = settle(self.cluster.threshold, elements, thorough=thorough)
        if settled is None:
            self.metrics.disagreements.inc()
            self.log.error("shares disagree", seats=sorted(shares), kind=kind)
            raise Problem(
                Code.HSM_UNAVAILABLE,
                "the shares disagree, and only all five seats together show which one is wrong; "
                "send the request again when all data centers are up",
                charged=charged,
                guesses_remaining=guesses_remaining,
            )
        self.report_wrong_shares(settled.wrong_seats, kind)
        self.metrics.evaluation(kind, verified=settled.verified)
        self.witness.write(
            "evaluation",
            "combined",
            record_id=record_id,
            registration_id=registration_id,
            era=era,
            attempt_id=attempt_id,
            element=settled.evaluation,
            seats=settled.seats,
        )
        return settled

    def report_wrong_shares(self, seats: tuple[int, ...], kind: str) -> None:
        """Report seats that gave wrong shares."""
        for seat in seats:
            self.metrics.wrong_shares.labels(str(seat)).inc()
            self.log.error("wrong share", seat=seat, kind=kind)

    def report_broken_seal(self, call: str) -> None:
        """Report a sealed registration that does not open or is no OPAQUE record."""
        self.metrics.broken_seals.inc()
        self.log.error("sealed registration does not open", call=call)
