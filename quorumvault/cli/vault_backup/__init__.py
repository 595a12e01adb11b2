"""``quorumvault cluster backup`` and ``cluster backups``: backups of the vault itself."""

from __future__ import annotations

from typing import Annotated, Final
from uuid import UUID

import typer

from quorumvault.cli.completion import node_ids
from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import AdminConnection, Format, Output, OutputLines, StorageOption

KEEP: Final = 24
EVERY_S: Final = 3600
ENDED_EVERY_S: Final = 60
MAX_EVERY_S: Final = 7 * 86_400

Url = Annotated[
    str,
    typer.Argument(metavar="URL", help="The storage: a folder, s3://…, sftp://…, webdav://…, …"),
]


def backup(
    url: Url,
    connection: AdminConnection,
    *,
    node: Annotated[
        int | None,
        typer.Option(
            min=1,
            autocompletion=node_ids,
            help="Back up this node as it is, without asking a quorum: for survivors.",
        ),
    ] = None,
    keep: Annotated[
        int | None,
        typer.Option(
            min=1,
            show_default=f"{KEEP}; with --node, all",
            help="How many backups stay in the storage.",
        ),
    ] = None,
    storage_option: StorageOption = None,
    ended_only: Annotated[
        bool, typer.Option("--ended-only", help="Store only the lists of ended registrations.")
    ] = False,
    service: Annotated[
        bool, typer.Option("--service", help="Keep running until SIGTERM; retry after failures.")
    ] = False,
    every: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=MAX_EVERY_S,
            show_default=str(EVERY_S),
            help="With --service: seconds between backups.",
        ),
    ] = None,
    ended_every: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=MAX_EVERY_S,
            show_default=str(ENDED_EVERY_S),
            help="With --service: seconds between lists of ended registrations.",
        ),
    ] = None,
    output: OutputLines = Format.TABLE,
) -> None:
    """Store a sealed backup of the vault, and each node's list of locked and deleted accounts.

    Another node gives the backup each time; if it fails, the next one does. Exit code 3 when nodes
    or storage do not answer, 4 when they are busy or full, 5 without a quorum, 6 when they refuse
    the credentials. Older backups stay whole.
    """
    if service and (node is not None or ended_only):
        raise Failure("--node and --ended-only are for one run: leave out --service", Exit.USAGE)
    if not service and (every or ended_every):
        raise Failure("--every and --ended-every are for the service: add --service", Exit.USAGE)

    from node.log_writer import unblocked_output
    from quorumvault.admin.vault_backup import service as work
    from quorumvault.cli.backup.output import stoppable
    from quorumvault.cli.terminal import console

    with stoppable(console) as stop:
        job = work.Job(
            url=url,
            storage_options=storage_option,
            connection=connection,
            node=node,
            keep=keep or (KEEP if node is None else None),
            output=output,
            stop=stop,
            timed=service,
        )
        if service:
            with unblocked_output():
                work.serve(job, every or EVERY_S, ended_every or ENDED_EVERY_S)
        elif ended_only:
            work.store_ended(job)
        else:
            work.back_up(job)


def backups(
    url: Url,
    *,
    max_age: Annotated[
        float | None, typer.Option(metavar="HOURS", help="Fail if the newest backup is older.")
    ] = None,
    vault: Annotated[
        UUID | None, typer.Option(metavar="CLUSTER_ID", help="Only the backups of this vault.")
    ] = None,
    verify: Annotated[
        bool, typer.Option("--verify", help="Read every backup and compare its hashes.")
    ] = False,
    storage_option: StorageOption = None,
    output: Output = Format.TABLE,
) -> None:
    """List the vault's backups in a storage, newest first.

    Exit code 7 when there is no whole backup; 4 when the newest is older than --max-age, or when
    --verify finds damage.
    """
    if max_age is not None and not max_age >= 0:  # also NaN
        raise Failure(f"--max-age {max_age:g}: give a number of hours, such as 2", Exit.USAGE)

    from quorumvault.admin.vault_backup.repository import open_storage
    from quorumvault.cli.vault_backup import listing

    with open_storage(url, storage_option) as storage:
        listing.show(storage, vault, max_age, output, verify=verify)
