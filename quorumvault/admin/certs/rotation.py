"""The files of a rotation of the certificate authority (docs/rotation.md).

The files themselves say which step is due. Each step ends with one rename, and until then it can be
repeated:

    step      before                                        last rename
    next      ca.pem has one generation                     ca.pem, with both
    switch    it has two, and ca.key is the older one's     ca.next.key to ca.key
    finish    it has two, and ca.key is the newer one's     ca.pem, with the newer one
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from cluster.transport.certificates import (
    create_authority,
    generation,
    is_issued_by,
    is_own_authority,
    to_pem,
)
from quorumvault.admin.certs import key_pair
from quorumvault.admin.create import issue_for_node, issue_for_operator
from quorumvault_engines.durable_file import replace_file, sync_directory
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import read_certificates, read_private_key

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from cluster.transport.certificates import Authority

Step = Literal["next", "switch", "finish"]

FORMER_NAME: Final = "former-ca.pem"
"""Dropped authorities: no connection trusts them, but older backups are signed under them."""


class Rotation:
    """The authorities in a directory of `cluster create`, as they were before the step."""

    def __init__(self, directory: Path, cluster: ClusterFile, key_file: Path | None) -> None:
        self.directory = directory
        self.cluster = cluster
        self.key_file = key_file or directory / "offline" / "ca.key"
        self.next_key_file = self.key_file.with_suffix(f".next{self.key_file.suffix}")
        self._trusted = read_certificates(directory / "ca.pem", "CA certificate")
        own = [each for each in self._trusted if is_own_authority(each)] or self._trusted
        self._newest = max(own, key=generation)
        self._older = [each for each in own if generation(each) < generation(self._newest)]

    def due(self) -> Step:
        """The only step that may follow; raises InputError without the new authority's key."""
        if not self._older:
            return "next"
        if self._is_newest_key(self.next_key_file):
            return "switch"
        if self._is_newest_key(self.key_file):
            return "finish"
        raise InputError(
            f"a rotation has begun, but neither {self.next_key_file} nor {self.key_file} is the "
            "key of the new authority: put it back, or give --authority-key as in the first step"
        )

    def _is_newest_key(self, path: Path) -> bool:
        wanted = self._newest.public_key()
        return path.exists() and read_private_key(path, "CA key").public_key() == wanted

    def new_authority(self) -> Authority:
        """The authority that `publish` made."""
        key_file = self.next_key_file if self.due() == "switch" else self.key_file
        return key_pair.authority(self.directory, key_file)

    def publish(self) -> None:
        """Create the next authority and add it to ca.pem. The old key is not needed."""
        self._check_key_file()
        new = create_authority(self.cluster.name, after=self._newest)
        self.key_file.parent.mkdir(mode=0o700, exist_ok=True)
        sync_directory(self.key_file.parent.parent)
        replace_file(self.next_key_file, new.key_pem)
        self._trust(to_pem(self._trusted) + new.cert_pem)

    def switch(self) -> None:
        """Issue all certificates from the new authority, whose key then replaces the old one."""
        self._check_key_file()
        authority, operator = self.new_authority(), self.directory / "operator"
        name = "operator"
        if (operator / key_pair.CERT_NAME).exists():
            name = key_pair.operator_name(
                operator / key_pair.CERT_NAME, self.cluster.cluster_id, None
            )
        for entry in self.cluster.nodes:
            folder = self.directory / "nodes" / str(entry.id)
            if not self._is_switched(folder):
                key_pair.exchange(folder, issue_for_node(authority, self.cluster, entry))
        if not self._is_switched(operator):
            key_pair.exchange(
                operator, issue_for_operator(authority, self.cluster.cluster_id, name)
            )
        self.next_key_file.replace(self.key_file)
        sync_directory(self.key_file.parent)

    def _check_key_file(self) -> None:
        """`switch` overwrites this file, so it must not be the key of something else."""
        if self.key_file.exists():
            public = read_private_key(self.key_file, "CA key").public_key()
            if all(each.public_key() != public for each in self._trusted):
                raise InputError(
                    f"CA key {self.key_file} belongs to no authority in {self.directory}/ca.pem: "
                    "give this cluster's key, or move the file away if that key is lost"
                )

    def _is_switched(self, folder: Path) -> bool:
        """A repeated step must keep `*.old`, which is the way back."""
        cert, key = key_pair.files(folder)
        key_pair.complete(cert, key)
        return key_pair.match(cert, key) and is_issued_by(key_pair.certificate(cert), self._newest)

    def finish(self) -> None:
        """Move the older authorities from ca.pem to former-ca.pem."""
        path = self.directory / FORMER_NAME
        former = read_certificates(path, "former CA certificates") if path.exists() else []
        replace_file(path, to_pem(dict.fromkeys([*former, *self._older])), 0o644, concurrent=True)
        self._trust(to_pem(each for each in self._trusted if each not in self._older))

    def _trust(self, pem: bytes) -> None:
        """Write ca.pem, after its copies in the folders of new nodes."""
        for path in (*self.directory.glob("nodes/*/ca.pem"), self.directory / "ca.pem"):
            replace_file(path, pem, 0o644, concurrent=True)
