"""The files in which the `chaos` commands save their results."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.exits import Exit, Failure

if TYPE_CHECKING:
    from collections.abc import Callable

STDOUT: Final = Path("-")

HtmlFile = Annotated[
    Path | None,
    typer.Option(
        description="Also write the report, with a timeline, to this HTML file. "
        "With -, the HTML goes to stdout and the usual output to stderr.",
        allow_dash=True,
    ),
]


def check_writable(path: Path | None) -> None:
    """Check, before a long run, that the result can be written at its end."""
    if path is None or path == STDOUT:
        return
    if not path.absolute().parent.is_dir():
        raise Failure(f"{path}: its folder does not exist; create it first", Exit.USAGE)
    if path.is_dir():
        raise Failure(f"{path} is a folder; name a file", Exit.USAGE)
    if not os.access(path if path.exists() else path.absolute().parent, os.W_OK):
        raise Failure(f"{path} cannot be written by this user; name another file", Exit.USAGE)


def write_file(path: Path, write: Callable[[Path], object], unwritten: list[str]) -> None:
    """Write a file, and append any error to `unwritten` instead of raising it.

    After a long run, a failed write must not keep the result from being shown.
    """
    try:
        write(path)
    except OSError as error:
        unwritten.append(f"{path} could not be written ({error.strerror})")


def write_html(path: Path, html: str, unwritten: list[str]) -> None:
    """Write the page of --html."""
    if path == STDOUT:
        typer.echo(html.encode(), nl=False)
    else:
        write_file(path, lambda file: file.write_text(html, "utf-8"), unwritten)
