"""``quorumvault cluster restore`` and ``node restore``: a vault comes back from its backups."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Annotated

import typer

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import (
    AuthorityKey,
    Format,
    NodeConfig,
    Output,
    StorageOption,
    TrustClock,
)
from quorumvault_engines.inputs.times import parse_time

From = Annotated[
    str, typer.Option("--from", metavar="URL", description="The storage that holds the backups.")
]
BackupIds = Annotated[
    list[str] | None,
    typer.Option(
        "--backup",
        metavar="ID",
        description="Use this backup.",
        show_default="for each shard, the backup with its latest changes",
    ),
]


def _unix_time(text: str) -> float:
    """Read `--ended-until`. A time without a zone is refused: hours of locks may depend on it."""
    with suppress(ValueError, OverflowError):
        if (typed := parse_time(text)).start.tzinfo and not typed.is_day:
            return typed.start.timestamp()
    raise Failure(
        f"--ended-until {text[:40]!r}: give a date and time with its zone, such as "
        "2026-12-24T18:30:00Z",
        Exit.USAGE,
    )


def cluster_restore(
    directory: Annotated[
        Path, typer.Argument(description="The cluster directory.", file_okay=False)
    ],
    url: From,
    backup: BackupIds = None,
    without: Annotated[
        list[int] | None,
        typer.Option(metavar="NODE", description="Ignore all backups from this node's seat."),
    ] = None,
    host: Annotated[
        list[str] | None,
        typer.Option(metavar="SEAT=HOST", description="Move a seat to another host."),
    ] = None,
    again: Annotated[
        bool,
        typer.Option(
            "--again",
            description="Restore anew from the same backups, if the restored vault was lost.",
        ),
    ] = False,
    with_moved: Annotated[
        bool,
        typer.Option(
            "--with-moved",
            description="Also restore keys that had moved to a new vault. "
            "Name a --backup that finished before the new vault's backup began.",
        ),
    ] = False,
    ended_until: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            description="Leave out every list of locks and deletions that was fetched at or "
            "after this time, such as 2026-12-24T18:30:00Z. "
            "Lists are left out whole, so this also revives keys that were locked or deleted "
            "before that time, often all since the backup.",
        ),
    ] = None,
    authority_key: AuthorityKey = None,
    trust_clock: TrustClock = False,
    storage_option: StorageOption = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", description="Only show what would be lost.")
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Start the restore of a lost vault.

    The command chooses the backups, and writes a new cluster.json and new node certificates.

    It refuses, with exit code 8, if the vault still has a quorum. It also refuses if a surviving
    node has changes that no backup contains, or if cluster.json is older than the backup.

    The command can be run again with other options. That begins another restore, which needs the
    custodians again.
    """
    from quorumvault_admin.restore.vault import RestoreOptions, RestorePlan, prepare_restore
    from quorumvault_cli.backup.output import Bars
    from quorumvault_cli.console import console
    from quorumvault_cli.vault_backup.storage import open_storage, storage_errors
    from quorumvault_cli.vault_restore import report

    options = RestoreOptions(
        backups=backup or (),
        without=without or (),
        hosts=host or (),
        again=again,
        with_moved=with_moved,
        ended_until=None if ended_until is None else _unix_time(ended_until),
        authority_key=authority_key,
        trust_clock=trust_clock,
    )
    drawing = ExitStack()

    def show_dry_run(plan: RestorePlan) -> None:
        drawing.close()  # while progress bars are drawn, they redirect stdout to stderr
        report.show_plan(plan, output, dry_run=True)

    with storage_errors(), open_storage(url, storage_option, "--from") as storage, drawing:
        plan = prepare_restore(
            directory,
            storage,
            options,
            warn=report.warn,
            progress=drawing.enter_context(Bars(console)),
            dry_run=show_dry_run if dry_run else None,
        )
    if not dry_run:
        report.show_plan(plan, output, dry_run=False)
        report.show_next_steps(directory, plan)


def node_restore(
    config: NodeConfig,
    url: From,
    check: Annotated[
        bool,
        typer.Option(
            "--check", description="Only test that a backup can be read. The node may be running."
        ),
    ] = False,
    backup: BackupIds = None,
    storage_option: StorageOption = None,
    output: Output = Format.TABLE,
) -> None:
    """Load the backups that 'cluster restore' chose into a node's new data directory.

    --backup is allowed only with --check. The exit code is 6 if the HSM token was not provisioned
    for this restore. It is 8 if the data directory is in use, if the node has already run, or if
    two backups contradict each other.
    """
    from quorumvault_admin.restore.node import read_config, rehearse, restore_node
    from quorumvault_cli.backup.output import Bars
    from quorumvault_cli.console import console
    from quorumvault_cli.vault_access import disable_core_dumps
    from quorumvault_cli.vault_backup.storage import open_storage, storage_errors
    from quorumvault_cli.vault_restore import report

    if backup and not check:
        raise Failure(
            "--backup needs --check, because a node loads only the backups that its cluster.json "
            "names. To restore other backups, choose them with 'quorumvault cluster restore'",
            Exit.USAGE,
        )
    disable_core_dumps()
    node, cluster = read_config(config)
    with (
        storage_errors(),
        open_storage(url, storage_option, "--from") as storage,
        Bars(console) as bars,
    ):
        if check:
            result = rehearse(node, cluster, storage, backup or (), bars)
        else:
            result = restore_node(node, cluster, storage, bars)
    report.show_loaded(node.node_id, cluster, result, output, check=check)
