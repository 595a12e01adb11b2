"""The Prometheus metrics of one node. No label holds an account, a record id or a secret (I11).

Label values that are known in advance start at 0, so that Prometheus sees their first increase.
`node.monitoring.collectors` has what the host, the HSM and the links count themselves.
"""

from __future__ import annotations

from functools import cache
from itertools import product
from typing import TYPE_CHECKING, Final, get_args

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    disable_created_metrics,
)
from prometheus_client.platform_collector import PlatformCollector
from prometheus_client.process_collector import ProcessCollector

from cluster.api import Applied, NotAppended, Unknown
from cluster.state_machine.apply import KeyChange
from cluster.state_machine.commands import OutcomeStatus
from node.monitoring.collectors import ScrapeCollector, removal_metrics
from node.monitoring.removals import RecentRemovals
from node.monitoring.status_report import Counts
from node.problems import KINDS as PROBLEM_KINDS
from node.problems import Charged, Code
from node.refusals import SIGN_IN_REASONS, Reason

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from prometheus_client.core import Metric

    from cluster.api import ProposalResult
    from cluster.host.status import HostStatus
    from cluster.state_machine.commands import ChargeOutcome

BUCKETS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8)
"""The histogram buckets for requests. They range from one LAN round trip to beyond every
deadline."""
COMMIT_BUCKETS_S: Final = (
    *(0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512),
    *(1.0, 2.0, 5.0, 10.0, 30.0),
)
"""The histogram buckets for disk commits. They range from a good NVMe disk to the 2 s of a slow
disk, and the 30 s after which the node exits."""
WRITES_BUCKETS: Final = (1, 4, 16, 64, 256, 1024, 4096)
LATE_BUCKETS_S: Final = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
"""The histogram buckets for the delay of a tick. A tick comes every 100 ms, and an election begins
after 1 s."""
CHARGE_OUTCOMES: Final = (
    OutcomeStatus.DONE,
    OutcomeStatus.REPLAYED,
    OutcomeStatus.SUPERSEDED,
    OutcomeStatus.STALE,
    OutcomeStatus.NOT_REGISTERED,
    OutcomeStatus.LOCKED,
    OutcomeStatus.EXHAUSTED,
)
PROPOSAL_RESULTS: Final = {Applied: "applied", NotAppended: "refused", Unknown: "unknown"}
SHARE_RESULTS: Final = ("given", *(str(reason) for reason in Reason))
KINDS: Final = ("attempt", "registration")
SERVER_ERRORS: Final = frozenset(str(code) for code in Code if PROBLEM_KINDS[code].status >= 500)
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"


