"""``quorumvault cluster deploy``: install and update the machines of an inventory, over SSH.

`inventory` reads what is wanted, `ssh` asks each machine what it has, `plan` compares the two, and
`rollout` changes one machine at a time. PINs and custodians' words never pass through here.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorumvault.admin import directory as cluster_directory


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
    from quorumvault.admin.deploy import plan, ssh
    from quorumvault.admin.deploy.inventory import load
    from quorumvault.admin.deploy.rollout import Rollout

    wanted = load(inventory)
    machines = [each for each in wanted.machines if not seat or each.entry.seat in seat]
    with cluster_directory.exclusive(wanted.directory):
        changes = plan.changes(wanted, machines, ssh.inspect_all(machines))
        for change in changes:
            typer.echo(f"{change.machine}: {change}")
        if not dry_run:
            Rollout(wanted, wait, force=force).run(changes)
