"""Finds out which node or services are installed on a machine.

The vault's files on the machine take precedence, so a machine that was installed or changed by hand
is recognized too. The fallback is the machine's record, site.json, which says what the machine has
applied and contains no secret. It lies outside the seat's folder, so it still names the node when
that folder's disk is gone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Self, TypeVar
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

import msgspec
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec import Struct

from cluster.membership import cluster_file
from cluster.transport.certificates import NodeIdentity, peer_identity
from quorumvault_admin.certs import key_pair
from quorumvault_admin.directory import FILE_ERRORS
from quorumvault_admin.errors import InvalidInputError, translating
from quorumvault_admin.site.layout import put
from quorumvault_admin.site.site_file import SERVICES
from quorumvault_admin.site.tenant_tables import Table  # noqa: TC001 - as above
from quorumvault_engines.inputs.files import read_json

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault_admin.site.host import Host


_T = TypeVar("_T")


class Identity(Struct, frozen=True):
    """Says what a machine is: a certain node of a vault, or the machine of the vault's services.

    A restore changes the identity of a node, but not that of the services' machine.
    """

    name: str
    vault: UUID
    seat: int = SERVICES
    node: int = 0
    life: UUID | None = None
    epoch: int = 0

    @classmethod
    def of(cls, cluster: ClusterFile, seat: int, node: int = 0) -> Self:
        """Return the identity of the seat's present node, or of its former node `node` if given."""
        if seat == SERVICES:
            return cls(cluster.name, cluster.cluster_id)
        node = node or next(each.id for each in cluster.nodes if each.seat == seat)
        return cls(cluster.name, cluster.cluster_id, seat, node, cluster.life_id, cluster.epoch)

    def __str__(self) -> str:
        if self.seat == SERVICES:
            return f"the services of vault {self.name}"
        restore = f" (restore {self.epoch})" if self.epoch else ""
        return f"node {self.node} in seat {self.seat} of vault {self.name}{restore}"


class Record(Struct, frozen=True):
    """The content of site.json."""

    identity: Identity
    written: int = 0
    """The field `written` of the last site file that was applied."""
    tenants: dict[str, str] = {}
    """The tenants' keys in the last site file that was applied."""
    started: str = ""
    """A digest of the settings with which the programs were started; empty if it is unknown."""
    ops: tuple[str, int] | None = None
    """The address of the node's ops listener at that start."""
    has_run: bool = False
    """Whether the node has ever answered a request. Once it has, it must never start with an empty
    data directory."""

    tables: list[Table] = []
    """The `[[tenants]]` tables of the last site file that was applied."""
    fingerprint: str = ""
    """The fingerprint of the last site file. It is empty if release 0.5.0 wrote this record."""
    addresses: list[tuple[str, int]] = []
    """Where the programs listened after their last start; empty if they are unknown."""

    def save(self, host: Host) -> None:
        """Write this record to the machine's site.json."""
        put(host.record, msgspec.json.format(msgspec.json.encode(self)) + b"\n")


class _Connection(Struct):
    name: str
    cluster_id: UUID


def read(host: Host) -> Record | None:
    """Return what is known about the machine, or None if nothing was ever installed."""
    record = _convert(host.record, Record) if host.record.exists() else None
    found = _node(host) or (record.identity if record else _services(host))
    return record if found is None or (record and record.identity == found) else Record(found)


def _convert(path: Path, kind: type[_T]) -> _T:
    try:
        return msgspec.convert(read_json(path, "the machine's file"), kind)
    except msgspec.ValidationError as error:
        raise InvalidInputError(f"{path} is damaged ({error}): move it away") from None


@translating(FILE_ERRORS)
def _node(host: Host) -> Identity | None:
    layout = host.node_layout()
    certificate = layout.tls / key_pair.CERT_NAME
    if not (layout.cluster.exists() and certificate.exists()):
        return None
    cluster = cluster_file.load(layout.cluster)
    der = key_pair.certificate(certificate).public_bytes(Encoding.DER)
    holder = peer_identity(der, cluster.cluster_id)
    nodes = (each for each in cluster.all_nodes() if holder == NodeIdentity(each.id))
    return next((Identity.of(cluster, each.seat, each.id) for each in nodes), None)


def _services(host: Host) -> Identity | None:
    """Identify the services' machine by its connection file, or return None if it has none.

    Before release 0.5.0, that machine had no cluster file.
    """
    folder = host.services_layout().tls
    if not all((folder / name).exists() for name in ("connection.json", key_pair.CERT_NAME)):
        return None
    found = _convert(folder / "connection.json", _Connection)
    return Identity(found.name, found.cluster_id)
