"""`cluster backups`: what a storage has. It needs no key and no node."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import typer

from cluster.backup.document import BackupDamagedError, node_of, time_of
from quorumvault.admin.vault_backup.repository import (
    BackupState,
    Repository,
    VaultBackup,
    vaults_in,
)
from quorumvault.cli.backup.output import Bars
from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import Format
from quorumvault.cli.output import one_line, print_json, table
from quorumvault.cli.terminal import console
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from uuid import UUID

    from cluster.backup.manifest import BackupSummary
    from quorumvault.backup.storage import Storage

HEAD: Final = ("BACKUP", "AGE", "NODE", "EPOCH", "RECORDS", "SIZE", "STATE")
MAKE_ONE: Final = "make one with 'quorumvault cluster backup'"


def show(
    storage: Storage, vault: UUID | None, max_age_h: float | None, output: Format, *, verify: bool
) -> None:
    """List the backups of one or all vaults; fail if they are missing, damaged or too old."""
    now = time.time()
    repositories = [
        Repository(storage, each) for each in vaults_in(storage) if vault in {None, each}
    ]
    found = {each: _verified(each) if verify else each.backups() for each in repositories}
    if output is Format.JSON:
        print_json({"vaults": [_vault_facts(*each, now) for each in found.items()]}, indent=2)
    elif found:
        typer.echo("\n\n".join("\n".join(_lines(*each, now)) for each in found.items()))
    if not found:
        whose = "a vault" if vault is None else f"vault {vault}"
        raise Failure(
            f"{storage.safe_url} has no backup of {whose}: check the URL, or {MAKE_ONE}",
            Exit.NOT_FOUND,
        )
    for repository, backups in found.items():
        damaged = [each.problem for each in backups if each.state is BackupState.DAMAGED]
        if verify and damaged:
            raise Failure(f"{damaged[0]}: check the storage, and make a new backup", Exit.DEGRADED)
        if not any(each.manifest for each in backups):
            raise Failure(
                f"vault {repository.cluster_id} has no whole backup: {MAKE_ONE}", Exit.NOT_FOUND
            )
        if max_age_h is not None:
            _require_recent(repository, max_age_h, now)


def facts_of(summary: BackupSummary) -> dict[str, object]:
    """A whole backup as JSON."""
    return _id_facts(summary.id) | {
        "epoch": summary.epoch,
        "barrier": summary.barrier,
        "records": summary.records,
        "bytes": summary.size,
        "indices": summary.indices,
    }


def _require_recent(repository: Repository, max_age_h: float, now: float) -> None:
    age_s = repository.age_s(now)
    if age_s is None or age_s > max_age_h * 3600:
        newest = "those of --node do not count" if age_s is None else f"the newest: {_age(age_s)}"
        raise Failure(
            f"vault {repository.cluster_id} has no backup of the last {max_age_h:g} h ({newest}):"
            f" look at the log of the backup service, or {MAKE_ONE}",
            Exit.DEGRADED,
        )


def _verified(repository: Repository) -> list[VaultBackup]:
    backups = repository.backups()
    with Bars(console) as bars:
        for place, backup in enumerate(backups):
            try:
                if backup.manifest is not None:
                    repository.verify(backup.manifest, bars)
            except BackupDamagedError as error:
                backups[place] = VaultBackup(backup.id, BackupState.DAMAGED, problem=str(error))
    return backups


def _id_facts(document_id: str) -> dict[str, object]:
    moment = datetime.fromtimestamp(time_of(document_id), UTC)
    return {"id": document_id, "time": f"{moment:%Y-%m-%dT%H:%M:%SZ}", "node": node_of(document_id)}


def _newest_lists(repository: Repository) -> list[str]:
    newest = {node_of(each): each for each in reversed(repository.ended_ids())}
    return [newest[node] for node in sorted(newest)]


def _vault_facts(
    repository: Repository, backups: list[VaultBackup], now: float
) -> dict[str, object]:
    age_s = repository.age_s(now)
    return {
        "cluster_id": str(repository.cluster_id),
        "age_s": None if age_s is None else round(age_s),
        "backups": [
            (facts_of(each.manifest.summary) if each.manifest else _id_facts(each.id))
            | {
                "state": each.state,
                "pinned": repository.is_pinned(each.id),
                "problem": each.problem or None,
            }
            for each in backups
        ],
        "ended": [_id_facts(each) for each in _newest_lists(repository)],
    }


def _lines(repository: Repository, backups: list[VaultBackup], now: float) -> list[str]:
    lists = [
        f"{_age(now - time_of(each))} (node {node_of(each)})" for each in _newest_lists(repository)
    ]
    return [
        f"Vault {repository.cluster_id}",
        *table(HEAD, [_row(repository, each, now) for each in backups]),
        *(one_line(f"Note: {each.problem}.") for each in backups if each.problem),
        f"Age of the lists of ended registrations: {', '.join(lists) or 'there are none'}.",
    ]


def _row(repository: Repository, backup: VaultBackup, now: float) -> list[str | int | None]:
    state = f"{backup.state}, pinned" if repository.is_pinned(backup.id) else str(backup.state)
    figures: list[str | int | None] = [None] * 3
    if backup.manifest is not None:
        summary = backup.manifest.summary
        figures = [summary.epoch, f"{summary.records:,}", size(summary.size)]
        state += "" if summary.barrier else ", no quorum asked"
    return [backup.id, _age(now - time_of(backup.id)), node_of(backup.id), *figures, state]


def _age(seconds: float) -> str:
    for unit, length in (("d", 86_400), ("h", 3600), ("min", 60)):
        if abs(seconds) >= 2 * length:
            return f"{int(seconds / length)} {unit}"
    return f"{int(seconds)} s"
