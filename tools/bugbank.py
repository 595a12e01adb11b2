"""The bug bank: applies known bugs one at a time and runs the checks against them.

Each `tools/bugs/NN-name.patch` is a small diff with a header: the bug, the system or paper that had
it, the rule that it breaks. For each one the current tree is copied and patched. Then the checks
run, cheapest first, until one fails: seeds of the simulator, scenario tests in the simulator, unit
tests. A patch that no check catches shows a gap in the checks. The first row is the control:
without a patch no check may fail. With `Restores: N`, the simulator runs as with `--restores N`;
with `Workers: N`, as with `--workers N`. With `Undos: yes`, its clients also undo deletions. Its
devices are fast, so that a seed gets more work done.

Patches with `Crate: raft` change a copy of the raft crate. These and patches of the Rust sources in
`quorumvault_engines/` and `clients/core/` are compiled, with a shared build directory in `target/`.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

ROOT: Final = Path(__file__).resolve().parent.parent
BUGS: Final = ROOT / "tools" / "bugs"
TARGET: Final = ROOT / "target" / "bugbank"
TABLE: Final = ROOT / "docs/internals/bug-bank.md"
RAFT: Final = "raft-0.7.0"
SCENARIOS: Final = "tests/chaos"
UNITS: Final = ("tests/cluster", "tests/node")
ENGINE_SOURCE: Final = re.compile(
    r"^\+\+\+ b/(quorumvault_engines|clients/core)/.*\.rs$", re.MULTILINE
)
SEEDS: Final = 40
SEED_S: Final = 120.0
"""A run that takes longer counts as hung, and the bug as caught."""
STAGE_S: Final = 900.0
STOPS: Final = ("MultiRaft.", "InvariantError", "HostStopped")
"""Exceptions with which a node ends itself. Any other one means that the patched tree does not
run.
"""
CONTEXT: Final = 1
"""Unchanged lines around a change that must still match."""


class BugError(Exception):
    """A patch is missing, or a file or tool that it needs."""


@dataclass(frozen=True)
class Bug:
    """One patch."""

    name: str
    path: Path
    breaks: str
    tests: tuple[str, ...]
    """Tests to run if the simulator finds nothing; if empty, all of them."""
    crate: str
    """`raft` if the patch is for that crate, else empty."""
    restores: int
    """How often the simulator restores the vault in each seed."""
    workers: int
    """The most workers of a simulated node."""
    undos: bool
    """Whether the simulator's plans have undos and purges."""

    @property
    def compiled(self) -> bool:
        """Whether the Rust crate must be compiled."""
        return bool(self.crate or ENGINE_SOURCE.search(self.path.read_text("utf-8")))


@dataclass
class BugResult:
    """The result for one bug, or for the control."""

    name: str
    breaks: str
    caught: str = ""
    """The check that failed, or empty."""
    where: str = ""
    """The seed or test that failed."""
    seeds: int = 0
    seconds: float = 0.0
    said: str = ""
    """The message of the check that failed."""
    wrong: str = ""
    """Why the bug could not be tested."""
    stages: list[str] = field(default_factory=list)


def bugs(names: Sequence[str] = ()) -> list[Bug]:
    """All patches, or those whose names begin with one of `names`.

    Raises:
        BugError: a header line is missing, or no patch has such a name.
    """
    found = [_read(path) for path in sorted(BUGS.glob("*.patch"))]
    for name in names:
        if not any(bug.name.startswith(name) for bug in found):
            raise BugError(
                f"no patch begins with {name!r}: they go from {found[0].name} to {found[-1].name},"
                " see tools/bugs"
            )
    return [bug for bug in found if not names or any(bug.name.startswith(name) for name in names)]


def _read(path: Path) -> Bug:
    head = path.read_text("utf-8").partition("\n--- ")[0]
    lines = dict(line.split(": ", 1) for line in head.splitlines() if ": " in line)
    missing = {"Bug", "Origin", "Breaks"} - set(lines)
    if missing:
        raise BugError(f"{path.name}: its header lacks {', '.join(sorted(missing))}")
    tests = tuple(lines.get("Tests", "").split())
    return Bug(
        path.stem,
        path,
        lines["Breaks"],
        tests,
        lines.get("Crate", ""),
        int(lines.get("Restores", 0)),
        int(lines.get("Workers", 1)),
        lines.get("Undos") == "yes",
    )


