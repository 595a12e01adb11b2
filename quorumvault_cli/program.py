"""The parser of ``quorumvault``, which imports a command's module only when the command is used."""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from importlib import import_module
from itertools import takewhile
from typing import Annotated, Any, Final, TypeAlias, cast

import typer
import typer.main
from typer.core import TyperCommand
from typer.models import CommandInfo

from quorumvault._constants import VERSION
from quorumvault_cli import collector, completion, pasting
from quorumvault_cli.exits import EXIT_CODES, Failure, failing
from quorumvault_cli.presentation import HELP_OPTIONS, Command, Group, present
from quorumvault_engines.version import commit, describe

COMMANDS: Final = {
    "demo": "Start a vault of five nodes on this machine, and show it at work.",
    "bench": "Measure the logins per second of a running vault, and print the median as JSON.",
    "doctor": "Check a node's machine or a running vault, and say how to fix each problem.",
    "probe": "Test every node as a client would: register, guess wrong, guess right and delete.",
    "events": "Show the events of the nodes, sorted by time.",
    "token": "Print a token for a test account, which is valid for ten minutes.",
    "conformance": "Test a client in any language against an honest and a dishonest vault.",
    "completion": completion.completion.__doc__,
}
"""The top-level commands, with the first line of each one's docstring. Each command is a function
in the module of the same name."""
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
    "backup": "Back up your own files. For the vault, use 'cluster backup'.",
    "chaos": "Check the safety rules under faults, in a test vault or your own.",
    "debug": "Collect diagnostic data.",
}
"""The command groups, with their help texts. Each group is the `app` in the module of the same
name."""
PANELS: Final = {
    "Try it first": ("demo",),
    "For app developers": ("record", "token", "conformance"),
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


_Command: TypeAlias = Command | Group


class _Commands(Mapping[str, _Command]):
    """The commands of a group by name. Each is loaded when it is used."""

    def __init__(self, names: Collection[str], load: Callable[[str], _Command]) -> None:
        self._names, self._load = names, cache(load)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)

    def __getitem__(self, name: str) -> _Command:
        if name not in self._names:
            raise KeyError(name)
        return self._load(name)


def _load(name: str) -> _Command:
    """Import a command or group."""
    module = import_module(f"{__package__}.{name}")
    if name in COMMANDS:
        return _build(CommandInfo(name, callback=getattr(module, name)), name)
    # Typer would build all commands of the group, which takes some milliseconds for each.
    empty = copy.copy(module.app)
    empty.registered_commands = []
    alone = typer.Typer(add_completion=False)
    alone.add_typer(empty, name=name, cls=Group, description=GROUPS[name])
    group = cast("Group", cast("Group", typer.main.get_command(alone)).commands[name])
    found = {
        each.name or typer.main.get_command_name(each.callback.__name__): each
        for each in module.app.registered_commands
    }
    commands = _Commands(found, lambda word: _build(found[word], f"{name} {word}"))
    group.commands = commands  # type: ignore[assignment] # it is only read
    present(group, name)
    return group


def _build(info: CommandInfo, words: str) -> Command:
    """The command that is called by these words."""
    info.cls = Command
    alone = typer.Typer(add_completion=False)
    alone.registered_commands.append(info)
    built = cast("Command", typer.main.get_command(alone))
    present(built, words)
    return built


class _Program(Group):
    """The group of all commands."""

    def __init__(self, **given: Any) -> None:
        super().__init__(**given)
        self.commands = _Commands(_PANEL_OF, _load)  # type: ignore[assignment] # it is only read
        present(self, "")

    def list_commands(self, ctx: Any) -> list[str]:  # noqa: ARG002 - typer's signature
        return [*self.commands]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        with self._only_summaries():
            super().format_help(ctx, formatter)

    def shell_complete(self, ctx: Any, incomplete: str) -> list[Any]:
        with self._only_summaries():
            return super().shell_complete(ctx, incomplete)

    @contextmanager
    def _only_summaries(self) -> Iterator[None]:
        """Let typer list the commands without importing them."""
        real, summaries = self.commands, COMMANDS | GROUPS
        self.commands = {
            name: TyperCommand(name, help=summaries[name], rich_help_panel=panel)
            for name, panel in _PANEL_OF.items()
        }
        try:
            yield
        finally:
            self.commands = real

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
    version: Annotated[  # noqa: ARG001 - its callback does the work
        bool,
        typer.Option(
            "--version", callback=_version, is_eager=True, description="Show the version."
        ),
    ] = False,
) -> None:
    """Keeps the key of an encrypted backup under a password, and limits the guesses.

    New here? Run 'quorumvault demo'. It starts a vault of five nodes on this machine, stores a
    key and recovers it. 'quorumvault help COMMAND' explains a command, with examples.
    """
    collector.resume()  # the command is imported, and has not begun


app = typer.Typer(
    name="quorumvault",
    cls=_Program,
    callback=_root,
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": HELP_OPTIONS},
)


def command() -> Group:
    """The program as a command group."""
    return cast("Group", typer.main.get_command(app))


def run() -> None:
    """Parse the command line, and run its command."""
    completion.enable()
    command()(prog_name=completion.PROGRAM)
