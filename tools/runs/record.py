"""The record of a commit's latest run of the gate. As a command, it prints the verdict on HEAD."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

from tools import ROOT
from tools.runs.requirements import output
from tools.runs.results import Result, not_passed, table


def folder_of(commit: str) -> Path:
    """The folder with the record and the logs of a commit."""
    return ROOT / "dist/gate" / commit[:12]


@dataclass
class Record:
    commit: str
    parts: list[str]
    results: dict[str, Result] = field(default_factory=dict)
    seconds: float = 0
    is_finished: bool = False

    @classmethod
    def load(cls, commit: str) -> Record | None:
        """Return None if the commit has no readable record."""
        try:
            fields = json.loads((folder_of(commit) / "record.json").read_bytes())
            results = {name: Result(**each) for name, each in fields.pop("results").items()}
            record = cls(results=results, **fields)
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return None
        return record if record.commit == commit else None

    def save(self) -> None:
        path = folder_of(self.commit) / "record.new"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(asdict(self), indent=1))
        path.replace(path.with_suffix(".json"))

    @property
    def has_passed(self) -> bool:
        return self.is_finished and not not_passed(self.parts, self.results)

    def report(self) -> str:
        """The table, and the verdict as the last line."""
        if self.has_passed:
            verdict = f"has passed the gate in {self.seconds / 60:.0f} minutes."
        elif failed := not_passed(self.results, self.results):
            verdict = f"has NOT passed the gate, because of: {', '.join(failed)}."
        else:
            verdict = "has NOT passed the gate: the run is unfinished, and 'make gate' resumes it."
        return f"{table(self.parts, self.results)}\n\nCommit {self.commit} {verdict}"


if __name__ == "__main__":
    head = output("git", "rev-parse", "HEAD") or "unknown"
    found = Record.load(head)
    untested = f"Commit {head} has NOT passed the gate in this clone: 'make gate' has not run."
    print(found.report() if found else untested)  # noqa: T201
