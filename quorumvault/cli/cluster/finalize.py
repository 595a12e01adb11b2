"""``quorumvault cluster finalize``: raise the vault's level."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import ClusterDirectory, Format, Output
from quorumvault.cli.output import print_json, print_message

if TYPE_CHECKING:
    from collections.abc import Sequence


def finalize(
    directory: ClusterDirectory,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Ask every node; change nothing.")
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """End an upgrade: raise the vault to the level of this release. There is no way back.

    Exit code 3 when no node answers, 4 when a node is away or runs an older release, 8 when the
    directory is older than the nodes' cluster file.
    """
    from quorumvault.admin.finalize import raise_level

    done = raise_level(directory, dry_run=dry_run, report=print_message)
    if output is Format.JSON:
        print_json(
            {"level": done.level, "dry_run": dry_run, "changed": done.changed, "away": done.away}
        )
    if done.away:
        raise Failure(
            f"finalizing has begun, but level {done.level} is not confirmed by "
            f"{_nodes(done.away)}: run this again when every node is up with this release",
            Exit.DEGRADED,
        )
    if output is Format.TABLE:
        typer.echo(_summary(done.level, done.changed, dry_run=dry_run))


def _nodes(nodes: Sequence[int]) -> str:
    return f"node{'s' if len(nodes) > 1 else ''} {', '.join(map(str, nodes))}"


def _summary(level: int, changed: Sequence[int], *, dry_run: bool) -> str:
    if not changed:
        return f"The vault is already at level {level}."
    if dry_run:
        return (
            f"Every node knows level {level}. Without --dry-run, {_nodes(changed)} would take it, "
            "and older releases would no longer start. Nothing was changed."
        )
    return (
        f"The vault is at level {level}; older releases no longer start. Update every copy of "
        "cluster.json that you keep."
    )
