"""Decides which nodes' backups and lists of endings a restore accepts. It needs no key."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self

from cryptography.hazmat.primitives.serialization import Encoding

from cluster.transport.certificates import restore_mark
from quorumvault_admin.certs.rotation import FORMER_NAME
from quorumvault_admin.errors import ConflictError, InvalidInputError
from quorumvault_admin.restore.restore_set import same_seats
from quorumvault_engines.inputs.keys import read_certificates

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from pathlib import Path

    from cryptography import x509

    from cluster.membership.cluster_file import ClusterFile
    from cluster.vault_backup.document import Document, Summary


@dataclass(frozen=True, slots=True)
class Trust:
    """Decides which nodes' backups and lists of endings a restore accepts.

    Attributes:
        without: the nodes from which nothing is used.
        authorities: the CAs that may have issued the certificate of a file's author. None skips
            this check. A rehearsal on a node uses None, because a node does not have the former
            CAs; it checks the seals instead.

    """

    without: Collection[int] = ()
    authorities: Sequence[x509.Certificate] | None = None

    @classmethod
    def of_directory(cls, directory: Path, cluster: ClusterFile, without: Collection[int]) -> Self:
        """Trust the directory's current and former CAs, but no node in the seats of `without`."""
        known = sorted(each.id for each in cluster.all_nodes())
        if unknown := set(without).difference(known):
            raise InvalidInputError(
                f"--without {min(unknown)}: name one of the nodes ({', '.join(map(str, known))})"
            )
        authorities = read_certificates(directory / "ca.pem", "CA certificate")
        if (former := directory / FORMER_NAME).exists():
            authorities += read_certificates(former, "former CA certificates")
        return cls(same_seats(cluster, without), authorities)

    def objection(self, document: Document[Any]) -> str:
        """Why a document is rejected; empty if it is accepted."""
        summary = document.summary
        if self.authorities is not None and not document.issued_by(self.authorities):
            return f"{summary.id} is signed under an authority that the directory does not have"
        if restore_mark(document.certificate.public_bytes(Encoding.DER)) != summary.epoch:
            return f"{summary.id} and its node's certificate have different restore epochs"
        return ""


def outdated(summary: Summary, since: str, copy: str) -> ConflictError:
    """Return the error for a backup or list of endings that is newer than the cluster file.

    `since` says what has happened since the cluster file was written, such as "the vault was
    restored". `copy` names a newer cluster file in the storage.
    """
    return contradicted(
        f"cluster.json is older than {summary.id} ({since} since): replace it by the newest copy, "
        f"from a node or from the storage's {copy}",
        summary,
    )


def contradicted(line: str, summary: Summary) -> ConflictError:
    """Return the error for a backup or list that stops the restore.

    The message adds how to leave out the node that wrote it, in case that node is faulty.
    """
    return ConflictError(f"{line}; if node {summary.node} is faulty, restore --without it")
