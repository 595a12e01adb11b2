"""``quorumvault cluster succession``: write the file with which clients move to another vault."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Annotated

import typer

from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.options import Format, Output
from quorumvault.cli.output import print_json


def succession(
    file: Annotated[Path, typer.Argument(help="The file to write; it must not exist.")],
    current: Annotated[Path, typer.Option(help="Connection file of the vault that keys move to.")],
    previous: Annotated[Path, typer.Option(help="Connection file of the vault that they leave.")],
    retired: Annotated[
        bool, typer.Option("--retired", help="The previous vault is switched off: never ask it.")
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Write a connection file with which clients move their keys to a new vault.

    Exit code 2 when a connection file cannot be used, 8 when FILE exists.
    """
    from quorumvault import connection
    from quorumvault_engines.durable_file import write_new

    def relative(path: Path) -> str:
        if not path.is_file():
            raise Failure(f"clients read {path} again; give a file, not a pipe", Exit.USAGE)
        return os.path.relpath(path.resolve(), file.resolve().parent)

    with failing({connection.ConnectionFileError: Exit.USAGE}):
        new, old = connection.read(current), connection.read(previous)
    if new.cluster_id == old.cluster_id:
        raise Failure("--current and --previous are the same vault; correct one", Exit.USAGE)
    content = {"current": relative(current)}
    content |= {"retired": str(old.cluster_id)} if retired else {"previous": relative(previous)}
    try:
        write_new(file, f"{json.dumps(content, indent=2)}\n".encode(), 0o644)
    except OSError as error:
        code = Exit.CONFLICT if isinstance(error, FileExistsError) else Exit.USAGE
        raise Failure(
            f"cannot write {file}: {error.strerror}; choose another path", code
        ) from error
    if new.name == old.name and not retired:
        typer.echo(
            f"Warning: both vaults are named {new.name!r}. Make sure that the new one refuses the"
            " tokens of the old one.",
            err=True,
        )
    if output is Format.JSON:
        print_json(content)
    else:
        typer.echo(f"Wrote {file}. Give it to `record` and `backup` as --connection.", err=True)
