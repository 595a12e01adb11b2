"""Prints the backups in a storage as a table or as JSON, for `cluster backups`."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import typer

from cluster.vault_backup.document import node_of, time_of
from quorumvault_admin.vault_backup.histories import GUIDE
from quorumvault_admin.vault_backup.inventory import history_breaks
from quorumvault_admin.vault_backup.repository import age_among
from quorumvault_cli.options import Format
from quorumvault_cli.output import one_line, print_json, table
from quorumvault_engines.text import duration, size, timestamp

if TYPE_CHECKING:
    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault_admin.vault_backup.inventory import Inventory
    from quorumvault_admin.vault_backup.repository import Repository, VaultBackup

HEAD: Final = ("BACKUP", "AGE", "NODE", "EPOCH", "RECORDS", "SIZE", "STATE")


def show(found: Inventory, now: float, output: Format) -> None:
    """Print the backups of each vault."""
    if output is Format.JSON:
        print_json({"vaults": [_vault_facts(*each, now) for each in found.items()]}, indent=2)
    elif found:
        typer.echo("\n\n".join("\n".join(_lines(*each, now)) for each in found.items()))


def facts_of(summary: BackupSummary) -> dict[str, object]:
    """A whole backup as JSON."""
    return _id_facts(summary.id) | {
        "epoch": summary.epoch,
        "barrier": summary.barrier,
        "records": summary.records,
        "bytes": summary.size,
        "indices": summary.indices,
    }


def _id_facts(document_id: str) -> dict[str, object]:
    moment = datetime.fromtimestamp(time_of(document_id), UTC)
    return {"id": document_id, "time": f"{moment:%Y-%m-%dT%H:%M:%SZ}", "node": node_of(document_id)}


def _newest_lists(repository: Repository) -> list[str]:
    newest = {node_of(each): each for each in reversed(repository.ended_ids())}
    return [newest[node] for node in sorted(newest)]


def _vault_facts(
    repository: Repository, backups: list[VaultBackup], now: float
) -> dict[str, object]:
    age_s, pinned = age_among(backups, now), repository.pinned(backups)
    return {
        "cluster_id": str(repository.cluster_id),
        "age_s": None if age_s is None else round(age_s),
        "backups": [
            (facts_of(each.manifest.summary) if each.manifest else _id_facts(each.id))
            | {
                "state": each.state,
                "pinned": each.id in pinned,
                "problem": each.problem or None,
            }
            for each in backups
        ],
        "history_breaks": history_breaks(backups),
        "ended": [_id_facts(each) for each in _newest_lists(repository)],
    }


def _lines(repository: Repository, backups: list[VaultBackup], now: float) -> list[str]:
    pinned = repository.pinned(backups)
    lists = [
        f"{duration(now - time_of(each))} (node {node_of(each)})"
        for each in _newest_lists(repository)
    ]
    return [
        f"Vault {repository.cluster_id}",
        *table(HEAD, [_row(each, now, is_pinned=each.id in pinned) for each in backups]),
        *(one_line(f"Note: {each.problem}.") for each in backups if each.problem),
        *(
            f"Note: by its node's clock, backup {each.id} is from {timestamp(each.not_before)}."
            for each in backups
            if each.manifest and each.manifest.summary.is_postdated
        ),
        *(
            f"Note: backup {newer} does not continue backup {older} ({GUIDE})."
            for newer, older in history_breaks(backups).items()
        ),
        f"Age of the lists of ended registrations: {', '.join(lists) or 'there are none'}.",
    ]


def _row(backup: VaultBackup, now: float, *, is_pinned: bool) -> list[str | int | None]:
    state = f"{backup.state}, pinned" if is_pinned else str(backup.state)
    figures: list[str | int | None] = [None] * 3
    if backup.manifest is not None:
        summary = backup.manifest.summary
        figures = [summary.epoch, f"{summary.records:,}", size(summary.size)]
        state += "" if summary.barrier else ", no quorum asked"
    return [backup.id, duration(now - time_of(backup.id)), node_of(backup.id), *figures, state]