def copy_tree(into: Path) -> None:
    """Copy every file that git does not ignore, and the compiled crate."""
    listed = _run(["git", "ls-files", "-co", "--exclude-standard", "-z"], ROOT).stdout
    for name in listed.split("\0"):
        source = ROOT / name
        if name and source.is_file():
            target = into / name
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, target)
    for built in (ROOT / "quorumvault_engines").glob("_engines*.so"):
        shutil.copyfile(built, into / "quorumvault_engines" / built.name)


def raft_source() -> Path:
    """The source of the raft crate in the cargo registry.

    Raises:
        BugError: it is not there.
    """
    home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    found = next((home / "registry" / "src").glob(f"*/{RAFT}"), None)
    if found is None:
        raise BugError(f"{RAFT} is not in cargo's registry: build the project first (make test)")
    return found


def apply(bug: Bug, tree: Path, *, check: bool = False) -> str:
    """Apply a patch, or only check that it applies; returns git's error message."""
    command = ["git", "apply", f"-C{CONTEXT}", *(["--check"] if check else []), str(bug.path)]
    done = _run(command, tree, GIT_CEILING_DIRECTORIES=str(tree.parent))
    return "" if done.returncode == 0 else done.stderr.strip()


def _build(tree: Path) -> str:
    """Compile the crate of a patched tree; returns the error message."""
    command = ["cargo", "build", "--release", "--lib", "--offline", "--quiet"]
    command += [
        "--manifest-path",
        "quorumvault_engines/Cargo.toml",
        "--config",
        "profile.release.debug=0",
    ]
    # This is also done for patches of quorumvault_engines/, so that all patches share the build of
    # the other crates.
    raft = tree / "raft"
    if not raft.exists():
        shutil.copytree(raft_source(), raft)
    command += ["--config", f'patch.crates-io.raft.path="{raft}"']
    binaries = Path(sys.executable).parent
    done = _run(
        command,
        tree,
        CARGO_TARGET_DIR=str(TARGET),
        PATH=f"{binaries}:{os.environ['PATH']}",
        PYO3_PYTHON=sys.executable,
        PYO3_BUILD_EXTENSION_MODULE="1",
        VIRTUAL_ENV=str(binaries.parent),
    )
    if done.returncode:
        return done.stderr.strip()[-300:]
    for old in (tree / "quorumvault_engines").glob("_engines*.so"):
        old.unlink()
    shutil.copyfile(
        TARGET / "release" / "lib_engines.so", tree / "quorumvault_engines" / "_engines.abi3.so"
    )
    return ""


def _run(
    command: list[str], where: Path, *, timeout: float = STAGE_S, **environment: str
) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            command,
            cwd=where,
            env=os.environ | environment,
            check=False,
            capture_output=True,
            text=True,
            timeout=timeout,
        )
    except subprocess.TimeoutExpired as expired:
        said = expired.stdout or b""
        text = said.decode() if isinstance(said, bytes) else said
        return subprocess.CompletedProcess(command, 124, text, f"no end within {timeout:.0f} s")


_SEEDS = """
import json, sys
from chaos.sim.plan import Settings
from chaos.sim.run import run_seed
restores, workers, undos = map(int, sys.argv[3:])
settings = Settings(restores=restores, workers=workers, undos=bool(undos), slow_devices=False)
for seed in range(int(sys.argv[1]), int(sys.argv[2]) + 1):
    print(json.dumps([seed, ""]), flush=True)
    verdict = run_seed(seed, settings)
    if verdict.broken:
        print(json.dumps([seed, verdict.broken[0]]), flush=True)
        break
"""


