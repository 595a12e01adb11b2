"""Print the stack's storage options, one on each line, or name a bad line."""
# ruff: noqa: INP001 - a script of the image, in no package

import re
import sys
from pathlib import Path

import typer

from quorumvault.storage.errors import StorageError
from quorumvault_cli.backup.saved_settings import option_values, storage_options
from quorumvault_cli.exits import EXIT_CODES, failing, run_program
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import place, read_text

WHAT = "the options file"
QUOTE_OR_COMMENT = re.compile(r'("(?:\\.|[^"\\])*")|(?:^|\s)#.*')


@failing(EXIT_CODES)
def main() -> None:
    """Read the file that the first argument names."""
    path = Path(sys.argv[1])
    for number, line in enumerate(read_text(path, WHAT).split("\n"), start=1):
        if option := QUOTE_OR_COMMENT.sub(r"\1", line).strip():
            try:
                option_values(storage_options([option]))
            except (typer.BadParameter, StorageError) as error:
                raise InputError(f"{place(path, WHAT)}, line {number}: {error}") from error
            typer.echo(option)


if __name__ == "__main__":
    run_program(main)
