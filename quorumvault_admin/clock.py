"""Compares this machine's clock with the nodes' clocks and with the dates of certificates.

A clock that is off by more than CLOCK_SKEW stops a command only if going on would do lasting harm
(docs/operate/certificates.md, Wrong clocks). The messages have offsets and no time of day, so that
a service can tell a new problem from one that it has logged.
"""

from __future__ import annotations

import socket
import time
from dataclasses import dataclass, replace
from statistics import median_low
from typing import TYPE_CHECKING, Final

from cluster.transport.certificates import CLOCK_SKEW
from node.monitoring.verdict import Silent
from quorumvault_admin.errors import InvalidInputError
from quorumvault_engines.text import duration

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Callable, Mapping

    from cryptography import x509

    from node.monitoring.status_report import StatusReport

GUIDE: Final = "docs/operate/certificates.md#wrong-clocks"
TOLERANCE_S: Final = CLOCK_SKEW.total_seconds()
AGREEING_NODES: Final = 3
"""At least this many nodes must agree before their time is preferred to this machine's, because up
to two nodes may lie."""
LATEST_TIME_S: Final = 2**37
"""A later Unix time cannot be stored in a backup."""


@dataclass(frozen=True)
class NodeClocks:
    """How many seconds each node's clock is ahead of this machine's."""

    ahead_s: Mapping[int, float]

    @classmethod
    def of(cls, statuses: Mapping[int, StatusReport | Silent]) -> NodeClocks:
        """Read the clocks from statuses that have just arrived."""
        now = time.time()
        return cls(
            {
                node: min(max(0.0, each.clock_s), LATEST_TIME_S) - now
                for node, each in statuses.items()
                if not isinstance(each, Silent) and each.clock_s is not None
            }
        )

    @property
    def agreed_s(self) -> float:
        """The seconds to add to this machine's time in order to get the nodes' time.

        It is 0 unless at least three nodes differ from this machine in the same direction. It is
        then the largest offset that three nodes reach, which for five nodes is the median.
        """
        offsets = sorted(self.ahead_s.values())
        if len(offsets) < AGREEING_NODES:
            return 0.0
        return max(0.0, offsets[-AGREEING_NODES]) + min(0.0, offsets[AGREEING_NODES - 1])

    @property
    def correction_s(self) -> float:
        """The same as `agreed_s`, but 0 within the tolerance."""
        return self.agreed_s if abs(self.agreed_s) > TOLERANCE_S else 0.0

    @property
    def own_offset_s(self) -> float:
        """How many seconds this machine's clock is ahead of the nodes' clocks.

        It is 0 unless most of the nodes disagree with this machine.
        """
        others = self._differing(0.0)
        return -median_low(others.values()) if len(others) > len(self.ahead_s) / 2 else 0.0

    def contradiction(self) -> str:
        """Describe how this machine's clock differs from most nodes', or return "" if it agrees."""
        if not self.own_offset_s:
            return ""
        others = sorted(self._differing(0.0))
        whose = "those of nodes" if len(others) > 1 else "that of node"
        offset = describe_offset(self.own_offset_s)
        return f"{own_clock()} is {offset} {whose} {', '.join(map(str, others))}"

    def warnings(self) -> list[str]:
        """Return a warning for each machine whose clock seems wrong, with the clock's offset."""
        own, correction_s = self.contradiction(), self.correction_s
        if own and not correction_s:
            return [f"{own}: set the clock that is wrong"]
        return ([f"{own}: set it"] if own else []) + [
            f"the clock of node {node} is {describe_offset(ahead_s)} the others: set it"
            for node, ahead_s in self._differing(correction_s).items()
        ]

    def _differing(self, reference_s: float) -> dict[int, float]:
        offsets = {node: each - reference_s for node, each in self.ahead_s.items()}
        return {node: each for node, each in offsets.items() if abs(each) > TOLERANCE_S}


@dataclass(frozen=True)
class ClockCheck:
    """Refuses a doubtful clock. If the operator has said that it is `trusted`, it only warns."""

    warn: Callable[[str], None] = lambda _: None
    trusted: bool = False

    def refusing_only(self, *, when: bool) -> ClockCheck:
        """Return this check if `when` is true, and otherwise a check that only warns.

        `when` says whether the command could do lasting harm with a wrong clock.
        """
        return self if when else replace(self, trusted=True)

    def against_nodes(self, statuses: Mapping[int, StatusReport | Silent]) -> None:
        """Refuse this machine's clock if most of the answering nodes disagree with it.

        If only one node answers, or only a minority disagrees, this only warns.
        """
        clocks = NodeClocks.of(statuses)
        if found := clocks.contradiction():
            self.refusing_only(when=len(clocks.ahead_s) > 1).doubt(found)
        else:
            for warning in clocks.warnings():
                self.warn(warning)

    def against_certificates(self, issued: Mapping[str, dt.datetime]) -> None:
        """Refuse this machine's clock if it is earlier than the issue time of a certificate.

        A clock that is ahead cannot be detected here, because the certificates would merely look
        old.
        """
        offsets = ((time.time() - at.timestamp(), name) for name, at in issued.items())
        ahead_s, name = min(offsets, default=(0.0, ""))
        if ahead_s < -TOLERANCE_S:
            self.doubt(
                f"{own_clock()} is at least {describe_offset(ahead_s)} that of the machine that"
                f" issued {name}"
            )

    def doubt(self, finding: str, outcome: str = "nothing was changed") -> None:
        """Raise an error about a clock difference, or only warn if the clock is `trusted`."""
        if not self.trusted:
            raise InvalidInputError(
                f"{finding}, so {outcome}: set the clock, or if it is right, repeat the"
                " command with --trust-clock"
            )
        self.warn(f"{finding}: set the clock that is wrong")


STRICT: Final = ClockCheck()


def invalid_dates(name: str, certificate: x509.Certificate) -> str:
    """Say why a certificate is not valid by this machine's clock, or return ""."""
    begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    now = time.time()
    if begins.timestamp() <= now < ends.timestamp():
        return ""
    word, limit = ("from", begins) if now < begins.timestamp() else ("until", ends)
    return (
        f"{name} is valid {word} {limit:%Y-%m-%d %H:%M} UTC, and {own_clock()} is"
        f" {describe_offset(now - limit.timestamp())} that date"
    )


def clock_from(start: float) -> Callable[[], float]:
    """Return a clock that starts at this Unix time, and ignores changes to the system clock."""
    zero = start - time.monotonic()
    return lambda: zero + time.monotonic()


def own_clock() -> str:
    """The name of this machine's clock in messages."""
    return f"the clock of this machine ({socket.gethostname()})"


def describe_offset(ahead_s: float) -> str:
    """Return words such as `11 minutes behind` or `365 days ahead of`."""
    length = duration(abs(ahead_s), ("days", "hours", "minutes", "seconds"))
    return f"{length} {'ahead of' if ahead_s > 0 else 'behind'}"
