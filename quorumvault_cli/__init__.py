"""The command line ``quorumvault``.

Results go to stdout, messages to stderr. To start quickly, it imports a command's module only when
the command is used, and slow packages only in the functions that need them. `program` has the list
of commands.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from quorumvault_cli import node_run
from quorumvault_cli.exits import run_program

if TYPE_CHECKING:
    from quorumvault_cli.program import COMMANDS, GROUPS, PANELS, app, command

__all__ = ["COMMANDS", "GROUPS", "PANELS", "app", "command", "main", "run_program"]


def main() -> None:
    """Run one command of `quorumvault`."""
    if config := node_run.config_in(sys.argv[1:]):
        run_program(lambda: node_run.run(config))
    else:
        from quorumvault_cli import program

        run_program(program.run)


if not TYPE_CHECKING:  # A type checker that saw this function would accept any name.

    def __getattr__(name: str) -> object:
        """Import the parser at its first use (PEP 562), because a node does without it."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from quorumvault_cli import program

        return getattr(program, name)
