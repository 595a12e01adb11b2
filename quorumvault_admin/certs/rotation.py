"""Replaces the certificate authority in three steps (docs/operate/rotation.md).

Each step is safe only after all nodes have loaded the files of the previous step; otherwise it cuts
nodes off. So `rotate` first tries the TLS handshakes that must work afterwards.

No state is stored: the files themselves show which step is due. Each step takes effect with its
last rename, and can be repeated if it was interrupted before that:

    step      before                                        last rename
    next      ca.pem has only the old CA                    ca.pem, with both
    switch    it has two, and ca.key is the older one's     ca.next.key to ca.key
    finish    it has two, and ca.key is the newer one's     ca.pem, with the newer one
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from cluster.membership.cluster_file import load
from cluster.transport.certificates import (
    OperatorIdentity,
    authority_number,
    client_context,
    create_authority,
    files_in_memory,
    is_issued_by,
    is_own_authority,
    to_pem,
)
from node.monitoring.verdict import Silent
from quorumvault_admin import https
from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import AdminClient
from quorumvault_admin.clock import STRICT, ClockCheck
from quorumvault_admin.create import COORDINATOR, issue_for_node, issue_for_operator
from quorumvault_admin.directory import FILE_ERRORS, exclusive
from quorumvault_admin.errors import ConflictError, DegradedError, UnreachableError, translating
from quorumvault_engines.durable_file import replace_file, sync_directory
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import read_certificates, read_private_key

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from cluster.transport.certificates import Authority

Step = Literal["next", "switch", "finish"]

FORMER_NAME: Final = "former-ca.pem"
"""The file of retired authorities. TLS does not trust them, but they verify older backups."""
STATES: Final = {
    "next": "no rotation is in progress",
    "switch": "the new authority is in ca.pem and is not in use yet",
    "finish": "the new authority is in use, and the old one is still in ca.pem",
}
"""Maps the next step of a rotation ("next", "switch" or "finish") to a description of the current
state."""


class RotationState(NamedTuple):
    """The step that is due, and the paths of the current and the next CA key."""

    due: Step
    key_file: Path
    next_key_file: Path


@translating(FILE_ERRORS)
def rotate(
    directory: Path,
    step: Step | None,
    key_file: Path | None,
    *,
    offline: bool,
    confirm: Callable[[Step, str], None],
    clock: ClockCheck = STRICT,
) -> RotationState:
    """Take the step if one is given, and return the state after it.

    The steps "switch" and "finish" can lock clients out. So the nodes are checked first, unless
    `offline` is set, and then `confirm` gets the step and the vault's name, and may raise.
    """
    with exclusive(directory):
        cluster = load(directory / "cluster.json")
        rotation = Rotation(directory, cluster, key_file)
        if step is not None:
            if step != (due := rotation.due()):
                raise ConflictError(
                    f"--{step} is out of order: {STATES[due]}; the next step is --{due} "
                    "(docs/operate/rotation.md)"
                )
            clock = clock.refusing_only(when=step != "finish")  # That step stores no certificate.
            key_pair.check_clock(clock, *key_pair.issued_in(directory))
            if step != "next":
                rotation.new_authority()  # Refuse one whose dates contradict the clock.
                if not offline:
                    _check_nodes(rotation, step, clock)
                confirm(step, cluster.name)
            record_command(directory, f"certs authority --{step}")
            {"next": rotation.publish, "switch": rotation.switch, "finish": rotation.finish}[step]()
            rotation = Rotation(directory, cluster, key_file)  # read the changed ca.pem
        return RotationState(rotation.due(), rotation.key_file, rotation.next_key_file)


def _check_nodes(rotation: Rotation, step: Step, clock: ClockCheck) -> None:
    """Try with every node the TLS handshake that must work after the step.

    The client's certificate is from the new authority, so the node must trust that authority.
    Before `finish`, the node's own certificate must be from the new authority, too.
    """
    new, nodes = rotation.new_authority(), rotation.cluster.nodes
    if key_pair.match(*key_pair.files(rotation.directory / "operator")):
        clock.against_nodes(AdminClient.from_directory(rotation.directory, nodes).statuses())
    # Any answer shows that TLS works. Unlike `viewer`, this role is also known to 0.10.0.
    visitor = OperatorIdentity("rotation", "admin")
    pair = issue_for_operator(new, rotation.cluster.cluster_id, visitor, days=1)
    with files_in_memory(new.cert_pem, pair.cert_pem, pair.key_pem) as files:
        trusted = files.ca if step == "finish" else rotation.directory / "ca.pem"
        context = client_context(trusted, files.cert, files.key)
    urls = [f"https://{each.admin}/v1/cluster" for each in nodes]
    answers = https.get_all(context, urls, nodes=[each.id for each in nodes])
    failed = {n.id: a for n, a in zip(nodes, answers, strict=True) if isinstance(a, Silent)}
    if behind := [str(node) for node, why in failed.items() if isinstance(why, https.Rejected)]:
        lacks, files_to_copy = (
            ("trusted", "ca.pem") if step == "switch" else ("used", "nodes/N/cert.pem and key.pem")
        )
        raise ConflictError(
            f"the new authority is not {lacks} by node {', '.join(behind)}, so nothing was "
            f"changed: apply the newest site file there, or copy {rotation.directory}/"
            f"{files_to_copy} there, then run 'quorumvault-local reload' there"
        )
    if failed:
        kind = UnreachableError if len(failed) == len(nodes) else DegradedError
        raise kind(
            f"no answer from node {', '.join(map(str, failed))} "
            f"({failed[min(failed)].reason}), so nothing was changed: start all nodes, or check "
            "the files yourself and add --offline"
        )


class Rotation:
    """The steps of a rotation. An instance reads ca.pem once, so create a new one after a step."""

    def __init__(self, directory: Path, cluster: ClusterFile, key_file: Path | None) -> None:
        self.directory = directory
        self.cluster = cluster
        self.key_file = key_file or directory / "offline" / "ca.key"
        self.next_key_file = self.key_file.with_suffix(f".next{self.key_file.suffix}")
        self._trusted = read_certificates(directory / "ca.pem", "CA certificate")
        own = [each for each in self._trusted if is_own_authority(each)] or self._trusted
        self._newest = max(own, key=authority_number)
        self._older = [
            each for each in own if authority_number(each) < authority_number(self._newest)
        ]

    def due(self) -> Step:
        """Return the step that must be taken next. During a rotation this needs the new key."""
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
        """Load the authority that `publish` created."""
        key_file = self.next_key_file if self.due() == "switch" else self.key_file
        return key_pair.read_authority(self.directory / "ca.pem", key_file)

    def publish(self) -> None:
        """Create the next authority and add it to ca.pem. The old key is not needed."""
        self._check_key_file()
        new = create_authority(self.cluster.name, after=self._newest)
        self.key_file.parent.mkdir(mode=0o700, exist_ok=True)
        sync_directory(self.key_file.parent.parent)
        replace_file(self.next_key_file, new.key_pem)
        self._trust(to_pem(self._trusted) + new.cert_pem)

    def switch(self) -> None:
        """Reissue all certificates with the new CA key, and then replace the old CA key with it."""
        self._check_key_file()
        authority, operator = self.new_authority(), self.directory / "operator"
        identity = COORDINATOR
        if (operator / key_pair.CERT_NAME).exists():
            identity = key_pair.operator_of(operator / key_pair.CERT_NAME, self.cluster.cluster_id)
        for entry in self.cluster.nodes:
            folder = self.directory / "nodes" / str(entry.id)
            if not self._is_switched(folder):
                key_pair.exchange(folder, issue_for_node(authority, self.cluster, entry))
        if not self._is_switched(operator):
            key_pair.exchange(
                operator, issue_for_operator(authority, self.cluster.cluster_id, identity)
            )
        self.next_key_file.replace(self.key_file)
        sync_directory(self.key_file.parent)

    def _check_key_file(self) -> None:
        """Refuse a key file that is not this vault's, because `switch` will overwrite it."""
        if self.key_file.exists():
            public = read_private_key(self.key_file, "CA key").public_key()
            if all(each.public_key() != public for each in self._trusted):
                raise InputError(
                    f"CA key {self.key_file} belongs to no authority in {self.directory}/ca.pem: "
                    "give this vault's key, or move the file away if that key is lost"
                )

    def _is_switched(self, folder: Path) -> bool:
        """Whether an interrupted `switch` has already replaced the certificate in this folder.

        Replacing it again would overwrite the files `*.old`, which the operator needs to go back.
        """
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
        """Write the copies of ca.pem in the nodes' folders, and then ca.pem itself."""
        for path in (*self.directory.glob("nodes/*/ca.pem"), self.directory / "ca.pem"):
            replace_file(path, pem, 0o644, concurrent=True)
