"""The folder of a demo: a new vault in an empty one, or the vault that an earlier demo left."""

from __future__ import annotations

import datetime as dt
import shutil
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from chaos.local import reopening
from chaos.local.cluster import ProcessCluster
from chaos.local.workers import parse_workers
from cluster.levels import UNDO_LEVEL
from cluster.limits import UNDO_S
from cluster.membership.cluster_file import ClusterFileError, load
from quorumvault_admin import connection_file
from quorumvault_admin.certs import key_pair
from quorumvault_admin.create import DEFAULT_LIMIT, DEFAULT_SHARDS, write_words
from quorumvault_cli import certs
from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.output import print_message, print_warning

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile

GRACE_S: Final = 60
"""Short enough to watch an account being locked."""
UNFINISHED: Final = "demo.unfinished"
"""The marker file that exists while a vault is being created. No node has run at that point, so the
folder's files may safely be deleted."""


@dataclass(frozen=True)
class Wishes:
    """The options that the user gave for the demo's vault. A field is None if it was not given."""

    wan: str | None
    shards: int | None
    grace: int | None
    witness: bool
    workers: str | None = None
    name: str | None = None
    limit: int | None = None
    faults: str = ""
    undo_period: int | None = None

    def worker_counts(self, shards: int) -> tuple[int, ...]:
        """Return each seat's number of workers, or () if the user gave none; raises InputError."""
        return () if self.workers is None else parse_workers(self.workers, shards)


def has_vault(root: Path) -> bool:
    """Whether an earlier demo left its vault here; refuses a folder with other content."""
    if (root / UNFINISHED).exists() or not any(root.iterdir()):
        return False
    if (root / "tenant" / "private.pem").exists() and any(root.glob("node-*/node.toml")):
        return True
    raise Failure(
        f"{root} is not empty: --root needs a new or empty folder, or that of an earlier demo",
        Exit.CONFLICT,
    )


async def create(root: Path, wishes: Wishes, *, keep_words: bool) -> ProcessCluster:
    """Create a vault, replacing any vault in this folder whose creation was interrupted."""
    shards = wishes.shards or DEFAULT_SHARDS
    workers = wishes.worker_counts(shards)
    _begin(root)
    cluster = await ProcessCluster.create(
        root,
        name=wishes.name or "demo",
        wan=wishes.wan or "europe",
        shards=shards,
        workers=workers,
        limit=wishes.limit or DEFAULT_LIMIT,
        grace_s=wishes.grace or GRACE_S,
        undo_s=wishes.undo_period or UNDO_S,
        witness=wishes.witness,
        say=_say,
    )
    if keep_words:
        write_words(root / "custodians", cluster.words)
    (root / UNFINISHED).unlink()
    return cluster


def _begin(root: Path) -> None:
    (root / UNFINISHED).touch()
    for pattern in ("cluster", "tenant", "custodians", "node-[1-5]"):
        for leftover in root.glob(pattern):
            shutil.rmtree(leftover)


async def reopen(root: Path, wishes: Wishes) -> ProcessCluster:
    """Prepare the vault of an earlier demo."""
    with failing({ClusterFileError: Exit.USAGE}):
        file = load(root / "cluster" / "cluster.json")
    connection_file.own_fields(root / "cluster")  # refuse a damaged file before a node starts
    connection_file.warn_if_missing(root / "cluster", print_warning)
    fixed = (
        ("--name", wishes.name, file.name),
        ("--shards", wishes.shards, file.shards),
        ("--limit", wishes.limit, file.limit),
        ("--grace", wishes.grace, file.grace_s),
        ("--undo-period", wishes.undo_period, file.undo_s),
    )
    for option, wish, value in fixed:
        if wish not in {None, value}:
            raise Failure(
                f"{option} {wish}: the vault in {root} has the value {value}, which cannot "
                "change; leave the option out, or use a new folder",
                Exit.CONFLICT,
            )
    workers = wishes.worker_counts(file.shards)
    with failing({reopening.FolderConflictError: Exit.CONFLICT}):
        cluster = await reopening.reopen(
            root, file, wan=wishes.wan, witness=wishes.witness, say=_say
        )
    _say(f"continuing with the vault in {root}")
    if file.level < UNDO_LEVEL:
        _say(
            "its deletions are final until you run 'quorumvault cluster finalize --cluster"
            f" {root / 'cluster'}' and restart the demo"
        )
    try:
        for node in cluster.nodes.values() if workers else ():
            node.set_workers(workers[node.entry.seat - 1])
        _renew_certificates(root / "cluster", file)
    except BaseException:
        await cluster.stop()
        raise
    return cluster


def _renew_certificates(directory: Path, file: ClusterFile) -> None:
    soon = dt.datetime.now(dt.UTC) + dt.timedelta(days=certs.ENDS_SOON_DAYS)
    for name in ("operator", *(f"nodes/{entry.id}" for entry in file.nodes)):
        path = directory / name / key_pair.CERT_NAME
        if path.exists() and key_pair.certificate(path).not_valid_after_utc < soon:
            _say("renewing its certificates")
            certs.renew(directory, every=True)
            return


def _say(text: str) -> None:
    print_message(f"  {text}")
