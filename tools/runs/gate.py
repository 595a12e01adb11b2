"""`make gate`: runs the parts that lack a pass for the last commit's product, in a clone."""

from __future__ import annotations

import fcntl
import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence

from tools import ROOT
from tools.runs.command_line import INTERRUPTED, PartsParser, run_here
from tools.runs.parts import BUILDS, GATE, Part
from tools.runs.record import LOGS, RECORD, Record, unchanged_commit
from tools.runs.requirements import output, require
from tools.runs.results import FLAKY, INCOMPLETE, PASSED, Result, not_passed
from tools.runs.runner import Runner, say

AT_ONCE = 3
"""Parts wait much of the time, so it takes three to keep two cores busy."""
CLONE = ROOT / "target/gate/source"
IN_CLONE = ("git", "-C", str(CLONE), "--git-dir=.git")


@functools.cache
def lock_clone() -> bool:
    """Keep other runs out of the clone until this process ends. Return False if one is using it."""
    require()
    CLONE.parent.mkdir(parents=True, exist_ok=True)
    lock = os.open(CLONE.with_name("lock"), os.O_WRONLY | os.O_CREAT, 0o644)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def check_out(record: Record) -> None:
    """Each product gets a new clone. Further runs for that product keep the clone's builds."""
    if output(*IN_CLONE, "config", "gate.product") != record.product and CLONE.exists():
        shutil.rmtree(CLONE)
    for argv in (
        ("git", "init", "--quiet", str(CLONE)),
        (*IN_CLONE, "config", "core.autocrlf", "false"),
        (*IN_CLONE, "fetch", "--quiet", "--update-shallow", str(ROOT), record.commit),
        (*IN_CLONE, "checkout", "--quiet", "--force", "--detach", record.commit),
        (*IN_CLONE, "clean", "--quiet", "--force", "-d"),
        (*IN_CLONE, "config", "gate.product", record.product),
    ):
        subprocess.run(argv, check=True)


def clone_is_at(commit: str) -> bool:
    is_unchanged = output(*IN_CLONE, "status", "--porcelain", "--untracked-files=no") == ""
    return is_unchanged and output(*IN_CLONE, "rev-parse", "HEAD") == commit


def with_builds(parts: Sequence[Part]) -> list[Part]:
    return [*BUILDS, *(part for part in GATE if part in parts)]


def run_in_clone(parts: Sequence[Part], record: Record) -> int:
    def save(part: Part, result: Result) -> None:
        if result.outcome == PASSED and not clone_is_at(record.commit):
            result = Result(INCOMPLETE, result.seconds, "the clone changed during the run")
            runner.results[part.name] = result
        if part in GATE:
            record.add(part.name, result)
        elif result.outcome != PASSED:  # The next run must not reuse what this build has left.
            output(*IN_CLONE, "config", "--unset", "gate.product")

    if not lock_clone():
        sys.exit("The gate is already running in this clone. Wait for it, or interrupt it.")
    check_out(record)
    say(f"Testing commit {record.commit} in {CLONE}. The logs are in {LOGS / record.began}.")
    say(f"Each result goes into {RECORD}. You can commit that file at any time.")
    runner = Runner(CLONE, LOGS / record.began, on_result=save)
    runner.run(with_builds(parts), AT_ONCE)
    lacking = not_passed((part.name for part in parts), runner.results)
    return INTERRUPTED if runner.was_interrupted else int(bool(lacking))


def main() -> int:
    parser = PartsParser("make gate", (*BUILDS, *GATE))
    parser.add_argument("--cause", metavar="TEXT", help="record why a part failed, and run nothing")
    options, chosen = parser.parse()
    runs_named_parts = bool(chosen) and options.cause is None
    commit = unchanged_commit(allows_new_code=not runs_named_parts)
    if runs_named_parts and not (commit and lock_clone()):
        require()
        reason = "The gate is already running" if commit else "It has new or changed files"
        say(f"Testing your working tree. {reason}, so nothing is recorded.")
        return run_here(with_builds(chosen), LOGS / "parts", AT_ONCE)
    if not commit:
        sys.exit("The gate tests a commit. Commit or undo your changes first.")

    record, exit_code = Record(commit, GATE), 0
    lacking = [part for part in GATE if record.result(part.name).outcome not in (PASSED, FLAKY)]
    if options.cause is not None:
        if len(chosen) != 1 or not options.cause.strip():
            parser.error("--cause needs one part and a text")
        if not record.unexplained_failures(chosen[0].name):
            parser.error(f"{chosen[0].name} has no unexplained failure")
        record.explain(chosen[0].name, " ".join(options.cause.split()))
    elif chosen or lacking:
        while record.warnings:
            say(record.warnings.pop(0))
        exit_code = run_in_clone(chosen or lacking, record)
    record.save()
    if output("git", "status", "--porcelain", str(RECORD)):
        say(f"\n{RECORD.relative_to(ROOT)} has new results. Commit it before 'make release'.")
    say(f"\n{record.report()}")
    return exit_code or int(not chosen and not record.has_passed)


if __name__ == "__main__":
    sys.exit(main())
