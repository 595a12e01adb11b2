"""The command line ``quorumvault``.

Results go to stdout, messages to stderr. To start quickly, it imports a command's module only when
the command is used, and slow packages only in the functions that need them.
"""

from __future__ import annotations

import io
import os
import sys
import textwrap
from collections.abc import Iterator, Mapping
from importlib import import_module
from typing import Annotated, Any, Final

import typer
import typer.main
from typer.core import TyperCommand, TyperGroup

from quorumvault._constants import VERSION
from quorumvault.cli import completion
from quorumvault.cli.examples import EXAMPLES
from quorumvault.cli.exits import EXIT_CODES, Exit, Failure, failing
from quorumvault_engines.version import commit, describe

COMMANDS: Final = ("demo", "bench", "doctor", "probe", "events", "conformance", "completion")
"""Each is a function in the module of the same name."""
GROUPS: Final = {
    "cluster": "Create, inspect, upgrade, back up and restore a cluster.",
    "member": "Replace a node that is lost permanently, or change its addresses.",
    "node": "Run or restore a node; drain it, and reload its configuration.",
    "leader": "Move the leadership of shards, or balance it.",
    "hsm": "Provision the HSM of a data center.",
    "config": "Validate and show a node's configuration.",
    "certs": "Issue, renew and show certificates.",
    "audit": "Export, show and verify the audit trail.",
    "record": "Store and recover a backup key.",
    "backup": "Back up and restore files, end-to-end encrypted.",
    "chaos": "Test the vault with faults.",
    "debug": "Collect diagnostic data.",
}
"""Each is the `app` in the module of the same name; the text is its help."""


class _Commands(Mapping[str, TyperCommand | TyperGroup]):
    """The commands by name; imports the module of a command when it is used."""

    def __init__(self) -> None:
        self._loaded: dict[str, TyperCommand | TyperGroup] = {}

    def __iter__(self) -> Iterator[str]:
        yield from (*COMMANDS, *GROUPS)

    def __len__(self) -> int:
        return len(COMMANDS) + len(GROUPS)

    def __getitem__(self, name: str) -> TyperCommand | TyperGroup:
        if name not in self._loaded:
            if name not in COMMANDS and name not in GROUPS:
                raise KeyError(name)
            self._loaded[name] = _load(name)
        return self._loaded[name]


def _load(name: str) -> TyperCommand | TyperGroup:
    """A command or group, with its examples at the end of the help."""
    module = import_module(f"{__name__}.{name}")
    alone = typer.Typer(add_completion=False, callback=_root)
    if name in GROUPS:
        alone.add_typer(module.app, name=name, help=GROUPS[name])
    else:
        alone.command(name)(getattr(module, name))
    loaded = _group(typer.main.get_command(alone)).commands[name]
    if not isinstance(loaded, TyperCommand | TyperGroup):
        raise TypeError(f"{name!r} is not a command")
    for words, lines in EXAMPLES.items():
        first, *path = words.split()
        if first == name:
            each: object = loaded
            for word in path:
                each = _group(each).commands[word]
            each.epilog = "Example:\n\n" + "\n\n".join(lines)  # type: ignore[attr-defined]
    return loaded


class _Program(TyperGroup):
    """The group of all commands."""

    def __init__(self, **given: Any) -> None:
        super().__init__(**given)
        self.commands = _Commands()  # type: ignore[assignment] # it is only read

    def invoke(self, ctx: Any) -> Any:
        with failing(EXIT_CODES):
            return super().invoke(ctx)


def _version(show: bool) -> None:  # noqa: FBT001 - typer's callback signature
    if show:
        sys.stdout.write(f"quorumvault {describe(VERSION, commit())}\n")
        raise typer.Exit


def _root(
    *,
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Show the version.")
    ] = False,
) -> None:
    """A backup-key vault in five data centers: a limited number of guesses for one password."""


app = typer.Typer(
    name="quorumvault",
    cls=_Program,
    callback=_root,
    help="A backup-key vault in five data centers: a limited number of guesses for one password.",
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def command() -> TyperGroup:
    """The program as a command group."""
    return _group(typer.main.get_command(app))


def _group(command: object) -> TyperGroup:
    if not isinstance(command, TyperGroup):
        raise TypeError(f"{command!r} has no commands")
    return command


def _wrap(text: str) -> str:
    """Wrap a message on a terminal; elsewhere it stays one line."""
    if sys.stderr.isatty():
        width = os.get_terminal_size(sys.stderr.fileno()).columns
        if width:  # 0 on some terminals
            text = textwrap.fill(text, width, break_long_words=False, break_on_hyphens=False)
    return f"{text}\n"


def main() -> None:
    """Run one command; print a failure as one line on stderr, and use its exit code."""
    completion.enable()
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")  # names may have any letter
    try:
        command()(prog_name=completion.PROGRAM)
    except Failure as failure:
        sys.stderr.write(_wrap(f"quorumvault: {failure}"))
        sys.exit(failure.exit_code)
    except KeyboardInterrupt:
        sys.exit(Exit.CANCELLED)
    except BrokenPipeError:
        sys.exit(Exit.UNEXPECTED)
    except OSError as error:
        where = f"{error.filename}: " if error.filename else ""
        sys.stderr.write(f"quorumvault: {where}{error.strerror}\n")
        sys.exit(Exit.UNEXPECTED)
