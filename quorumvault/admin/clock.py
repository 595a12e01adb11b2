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
    from collections.abc import Mapping

    from cryptography import x509

    from node.monitoring.status_report import StatusReport


def check_nodes(statuses: Mapping[int, StatusReport | Silent]) -> None:
    """Refuse a clock that most of the answering nodes contradict.

    If several nodes were asked, it takes two of them, so that one node cannot stop a command.
    """
    now = time.time()
    clocks = {
        node: each.clock_s
        for node, each in statuses.items()
        if not isinstance(each, Silent) and each.clock_s is not None
    }
    others = {node: at for node, at in clocks.items() if abs(at - now) > CLOCK_SKEW.total_seconds()}
    if len(others) > len(clocks) / 2 and len(others) >= min(2, len(statuses)):
        raise InvalidInputError(
            f"the clock here says {_text(now)}, but node {', '.join(map(str, others))} "
            f"{'say' if len(others) > 1 else 'says'} {_text(median_low(others.values()))}, so "
            "nothing was changed: set the clock, or if it is right, that of the nodes"
        )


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
