"""Issues a new certificate into a new folder, with the key of the vault's own authority."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.membership.cluster_file import ClusterFileError, load
from cluster.transport.certificates import OPERATOR_NAME, CertificateError
from quorumvault.admin.audit.commands import record_command
from quorumvault.admin.certs import holders, key_pair
from quorumvault.admin.create import write_pair
from quorumvault.admin.errors import ConflictError, InvalidInputError, translating

if TYPE_CHECKING:
    from pathlib import Path


@translating({ClusterFileError: InvalidInputError, CertificateError: InvalidInputError})
def issue(
    directory: Path, out: Path, *, node: int | None, operator: str | None, days: int | None
) -> tuple[str, int]:
    """Write the certificate and key of either a node or an operator to the folder `out`.

    Returns the URI in the certificate, and the number of days for which it is valid.
    """
    if (node is None) == (operator is None):
        raise InvalidInputError("give either --node or --operator")
    if operator is not None and not OPERATOR_NAME.fullmatch(operator):
        raise InvalidInputError(
            f"--operator {operator!r}: use 1 to 63 ASCII letters, digits, dots, hyphens and "
            "underscores, as in anna.smith"
        )
    cluster = load(directory / "cluster.json")
    authority = key_pair.authority(directory)
    if node is None:
        holder = holders.of_operator(cluster.cluster_id, operator or "", *key_pair.files(out))
    else:
        holder = holders.of_node(cluster, node, *key_pair.files(out))
    days = days or holder.days
    record_command(directory, "certs issue", holder=holder.name, days=days)
    try:
        write_pair(out, holder.issue(authority, days))
    except FileExistsError as error:
        raise ConflictError(f"{error.filename} exists: choose a new folder with --out") from error
    return holder.uri, days
