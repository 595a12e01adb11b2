"""`quorumvault record`: the client SDK for the command line.

It prints keys on stdout and messages on stderr. A password is typed hidden, or read from a file or
stdin; it is never an argument, because other users of the machine can read those (I11).
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from quorumvault_cli import collector
from quorumvault_cli.options import PasswordFile, RecordOptions, Yes, with_options

app = typer.Typer(no_args_is_help=True)

LastGuess = Annotated[
    bool, typer.Option("--yes", help="Use the account's last guess without asking.")
]

AllowWeak = Annotated[
    bool,
    typer.Option("--allow-weak-password", help="Accept a very short or common new password."),
]


@app.command()
@with_options
def register(
    options: RecordOptions,
    password_file: PasswordFile = None,
    key_file: Annotated[
        Path | None,
        typer.Option(
            help="A file with the key, in base64url or as hex:DIGITS.", show_default="a random key"
        ),
    ] = None,
    resume: Annotated[
        bool, typer.Option("--resume", help="Complete an interrupted registration.")
    ] = False,
    abandon: Annotated[
        bool, typer.Option("--abandon", help="Discard an interrupted registration first.")
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", help="Destroy the account's existing key.")
    ] = False,
    allow_weak: AllowWeak = False,
) -> None:
    """Store a backup key under a password, and print the key."""
    if resume and abandon:
        raise typer.BadParameter("--resume and --abandon exclude each other; give only one")

    with collector.importing():
        from quorumvault_cli.record import work

    work.register(
        options,
        password_file=password_file,
        key_file=key_file,
        resume=resume,
        abandon=abandon,
        replace=replace,
        allow_weak=allow_weak,
    )


@app.command()
@with_options
def recover(
    options: RecordOptions, password_file: PasswordFile = None, yes: LastGuess = False
) -> None:
    """Recover the backup key with the password. A wrong password costs a guess."""
    with collector.importing():
        from quorumvault_cli.record import work

    work.recover(options, password_file, yes=yes)


@app.command("change-password")
@with_options
def change_password(
    options: RecordOptions,
    password_file: PasswordFile = None,
    new_password_file: Annotated[
        str | None, typer.Option(help="Read the new password from a file; - is stdin.")
    ] = None,
    yes: LastGuess = False,
    allow_weak: AllowWeak = False,
) -> None:
    """Change the password of the backup key. A wrong current password costs a guess."""
    if {password_file, new_password_file} == {"-"}:
        raise typer.BadParameter("only one of the two passwords can come from stdin")

    with collector.importing():
        from quorumvault_cli.record import work

    work.change_password(options, password_file, new_password_file, yes=yes, allow_weak=allow_weak)


@app.command()
@with_options
def status(options: RecordOptions) -> None:
    """Show what the vault stores for the account. This costs no guess."""
    with collector.importing():
        from quorumvault_cli.record import work

    work.status(options)


@app.command()
@with_options
def delete(options: RecordOptions, yes: Yes = False) -> None:
    """Delete the account's key permanently, and say whether there was one.

    The exit code is 0 in both cases. In JSON, the answer is `had_key`.
    """
    if not yes and not sys.stdin.isatty():
        raise typer.BadParameter("without a terminal, deleting needs --yes")

    with collector.importing():
        from quorumvault_cli.record import work

    work.delete(options, yes=yes)
