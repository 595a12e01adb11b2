"""``quorumvault cluster backup`` and ``cluster backups``: backups of the vault itself."""

from __future__ import annotations

import time
from functools import partial
from typing import Annotated, Final
from uuid import UUID

import typer

from quorumvault_admin.vault_backup import KEEP, ONCE_VARIABLE, PACE_S
from quorumvault_cli.completion import node_ids
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import AdminConnection, Format, Output, OutputLines, StorageOption

EVERY_S: Final = 3600
ENDED_EVERY_S: Final = 60
MAX_EVERY_S: Final = 7 * 86_400
MAX_PACE_S: Final = 3 * 3600
"""The largest value of --pace. It is below `retention.GRACE_S`, so that pauses alone never make a
backup count as stalled."""

Url = Annotated[
    str,
    typer.Argument(metavar="URL", description="A folder, or a URL such as s3://bucket/path."),
]


def backup(
    url: Url,
    connection: AdminConnection,
    *,
    node: Annotated[
        int | None,
        typer.Option(
            ge=1,
            autocompletion=node_ids,
            description="Back up only from this node. This works even if the vault has no quorum.",
        ),
    ] = None,
    keep: Annotated[
        int | None,
        typer.Option(
            ge=1,
            show_default=f"{KEEP}; with --node, all",
            description="How many backups to keep.",
        ),
    ] = None,
    pace: Annotated[
        int,
        typer.Option(
            ge=0, le=MAX_PACE_S, description="Spread the work over at most this many seconds."
        ),
    ] = PACE_S,
    storage_option: StorageOption = None,
    ended_only: Annotated[
        bool,
        typer.Option("--ended-only", description="Store only the lists of locks and deletions."),
    ] = False,
    service: Annotated[
        bool, typer.Option("--service", description="Back up periodically until SIGTERM.")
    ] = False,
    every: Annotated[
        int | None,
        typer.Option(
            ge=1,
            le=MAX_EVERY_S,
            show_default=str(EVERY_S),
            description="Seconds between backups, with --service.",
        ),
    ] = None,
    ended_every: Annotated[
        int | None,
        typer.Option(
            ge=1,
            le=MAX_EVERY_S,
            show_default=str(ENDED_EVERY_S),
            description="Seconds between lists of locks and deletions, with --service.",
        ),
    ] = None,
    once: Annotated[
        bool,
        typer.Option(
            "--once",
            envvar=ONCE_VARIABLE,
            hidden=True,
            description="Do what the service has due, and exit.",
        ),
    ] = False,
    output: OutputLines = Format.TABLE,
) -> None:
    """Store an encrypted backup of the vault, and each node's list of locks and deletions.

    Each backup comes from the next node in turn. If that node fails, the command tries another. A
    failed run does not damage older backups. The exit code is 4 if the nodes or the storage are
    busy or full, and 8 if the vault does not continue the stored backups.
    """
    if service and (node is not None or ended_only):
        raise Failure("--node and --ended-only are for one run: leave out --service", Exit.USAGE)
    if not service and (every or ended_every):
        raise Failure("--every and --ended-every are for the service: add --service", Exit.USAGE)

    from node.log_writer import unblocked_output
    from quorumvault_admin.vault_backup.job import BackupJob
    from quorumvault_admin.vault_backup.service import BackupService
    from quorumvault_cli.backup.output import Bars, stoppable
    from quorumvault_cli.console import console
    from quorumvault_cli.vault_backup.report import BackupReport
    from quorumvault_cli.vault_backup.storage import open_storage, option_values, storage_errors

    report = BackupReport(output, timed=service)
    with stoppable(console) as stop, storage_errors():
        job = BackupJob(
            connection=connection,
            open_storage=partial(open_storage, url, storage_option),
            warn=report.warn,
            node=node,
            keep=keep or (KEEP if node is None else None),
            pace_s=pace,
            stop=stop,
        )
        if service and once:
            BackupService(job, report).run_once(every or EVERY_S)
        elif service:
            # A mistake in the options ends the command now. The service retries later failures.
            job.connect()
            option_values(url, storage_option)
            every, ended_every = every or EVERY_S, ended_every or ENDED_EVERY_S
            with unblocked_output():
                report.log(
                    f"Storing a backup every {every} s, and ended registrations every"
                    f" {ended_every} s."
                )
                BackupService(job, report).run(every, ended_every)
        elif ended_only:
            ended, _ = job.store_lists(once=True)
            report.lists_stored(ended)
            if node is None and not ended.complete:
                raise Failure(
                    "fewer than two lists are known to be complete; see 'quorumvault cluster"
                    " status', and run this again",
                    Exit.DEGRADED,
                )
        else:
            with Bars(console) as bars:
                result = job.run(bars)
            report.run_ended(result)


def backups(
    url: Url,
    *,
    max_age: Annotated[
        float | None, typer.Option(metavar="HOURS", description="The newest backup's maximum age.")
    ] = None,
    vault: Annotated[
        UUID | None,
        typer.Option(metavar="CLUSTER_ID", description="List only this vault's backups."),
    ] = None,
    verify: Annotated[
        bool, typer.Option("--verify", description="Read every backup and check its hashes.")
    ] = False,
    storage_option: StorageOption = None,
    output: Output = Format.TABLE,
) -> None:
    """List the vault's backups in a storage, newest first.

    The exit code is 7 if there is no complete backup. It is 4 if the newest backup is older than
    --max-age, or if --verify finds damage.
    """
    if max_age is not None and not max_age >= 0:  # also NaN
        raise Failure(f"--max-age {max_age:g}: give a number of hours, such as 2", Exit.USAGE)

    from quorumvault_admin.vault_backup import inventory
    from quorumvault_cli.backup.output import Bars
    from quorumvault_cli.console import console
    from quorumvault_cli.vault_backup import listing
    from quorumvault_cli.vault_backup.storage import open_storage, storage_errors

    with storage_errors(), open_storage(url, storage_option) as storage:
        now = time.time()
        found = inventory.find_backups(storage, vault)
        if verify:
            with Bars(console) as bars:
                inventory.verify_backups(found, bars)
        listing.show(found, now, output)
        if not found:
            whose = "a vault" if vault is None else f"vault {vault}"
            step = f"check the URL, or {inventory.MAKE_ONE}"
            raise Failure(f"{storage.safe_url} has no backup of {whose}: {step}", Exit.NOT_FOUND)
        inventory.check_backups(found, now, max_age, refuse_damage=verify)
