"""The result of a part, as its exit code and its log show it, and the table of a run."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

PASSED, FAILED, INCOMPLETE, NOT_RUN = "passed", "FAILED", "INCOMPLETE", "NOT RUN"
FLAKY = "FLAKY"
"""A part has both failed and passed on the same files, and nobody has written down why."""
_SUMMARY = re.compile(r"(?m)^=+ (.*) in [\d.]+s\b.* =+$")
_FAILURE = re.compile(r"(?m)\b(FAILED|ERROR) +\[ *\d+%\]$|^\[gw\d+\] \[ *\d+%\] (FAILED|ERROR) ")


@dataclass(frozen=True)
class Result:
    outcome: str
    seconds: float = 0
    tests: str = ""
    """pytest's summary, such as "1 failed, 20 passed"."""


def outcome_of(exit_code: int, tests: str) -> str:
    """A part that skipped a test has not passed, because that test could not run here."""
    if exit_code:
        return FAILED
    return INCOMPLETE if "skipped" in tests else PASSED


def judge(exit_code: int, log: str, seconds: float) -> Result:
    summary = "".join(_SUMMARY.findall(log)[-1:])
    tests = ", ".join(each for each in summary.split(", ") if "deselected" not in each)
    return Result(outcome_of(exit_code, tests), seconds, tests)


def has_failure(log: str) -> bool:
    """Whether a test has failed in a part that is still running."""
    suspects = (line for line in log.splitlines() if "FAILED" in line or "ERROR" in line)
    return any(map(_FAILURE.search, suspects))  # On a whole long log, the pattern is slow.


def progress(log: str) -> str:
    percent = "".join(re.findall(r"\[ *(\d+%)\]", log)[-1:]) or "running"
    return f"{percent}, with a failure" if has_failure(log) else percent


def not_passed(names: Iterable[str], results: Mapping[str, Result]) -> list[str]:
    return [name for name in names if results.get(name, Result(NOT_RUN)).outcome != PASSED]


def table(names: Iterable[str], results: Mapping[str, Result]) -> str:
    rows = [("part", "result", "minutes", "tests")]
    for name in names:
        result = results.get(name, Result(NOT_RUN))
        rows.append((name, result.outcome, f"{result.seconds / 60:.1f}", result.tests))
    width = max(len(row[0]) for row in rows)
    return "\n".join(
        f"{name:{width}}  {outcome:10}  {minutes:>7}  {tests}".rstrip()
        for name, outcome, minutes, tests in rows
    )
