"""The runbooks, with the commands and the sample output of their section Diagnosis."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass

from tests.support import ROOT


@dataclass(frozen=True)
class Runbook:
    text: str

    @property
    def _diagnosis(self) -> str:
        return self.text.partition("## Diagnosis")[2].partition("\n## ")[0]

    @property
    def commands(self) -> list[tuple[str, ...]]:
        fenced = "".join(re.findall(r"(?s)```sh\n(.*?)```", self._diagnosis))
        return [tuple(shlex.split(line, comments=True)) for line in fenced.splitlines()]

    def sample(self, kind: str) -> list[str]:
        """The lines of the output under "Good" or "Bad"."""
        (fenced,) = re.findall(rf"(?ms)^{kind}\b.*?```text\n(.*?)```", self._diagnosis)
        return fenced.splitlines()

    def lines_missing_from(self, output: str, kind: str) -> list[str]:
        """The lines of a sample that `output` lacks.

        An ellipsis stands for any text. A metric's value other than 0, a count of days and any
        long number stand for any positive number.
        """
        missing = []
        for line in self.sample(kind):
            pattern = r"\s+".join(map(re.escape, line.split())).replace("…", ".*")
            pattern = re.sub(r"\d{3,}|(?<=\+)[1-9]\d*$", lambda _: r"[1-9]\d*", pattern)
            if not re.search(rf"(?m)^\s*{pattern}", output):
                missing.append(line)
        return missing


ALL = {path.stem: Runbook(path.read_text()) for path in sorted(ROOT.glob("docs/runbooks/*.md"))}
PAGING = {name: each for name, each in ALL.items() if "Severity: page." in each.text}
