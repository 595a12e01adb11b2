"""`make gate`: runs all that a release needs on the last commit, in a fresh clone."""

from __future__ import annotations

import argparse
import fcntl
import shutil
import subprocess
import sys
from collections.abc import Sequence

from tools import ROOT
from tools.runs.parts import BUILDS, GATE, Part
from tools.runs.record import Record, folder_of
from tools.runs.requirements import output, require
from tools.runs.results import FAILED, Result, not_passed, table
from tools.runs.runner import Runner, say

AT_ONCE = 3
"""Parts wait much of the time, so it takes three to keep two cores busy."""
CLONE = ROOT / "target/gate/source"
CHANGES = ("status", "--porcelain", "--untracked-files=no")
INTERRUPTED = 130


def clone_is_at(commit: str, status: Sequence[str] = ("status", "--porcelain")) -> bool:
    git = ("git", "-C", str(CLONE), "--git-dir=.git")
    is_unchanged = output(*git, *status) == ""
    return is_unchanged and output(*git, "rev-parse", "HEAD") == commit


def begin_or_resume(commit: str, parts: Sequence[Part]) -> Record:
    """Resume an interrupted run of this commit if its clone is unchanged, or make a new clone."""
    record = Record.load(commit)
    if record and not record.is_finished and clone_is_at(commit):
        say(f"Resuming the interrupted run. To begin anew instead, delete {folder_of(commit)}.")
        return record
    for folder in (folder_of(commit), CLONE):
        if folder.exists():
            shutil.rmtree(folder)
    for arguments in (
        ("clone", "--quiet", "--no-checkout", "--config=core.autocrlf=false", ROOT, CLONE),
        ("-C", CLONE, "checkout", "--quiet", "--detach", commit),
    ):
        argv = ["git", *arguments]
        subprocess.run(argv, check=True)
    return Record(commit, [part.name for part in parts])


def run_gate(parts: Sequence[Part]) -> int:
    commit = output("git", "rev-parse", "HEAD")
    if not commit or output("git", *CHANGES) != "":
        sys.exit("The gate tests a commit. Commit or undo your changes first.")
    record = begin_or_resume(commit, parts)
    runner, earlier_s = Runner(CLONE, folder_of(commit), record.results), record.seconds

    def save() -> None:
        record.seconds = earlier_s + runner.seconds
        record.save()

    say(f"Testing commit {commit} in {CLONE}. The logs are in {folder_of(commit)}.")
    runner.keep_logged_failures(parts)
    runner.run(parts, AT_ONCE, on_result=save)
    record.is_finished = not runner.was_interrupted
    if record.is_finished and not clone_is_at(commit, CHANGES):
        record.parts.append("clone")
        record.results["clone"] = Result(FAILED, tests=f"files in {CLONE} changed during the run")
    save()
    with folder_of(commit).with_name("history.txt").open("a") as history:
        history.write(f"{record.report()}\n\n")
    say(f"\n{record.report()}")
    return INTERRUPTED if runner.was_interrupted else int(not record.has_passed)


def run_here(parts: Sequence[Part], logs: str, at_once: int) -> int:
    """Run parts on the files of this checkout, and record no verdict."""
    runner, names = Runner(ROOT, ROOT / logs), [part.name for part in parts]
    runner.run(parts, at_once)
    say(f"\n{table(names, runner.results)}")
    return INTERRUPTED if runner.was_interrupted else int(bool(not_passed(names, runner.results)))


def named_parts(parts: Sequence[Part], command: str) -> list[Part]:
    """Return the parts that the command line names."""
    names = [part.name for part in parts]
    width = max(map(len, names))
    parser = argparse.ArgumentParser(
        usage=f'{command} [ARGS="PART ..."]',
        epilog="\n".join(["parts:", *(f"  {part.name:{width}}  {part.summary}" for part in parts)]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("part", nargs="*", help="run only these parts")
    chosen = parser.parse_args().part
    if unknown := [name for name in chosen if name not in names]:
        parser.error(f"there is no part {unknown[0]}; the parts are {', '.join(names)}")
    return [part for part in parts if part.name in chosen]


def main() -> int:
    chosen = named_parts(GATE, "make gate")
    require()
    if chosen:
        parts = [part for part in GATE if part in chosen or part.name in BUILDS]
        return run_here(parts, "dist/gate/parts", AT_ONCE)
    CLONE.parent.mkdir(parents=True, exist_ok=True)
    with CLONE.with_name("lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("The gate is already running in this clone. Wait for it, or interrupt it.")
        return run_gate(GATE)


if __name__ == "__main__":
    sys.exit(main())
