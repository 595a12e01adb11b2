"""Gives each test outside `make test-all` one reason: gate, platform or search."""

from __future__ import annotations

import pytest

from tests.support import releases, sampling
from tools.runs.parts import SELECTIONS

OTHER_PLATFORMS = ("swift", "firefox", "webkit")
"""A case of the gate that has one of these as a parameter belongs to the platforms."""


def releases_since(first: str) -> list:
    """Return a case for each release from `first` on. Only the last one stays in the gate."""
    return [
        pytest.param(each, marks=() if each == releases.LATEST else pytest.mark.platform)
        for each in releases.since(first)
    ]


def add_marks(items: list[pytest.Function]) -> None:
    """Complete the reasons, and add the mark `release`, which selects all three."""
    for item in items:
        if item.get_closest_marker("gate") and _needs_other_platform(item):
            item.add_marker("platform")
    sampling.mark_cases_outside_samples(
        [item for item in items if not item.get_closest_marker("platform")]
    )
    for item in items:
        if any(map(item.get_closest_marker, SELECTIONS)):
            item.add_marker("release")
        elif item.get_closest_marker("release"):
            raise pytest.UsageError(f"mark {item.nodeid} gate, platform or search, not release")


def _needs_other_platform(item: pytest.Function) -> bool:
    values = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return any(isinstance(value, str) and value in OTHER_PLATFORMS for value in values)
