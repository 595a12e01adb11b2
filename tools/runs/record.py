"""The results of the gate's parts for one product. As a command, it prints the verdict on HEAD.

The file has one line for each run of a part. The verdict does not depend on the order of the lines,
so Git can merge the records of several machines.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, astuple, dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from tools import ROOT
from tools.runs.fingerprints import Fingerprints, digest
from tools.runs.parts import GATE, Part
from tools.runs.requirements import output
from tools.runs.results import FAILED, FLAKY, NOT_RUN, PASSED, Result, not_passed, table

RECORD = ROOT / "tools/runs/gate-record.jsonl"
LOGS = ROOT / "dist/gate"
"""The gate also accepts the records below this folder, such as the one of `make test-all`."""


def unchanged_commit(*, allows_new_code: bool = False) -> str | None:
    """Return HEAD, or None if a file except the record has changed, or tests may use a new file.

    At the top level, only a new Python file counts, because people leave their logs there.
    """
    status, except_record = ("git", "status", "--porcelain"), f":!{RECORD.relative_to(ROOT)}"
    changes = output(*status, "--untracked-files=no", except_record)
    if changes == "" and not allows_new_code:
        changes = output(*status, "--untracked-files=all", "*.py", "*/*", except_record)
    return output("git", "rev-parse", "HEAD") if changes == "" else None


@dataclass(frozen=True, order=True)
class Run:
    """One run of a part. If two lines describe the same run, the later one compares as greater."""

    part: str
    began: str
    """The start time of the command that ran this part."""
    cause: str
    seconds: int
    outcome: str
    tests: str
    commit: str
    product: str
    own_files: str

    def line(self) -> str:
        """The checksum reveals a damaged or edited line. It is not a signature."""
        return json.dumps(asdict(self) | {"checksum": digest(astuple(self))})


def _parse(line: bytes) -> Run | None:
    try:
        fields = json.loads(line)
        checksum, run = fields.pop("checksum"), Run(**fields)
    except (ValueError, KeyError, TypeError, AttributeError):
        return None
    return run if checksum == digest(astuple(run)) else None


def _read(path: Path) -> tuple[list[Run], bool]:
    """Return the runs that count, and whether the file is damaged.

    A damaged line may have been a failure of any part, so no pass of such a file counts.
    """
    lines = path.read_bytes().splitlines() if path.exists() else []
    runs = [_parse(line) for line in lines if line.strip()]
    is_damaged = None in runs
    return [run for run in runs if run and not (is_damaged and run.outcome == PASSED)], is_damaged


class Record:
    """The runs that tested the product of a commit."""

    def __init__(self, commit: str, parts: Sequence[Part], path: Path = RECORD) -> None:
        hashes = Fingerprints(commit)
        self.commit, self.product, self._path = commit, hashes.product, path
        self.began = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%fZ")
        self.warnings: list[str] = []
        self._own_files = {part.name: hashes.of_part(part) for part in parts}
        self._runs: list[Run] = []
        for file in sorted({path, *LOGS.rglob("*.jsonl")}):
            name, (runs, is_damaged) = file.relative_to(ROOT), _read(file)
            if is_damaged:
                self.warnings.append(f"{name} is damaged, and counts as no pass.")
            elif any(run.product != self.product for run in runs):
                self.warnings.append(f"{name} has runs of another product, which count as no pass.")
            self._merge(runs)

    def _merge(self, runs: list[Run]) -> None:
        ours = sorted(run for run in self._runs + runs if run.product == self.product)
        self._runs = list({(run.part, run.began): run for run in ours}.values())

    def save(self) -> None:
        """Write the record, and keep the runs that Git has merged into the file meanwhile."""
        saved, is_damaged = _read(self._path)
        self._merge(saved)
        if self._runs in ([], saved):
            return  # The record of another product stays until this one has a result.
        LOGS.mkdir(parents=True, exist_ok=True)
        if is_damaged:
            (LOGS / f"damaged-{self.began}.txt").write_bytes(self._path.read_bytes())
        new = self._path.with_suffix(".new")
        new.write_text("".join(f"{run.line()}\n" for run in self._runs))
        new.replace(self._path)

    def add(self, part: str, result: Result) -> None:
        """Save a result. It replaces one that this command reported while the part was running."""
        run = Run(
            part=part,
            began=self.began,
            cause="",
            seconds=round(result.seconds),
            outcome=result.outcome,
            tests=result.tests,
            commit=self.commit[:12],
            product=self.product,
            own_files=self._own_files[part],
        )
        self._merge([run])
        self.save()

    def _current(self, part: str) -> list[Run]:
        return [x for x in self._runs if (x.part, x.own_files) == (part, self._own_files.get(part))]

    def unexplained_failures(self, part: str) -> list[Run]:
        return [run for run in self._current(part) if run.outcome == FAILED and not run.cause]

    def explain(self, part: str, cause: str) -> None:
        self._merge([replace(run, cause=cause) for run in self.unexplained_failures(part)])
        self.save()

    def result(self, part: str) -> Result:
        runs = self._current(part)
        if not runs:
            has_run = any(run.part == part for run in self._runs)
            return Result(NOT_RUN, tests="its tests or blocks have changed" if has_run else "")
        run = ([each for each in runs if each.outcome == PASSED] or runs)[-1]
        is_flaky = run.outcome == PASSED and self.unexplained_failures(part)
        return Result(FLAKY if is_flaky else run.outcome, run.seconds, run.tests)

    @property
    def has_passed(self) -> bool:
        return all(self.result(part).outcome == PASSED for part in self._own_files)

    def report(self) -> str:
        """The table, every failure of this product, and the verdict as the last line."""
        results = {part: self.result(part) for part in self._own_files}
        lines = [table(results, results), "", *self.warnings]
        for run in self._runs:
            if run.outcome == FAILED:
                change = "" if run in self._current(run.part) else "Its tests have changed since."
                lines.append(f"{run.part} failed on {run.commit}. {run.cause or change}".strip())
        lines += [
            f"{part} has both failed and passed without a change. Mend it, or write down why: "
            f"make gate ARGS=\"{part} --cause 'TEXT'\""
            for part, result in results.items()
            if result.outcome == FLAKY
        ]
        verdict = "has passed the gate, and can be released"
        if lacking := not_passed(results, results):
            verdict = f"has NOT passed the gate, because of: {', '.join(lacking)}"
        return "\n".join([*lines, f"Commit {self.commit} (product {self.product}) {verdict}."])


if __name__ == "__main__":
    print(Record(output("git", "rev-parse", "HEAD") or "HEAD", GATE).report())  # noqa: T201
