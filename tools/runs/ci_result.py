"""A plugin for pytest that leaves the result of `make test-all` where the gate accepts it.

pytest is the last step of that target, so the linters and the other languages' tests have passed.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING

from tools.runs.parts import TEST_ALL
from tools.runs.record import LOGS, Record, unchanged_commit
from tools.runs.results import Result, outcome_of

if TYPE_CHECKING:
    import pytest

OTHER_TESTS_OR_CODE = ("PYTEST_ADDOPTS", "PYTEST_PLUGINS", "PYTHONPATH", "QUORUMVAULT_")
"""A run with such a variable is not recorded."""


def pytest_configure(config: pytest.Config) -> None:
    is_altered = any(name.startswith(OTHER_TESTS_OR_CODE) for name in os.environ)
    is_altered |= "i" in os.environ.get("MAKEFLAGS", "").partition(" ")[0]  # --ignore-errors
    # Outside make, somebody has copied the printed command, perhaps to repeat only a few tests.
    is_altered |= "MAKELEVEL" not in os.environ
    if not hasattr(config, "workerinput") and not is_altered and (commit := unchanged_commit()):
        config.pluginmanager.register(Recorder(commit))


class Recorder:
    def __init__(self, commit: str) -> None:
        self._commit, self._began = commit, time.monotonic()

    def pytest_terminal_summary(
        self, terminalreporter: pytest.TerminalReporter, exitstatus: int
    ) -> None:
        reports = terminalreporter.stats
        kinds = [each for each in ("failed", "error", "passed", "skipped") if each in reports]
        was_only_interrupted = exitstatus and not {"failed", "error"} & {*kinds}
        if was_only_interrupted or unchanged_commit() != self._commit:
            return
        tests = ", ".join(f"{len(reports[kind])} {kind}" for kind in kinds)
        result = Result(outcome_of(exitstatus, tests), time.monotonic() - self._began, tests)
        try:
            Record(self._commit, [TEST_ALL], LOGS / "test-all.jsonl").add(TEST_ALL.name, result)
        except OSError as error:  # The folder belongs to root after a run of the gate.
            terminalreporter.write_line(f"The result was not saved for 'make gate': {error}")
