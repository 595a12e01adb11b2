"""Rules that hold for every command: how its help looks, and which arguments it accepts.

Typer documents no way to see a value before an error quotes it, or to name an argument's type. So
this module extends typer's undocumented classes, and pyproject.toml gives typer an upper bound.
"""

from __future__ import annotations

import inspect
import re
import shutil
from functools import partial
from typing import Any, Final

import typer
from typer.core import TyperArgument, TyperCommand, TyperGroup, TyperOption

from quorumvault_cli.examples import EXAMPLES
from quorumvault_cli.hints import command_hint, hinting_at_json
from quorumvault_cli.misplaced_secrets import parse_hiding_words, refuse_evident_secrets

HELP_OPTIONS: Final = ["-h", "--help"]
FOR_PEOPLE: Final = ("table", "text")
"""The values of `--output` that mean output for people. Either one selects the command's default
format."""
_VALUE_NAMES: Final = {"bool": "", "str": "TEXT", "int": "N", "float": "NUMBER"}
_WORD: Final = r"(?:'[^']*'|\S)+"
_UNBROKEN: Final = re.compile(rf"-\S+ (?!-){_WORD}|{_WORD}")
"""Matches a part of an example that must stay on one line: an option with its value, or a single
shell word."""


class Command(TyperCommand):
    """A command whose help ends with examples, and whose errors repeat no secret."""

    words = ""
    allow_extra_args = True  # `parse_hiding_words` refuses them

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the words that follow the command's name."""
        with hinting_at_json(ctx):
            return parse_hiding_words(ctx, args, super().parse_args)

    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Print the examples after the help. As an epilog, Typer would wrap them like prose."""
        super().format_help(ctx, formatter)
        if examples := EXAMPLES.get(self.words):
            width = shutil.get_terminal_size().columns
            formatter.write(f"\n Example{'s' * (len(examples) > 1)}:\n\n")
            formatter.write("".join(f"{_for_pasting(each, width)}\n" for each in examples))


class Group(TyperGroup):
    """A command group that gives a hint if the user types a command known from another program."""

    words = ""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the words up to the command's name."""
        with hinting_at_json(ctx):
            return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find the command that the first word names."""
        unknown = not ctx.resilient_parsing and args[0] not in self.commands
        if unknown and (hint := command_hint(self.words, args[0])):
            ctx.fail(f"No such command {args[0]!r}. {hint}")
        return super().resolve_command(ctx, args)


def present(command: Command | Group, words: str) -> None:
    """Apply this module's rules for help and arguments to a command, whose full name is `words`."""
    command.words = words
    tidy_help(command)
    for each in command.params:
        _check_first(each)


def tidy_help(command: Any) -> None:
    """Let the help of a command or group fit the terminal, and name the values that it takes."""
    # Typer keeps the line ends of a docstring, which do not fit the terminal's width.
    paragraphs = inspect.cleandoc(command.help or "").split("\n\n")
    command.help = "\n\n".join(" ".join(each.split()) for each in paragraphs)
    context = typer.Context(command, help_option_names=HELP_OPTIONS)
    for each in command.get_params(context):
        if isinstance(each, TyperArgument):  # Its metavar replaces its name, and not its type.
            each.metavar = each.metavar or each.name.upper()
            each.display_type_rich = partial(_value_name, each)  # type: ignore[method-assign]
        elif each.metavar is None:
            each.metavar = _value_name(each, context)


def _for_pasting(example: str, width: int) -> str:
    """Break a command into lines that a shell joins again."""
    lines = [""]
    for part in _UNBROKEN.findall(example):
        if lines[-1] and len(f"{lines[-1]} {part} \\") > width:
            lines.append("    ")
        lines[-1] += f" {part}"
    return " \\\n".join(lines)


def _value_name(parameter: TyperArgument | TyperOption, ctx: Any) -> str:
    """Return the placeholder for a parameter's value in the help.

    It is PATH instead of a Python type such as `<list[Path]>`, and empty for a flag.
    """
    label = parameter.display_type(ctx).strip("<>").removeprefix("list[").removesuffix("]")
    label = label.removesuffix(" range")
    return label if "|" in label else _VALUE_NAMES.get(label, label.upper())


def _check_first(parameter: Any) -> None:
    """Make a parameter check its value for secrets before Typer converts it.

    A callback cannot do this, because Typer's error for an invalid value would quote the value
    first.
    """
    process = parameter.process_value

    def process_value(ctx: Any, value: Any) -> Any:
        refuse_evident_secrets(ctx, parameter, value)
        is_default = "-o" in parameter.opts and value in FOR_PEOPLE
        return process(ctx, parameter.default if is_default else value)

    parameter.process_value = process_value
