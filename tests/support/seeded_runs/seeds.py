"""Runs a search in tests: a few seeds for every change, and all of them before a release."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.seeded_runs.app import App
from tests.support.seeded_runs.command import CLIENTS

SHORT, LONG = range(30), range(30, 3000)
PART = 500
PARTS = [pytest.param(SHORT, id="short")] + [
    pytest.param(LONG[at : at + PART], id=f"from {LONG[at]}", marks=pytest.mark.search)
    for at in range(0, len(LONG), PART)
]


def passing_runs(kind: type[App], client: str, seeds: range) -> Iterator[App]:
    """Fails the test at the first run that breaks a rule."""
    for seed in seeds:
        run = kind(seed, CLIENTS[client]).play()
        assert not run.judge.findings, "\n".join([f"seed {seed}: {run.judge.findings}", *run.trace])
        yield run


def first_to_break(kind: type[App], rule: str) -> int:
    """The first seed with which the Python SDK breaks this rule; fails the test without one."""
    for seed in range(LONG.stop):
        if rule in kind(seed, CLIENTS["python"]).play().judge.findings:
            return seed
    pytest.fail(f"no seed breaks the rule: {rule}")
