"""The command line ``quorumvault``.

Results go to stdout, messages to stderr. To start quickly, it imports a command's module only when
the command is used, and slow packages only in the functions that need them.
"""

from __future__ import annotations

import io
import os
import sys
import textwrap
from collections.abc import Callable, Iterator, Mapping
from importlib import import_module
from itertools import takewhile
from typing import Annotated, Any, Final

import typer
import typer.main
from typer.core import TyperCommand, TyperGroup

from quorumvault._constants import VERSION
from quorumvault.cli import completion, pasting
from quorumvault.cli.exits import EXIT_CODES, Exit, Failure, failing
from quorumvault.cli.presentation import HELP_OPTIONS, present
from quorumvault_engines.text import printable
from quorumvault_engines.version import commit, describe

COMMANDS: Final = ("demo", "bench", "doctor", "probe", "events", "conformance", "completion")
"""Each is a function in the module of the same name."""
GROUPS: Final = {
    "cluster": "Create, inspect, upgrade, back up and restore a vault.",
    "site": "Write the machines' files, and install or update a machine.",
    "member": "Replace a lost node, or change a node's addresses.",
    "node": "Run, drain, reload or restore a node.",
    "leader": "Change which nodes lead the shards.",
    "hsm": "Provision the hardware security module (HSM) of a data center.",
    "config": "Validate and show a node's configuration.",
    "certs": "Issue, renew and show certificates.",
    "audit": "Export, show, verify and prune the audit trail.",
    "record": "Store a backup key under a password, and recover it.",
    "backup": "Back up and restore files, end-to-end encrypted.",
    "chaos": "Check the safety rules under faults, in a test vault or your own.",
    "debug": "Collect diagnostic data.",
}
"""Each is the `app` in the module of the same name; the text is its help."""
PANELS: Final = {
    "Try it first": ("demo",),
    "For app developers": ("record", "conformance"),
    "For people who back up their files": ("backup",),
    "For operators who set up and run a vault": (
        "cluster",
        "site",
        "hsm",
        "node",
        "config",
        "certs",
    ),
    "For operators who watch and repair it": (
        *("doctor", "probe", "events", "audit"),
        *("member", "leader", "debug"),
    ),
    "For testing and measuring": ("chaos", "bench"),
    "For your shell": ("completion",),
}
"""The commands and groups in the order of the help, by who needs them."""
_PANEL_OF: Final = {name: title for title, names in PANELS.items() for name in names}


class _Commands(Mapping[str, TyperCommand | TyperGroup]):
    """The commands by name; imports the module of a command when it is used."""

    def __init__(self) -> None:
        self._loaded: dict[str, TyperCommand | TyperGroup] = {}

    def __iter__(self) -> Iterator[str]:
        yield from _PANEL_OF

    def __len__(self) -> int:
        return len(_PANEL_OF)

    def __getitem__(self, name: str) -> TyperCommand | TyperGroup:
        if name not in self._loaded:
            if name not in _PANEL_OF:
                raise KeyError(name)
            self._loaded[name] = _load(name)
        return self._loaded[name]


def _load(name: str) -> TyperCommand | TyperGroup:
    """Import a command or group."""
    module = import_module(f"{__name__}.{name}")
    alone = typer.Typer(add_completion=False, callback=_root)
    if name in GROUPS:
        alone.add_typer(module.app, name=name, help=GROUPS[name], rich_help_panel=_PANEL_OF[name])
    else:
        alone.command(name, rich_help_panel=_PANEL_OF[name])(getattr(module, name))
    loaded = _group(typer.main.get_command(alone)).commands[name]
    if not isinstance(loaded, TyperCommand | TyperGroup):
        raise TypeError(f"{name!r} is not a command")
    present(loaded, name)
    for word, each in getattr(loaded, "commands", {}).items():
        present(each, f"{name} {word}")
    return loaded


class _Program(TyperGroup):
    """The group of all commands."""

    def __init__(self, **given: Any) -> None:
        super().__init__(**given)
        self.commands = _Commands()  # type: ignore[assignment] # it is only read
        present(self, "")

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if args[:1] == ["help"]:
            args = [*takewhile(lambda word: not word.startswith("-"), args[1:]), "--help"]
        pasting.remember(args)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: Any) -> Any:
        try:
            with failing(EXIT_CODES):
                return super().invoke(ctx)
        except Failure as failure:
            failure.args = (pasting.completed(str(failure)),)
            raise
        finally:
            pasting.remember([])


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
    """Keeps the key of an encrypted backup under a password, and limits the guesses.

    New here? Run 'quorumvault demo'. It starts a vault of five nodes on this machine, stores a
    key and recovers it. 'quorumvault help COMMAND' explains a command, with examples.
    """


app = typer.Typer(
    name="quorumvault",
    cls=_Program,
    callback=_root,
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": HELP_OPTIONS},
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
    text = "\n".join(map(printable, text.split("\n")))
    if sys.stderr.isatty() and not pasting.has_command(text):
        width = os.get_terminal_size(sys.stderr.fileno()).columns
        if width:  # 0 on some terminals
            text = textwrap.fill(text, width, break_long_words=False, break_on_hyphens=False)
    return f"{text}\n"


def main() -> None:
    """Run one command of `quorumvault`."""
    completion.enable()
    run_program(lambda: command()(prog_name=completion.PROGRAM))


def run_program(program: Callable[[], object]) -> None:
    """Run one command; print a failure as one line on stderr, and use its exit code."""
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")  # names may have any letter
    try:
        program()
    except Failure as failure:
        sys.stderr.write(_wrap(f"quorumvault: {failure}"))
        sys.exit(failure.exit_code)
    except KeyboardInterrupt:
        sys.exit(Exit.CANCELLED)
    except BrokenPipeError:
        sys.exit(Exit.UNEXPECTED)
    except OSError as error:
        where = f"{printable(str(error.filename))}: " if error.filename else ""
        sys.stderr.write(f"quorumvault: {where}{error.strerror}\n")
        sys.exit(Exit.UNEXPECTED)
