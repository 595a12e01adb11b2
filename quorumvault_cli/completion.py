"""``quorumvault completion``: shell completion of commands, options and node ids.

The shell starts this program for every Tab, so it must not import anything slow.
"""

from __future__ import annotations

import os
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from quorumvault_engines.inputs.files import read_json

PROGRAM: Final = "quorumvault"
VARIABLE: Final = "_QUORUMVAULT_COMPLETE"
"""Set by the completion script when it asks for completions."""


class Shell(StrEnum):
    """Supported shells."""

    BASH = "bash"
    ZSH = "zsh"
    FISH = "fish"


def completion(
    ctx: typer.Context, shell: Annotated[Shell, typer.Argument(description="The shell.")]
) -> None:
    """Print a shell's completion script; to try it: eval "$(quorumvault completion bash)"."""
    from typer.completion import show_callback

    show_callback(ctx, ctx.command.params[0], shell.value)


def enable() -> None:
    """Let typer answer when the completion script started this program."""
    if VARIABLE in os.environ:
        # Typer learns the shells when it builds an app with its own options for completion.
        typer.main.get_command(typer.Typer(callback=lambda: None))


def node_ids(ctx: typer.Context, incomplete: str) -> list[str]:
    """The node ids in the connection file; none when it cannot be read."""
    path = ctx.params.get("connection") or os.environ.get("QUORUMVAULT_CONNECTION")
    if not path:
        return []
    try:
        connection = read_json(Path(path), "--connection")
        ids = [str(int(endpoint["node"])) for endpoint in connection["endpoints"]]
    except (ValueError, KeyError, TypeError, OverflowError):
        return []
    return [each for each in ids if each.startswith(incomplete)]
