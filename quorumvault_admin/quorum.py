"""Decides whether a node may be restarted, for `site apply` and for `cluster deploy`.

The node on the same machine reports the state of the whole vault, so no site needs an operator's
key. The report comes from /console/state.json. Only a few fields are read, because the node may run
another release.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Self

import msgspec
from msgspec import Struct

from node.monitoring.status_report import StatusReport
from quorumvault_admin import local_node
from quorumvault_admin.errors import DegradedError, UnreachableError
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from node.monitoring.verdict import NodeLine, Silent

SETTLE_S: Final = 30
"""How long to wait for the other nodes to become ready again after the previous restart."""


class _Check(Struct):
    ok: bool


class _Status(Struct):
    checks: dict[str, _Check]


class _View(Struct):
    status: _Status


class NodeState(Struct):
    """The state of one node, as reported by the node that was asked."""

    node: int
    dc: str
    reachable: bool
    state: str
    detail: str = ""
    view: _View | None = None

    @classmethod
    def of(cls, line: NodeLine, status: StatusReport | Silent | None) -> Self:
        """Build the state from the overview and status that an operator's client has fetched."""
        checks = status.checks if isinstance(status, StatusReport) else {}
        view = _View(_Status({name: _Check(each.ok) for name, each in checks.items()}))
        return cls(line.node, line.dc, line.reachable, line.state, line.detail, view)

    @property
    def is_ready(self) -> bool:
        """Whether it serves clients."""
        return self.state == "ready"

    @property
    def is_broken(self) -> bool:
        """Whether the node reports a fault. An unreachable or drained node does not count."""
        return self.reachable and self.state not in ("ready", "drained")

    @property
    def has_lost_files(self) -> bool:
        """Whether the node's open files were deleted, so that a restart would lose their data."""
        files = self.view.status.checks.get("files") if self.view else None
        return files is not None and not files.ok

    def __str__(self) -> str:
        state = "is ready" if self.is_ready else f"is not ready ({self.detail or self.state})"
        return printable(f"node {self.node} ({self.dc}) {state}")


class Survey(Struct):
    """All nodes, as one of them sees them."""

    asked_by: int
    threshold: int
    failures_tolerated: int
    nodes: list[NodeState]

    @property
    def own(self) -> NodeState:
        """The node that was asked."""
        return next(each for each in self.nodes if each.node == self.asked_by)


def restart_obstacle(survey: Survey | None, *, force: bool) -> str:
    """Return why the surveyed node must not be restarted now, or "" if it may be.

    A working node is restarted only while all others are ready. A broken node may also be restarted
    while the ready nodes form a quorum, because the restart may repair it. Settings that differ
    between the nodes are no obstacle.

    Raises:
        DegradedError: files that the node keeps open are gone, so a restart would lose their data.
            `force` does not override this.

    """
    if survey and survey.own.has_lost_files:
        raise DegradedError(
            f"node {survey.own.node} was not restarted, because files that it keeps open are gone "
            "and their data would be lost. Follow docs/runbooks/FilesGone.md first"
        )
    if force:
        return ""
    if survey is None:
        reason = "it runs, but does not say how the other nodes are"
    else:
        others = [each for each in survey.nodes if each is not survey.own]
        reason = "; ".join(str(each) for each in others if not each.is_ready)
        if survey.own.is_broken and sum(each.is_ready for each in others) >= survey.threshold:
            return ""
        if not reason and survey.own.is_ready and survey.failures_tolerated < 1:
            reason = "the vault has no quorum without it"
    return reason and f"{reason}. Repair that first, or accept a possible outage with --force"


def parse(data: bytes) -> Survey | None:
    """Decode a node's /console/state.json, or return None if the data is something else."""
    try:
        survey = msgspec.json.decode(data, type=Survey)
    except msgspec.DecodeError:
        return None
    return survey if any(each.node == survey.asked_by for each in survey.nodes) else None


def ask(address: tuple[str, int]) -> Survey | None:
    """Ask the node whose ops listener has this address; None if it does not answer."""
    try:
        return parse(local_node.get(address, "/console/state.json").body)
    except UnreachableError:
        return None
