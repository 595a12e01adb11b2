"""Compares this machine's clock with evidence, before a command dates something.

Evidence is the nodes' clocks and the start dates of certificates. A backup's date is none, because
it came from a clock like this one. The tolerance is CLOCK_SKEW.
"""

from __future__ import annotations

import datetime as dt
import time
from statistics import median_low
from typing import TYPE_CHECKING

from cluster.transport.certificates import CLOCK_SKEW, in_use_from
from node.monitoring.verdict import Silent
from quorumvault.admin.errors import InvalidInputError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cryptography import x509

    from node.monitoring.status_report import StatusReport


def check_nodes(
    statuses: Mapping[int, StatusReport | Silent], warn: Callable[[str], None] = lambda _: None
) -> None:
    """Refuse a clock that most of the answering nodes contradict.

    If only one node answers, it causes only a warning. Otherwise one wrong clock could block the
    backup of the last survivor, or a restore.
    """
    clocks = {
        node: each.clock_s
        for node, each in statuses.items()
        if not isinstance(each, Silent) and each.clock_s is not None
    }
    found = contradiction(clocks)
    if found and len(clocks) == 1:
        warn(f"{found}: if the clock here is wrong, set it and repeat the command")
    elif found:
        raise InvalidInputError(
            f"{found}, so nothing was changed: set the clock, or if it is right, that of the nodes"
        )


def contradiction(clocks: Mapping[int, float]) -> str:
    """Name both dates if most of these nodes' clocks differ from this machine's, or return ""."""
    now = time.time()
    others = {node: at for node, at in clocks.items() if abs(at - now) > CLOCK_SKEW.total_seconds()}
    if len(others) <= len(clocks) / 2:
        return ""
    ids = ", ".join(map(str, others))
    who = f"nodes {ids} say" if len(others) > 1 else f"node {ids} says"
    return f"the clock here says {_text(now)}, but {who} {_text(median_low(others.values()))}"


def check_certificate(name: str, certificate: x509.Certificate, otherwise: str) -> None:
    """Refuse a clock that is behind the time at which a certificate was issued.

    A clock that is ahead cannot be told from an old certificate. `otherwise` is the next step if
    the clock is right.
    """
    begins = in_use_from(certificate)
    if begins > certificate.not_valid_before_utc:  # The recorded time includes the tolerance.
        begins += CLOCK_SKEW
    check_not_before(name, begins, otherwise)


def check_not_before(name: str, begins: dt.datetime, otherwise: str) -> None:
    """Like `check_certificate`, for a given start of the certificate."""
    if (now := time.time()) < (begins - CLOCK_SKEW).timestamp():
        raise InvalidInputError(
            f"the clock here says {_text(now)}, but {name} dates from {_text(begins.timestamp())}, "
            f"so nothing was changed: set the clock, or if it is right, {otherwise}"
        )


def _text(seconds: float) -> str:
    try:
        return f"{dt.datetime.fromtimestamp(seconds, dt.UTC):%Y-%m-%d %H:%M} UTC"
    except (OverflowError, OSError, ValueError):
        return "an impossible date"
