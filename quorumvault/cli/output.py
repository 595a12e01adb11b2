"""Results on stdout: JSON and tables."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import typer

from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Sequence


def print_json(value: object, indent: int | None = None) -> None:
    """Print a value as JSON, by default on one line."""
    typer.echo(json.dumps(value, indent=indent))


def print_message(text: str) -> None:
    """Print a line on stderr."""
    typer.echo(text, err=True)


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
    return printable(text.replace("\n", " "))
