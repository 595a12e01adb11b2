"""Checks the limit of guesses (I1) against the shares that nodes gave.

If configured, a node writes a JSON line for each share that it gives or refuses, and for each
evaluation that it combines (node/evaluation/witness.py). An attempt counts as evaluated when three
seats gave shares for it. The limit holds for each registration and era.
"""

from __future__ import annotations

import json
from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping
    from pathlib import Path


@dataclass(frozen=True)
class WitnessedAttempt:
    """Identifies an attempt in the nodes' logs of shares. Its ids are in hex."""

    registration_id: str
    era: int
    attempt_id: str


@dataclass(frozen=True)
class Testimony:
    """What the nodes of a run logged: shares given or refused, and evaluations combined."""

    given: Mapping[WitnessedAttempt, frozenset[int]]
    """Attempt → seats that gave a share."""
    refused: tuple[Mapping[str, Any], ...]
    elements: Mapping[WitnessedAttempt, frozenset[str]]
    """Attempt → hashes of the combined elements; more than one is a violation."""
    records: Mapping[str, str] = field(default_factory=dict)
    """Registration → its record."""

    def evaluated(self, threshold: int = 3) -> dict[tuple[str, int], set[str]]:
        """Return the attempts that got shares of at least `threshold` seats.

        They are grouped by registration and era.
        """
        found: dict[tuple[str, int], set[str]] = defaultdict(set)
        for attempt, seats in self.given.items():
            if len(seats) >= threshold:
                found[attempt.registration_id, attempt.era].add(attempt.attempt_id)
        return dict(found)

    def without(self, registrations: Collection[str]) -> Testimony:
        """The same lines, except the shares of these registrations."""
        given = {a: s for a, s in self.given.items() if a.registration_id not in registrations}
        return Testimony(given, self.refused, self.elements)

    def violations(self, limit: int, threshold: int = 3) -> list[str]:
        """Each violation as a sentence."""
        broken = [
            f"I1: registration {registration[:16]} in era {era}: {len(attempts)} attempts "
            f"evaluated, the limit is {limit}"
            for (registration, era), attempts in self.evaluated(threshold).items()
            if len(attempts) > limit
        ]
        broken += [
            f"I5: attempt {attempt.attempt_id[:16]} evaluated to {len(hashes)} different elements"
            for attempt, hashes in self.elements.items()
            if len(hashes) > 1
        ]
        return broken


def gathered(
    shares: Iterable[tuple[WitnessedAttempt, int]],
    elements: Iterable[tuple[WitnessedAttempt, str]] = (),
) -> Testimony:
    """Build a `Testimony` from pairs of (attempt, seat) and of (attempt, evaluation's hash)."""
    given: dict[WitnessedAttempt, set[int]] = defaultdict(set)
    made: dict[WitnessedAttempt, set[str]] = defaultdict(set)
    for attempt, seat in shares:
        given[attempt].add(seat)
    for attempt, element in elements:
        made[attempt].add(element)
    return Testimony(
        {key: frozenset(seats) for key, seats in given.items()},
        (),
        {key: frozenset(hashes) for key, hashes in made.items()},
    )


def read(files: Iterable[Path]) -> Testimony:
    """Read witness files; an incomplete last line (the node was killed) is skipped.

    Raises:
        ValueError: another line is malformed.
    """
    given: dict[WitnessedAttempt, set[int]] = defaultdict(set)
    elements: dict[WitnessedAttempt, set[str]] = defaultdict(set)
    refused: list[Mapping[str, Any]] = []
    records: dict[str, str] = {}
    for path in files:
        if not path.exists():
            continue
        lines = path.read_text("utf-8").splitlines()
        for number, text in enumerate(lines):
            try:
                line = json.loads(text)
            except ValueError:
                if number == len(lines) - 1:
                    continue
                raise
            if line["result"] == "refused":
                refused.append(line)
            elif line["kind"] == "attempt" and line["result"] == "given":
                given[_attempt(line)].add(line["seat"])
                records[line["registration_id"]] = line["record_id"]
            elif line["kind"] == "evaluation" and line["attempt_id"]:  # registrations have none
                elements[_attempt(line)].add(line["element_sha256"])
    return Testimony(
        {key: frozenset(seats) for key, seats in given.items()},
        tuple(refused),
        {key: frozenset(hashes) for key, hashes in elements.items()},
        records,
    )


def _attempt(line: Mapping[str, Any]) -> WitnessedAttempt:
    return WitnessedAttempt(line["registration_id"], line["era"], line["attempt_id"])
