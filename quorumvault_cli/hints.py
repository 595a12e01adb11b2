"""Hints for commands and options that do not exist here, but that people know from elsewhere."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import typer
from typer.core import TyperGroup

from quorumvault_cli.examples import EXAMPLES

MEANT: Final = {
    "version": "--version",
    "backup init": "backup enable",
    "backup snapshots": "backup list",
    "backup ls": "backup list",
    "backup check": "backup verify",
    "backup prune": "backup forget",
    "backup delete": "backup forget",
    "backup extract": "backup restore",
    "cluster init": "cluster create",
    "cluster health": "cluster status",
    "cluster snapshot": "cluster backup",
    "cluster drain": "node drain",
    "cluster undrain": "node undrain",
    "member list": "cluster members",
    "node start": "node run",
    "node status": "cluster status",
    "node backup": "cluster backup",
    "node replace": "member replace",
    "record get": "record recover",
    "record restore": "record recover",
    "record put": "record register",
    "record create": "record register",
}
"""Maps command names from restic, borg, etcdctl and similar programs to our equivalents."""
_NO_UNLOCK: Final = (
    "Nobody can unlock an account or reset its guesses. "
    "The user can store a new key with 'record register'."
)
_IMPOSSIBLE: Final = {"unlock": _NO_UNLOCK, "record unlock": _NO_UNLOCK, "record reset": _NO_UNLOCK}
_FORMAT_OPTIONS: Final = ("--json", "--format")


def command_hint(group: str, word: str) -> str | None:
    """Return advice for an unknown command `word` in `group`, which is "" at the top level."""
    typed = f"{group} {word}".strip()
    if typed in _IMPOSSIBLE:
        return _IMPOSSIBLE[typed]
    # This finds a command only if its group was left out. The same word in another group is no
    # good guess: somebody who types `node delete` must not be sent to `record delete`.
    with_group = [words for words in EXAMPLES if words.endswith(f" {typed}")]
    meant = [MEANT[typed]] if typed in MEANT else with_group
    return f"Did you mean {' or '.join(map(repr, meant))}?" if meant else None


@contextmanager
def hinting_at_json(ctx: typer.Context) -> Iterator[None]:
    """Answer --json and --format with the option that selects JSON."""
    try:
        yield
    except typer.TyperException as error:
        if (option := getattr(error, "option_name", None)) not in _FORMAT_OPTIONS:
            raise
        if isinstance(ctx.command, TyperGroup):
            hint = "For JSON, put '--output json' after the whole command."
        elif any("-o" in each.opts for each in ctx.command.params):
            hint = "For JSON, use '--output json'."
        else:
            hint = "This command has only one output format."
        ctx.fail(f"No such option: {option}. {hint}")
