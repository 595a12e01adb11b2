"""Which backup a command means: `--at`, `--backup` and `--device`."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

import typer

_NUMBER: Final = re.compile(r"[1-9][0-9]{0,18}")
_DATE: Final = re.compile(
    r"\d{4}-\d\d-\d\d(?P<time>[T ]\d\d:\d\d(?P<seconds>:\d\d)?(Z|[+-]\d\d:\d\d)?)?", re.ASCII
)


@dataclass(frozen=True)
class Selection:
    """The arguments of `Backup.restore`, `verify` and `files`."""

    generation: int | None
    at: datetime | None
    device: str | None


def select(number: int | None, at: str | None, device: str | None) -> Selection:
    """The selection of these options."""
    if at is None:
        return Selection(generation=number, at=None, device=device)
    if number is not None:
        raise typer.BadParameter("--at and --backup exclude each other")
    if _NUMBER.fullmatch(at):
        return Selection(generation=int(at), at=None, device=device)
    return Selection(generation=None, at=_end_of(at), device=device)


def _end_of(text: str) -> datetime:
    """The last second of that day or minute, so that a time from `list` selects its backup."""
    problem = typer.BadParameter(
        f"--at {text[:40]!r}: give a number from `quorumvault backup list`, or a date such as"
        " 2026-12-24 or '2026-12-24 18:30'"
    )
    match = _DATE.fullmatch(text)
    if match is None:
        raise problem
    rest_s = 0 if match["seconds"] else 59 if match["time"] else 86_399
    try:
        return (datetime.fromisoformat(text) + timedelta(seconds=rest_s)).astimezone()
    except (ValueError, OverflowError) as error:
        raise problem from error
