"""The progress bars of `quorumvault backup`; imported only on a terminal."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rich.progress import (
    BarColumn,
    Progress,
    ProgressColumn,
    SpinnerColumn,
    Task,
    TaskProgressColumn,
    TextColumn,
    TimeRemainingColumn,
)
from rich.text import Text

from quorumvault_engines.text import size

if TYPE_CHECKING:
    from rich.console import Console

NARROW: Final = 70
"""On a terminal with fewer columns, size and speed are left out."""


def drawn(console: Console) -> Progress:
    """Return progress bars that disappear from the terminal when the work ends."""
    return Progress(*_columns(console.width), console=console, transient=True)


def _columns(width: int) -> list[ProgressColumn]:
    first: list[ProgressColumn] = [SpinnerColumn("line"), TextColumn("{task.description}")]
    bar: list[ProgressColumn] = [BarColumn(bar_width=None), TaskProgressColumn()]
    if width < NARROW:
        return [*first, *bar, TimeRemainingColumn(compact=True)]
    return [*first, *bar, _Figures(), TimeRemainingColumn()]


class _Figures(ProgressColumn):
    """A progress bar's column with the processed size, the total size and the speed.

    It is empty if the total is unknown.
    """

    def render(self, task: Task) -> Text:
        if not task.total:
            return Text("")
        pace = task.finished_speed or task.speed
        shown = f"{size(task.completed)} of {size(task.total)}"
        return Text(shown if pace is None else f"{shown}, {size(pace)}/s")
