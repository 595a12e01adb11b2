"""Questions of `quorumvault backup`: passwords, the 64 digits, and confirmation before a guess.

Passwords are hidden while they are typed. The digits are visible, because they are long and were on
the screen a moment ago. Without a terminal, the answers are read from files. If none is given, the
command ends and names the missing option.
"""

from __future__ import annotations

import codecs
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

import typer

from quorumvault.backup.errors import MistypedDigits, WeakPassword
from quorumvault.backup.key import digits, strength
from quorumvault_cli.backup.errors import Refused
from quorumvault_cli.backup.qr import qr_lines
from quorumvault_cli.console import console
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.output import one_line
from quorumvault_cli.passwords import ask_existing, ask_guess
from quorumvault_cli.terminal import (
    ask_secret,
    can_ask,
    confirm,
    is_typed,
    require_terminal,
    say,
    source_path,
)
from quorumvault_engines.durable_file import sync_directory, write_new
from quorumvault_engines.inputs.files import decode_text, read_bytes, read_password

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

MAX_GROUPS: Final = 4
"""If more than this many groups of digits are wrong, the user must type all 64 digits again."""
FEW_GUESSES: Final = 3
"""When only this many guesses remain, each one needs a confirmation."""
STRENGTH_STYLES: Final = ("red", "red", "yellow", "green", "green")
DIGITS_OPTION: Final = "--digits-file"
CLEAR_SCREEN: Final = "\x1b[H\x1b[2J\x1b[3J"


def require_yes(question: str, *, yes: bool) -> None:
    """End the command unless the user agrees, or has given `--yes`."""
    if yes:
        return
    if not can_ask():
        raise typer.BadParameter("without a terminal, this needs --yes")
    if not confirm(question):
        raise Failure("nothing was changed", Exit.CANCELLED)


def _file_of(source: str | None, what: str, option: str) -> str | None:
    """The file with a secret, or `-` for a pipe; None if the user will type it."""
    if source is None:
        require_terminal(what, f"{option} FILE or -")
    return None if is_typed(source) else source


# ---------------------------------------------------------------- passwords


def new_password(source: str | None, hints: Sequence[str] = ()) -> str | bytes:
    """A strong new password, typed twice or from a file.

    Raises:
        WeakPassword: the password in the file is easy to guess.
        typer.BadParameter, InputError: nobody can be asked, or the file is unusable.

    """
    if (file := _file_of(source, "a new password", "--password-file")) is not None:
        password = _password_of(file)
        strength.require(password, hints)
        return password
    while True:
        password = ask_secret("New password")
        found = strength.rate(password, hints)
        _show_strength(found)
        if not found.enough:
            say("It is too easy to guess. Type another one.", style="yellow")
            continue
        try:
            strength.require(password, hints)  # also refuses short ones
        except WeakPassword as weak:
            say(one_line(f"{weak}."), style="yellow")
            continue
        if ask_secret("Repeat the password") == password:
            return password
        say("The passwords differ. Start again:")


def _show_strength(found: strength.Strength) -> None:
    filled = found.score + 1
    bar = "#" * (4 * filled) + "-" * (4 * (5 - filled))
    say(f"[{bar}] {found.word}", style=STRENGTH_STYLES[found.score])
    say(f"Without the vault's limit on guesses it would withstand {found.crack_time}.")
    for line in found.advice:
        say(f"  - {line}")


def current_password(source: str | None) -> str | bytes:
    """The password for a check on this device, typed or from a file."""
    file = _file_of(source, "the password", "--password-file")
    return ask_existing("Password") if file is None else _password_of(file)


def guess(source: str | None, refused: Collection[str | bytes]) -> str | bytes:
    """Read the password for one guess, from the terminal or from a file.

    `refused` has the passwords that the vault has already refused during this command.
    """
    file = _file_of(source, "the password", "--password-file")
    return ask_guess("Password", refused) if file is None else _password_of(file)


def confirm_guess(remaining: int, *, yes: bool, shown: bool = False) -> None:
    """Say how many guesses remain; when they are few, ask whether to use one.

    Args:
        remaining: the number of guesses.
        yes: `--yes` was given.
        shown: the answer to the last guess has just shown the number.
    """
    guesses = "1 guess remains" if remaining == 1 else f"{remaining} guesses remain"
    if remaining > FEW_GUESSES:
        if not shown:
            say(f"{guesses}.")
        return
    if yes:
        return
    warning = f"{guesses}; at 0 the key is destroyed permanently, and the backup with it"
    if not remaining:
        warning = (
            "no guess remains, but the last one of this device got no answer: the same password"
            " repeats it, until the vault's grace period ends, which is a day by default"
        )
    if not can_ask():
        raise Refused(
            f"{warning}. If you are sure of the password, give --yes; no guess was made",
            Exit.DENIED,
            "few-guesses",
        )
    say(f"{warning[0].upper()}{warning[1:]}.", style="yellow")
    if remaining:
        say("Could it be an older password, another keyboard layout, or Caps Lock?")
    if not confirm("Try a password now?" if remaining else "Repeat that guess now?"):
        raise Failure("no guess was made", Exit.CANCELLED)


def _password_of(source: str) -> str | bytes:
    return read_password(source_path(source), "--password-file", say)


# ---------------------------------------------------------------- the 64 digits