def simulate(
    tree: Path,
    row: BugResult,
    seeds: int,
    restores: int = 0,
    workers: int = 1,
    *,
    undos: bool = False,
) -> bool:
    """Run seeds of the simulator; returns whether one failed."""
    command = [sys.executable, "-c", _SEEDS, *map(str, (1, seeds, restores, workers, int(undos)))]
    done = _run(command, tree, timeout=max(1, seeds) * SEED_S, PYTHONPATH=str(tree))
    lines = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("[")]
    last, said = lines[-1] if lines else (0, "")
    row.seeds = last
    if not said and done.returncode:
        words = _last_line(done.stderr)
        if done.returncode > 0 and not any(name in words for name in STOPS):
            row.wrong = f"seed {last} could not be run: {words}"
            return True
        said = f"stopped: {words}"
    if not said:
        return False
    row.caught, row.where = f"simulator: {said.partition(':')[0]}", f"seed {last}"
    row.said = said
    return True


def ask_tests(tree: Path, row: BugResult, kind: str, paths: Sequence[str]) -> bool:
    """Run tests until the first failure; returns whether one failed or they could not run."""
    command = [sys.executable, "-m", "pytest", "-x", "-q", "--no-header", "-p", "no:cacheprovider"]
    command += ["-m", "not system", "--deselect", "tests/chaos/test_bugbank.py", *paths]
    command.append(f"--timeout={STAGE_S / 3}")  # pytest then names a test that hangs.
    done = _run(command, tree, PYTHONPATH=str(tree))
    if done.returncode == 0:
        return False
    # These codes are pytest's own. Any other one comes from a test that fails, crashes or hangs.
    if done.returncode in {2, 3, 4, 5} or "ERROR collecting" in done.stdout:
        row.wrong = f"the tests could not be run: {_last_line(done.stdout + done.stderr)}"
        return True
    failed = [
        line.removeprefix("FAILED ").removeprefix("ERROR ")
        for line in done.stdout.splitlines()
        if line.startswith(("FAILED ", "ERROR "))
    ]
    first = failed[0] if failed else _last_line(done.stdout + done.stderr)
    where, _, said = first.partition(" - ")
    row.caught, row.where, row.said = kind, where, said
    return True


def _last_line(text: str) -> str:
    lines = [line for line in text.strip().splitlines() if line.strip()]
    return lines[-1][:300] if lines else "without a word"


def scenarios(tree: Path) -> list[str]:
    """The names of the scenario tests."""
    return sorted(str(each.relative_to(tree)) for each in (tree / SCENARIOS).glob("test_sched*.py"))


def tried(bug: Bug | None, seeds: int, *, simulator_only: bool = False) -> BugResult:
    """Run all checks for one bug; None is the control."""
    row = BugResult("control", "") if bug is None else BugResult(bug.name, bug.breaks)
    with tempfile.TemporaryDirectory(prefix="bugbank-") as scratch:
        tree = Path(scratch)
        copy_tree(tree)
        if bug is not None:
            row.wrong = _patched(bug, tree)
        if not row.wrong:
            began = time.monotonic()
            restores, workers = (0, 1) if bug is None else (bug.restores, bug.workers)
            caught = simulate(tree, row, seeds, restores, workers, undos=bool(bug and bug.undos))
            _ = caught or simulator_only or _tests(tree, row, bug)
            row.seconds = time.monotonic() - began
    return row


def _tests(tree: Path, row: BugResult, bug: Bug | None) -> bool:
    """Run the bug's tests, or all. The control runs the tests and settings of all bugs."""
    if bug is None and (
        simulate(tree, row, row.seeds, restores=1)
        or simulate(tree, row, row.seeds, workers=2)
        or simulate(tree, row, row.seeds, undos=True)
    ):
        return True
    named = bug.tests if bug is not None else sorted({t for each in bugs() for t in each.tests})
    scenes = [each for each in named if each.startswith(SCENARIOS)]
    units = [each for each in named if not each.startswith(SCENARIOS)]
    if not named:
        scenes, units = scenarios(tree), list(UNITS)
    return bool(
        (scenes and ask_tests(tree, row, "scenario test", scenes))
        or (units and ask_tests(tree, row, "unit test", units))
    )


def _patched(bug: Bug, tree: Path) -> str:
    where = tree
    if bug.crate:
        where = tree / "raft"
        shutil.copytree(raft_source(), where)
    wrong = apply(bug, where)
    if not wrong and bug.compiled:
        wrong = _build(tree)
    return wrong


