"""``quorumvault cluster restore`` and ``node restore``: a vault comes back from its backups."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorumvault.admin import directory as cluster_directory
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.options import Format, NodeConfig, Output, StorageOption

From = Annotated[
    str, typer.Option("--from", metavar="URL", help="The storage of 'cluster backup'.")
]
BackupIds = Annotated[
    list[str] | None,
    typer.Option(
        "--backup",
        metavar="ID",
        help="Use this backup; may be repeated.",
        show_default="the most advanced one for each shard",
    ),
]


def cluster_restore(
    directory: Annotated[
        Path, typer.Argument(help="The directory of 'cluster create'.", file_okay=False)
    ],
    url: From,
    backup: BackupIds = None,
    without: Annotated[
        list[int] | None,
        typer.Option(metavar="NODE", help="Use nothing from this node's seat; may be repeated."),
    ] = None,
    host: Annotated[
        list[str] | None,
        typer.Option(metavar="SEAT=HOST", help="Move a seat to another host; may be repeated."),
    ] = None,
    again: Annotated[
        bool,
        typer.Option(
            "--again", help="Begin a new restore, although DIR has one from the same backups."
        ),
    ] = False,
    authority_key: Annotated[
        Path | None,
        typer.Option(help="The CA's key.", show_default="DIR/offline/ca.key", dir_okay=False),
    ] = None,
    storage_option: StorageOption = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show what would be lost; change nothing.")
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Begin to restore a lost vault: choose its backups, write cluster.json and certificates.

    Exit code 3 when the storage is unreachable, 4 when the newest backup is damaged, 7 when there
    is no whole backup, 8 when the vault still has a quorum, a survivor is not backed up, or
    cluster.json is older than the backup.
    """
    from quorumvault.admin.certs import key_pair
    from quorumvault.admin.restore import choice, next_life, old_life
    from quorumvault.admin.vault_backup.repository import Repository, open_storage
    from quorumvault.cli.vault_restore import report

    with (
        cluster_directory.exclusive(directory),
        open_storage(url, storage_option, "--from") as storage,
    ):
        before = cluster_directory.load(directory)
        nodes = next_life.moved(before, host or [])
        trust = choice.Trust.of_directory(directory, before, without or [])
        authority = None if dry_run else key_pair.authority(directory, authority_key)
        survivors = old_life.survivors(directory, before, trust.without)
        if not dry_run:
            old_life.check_no_quorum(before, survivors, trust.without)
        repository = Repository(storage, before.cluster_id)
        chosen = choice.choose(repository, before, trust, backup or [])
        after = next_life.cluster_file(repository, before, nodes, chosen, again=again)
        if dry_run:
            report.show_plan(before, after, chosen, survivors, output, dry_run=True)
            old_life.check_no_quorum(before, survivors, trust.without)
        if not backup:
            old_life.check_backed_up(survivors, trust.without, chosen.backups)
        if authority is None:
            return
        next_life.write(directory, repository, authority, chosen, before, after)
    report.show_plan(before, after, chosen, survivors, output, dry_run=False)
    report.show_next_steps(directory, before, after)


def node_restore(
    config: NodeConfig,
    url: From,
    check: Annotated[
        bool,
        typer.Option(
            "--check", help="Rehearse, also beside a running node: read a backup, write nothing."
        ),
    ] = False,
    backup: BackupIds = None,
    storage_option: StorageOption = None,
    output: Output = Format.TABLE,
) -> None:
    """Load the backups that 'cluster restore' chose into a node's new data directory.

    Exit code 3 when the storage is unreachable, 4 when a file is damaged or missing, 6 when the
    token is not enrolled for this restore, 8 when the directory is in use, the node has run, or two
    backups contradict each other; with --check, 7 when there is no whole backup.
    """
    from cluster.membership import cluster_file
    from node.config import node_toml
    from quorumvault.admin.restore import loading
    from quorumvault.admin.vault_backup.repository import Repository, open_storage
    from quorumvault.cli.vault_access import disable_core_dumps
    from quorumvault.cli.vault_restore import report

    if backup and not check:
        raise Failure(
            "--backup needs --check: a node loads the backups that its cluster.json names; choose "
            "others with 'quorumvault cluster restore'",
            Exit.USAGE,
        )
    disable_core_dumps()
    with failing({node_toml.ConfigError: Exit.USAGE, cluster_file.ClusterFileError: Exit.USAGE}):
        settings = node_toml.load(config)
        cluster = cluster_file.load(settings.cluster_file)
        cluster.node(settings.node_id)
    with open_storage(url, storage_option, "--from") as storage:
        repository = Repository(storage, cluster.cluster_id)
        if check:
            result = loading.rehearse(repository, settings, cluster, backup or [])
        else:
            result = loading.load(repository, settings, cluster)
    report.show_loaded(settings.node_id, cluster, result, output, check=check)
