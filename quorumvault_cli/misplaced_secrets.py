"""Keeps a secret that was typed as an argument out of the error message (I11).

No command takes a secret as an argument, but people try it. Messages end up in logs and mails, so
the parser's errors never repeat a word that may be one.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

import typer

_SECRET_FLAGS: Final = {"--password": "--password-file", "--key": "--digits-file"}
"""Flags that look as if they took a secret, each with the option that reads it from a file."""
_PRIVATE_KEY: Final = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY")
_GIVE_FILE: Final = "it is a private key; give the name of a file, not its contents"
_URL_WITH_PASSWORD: Final = re.compile(r"\s*[A-Za-z][\w+.-]*://[^/@\s]*:[^/\s]*@")
_STORAGE_URLS: Final = frozenset({"--storage", "--from", "url"})
"""The parameters that take a storage's URL. They are not checked for passwords here, because their
commands refuse such a URL themselves, and name the storage option to use instead."""


def parse_hiding_words(
    ctx: typer.Context, args: list[str], parse: Callable[[typer.Context, list[str]], list[str]]
) -> list[str]:
    """Call `parse`, and report unexpected arguments without quoting them, as they may be secret."""
    command = ctx.command
    # A command with this setting ignores all words, and only explains what to use instead.
    if ctx.resilient_parsing or command.context_settings.get("allow_extra_args"):
        return parse(ctx, args)
    flags = {each.opts[0] for each in command.params if getattr(each, "is_flag", False)}
    pairs = [each for each in pairwise(args) if each[0] in flags & _SECRET_FLAGS.keys()]
    after_flag = {word: _takes_no_value(flag) for flag, word in pairs}
    if any(_PRIVATE_KEY.match(word) for word in args):
        ctx.fail(f"An argument is wrong: {_GIVE_FILE}.")  # it would count as an option
    known = {name for each in command.get_params(ctx) for name in each.opts}
    for word, advice in after_flag.items():
        name = word.partition("=")[0] if word.startswith("--") else word[:2]
        if word.startswith("-") and name not in {*known, "-", "--"}:
            ctx.fail(f"Got an unknown option. {advice}")
    if extra := parse(ctx, args):
        count = f"{len(extra)} unexpected argument{'s' * (len(extra) > 1)}"
        advice = next(
            (after_flag[word] for word in after_flag if not word.startswith("-")),
            "Put a value with spaces in quotes, and a secret in a file.",
        )
        ctx.fail(f"Got {count}, not shown in case of a secret. {advice}")
    for flag, word in pairs:
        _refuse_as_argument(ctx, flag, word)
    return []


def _takes_no_value(flag: str) -> str:
    return (
        f"{flag} takes no value: the command asks for the secret, or reads the file that"
        f" {_SECRET_FLAGS[flag]} names."
    )


def _refuse_as_argument(ctx: typer.Context, flag: str, word: str) -> None:
    """Refuse a word that follows a flag such as --password and was parsed as an argument.

    The flag takes no value, so the user may have typed the secret there by mistake.
    """
    values = {each.opts[0]: ctx.params.get(each.name or "") for each in ctx.command.params}
    arguments = (str(value) for name, value in values.items() if not name.startswith("-"))
    is_argument = not {word, str(Path(word))}.isdisjoint(arguments)
    is_path = os.path.lexists(word.partition("/")[0] or "/")
    if is_argument and not is_path and values.get(_SECRET_FLAGS[flag]) is None:
        ctx.fail(f"{_takes_no_value(flag)} If the word after it is a new folder, write ./NAME.")


def refuse_evident_secrets(ctx: typer.Context, parameter: Any, value: object) -> None:
    """Refuse a private key or a URL with a password, before anything quotes it."""
    for text in map(str, value if isinstance(value, list | tuple) else [value]):
        if _PRIVATE_KEY.search(text):
            raise typer.BadParameter(_GIVE_FILE, ctx, parameter)
        if _URL_WITH_PASSWORD.match(text) and parameter.opts[0] not in _STORAGE_URLS:
            problem = "the URL has a password, which other users can read; remove it"
            raise typer.BadParameter(problem, ctx, parameter)
