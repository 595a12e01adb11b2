"""Computes the verdict of a drill from the answers that its clients got, without any I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct

from chaos.checkers import FinalState, judge
from chaos.drill.accounts import Guesser, Owner
from chaos.timeline import Timeline  # noqa: TC001 - msgspec reads the annotations
from chaos.witness import Testimony
from quorumvault_engines.text import printable, timestamp

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from chaos.drill.accounts import Account
    from chaos.history import Event

MIN_CALLS: Final = 50
"""The fewest completed calls that a verdict needs.

A working vault completes this many in about eight seconds.
"""
INVISIBLE: Final = (
    "Whether a node gave a key share for a guess that it did not count. Clients see only answers.",
    "Whether all replicas and audit trails agree, and whether the vault's backups can be restored.",
    "Whether your alerts fired, and whether your app's sign-in service works.",
)

Answer = Literal["yes", "no", "unknown"]


class DrillReport(Struct, frozen=True):
    """The result of a drill. It has no password, key, token or address."""

    verdict: Literal["passed", "failed", "inconclusive"]
    guess_gained: Answer
    key_lost: Answer
    violations: tuple[str, ...]
    inconclusive: tuple[str, ...]
    """Why the drill cannot pass even without a violation."""
    not_checked: tuple[str, ...]
    left_behind: tuple[str, ...]
    cluster_id: str
    tenant: str
    began_at: str
    limit: int
    keys_recovered: int
    accounts_exhausted: int
    timeline: Timeline


def report_of(
    accounts: Sequence[Account],
    history: Sequence[Event],
    timeline: Timeline,
    *,
    calls: int,
    tenant: str,
    began_at: float,
) -> DrillReport:
    """Judge a drill that completed this many `calls` before its final checks."""
    vault = accounts[0].vault
    own = [each for each in accounts if not each.foreign]
    first = {each.account: each.first for each in own}
    events = [each for each in history if each.account in first]
    no_shares = Testimony({}, (), {})
    found = judge(events, no_shares, FinalState(), vault.limit, first)
    violations = [text for each in own for text in each.expect.broken]
    violations += [str(each) for each in found if not each.is_undecided]
    doubts = [*_doubts(accounts, calls), *(str(each) for each in found if each.is_undecided)]
    owners = [each for each in own if isinstance(each, Owner)]
    guessers = [each for each in own if isinstance(each, Guesser)]
    otherwise: Answer = "unknown" if doubts else "no"
    return DrillReport(
        verdict="failed" if violations else "inconclusive" if doubts else "passed",
        guess_gained="yes" if any(each.gained_guess for each in own) else otherwise,
        key_lost="yes" if any(each.lost_key for each in owners) else otherwise,
        violations=tuple(dict.fromkeys(map(printable, violations))),
        inconclusive=tuple(map(printable, doubts)),
        not_checked=(*_not_checked(events, timeline), *INVISIBLE),
        left_behind=tuple(_left_behind(accounts)),
        cluster_id=str(vault.cluster_id),
        tenant=printable(tenant),
        began_at=timestamp(began_at),
        limit=vault.limit,
        keys_recovered=sum(each.checked and not each.lost_key for each in owners),
        accounts_exhausted=sum(each.checked and not each.gained_guess for each in guessers),
        timeline=timeline,
    )


def _doubts(accounts: Sequence[Account], calls: int) -> Iterator[str]:
    if calls < MIN_CALLS:
        yield (
            f"A verdict needs {MIN_CALLS} completed calls before the final checks, and the drill "
            f"had {calls}. Let it run longer."
        )
    if foreign := [each.account for each in accounts if each.foreign]:
        yield (
            f"Another client registered a key for {', '.join(foreign)}. "
            "Give each drill its own --name."
        )
    if unchecked := sum(not each.checked and not each.foreign for each in accounts):
        yield (
            f"The final check did not finish for {unchecked} of {len(accounts)} accounts. "
            "End your faults before the drill ends, or raise --wait."
        )


def _not_checked(history: Sequence[Event], timeline: Timeline) -> Iterator[str]:
    lanes = [lane for lane in timeline.nodes if lane.spans]
    if all(span.state == "serving" for lane in lanes for span in lane.spans):
        yield "How the vault copes without a node. No node failed a read during this drill."
    if unavailable := [lane.dc for lane in lanes if lane.spans[-1].state != "serving"]:
        yield f"The data of the nodes that were not serving at the end: {', '.join(unavailable)}."
    if not any("locked" in {each.state, each.code} for each in history):
        yield "Whether an exhausted account's key is erased. The drill saw no grace period end."
    shards = sorted({each.receipt.shard for each in history if each.receipt is not None})
    yield f"Other accounts and shards. The drill used these shards: {', '.join(map(str, shards))}."


def _left_behind(accounts: Sequence[Account]) -> Iterator[str]:
    if kept := [each.account for each in accounts if not each.deleted and not each.foreign]:
        yield f"Random keys that protect nothing, and could not be deleted: {', '.join(kept)}."
    yield (
        f"One small record for each account from {accounts[0].account} to {accounts[-1].account}. "
        "The vault keeps such a record after every deletion."
    )
    yield "The events of these accounts in the audit trail, the tenant's webhooks and the metrics."