def verify_digits(shown: str, file: Path | None, option: str = DIGITS_OPTION) -> str:
    """Show the digits, and return them once the user has typed them back without a mistake.

    With a file, write them to it (a new file, mode 0600) and read them back. A file from an
    interrupted command may already have them.

    Args:
        shown: 16 groups of 4, in lines.
        file: where to write them.
        option: the option that names the file.
    """
    if file is not None:
        return _write_digits(file, shown, option)
    say("These 64 digits are the key. Write them down, or scan them:")
    for row in ("", *shown.splitlines(), ""):
        say(row)
    for row in qr_lines(shown, console):
        sys.stderr.write(f"{row}\n")
    say("Do not keep them on this device. Type them back, to check your copy.")
    right = digits.read_digits(shown)
    typed = _ask_digits()
    while (wrong := digits.compare(typed, right)) is not None:
        _show_mistakes(shown, wrong)
        typed = _ask_again(typed, wrong)
    if confirm("Correct. Clear the screen?"):
        sys.stderr.write(CLEAR_SCREEN)
    return typed


def _write_digits(file: Path, shown: str, option: str) -> str:
    if not os.path.lexists(file):
        try:
            write_new(file, shown.rstrip("\n").encode("ascii") + b"\n")
            sync_directory(file.parent)
        except OSError as error:
            raise typer.BadParameter(
                f"{option} {file}: {error.strerror}; the key was not changed"
            ) from error
    text = _digits_of(str(file), option)
    if digits.compare(text, digits.read_digits(shown)) is not None:
        raise typer.BadParameter(f"{option} {file} has other contents; give a new name")
    say(f"The 64 digits are in {one_line(str(file))}: move it to another device.")
    return text


def _as_no_digit(error: UnicodeError) -> tuple[str, int]:
    """Replace undecodable bytes in the 64 digits; this is an error handler for a codec.

    Such a byte is never a digit. In legacy code pages, bytes below 0xC0 are mostly separators and
    become spaces. The others are mostly letters, and become "x".
    """
    found = cast("UnicodeDecodeError", error)
    data = found.object[found.start : found.end]
    return "".join(" " if byte < 0xC0 else "x" for byte in data), found.end


codecs.register_error("no-digit", _as_no_digit)


def _digits_of(source: str, option: str = DIGITS_OPTION) -> str:
    data = read_bytes(source_path(source), option, secret=True)
    return decode_text(data, option, "no-digit", zeros=True)


def check_digits_file(
    file: Path | None, storage: Path | None, *, new: bool = False, option: str = DIGITS_OPTION
) -> None:
    """Check, before a key is created, that its digits can be shown or written to a file.

    Args:
        file: the new file; None to show them.
        storage: the folder with the backups; None if they are elsewhere.
        new: no interrupted command can have written the file.
        option: the option that names the file.

    """
    if file is None:
        require_terminal("the digits back", f"{option} FILE")
        return
    if storage is not None and is_inside(file, storage):
        raise typer.BadParameter(
            f"{option} {file} is in the folder of the backups, {storage}: whoever can read"
            " that could open them; choose another folder, best on another device"
        )
    if new and (os.path.lexists(file) or not os.access(file.parent, os.W_OK)):
        raise typer.BadParameter(f"{option} {file}: give a new name, in a writable folder")
    if os.path.lexists(file):
        try:
            digits.read_digits(_digits_of(str(file), option))
        except MistypedDigits:
            raise typer.BadParameter(
                f"{option} {file} exists and has other contents; give a new name"
            ) from None


def is_inside(file: Path, folder: Path) -> bool:
    """Whether the file is below the folder, or would be once created, even through a link."""
    folder = folder.resolve()
    return any(
        parent == folder or (parent.exists() and folder.exists() and parent.samefile(folder))
        for parent in file.resolve().parents
    )


def read_digits(source: str | None, accept: Callable[[str], object]) -> None:
    """Read the digits that the user has kept; ask until `accept` raises no error.

    Raises:
        MistypedDigits: the digits in the file are wrong.
        typer.BadParameter, InputError: nobody can be asked, or the file is unusable.

    """
    if (file := _file_of(source, "the 64 digits", "--digits-file")) is not None:
        accept(_digits_of(file))
        return
    say("Type the 64 digits, in one line or several; spaces, punctuation and case do not matter.")
    typed = _ask_digits()
    while True:
        try:
            accept(typed)
        except MistypedDigits as wrong:
            say(one_line(str(wrong)), style="yellow")
            typed = _ask_again(typed, wrong)
        else:
            return


def _ask_digits() -> str:
    """Read lines until there are 64 digits, or until an empty line."""
    text = ""
    while not digits.is_complete(text):
        question = (
            f"  {len(digits.normalize(text))} so far; the rest, or Return" if text else "Digits"
        )
        typed = ask_secret(question, echo=True, tabs=True).strip()
        if typed:
            text += f"{typed}\n"
        elif text:
            break
    return text


def _ask_again(typed: str, wrong: MistypedDigits) -> str:
    """Ask the user to retype the wrong groups of digits, and return all 64 digits.

    If the wrong groups are unknown or too many, all digits are typed again.
    """
    groups = digits.groups_to_retype(typed, wrong)
    if not 0 < len(groups) <= MAX_GROUPS:
        return _ask_digits()
    new: dict[int, str] = {}
    for group in groups:
        while not new.get(group):
            new[group] = ask_secret(f"Group {group} again", echo=True, tabs=True).strip()
        if digits.is_complete(new[group]):
            return new[group]  # all digits were typed again
    return digits.retype(typed, new)


def _show_mistakes(shown: str, wrong: MistypedDigits) -> None:
    """Mark the wrong places under the correct digits."""
    say(one_line(str(wrong)), style="yellow")
    position = 1
    for row in shown.splitlines():
        marks = ""
        for letter in row:
            marks += "^" if letter != " " and position in wrong.positions else " "
            position += letter != " "
        if "^" in marks:
            say(f"  {row}\n  {marks.rstrip()}")
