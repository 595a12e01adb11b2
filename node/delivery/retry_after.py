"""Reads the `Retry-After` of issuers, sinks and webhooks. It never applies between nodes."""

from __future__ import annotations

import calendar
import re
import time
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping


def retry_after_s(headers: Mapping[str, str]) -> float:
    """Return the pause that an answer asks for, or 0. The caller must set an upper limit.

    The header has seconds or a date (RFC 9110, section 10.2.3). A date is compared with the
    answer's own `Date`, if it has one, so that the two clocks need not agree.
    """
    value = headers.get("Retry-After", "").strip()
    if re.fullmatch(r"[0-9]+", value):
        return float(value)
    if (until := _unix_time(value)) is None:
        return 0.0
    return max(until - (_unix_time(headers.get("Date", "")) or time.time()), 0.0)


def _unix_time(date: str) -> int | None:
    """Convert an HTTP date to Unix time, or return None if it is invalid.

    An HTTP date is in UTC, also in its old form that names no time zone.
    """
    try:
        return calendar.timegm(parsedate_to_datetime(date).utctimetuple())
    except (ValueError, OverflowError):
        return None
