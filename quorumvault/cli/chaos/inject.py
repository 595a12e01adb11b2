"""``quorumvault chaos inject``: one fault for the nodes of a running demo."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import typer

from quorumvault.cli.exits import Exit, Failure

EXIT_CODES: Final = {"refused": Exit.USAGE, "denied": Exit.DENIED, "unreachable": Exit.CONNECTION}


def inject(
    fault: Annotated[
        list[str],
        typer.Argument(help="A fault, its nodes and its fields, such as: disk-slow 1 2 ms=800"),
    ],
    *,
    connection: Annotated[
        Path, typer.Option(envvar="QUORUMVAULT_CONNECTION", help="The demo's connection file.")
    ],
) -> None:
    """Inject a fault into a running demo, and return when it is in force.

    The most common faults are kill, start, pause, resume and partition; docs/reference/faults.md
    lists all. `heal` ends all faults, and returns when the vault is healthy. The command works on
    no other vault, and only for the user who started the demo. Write a fault's fields without
    dashes, as in ms=800.
    """
    from quorumvault._demo_control import DemoError, ask

    try:
        typer.echo(ask(connection, "inject", fault))
    except DemoError as error:
        raise Failure(str(error), EXIT_CODES.get(error.outcome, Exit.UNEXPECTED)) from error
