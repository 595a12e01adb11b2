"""``quorumvault cluster deploy``: install and update the machines of an inventory, over SSH."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer


def deploy(
    inventory: Annotated[Path, typer.Argument(help="A TOML file; see docs/install.md.")],
    seat: Annotated[
        list[int] | None,
        typer.Option(min=1, max=5, help="Only this seat's machine.", show_default="all five"),
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show what would change; change nothing.")
    ] = False,
    force: Annotated[
        bool, typer.Option("--force", help="Restart a node although another one is not ready.")
    ] = False,
    wait: Annotated[
        int, typer.Option(min=1, help="Seconds to wait until a node serves clients.")
    ] = 300,
) -> None:
    """Install the package, configuration and certificates on the machines, one at a time.

    It changes only what differs, and stops at the first failure. Exit code 2 when a file is
    invalid, 3 when a machine is unreachable, 4 when a node is not ready or serves no client, 8 when
    a machine belongs to another node.
    """
    from quorumvault.admin.deploy import rollout

    rollout.deploy(
        inventory,
        seats=seat or (),
        dry_run=dry_run,
        force=force,
        wait_s=wait,
        show_plan=lambda changes: typer.echo("\n".join(f"{one.machine}: {one}" for one in changes)),
        report=lambda machine, text: typer.echo(f"{machine}: {text}", err=True),
    )
