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
from quorumvault_cli.options import (
    PasswordFile,
    RecordOptions,
    TextFormat,
    TextOutput,
    VaultOptions,
    Yes,
    with_options,
)

app = typer.Typer(no_args_is_help=True)

LastGuess = Annotated[
    bool, typer.Option("--yes", description="Use the account's last guess without asking.")
]

AllowWeak = Annotated[
    bool, typer.Option("--allow-weak-password", description="Accept a weak new password.")
]


@app.command()
@with_options
def register(
    options: RecordOptions,
    password_file: PasswordFile = None,
    key_file: Annotated[
        Path | None,
        typer.Option(
            description="A file with the key, in base64url or as hex:DIGITS.",
            show_default="a random key",
        ),
    ] = None,
    resume: Annotated[
        bool, typer.Option("--resume", description="Complete an interrupted registration.")
    ] = False,
    abandon: Annotated[
        bool, typer.Option("--abandon", description="Discard an interrupted registration first.")
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", description="Destroy the account's existing key.")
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
        str | None, typer.Option(description="Read the new password from a file; - is stdin.")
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
def delete(
    options: RecordOptions,
    yes: Yes = False,
    final: Annotated[
        bool,
        typer.Option(
            "--final", description="Erase the key at once, even if it is deleted already."
        ),
    ] = False,
) -> None:
    """Delete the account's key, and say whether there was one.

    The tenant can undo the deletion for a week, unless it is final. The exit code is 0 even if
    there was no key. In JSON, `had_key` says whether there was one.
    """
    if not yes and not sys.stdin.isatty():
        raise typer.BadParameter("without a terminal, deleting needs --yes")

    with collector.importing():
        from quorumvault_cli.record import work

    work.delete(options, yes=yes, final=final)


@app.command()
@with_options
def undo(
    options: VaultOptions,
    accounts: Annotated[
        str | None,
        typer.Option(metavar="FILE", description="A file with one account per line; - is stdin."),
    ] = None,
    since: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            description="Leave keys hidden that were deleted before this time, which needs a zone.",
        ),
    ] = None,
    output: TextOutput = TextFormat.TEXT,
) -> None:
    """Bring deleted keys back. Only the tenant's backend may do this.

    It prints one line for each account, and you can repeat it. The command of --token-command finds
    the account in $QUORUMVAULT_ACCOUNT. The exit code is 9 if only some accounts could be asked,
    else 7 if a key is gone, and else 8 if an account has a newer key.
    """
    if accounts is not None and since is None:
        raise typer.BadParameter(
            "--accounts needs --since with the time at which the accident began, so that keys stay"
            " hidden that their owners deleted earlier"
        )

    with collector.importing():
        from quorumvault_cli.record import undoing

    undoing.undo(options, accounts, since, output)
