"""Results on stdout, as JSON or tables, and plain messages on stderr."""

from __future__ import annotations

import json
import os
from datetime import datetime
from typing import TYPE_CHECKING

import typer

from quorumvault_cli import pasting
from quorumvault_engines.text import CONTROLS, printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


def print_json(value: object, indent: int | None = None) -> None:
    """Print a value as JSON, by default on one line. It may contain paths and times."""
    typer.echo(json.dumps(value, indent=indent, default=_json_text))


def _json_text(value: datetime | os.PathLike[str]) -> str:
    return value.isoformat() if isinstance(value, datetime) else os.fspath(value)


def print_message(text: str) -> None:
    """Print a line on stderr."""
    typer.echo(pasting.completed(text), err=True)


def print_warning(text: str) -> None:
    """Print a warning as a sentence on stderr."""
    print_message(f"Warning: {one_line(text)}.")


def print_steps(heading: str, steps: Iterable[str]) -> None:
    """Print a numbered list on stderr."""
    print_message(heading)
    for number, step in enumerate(steps, start=1):
        print_message(f"  {number}. {step}")


def table(
    head: Sequence[str], rows: Sequence[Sequence[str | float | None]], gap: int = 2
) -> list[str]:
    """Lines with aligned columns. Numbers are aligned to the right; None is shown as `-`."""
    cells = [["-" if each is None else str(each) for each in row] for row in rows]
    columns = []
    for title, *texts in zip(head, *cells, strict=True):
        width = max(map(len, (title, *texts)))
        numeric = all(text == "-" or text[:1].isdigit() for text in texts)
        columns.append([f"{text:{'>' if numeric else '<'}{width}}" for text in (title, *texts)])
    return [(" " * gap).join(line).rstrip() for line in zip(*columns, strict=True)]


def one_line(text: str) -> str:
    """Text that is safe for a terminal: one line, no control characters."""
    return CONTROLS.sub("?", text.replace("\n", " "))


def strict_line(text: str) -> str:
    """Like `one_line`, but marks invisible characters, so that no account can mimic another."""
    return printable(one_line(text))
