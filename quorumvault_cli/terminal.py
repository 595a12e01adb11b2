"""Dialogue with the user: messages on stderr, questions, and secrets."""

from __future__ import annotations

import getpass
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from quorumvault_cli import pasting
from quorumvault_cli.exits import Exit, Failure
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Sequence

_PASTE_MARKER: Final = re.compile(r"\x1b\[20[01]~")
"""A terminal in bracketed-paste mode sends these before and after pasted text."""
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")


def say(text: str = "", style: str | None = None) -> None:
    """Print a message."""
    from quorumvault_cli.console import console

    unbroken = pasting.has_command(text) or None
    console.print(
        pasting.completed(text), style=style, markup=False, emoji=False, soft_wrap=unbroken
    )


def can_ask() -> bool:
    """Whether a person can answer questions."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def ask(question: str) -> str:
    """Read a line; `input` is not used, because it writes the question to stdout.

    Raises:
        EOFError: Ctrl-D.

    """
    sys.stderr.write(f"{question}: ")
    sys.stderr.flush()
    typed = sys.stdin.readline()
    if not typed:
        raise EOFError
    return typed.rstrip("\r\n")


def confirm(question: str) -> bool:
    """Ask a yes/no question; Return alone means no."""
    while True:
        answer = ask(f"{question} [y/N]").strip().lower()
        if answer in {"y", "yes"}:
            return True
        if answer in {"", "n", "no"}:
            return False


def confirm_or_cancel(question: str) -> None:
    """End the command unless the answer is yes, also when that comes through a pipe."""
    if not typer.confirm(question, err=True):
        raise Failure("nothing was changed", Exit.CANCELLED)


def choose(question: str, answers: Sequence[str]) -> str:
    """Ask for one of these words; a unique prefix is enough."""
    while True:
        word = ask(f"{question} ({' or '.join(answers)})").strip().lower()
        matching = [each for each in answers if word and each.startswith(word)]
        if len(matching) == 1:
            return matching[0]


def ask_secret(question: str, *, echo: bool = False, tabs: bool = False, advice: str = "") -> str:
    """Ask for a secret on the terminal. Every typed secret is read here.

    The markers that a terminal puts around pasted text are removed. If the input has other control
    characters, as from an arrow key, the user is asked again.

    Args:
        question: the prompt.
        echo: show what is typed, and accept an empty line.
        tabs: the secret consists of words or groups, so a tab counts as a space.
        advice: what to say if the line had paste markers or control characters.
    """
    while True:
        try:
            typed = ask(question) if echo else getpass.getpass(f"{question}: ", sys.stderr)
        except UnicodeDecodeError:
            raise InputError(
                "the terminal's encoding is not that of the locale; set both to UTF-8"
            ) from None
        secret = _PASTE_MARKER.sub("", typed.replace("\t", " ") if tabs else typed)
        if has_control := _CONTROL.search(secret):
            say(
                "That has a control character, as from an arrow key, so it was not used. Type it"
                " again.",
                style="yellow",
            )
        if advice and _CONTROL.search(typed):
            say(advice)
        if not has_control and (secret or echo):
            return secret


def is_typed(source: str | None) -> bool:
    """Whether a secret comes from the terminal: its option names no file, or `-` on a terminal."""
    return source is None or (source == "-" and sys.stdin.isatty())


def source_path(source: str) -> Path | None:
    """The file that an option names; None for `-`, which is stdin."""
    return None if source == "-" else Path(source)


def require_terminal(what: str, instead: str) -> None:
    """Check that a person can type something."""
    if not can_ask():
        raise typer.BadParameter(f"no terminal to type {what}: use {instead}")
