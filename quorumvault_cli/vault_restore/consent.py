"""Shows the custodians the restore that their token is for, and asks them to agree.

They also see it when the token is for a node that joins later. A token is enrolled for a life of
the vault, whose id does not depend on the members. So an operator could afterwards edit the cluster
file, and use that token for one of the nodes that load the backup.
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
    """Yield a function that takes the backup key, and shows the restore if there was one.

    The storage is needed only to count revived keys. It is tried first, so that nobody types words
    for a command that then fails. `must_count` is false for a node that joins later, because the
    backups may be gone by then.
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
