"""The options that the commands of `quorumvault backup` have in common."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from quorumvault_cli.options import (
    StorageOption,
    TextFormat,
    TextOutput,
    TokenCommandOption,
    VaultOptions,
)
from quorumvault_engines.inputs.times import parse_time

_NUMBER: Final = re.compile(r"[1-9][0-9]{0,18}")


class Lock(StrEnum):
    """What protects the backup key."""

    PASSWORD = "password"  # noqa: S105 - the name of a method
    KEY = "key"


@dataclass(frozen=True, kw_only=True)
class BackupOptions:
    """The profile, and the storage with its backups."""

    storage: Annotated[
        str | None,
        typer.Option(
            description="Where the backups are stored: a folder, or a URL such as "
            "s3://bucket/path.",
            show_default="the saved value, or $QUORUMVAULT_STORAGE",
        ),
    ] = None
    storage_option: StorageOption = None
    profile: Annotated[
        str,
        typer.Option(description="Which set of saved settings to use."),
    ] = "default"
    output: TextOutput = TextFormat.TEXT


@dataclass(frozen=True, kw_only=True)
class BackupVaultOptions(VaultOptions, BackupOptions):
    """The options of `BackupOptions`, and those of the vault."""


@dataclass(frozen=True, kw_only=True)
class BackupCreateOptions(BackupOptions):
    """The options of `BackupOptions`, and a token command that replaces the saved token source."""

    token_command: TokenCommandOption = None


@dataclass(frozen=True)
class Recovery:
    """The options for recovering the key. If a needed one is None, the command asks the user."""

    lock: Lock | None
    password_file: str | None
    digits_file: str | None
    yes: bool
    link_keys: bool = False


@dataclass(frozen=True)
class Selection:
    """Which backup a command means, as the arguments of `Backup.restore`, `verify` and `files`."""

    generation: int | None
    at: datetime | None
    device: str | None


def select(number: int | None, at: str | None, device: str | None) -> Selection:
    """The selection that `--backup`, `--at` and `--device` make."""
    if at is None:
        return Selection(generation=number, at=None, device=device)
    if number is not None:
        raise typer.BadParameter("--at and --backup exclude each other; give only one")
    if _NUMBER.fullmatch(at):
        return Selection(generation=int(at), at=None, device=device)
    return Selection(generation=None, at=_end_of(at), device=device)


def refuse_unused(why: str, **given: object) -> None:
    """Refuse the options that were given, because the command would not use them."""
    for name, value in given.items():
        if value:
            option = name if name.isupper() else f"--{name.replace('_', '-')}"
            raise typer.BadParameter(f"{option} would have no effect, because {why}; leave it out")


def _end_of(text: str) -> datetime:
    """Parse `--at`, and return the last second of the day or minute that it names.

    So a time that is copied from `backup list` selects the backup that is shown with it.
    """
    try:
        start, length = parse_time(text)
        return (start + (length - timedelta(seconds=1))).astimezone()
    except (ValueError, OverflowError) as error:
        raise typer.BadParameter(
            f"--at {text[:40]!r}: give a number from `quorumvault backup list`, or a date such as"
            " 2026-12-24 or '2026-12-24 18:30'"
        ) from error


PasswordFlag = Annotated[
    bool,
    typer.Option("--password", description="Store the key in the vault, protected by a password."),
]
KeyFlag = Annotated[
    bool,
    typer.Option("--key", description="Show the key as 64 digits to write down; use no vault."),
]
NewDigitsFile = Annotated[
    Path | None,
    typer.Option(
        "--digits-file",
        description="Write the 64 digits to this new file, instead of showing them.",
    ),
]
DigitsFile = Annotated[
    str | None,
    typer.Option("--digits-file", description="Read the 64 digits from a file; - is stdin."),
]
Replace = Annotated[
    bool,
    typer.Option("--replace", description="Destroy the account's existing key in the vault."),
]
Paths = Annotated[
    list[Path] | None,
    typer.Argument(
        description="Files and folders.", readable=False, show_default="the saved paths"
    ),
]
Number = Annotated[
    int | None,
    typer.Option(
        "--backup", ge=1, description="Use the backup with this number.", show_default="newest"
    ),
]
Exclude = Annotated[
    list[str] | None,
    typer.Option(
        "--exclude", metavar="GLOB", description="Exclude matching files, such as '*.tmp'."
    ),
]
ExcludeFile = Annotated[
    list[Path] | None,
    typer.Option(
        "--exclude-file",
        description="Read one --exclude pattern per line, at every run. # begins a comment line.",
    ),
]
SkipUnreadable = Annotated[
    bool,
    typer.Option(
        "--skip-unreadable",
        description="Skip and report unreadable files that are in no earlier backup.",
    ),
]
At = Annotated[
    str | None,
    typer.Option(
        metavar="DATE|NUMBER",
        description="Use the last backup up to this date or time, or the backup with this number.",
        show_default="newest",
    ),
]
Device = Annotated[
    str | None,
    typer.Option(metavar="NAME", description="Use the backups of the device with this name."),
]
AlsoDigits = Annotated[
    bool,
    typer.Option("--also-digits", description="Also show the key as 64 digits, as a fallback."),
]
HasPassword = Annotated[
    bool, typer.Option("--password", description="Recover the key by its password.")
]
HasDigits = Annotated[
    bool, typer.Option("--key", description="Recover the key from its 64 digits.")
]
YesGuess = Annotated[
    bool, typer.Option("--yes", description="Do not ask for confirmation when few guesses remain.")
]
