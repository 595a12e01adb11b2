"""What a judge has found in one run."""

from __future__ import annotations

from collections import Counter

COUNTED, UNCONFIRMED = "counted", "second data center"
"""Phrases that identify two warnings: guesses stay counted, and only one node confirmed a write."""


class Verdict:
    """The first finding for each rule, and the figures of the run."""

    def __init__(self) -> None:
        self.calls = 0
        self.findings: dict[str, str] = {}
        self.figures: Counter[str] = Counter()

    def require(self, holds: object, rule: str, detail: object = "") -> None:
        if not holds:
            self.findings.setdefault(rule, f"call {self.calls}: {detail}")
