"""The command line ``quorumvault``.

Results go to stdout, messages to stderr. To start quickly, it imports a command's module only when
the command is used, and slow packages only in the functions that need them. `program` has the list
of commands.
"""

from __future__ import annotations

import sys

from quorumvault_cli import node_run
from quorumvault_cli.exits import run_program


def main() -> None:
    """Run one command of `quorumvault`."""
    if config := node_run.config_in(sys.argv[1:]):
        run_program(lambda: node_run.run(config))
    else:
        from quorumvault_cli import program

        run_program(program.run)