class Metrics:
    """All metrics of one node, in a registry of its own."""

    def __init__(self, *, version: str, seats: Iterable[int], commit: str = "") -> None:
        disable_created_metrics()  # type: ignore[no-untyped-call]  # a second series per counter
        self._series = cache(lambda metric, *labels: metric.labels(*labels))
        """Caches each metric's series by its labels, because `labels` is slower than counting."""
        self._answered: dict[str, int] = {}
        self._charged = 0
        """This and `_answered` duplicate Prometheus counters. They are read every second, and
        counting twice is cheaper than calling `collect`."""
        self.registry = CollectorRegistry()
        ProcessCollector(registry=self.registry)
        PlatformCollector(registry=self.registry)
        self.removals = RecentRemovals()
        self.collect(lambda: removal_metrics(self.removals))
        self._add_requests()
        self._add_shares(seats)
        self._add_disk_and_loop()
        self.gauge(
            "build_info", "1, labelled with the running version and commit.", "version", "commit"
        ).labels(version, commit).set(1)

    def gauge(self, name: str, text: str, *labels: str) -> Gauge:
        """A new gauge."""
        return Gauge(f"quorumvault_{name}", text, labels, registry=self.registry)

    def _counter(self, name: str, text: str, *labels: str) -> Counter:
        return Counter(f"quorumvault_{name}", text, labels, registry=self.registry)

    def _histogram(
        self, name: str, text: str, buckets: tuple[float, ...], *labels: str
    ) -> Histogram:
        return Histogram(
            f"quorumvault_{name}", text, labels, buckets=buckets, registry=self.registry
        )

    def _add_requests(self) -> None:
        self._requests = self._counter(
            "requests",
            "Client requests. One whose body did not arrive in time has the code `slow-body`.",
            "route",
            "code",
        )
        self._seconds = self._histogram(
            "request_seconds", "Duration of client requests.", BUCKETS_S, "route"
        )
        self._proposals = self._counter(
            "proposals", "Commands that this node proposed to Raft.", "result"
        )
        for result in PROPOSAL_RESULTS.values():
            self._proposals.labels(result)
        self.tenant_requests = self._counter(
            "tenant_requests",
            "Requests with a token of the tenant, including tokens that only claim its issuer.",
            "tenant",
        )
        self.tenant_guesses = self._counter(
            "tenant_guesses",
            "Attempts. The label charged says whether a guess was counted: yes, no or unknown.",
            "tenant",
            "charged",
        )
        self._tenant_last_guesses = self._counter(
            "tenant_last_guesses",
            "Attempts that used the last guess of an account, whether it was right or wrong.",
            "tenant",
        )
        self._tenant_not_registered = self._counter(
            "tenant_not_registered", "Attempts for an account that has no key.", "tenant"
        )
        self._tenant_tokens = self._counter(
            "tenant_tokens",
            "Users' tokens. The result is `accepted`, or the claim for which one was refused.",
            "tenant",
            "result",
        )
        self._tenant_key_changes = self._counter(
            "tenant_key_changes",
            "Keys that were deleted, deleted-finally, replaced, or brought back (undone) through "
            "this node. Moves and the accounts of the probe and the load tools do not count.",
            "tenant",
            "change",
        )
        self._tenant_proofs = self._counter(
            "tenant_proofs", "Accepted proofs of a right password, including repeats.", "tenant"
        )
        self.tenant_sign_in_refusals = self._counter(
            "tenant_sign_in_refusals",
            "Refusals until a new sign-in, by reason: age, guesses, or missing (no auth_time).",
            "tenant",
            "reason",
        )

    def add_tenants(self, names: Iterable[str]) -> None:
        """Begin the counters of these tenants at 0, unless they exist."""
        for name in names:
            self.tenant_requests.labels(name)
            self._tenant_proofs.labels(name)
            self.removals.tenants.setdefault(name, {})
            for change in get_args(KeyChange):
                self._tenant_key_changes.labels(name, change)
            self._tenant_last_guesses.labels(name)
            self._tenant_not_registered.labels(name)
            self._tenant_tokens.labels(name, "accepted")
            for charged in Charged:
                self.tenant_guesses.labels(name, charged)
            for reason in SIGN_IN_REASONS:
                self.tenant_sign_in_refusals.labels(name, reason)

    def _add_shares(self, seats: Iterable[int]) -> None:
        self._shares = self._counter(
            "shares", "Requests for this node's share of an evaluation.", "kind", "result"
        )
        for kind, result in product(KINDS, SHARE_RESULTS):
            self._shares.labels(kind, result)
        self._charges = self._counter(
            "charges", "This node's Raft proposals to count an attempt.", "outcome"
        )
        for outcome in CHARGE_OUTCOMES:
            self._charges.labels(str(outcome))
        self._evaluations = self._counter(
            "evaluations",
            "Evaluations that this node combined. Verified means that four or more shares agreed.",
            "kind",
            "verified",
        )
        for kind, verified in product(KINDS, ("false", "true")):
            self._evaluations.labels(kind, verified)
        self.hedges = self._counter(
            "share_hedges", "Times that more peers were asked for shares, as the nearest were slow."
        )
        self.wrong_shares = self._counter(
            "wrong_shares", "Shares found to be wrong. Must stay 0.", "seat"
        )
        for seat in seats:
            self.wrong_shares.labels(str(seat))
        self.disagreements = self._counter(
            "share_disagreements",
            "Evaluations refused because shares disagreed and the wrong one could not be found. "
            "Must stay 0.",
        )
        self.broken_seals = self._counter(
            "broken_seals", "Stored registrations that could not be decrypted. Must stay 0."
        )
        self.bad_service_frames = self._counter(
            "bad_service_frames", "Share messages from peers that could not be decoded."
        )

    def _add_disk_and_loop(self) -> None:
        self._commit_seconds = self._histogram(
            "disk_commit_seconds", "Duration of a disk commit, including fsync.", COMMIT_BUCKETS_S
        )
        self._commit_writes = self._histogram(
            "disk_commit_writes", "Writes per disk commit.", WRITES_BUCKETS
        )
        self._tick_delays = self._histogram(
            "loop_late_seconds", "Delay of each 100 ms tick of the event loop.", LATE_BUCKETS_S
        )

    def request(self, route: str, code: str, seconds: float) -> None:
        """Count a finished request."""
        self._series(self._requests, route, code).inc()
        self._answered[code] = self._answered.get(code, 0) + 1
        self._series(self._seconds, route).observe(seconds)

    def token(self, tenant: str, result: str) -> None:
        """Count a user's token as accepted, or as refused for a claim."""
        self._series(self._tenant_tokens, tenant, result).inc()

    def proof(self, tenant: str) -> None:
        """Count an accepted proof."""
        self._series(self._tenant_proofs, tenant).inc()
        self.removals.count(tenant, logins=1)

    def key_change(self, tenant: str, change: KeyChange) -> None:
        """Count a deletion, a replacement or an undo."""
        self._series(self._tenant_key_changes, tenant, change).inc()
        self.removals.count(tenant, removals=int(change != "undone"))

    def share(self, kind: str, result: str) -> None:
        """Count a share given or refused: a kind of KINDS, a result of SHARE_RESULTS."""
        self._series(self._shares, kind, result).inc()

    def charge(self, outcome: ChargeOutcome, tenant: str, limit: int) -> None:
        """Count the outcome of a charge that this node proposed."""
        self._series(self._charges, str(outcome.status)).inc()
        self._charged += 1
        if outcome.status is OutcomeStatus.NOT_REGISTERED:
            self._tenant_not_registered.labels(tenant).inc()
        # If a vault allows only one guess, every login uses the last one.
        if outcome.status is OutcomeStatus.DONE and outcome.guesses_remaining == 0 and limit > 1:
            self._tenant_last_guesses.labels(tenant).inc()

    def evaluation(self, kind: str, *, verified: bool) -> None:
        """Count an evaluation combined here; verified: four or more shares agreed."""
        self._series(self._evaluations, kind, str(verified).lower()).inc()

    def proposal(self, result: ProposalResult) -> None:
        """Count the result of a command that this node proposed."""
        self._series(self._proposals, PROPOSAL_RESULTS[type(result)]).inc()

    def commit(self, seconds: float, writes: int) -> None:
        """Count a durable batch."""
        self._commit_seconds.observe(seconds)
        self._commit_writes.observe(writes)

    def late(self, seconds: float) -> None:
        """Record the delay of one tick of the event loop."""
        self._tick_delays.observe(seconds)

    def answered(self) -> dict[str, int]:
        """Finished client requests by problem code, or "ok"."""
        return dict(self._answered)

    def charged(self) -> int:
        """Charges proposed here that have an outcome."""
        return self._charged

    def collect(self, function: Callable[[], Iterable[Metric]]) -> None:
        """Call `function` at each scrape, and add the metrics that it returns."""
        self.registry.register(ScrapeCollector(function))


def counts(metrics: Metrics, status: HostStatus) -> Counts:
    """Return the totals that the console shows for this worker."""
    answered = metrics.answered()
    return Counts(
        attempts=metrics.charged(),
        lockouts=status.counters.lockouts,
        requests=sum(answered.values()),
        errors=sum(number for code, number in answered.items() if code in SERVER_ERRORS),
        exhaustions=status.counters.lasting_exhaustions,
    )
