"""What the commands share: choosing parts by name, and running them on the working tree."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from pathlib import Path

from tools import ROOT
from tools.runs.parts import Part
from tools.runs.results import not_passed, table
from tools.runs.runner import Runner, say

INTERRUPTED = 130


class PartsParser(argparse.ArgumentParser):
    def __init__(self, command: str, parts: Sequence[Part]) -> None:
        width = max(len(part.name) for part in parts)
        super().__init__(
            usage=f'{command} [ARGS="PART ..."]',
            epilog="\n".join(["parts:", *(f"  {x.name:{width}}  {x.summary}" for x in parts)]),
            formatter_class=argparse.RawDescriptionHelpFormatter,
        )
        self.add_argument("part", nargs="*", help="run only these parts")
        self._parts = parts

    def parse(self) -> tuple[argparse.Namespace, list[Part]]:
        """Return the options, and the parts that the command line names."""
        options, names = self.parse_args(), [part.name for part in self._parts]
        if unknown := [name for name in options.part if name not in names]:
            self.error(f"there is no part {unknown[0]}; the parts are {', '.join(names)}")
        return options, [part for part in self._parts if part.name in options.part]


def run_here(parts: Sequence[Part], logs: Path, at_once: int) -> int:
    """Run parts on the files of this checkout, and record nothing."""
    runner, names = Runner(ROOT, logs), [part.name for part in parts]
    runner.run(parts, at_once)
    say(f"\n{table(names, runner.results)}")
    return INTERRUPTED if runner.was_interrupted else int(bool(not_passed(names, runner.results)))
