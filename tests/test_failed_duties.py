"""Which lines of a node's log fail a system test. The lines have the form that real nodes write."""

import shutil
import subprocess

import pytest

from quorumvault._constants import VERSION
from tests.support.releases import COMMITS, LATEST
from tests.support.system.failed_duties import FailedDuties
from tools.bench.builds import Build

KEY_ERROR = "the duty listener-check failed with KeyError at status/self_check.py:155"
REFUSED = "the duty sinks (copy) failed: the system refuses a new thread"
OLD = "0.8.0+b42ea2d6a1b2"
NEW = f"{VERSION}+3402dbe934fc-changed"


def line(text, event="alarm"):
    return f'{{"node":1,"text":"{text}","event":"{event}","level":"error"}}\n'


def started(build):
    return line(f"version {build} in dc1", "started")


@pytest.fixture
def log(tmp_path):
    """The log of a running process."""
    path = tmp_path / "node/node.log"
    path.parent.mkdir()
    with (
        path.open("a") as file,
        subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, stderr=file),
    ):
        yield path


def found_after(duties, log, text):
    duties.start()
    with log.open("a") as file:
        file.write(text)
    return [each.removeprefix(f"{log}: ") for each in duties.stop()]


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (line(KEY_ERROR) + line(REFUSED), [KEY_ERROR, REFUSED]),
        (line("the duty listener-check no longer fails", "alarm cleared"), []),
        (started(OLD) + line(KEY_ERROR), []),
        (started(OLD) + line(REFUSED) + started(NEW) + line(KEY_ERROR), [KEY_ERROR]),
        (started(OLD) + started(VERSION) + line(KEY_ERROR), [KEY_ERROR]),
    ],
)
def test_only_the_failures_of_this_release_count_and_each_counts_once(log, text, found):
    duties = FailedDuties()
    assert found_after(duties, log, text) == found
    assert found_after(duties, log, "") == []


def test_a_release_is_recognised_although_it_runs_with_the_engine_of_this_one(log, tmp_path):
    """A node takes its version from the engine."""
    code = (
        "from node.node import __version__, commit, describe;print(describe(__version__, commit()))"
    )
    old = Build.of(COMMITS[LATEST], tmp_path / "source")
    for build, found in ((old, []), (Build(), [KEY_ERROR])):
        name = subprocess.check_output(
            [build.python, "-c", code], env=build.environment(), text=True
        )
        log.write_text("")
        assert found_after(FailedDuties(), log, started(name.strip()) + line(KEY_ERROR)) == found


def test_a_line_is_found_if_it_comes_in_two_parts_or_after_the_log_was_emptied(log):
    duties, text = FailedDuties(), line(KEY_ERROR)
    assert found_after(duties, log, started(VERSION) + text[:40]) == []
    assert found_after(duties, log, text[40:]) == [KEY_ERROR]
    log.write_text("")
    assert found_after(duties, log, text) == [KEY_ERROR]


def test_a_failure_counts_although_its_log_is_deleted_before_the_test_ends(log):
    duties = FailedDuties()
    log.write_text(line(KEY_ERROR))
    duties.look()
    shutil.rmtree(log.parent)
    duties.start()
    assert duties.stop() == [f"{log}: {KEY_ERROR}"]
