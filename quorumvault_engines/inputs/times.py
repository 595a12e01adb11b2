"""The reader of the dates and times that people type: ISO 8601, also with ` UTC` for `Z`."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from typing import Final, NamedTuple

_TIME: Final = re.compile(
    r"\d{4}-?(?:\d\d-?\d\d|W\d\d-?\d?)(?P<separator>.)"
    r"\d\d(?!-\d\d$)(?::?(?P<minutes>\d\d)(?::?(?P<seconds>\d\d)(?:[.,]\d+)?)?)?"
    r"(?: ?(?:Z|[+-][\d:]+))?"
)
"""The accepted forms of a date with a time. Python's own parser accepts more, with surprises: it
reads `18.30` as 0.3 s after 18:00, and `18-15` as 18:00 in a time zone."""


class TypedTime(NamedTuple):
    """A date or time that a person has typed, with its precision.

    Each command-line option has its own rule for a missing zone or time of day.
    """

    start: datetime
    """It has a zone only if one was typed."""
    length: timedelta
    """A day, an hour, a minute or a second: the smallest unit that was typed."""

    @property
    def is_day(self) -> bool:
        """Whether the time of day is missing."""
        return bool(self.length.days)


def parse_time(text: str) -> TypedTime:
    """Read a day, or a day and a time. Raises ValueError."""
    text = text.strip().replace(" UTC", "Z")
    with suppress(ValueError):
        day = date.fromisoformat(text.removesuffix("Z"))
        zone = UTC if text.endswith("Z") else None
        return TypedTime(datetime.combine(day, time(), zone), timedelta(days=1))
    start, typed = datetime.fromisoformat(text), _TIME.fullmatch(text)
    # Python would read the zone of `2026-12-24+01:00` as one o'clock.
    if typed is None or (typed["separator"] in "+-" and start.tzinfo is None):
        raise ValueError("the time could be misread")
    length_s = 1 if typed["seconds"] else 60 if typed["minutes"] else 3600
    return TypedTime(start, timedelta(seconds=length_s))