def table(rows: Sequence[BugResult], known: dict[str, Bug], seeds: int) -> str:
    """The result as Markdown."""
    lines = [
        "# Bug bank",
        "",
        "The bug bank shows that the [tests](testing.md) find real bugs. Each patch in",
        "`tools/bugs/` puts one bug into the code, and breaks one [rule](../spec/rules.md). Its",
        "header names the bug, the rule, and the system, paper or weakness that it comes from.",
        "",
        f"For each patch, the simulator runs first (seeds 1 to {seeds}), then the scenario tests,",
        "then the unit tests. The table names the first check that failed.",
        '`make bug-bank ARGS="--write"` runs all patches and writes this page.',
        "",
        "One known bug is missing: a leader that counts its own copy of an entry before it is on",
        "disk. It would have no effect here, because a node takes no work from raft-rs while it",
        "writes a batch.",
        "",
        "| caught by | patches |",
        "|---|---|",
    ]
    names: dict[str, list[str]] = {}
    for row in rows:
        bug = known.get(row.name)
        caught = row.caught or row.wrong or ("nothing, as expected" if bug is None else "NOTHING")
        test_file, is_test, _ = row.where.partition("::")
        check = f"`{test_file}`" if is_test else caught
        names.setdefault(check, []).append(row.name)
    lines += [f"| {check} | {', '.join(each)} |" for check, each in names.items()]
    return "\n".join(lines) + "\n"


def good(row: BugResult) -> bool:
    """Whether the bug was caught, or nothing failed for the control."""
    return bool(row.caught) is (row.name != "control") and not row.wrong


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the bug bank; returns 1 if a bug was not caught or the control failed."""
    parser = argparse.ArgumentParser(prog="bugbank", description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", help="beginnings of patch names; default: all")
    parser.add_argument("--jobs", type=int, default=1, help="bugs at a time")
    parser.add_argument("--seeds", type=int, default=SEEDS, help="simulator seeds per bug")
    parser.add_argument(
        "--no-control", action="store_true", help="leave the control row out, as with names"
    )
    parser.add_argument("--write", action="store_true", help=f"write {TABLE.name}")
    parser.add_argument("--simulator-only", action="store_true", help="ask no tests")
    parser.add_argument(
        "--part", type=int, nargs=2, default=(1, 1), metavar=("K", "N"), help="run part K of N"
    )
    options = parser.parse_args(arguments)
    part, parts = options.part
    if not 1 <= part <= parts:
        parser.error("--part K N needs a K from 1 to N")
    if options.write and parts > 1:
        parser.error("--write needs all rows: leave out --part")
    try:
        chosen = bugs(options.names)
    except BugError as error:
        parser.error(str(error))
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    todo: list[Bug | None] = [*([] if options.no_control or options.names else [None]), *chosen]
    todo = todo[part - 1 :: parts]
    sys.stderr.write(f"{len(todo)} rows, {options.jobs} at a time; one may take five minutes\n")
    rows: list[BugResult] = []
    pool = ThreadPoolExecutor(options.jobs)
    try:
        running = [
            pool.submit(tried, bug, options.seeds, simulator_only=options.simulator_only)
            for bug in todo
        ]
        for future in as_completed(running):
            row = future.result()
            rows.append(row)
            mark = "ok " if good(row) else "BAD"
            words = row.wrong or f"{row.caught or 'nothing'} {row.where} ({row.seconds:.0f} s)"
            sys.stdout.write(f"{mark} {row.name:<40} {words}\n      {row.said[:200]}\n")
            sys.stdout.flush()
    finally:
        pool.shutdown(cancel_futures=True)  # after Ctrl-C or SIGTERM, start no further row
    rows.sort(key=lambda row: (bool(row.breaks), row.name))
    if options.write:
        TABLE.write_text(table(rows, {bug.name: bug for bug in chosen}, options.seeds), "utf-8")
    bad = [row.name for row in rows if not good(row)]
    sys.stdout.write(f"{len(rows)} rows, {len(bad)} bad: {' '.join(bad)}\n")
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
