"""Dialogue with the user: messages on stderr, questions, and hidden input."""

from __future__ import annotations

import getpass
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from quorumvault.cli import pasting
from quorumvault.cli.exits import Exit, Failure
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Sequence


def say(text: str = "", style: str | None = None) -> None:
    """Print a message."""
    from quorumvault.cli.console import console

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


def ask_hidden(question: str) -> str:
    """Read a secret without showing it; asks again until something is typed."""
    while True:
        try:
            secret = getpass.getpass(f"{question}: ", sys.stderr)
        except UnicodeDecodeError:
            raise InputError(
                "the terminal's encoding is not that of the locale; set both to UTF-8"
            ) from None
        if secret:
            return secret


def source_path(source: str) -> Path | None:
    """The file that an option names; None for `-`, which is stdin."""
    return None if source == "-" else Path(source)


def require_terminal(what: str, instead: str) -> None:
    """Check that a person can type something."""
    if not can_ask():
        raise typer.BadParameter(f"no terminal to type {what}: use {instead}")
