"""Shows the custodians which restore an HSM token is provisioned for, and asks them to agree.

The custodians see the restore even if the token is for a node that joins the restored vault later,
and so loads no backup. The reason is that a token is bound only to the vault's life id, which does
not depend on the members. An operator could therefore edit the cluster file afterwards, and use
that token for a node that does load the backup.
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.output import print_message

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault_admin.vault_backup.repository import Repository


@contextmanager
def showing_restore(
    cluster: ClusterFile,
    url: str | None,
    storage_options: list[str] | None,
    *,
    ask: bool,
    must_count: bool,
) -> Iterator[Callable[[bytes], None]]:
    """Yield a function that shows the custodians what the vault's last restore keeps and loses.

    The function takes the key that opens the vault's backups. With `ask`, it ends the command
    unless the custodians agree. It does nothing if the vault was never restored.

    A restore that leaves out lists of endings brings locked and deleted keys back. Counting those
    keys needs the backups' storage at `url`. The storage is checked before the `with` block runs,
    so that the custodians do not type their recovery words for a command that then fails. With
    `must_count`, such a restore is refused if `url` is None. `must_count` is false for a node that
    joins later, because the backups may be gone by then.
    """
    left_out = cluster.restore.left_out if cluster.restore else ()
    if left_out and must_count and url is None:
        raise Failure(
            f"restore {cluster.epoch} revives locked and deleted keys, and the custodians must see "
            "how many: give --from URL, the storage of the backups",
            Exit.USAGE,
        )
    if not left_out or url is None:
        yield partial(_show, cluster, None, ask=ask)
        return
    from quorumvault_admin.restore.revived import require_left_out
    from quorumvault_admin.vault_backup.repository import Repository
    from quorumvault_cli.vault_backup.storage import open_storage, storage_errors

    with storage_errors(), open_storage(url, storage_options, "--from") as storage:
        repository = Repository(storage, cluster.cluster_id)
        require_left_out(repository, left_out)
        yield partial(_show, cluster, repository, ask=ask)


def _show(cluster: ClusterFile, repository: Repository | None, key: bytes, *, ask: bool) -> None:
    if not (restore := cluster.restore):
        return
    from quorumvault_admin.restore.known_until import pinned_until
    from quorumvault_admin.restore.restore_set import restored_backups
    from quorumvault_admin.restore.revived import count_revived
    from quorumvault_cli.terminal import confirm_or_cancel
    from quorumvault_cli.vault_restore.report import describe

    backups = restored_backups(key, cluster, restore)
    revived = None if repository is None else count_revived(repository, key, backups, restore)
    print_message(
        f"The token is for restore {restore.epoch} of vault {cluster.name} (life "
        f"{cluster.life_id}), which begins with:\n\n"
        f"{describe(cluster, backups, pinned_until(backups, restore), revived=revived)}\n"
    )
    if ask:
        confirm_or_cancel("Do all three custodians agree?")
