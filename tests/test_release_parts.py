"""The parts of the long runs leave nothing out, repeat nothing, and can run side by side."""

from __future__ import annotations

import functools
import os
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import astuple
from pathlib import Path

import pytest

from tests.support import ROOT, machine
from tests.support.deploy.compose_stack import PLACES, Stack
from tools.runs.parts import BUILDS, GATE, PLATFORMS, SELECTIONS


def collects(command: str, file: Path) -> bool:
    words = shlex.split(command)
    given = [word for word in words if word.startswith(("tests", "clients/"))]
    ignored = [word.removeprefix("--ignore=") for word in words if word.startswith("--ignore=")]
    assert all((ROOT / path).exists() for path in given + ignored), command
    return any(map(file.is_relative_to, given)) and not any(map(file.is_relative_to, ignored))


def files_of_tests(*patterns: str) -> list[Path]:
    return [
        file.relative_to(ROOT)
        for folder in ("tests", "clients/tests")
        for pattern in patterns
        for file in (ROOT / folder).rglob(pattern)
    ]


@pytest.mark.slow
@pytest.mark.parametrize(("mark", "table"), [("gate", BUILDS + GATE), ("platform", PLATFORMS)])
def test_every_file_belongs_to_exactly_one_part_of_the_gate_and_of_the_platforms(mark, table):
    marked = [shlex.join(part.command) for part in table if SELECTIONS[mark] in part.command]
    files = files_of_tests("test_*.py", "*_trial.py")
    assert [file for file in files if sum(collects(each, file) for each in marked) != 1] == []
    assert {name for part in table for name in part.after + part.needs} <= {
        part.name for part in table
    }


@pytest.mark.parametrize(("module", "table"), [("gate", BUILDS + GATE), ("platforms", PLATFORMS)])
def test_the_help_says_what_each_part_runs(module, table):
    argv = [sys.executable, "-S", "-m", f"tools.runs.{module}", "--help"]
    listed = subprocess.check_output(argv, cwd=ROOT, text=True).partition("parts:")[2]
    assert re.findall(r"(?m)^  (\S+) +\w", listed) == [part.name for part in table]


def test_the_places_for_compose_stacks_share_nothing(tmp_path):
    names = [
        name
        for place in PLACES
        for name in (*astuple(place), Stack(tmp_path / place.project, place).image)
    ]
    assert len(set(names)) == len(names)


def test_a_thing_is_claimed_by_one_at_a_time_and_is_free_afterwards(tmp_path, monkeypatch):
    monkeypatch.setattr(machine, "PATIENCE_S", 0)
    claim = functools.partial(machine.claim, f"thing of {os.getpid()}", 2)
    with ExitStack() as held:
        assert [held.enter_context(claim()) for _ in range(2)] == [0, 1]
        with pytest.raises(AssertionError, match="another test run frees its thing"):
            held.enter_context(claim())
    with claim() as index:
        assert index == 0
