"""Decides from a peer's certificate which node it is, and whether to talk to it (I9).

Each restore begins a new life of the vault, whose nodes have the same ids and the same authority as
before. The restore epoch in a certificate shows which life is the later one. Two restores can have
the same epoch, so the nodes also compare their life ids (versions.md, Lives).
"""

from __future__ import annotations

import hashlib
import logging
import re
from typing import TYPE_CHECKING

from aiohttp import web

from cluster.transport.certificates import (
    CertificateError,
    OperatorIdentity,
    peer_identity,
    restore_mark,
)
from cluster.transport.dial import WrongServerError
from cluster.transport.framing import LIFE_HEADER, WORKER_HEADER, WireError
from cluster.transport.listening import caller_address
from cluster.workers import MAX_WORKERS, WorkerSlot

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Mapping

    from cluster.membership.cluster_file import ClusterFile
    from cluster.transport.dial import ServerCheck
    from cluster.types import NodeId

_WORKER = re.compile(r"([0-9]{1,3})/([0-9]{1,3})")
_log = logging.getLogger("quorumvault.links")


class ReplacedPeerError(CertificateError):
    """The certificate belongs to a node that was replaced, alone or by a restore."""


def _restore_notice(node: NodeId, epoch: int) -> str:
    return (
        f"the vault was restored (epoch {epoch}), and node {node} is from before the restore: "
        "shut it down, or give it the new node's files if it has the new node's disk and token"
    )


class PeerAuthorizer:
    """Checks certificates on both ends of the connections between nodes."""

    def __init__(
        self,
        cluster: ClusterFile,
        node_id: NodeId,
        worker: WorkerSlot,
        revoked: frozenset[str],
        on_restored: Callable[[str], None],
    ) -> None:
        """Prepare the checks. `revoked` has the SHA-256 fingerprints of certificates, in hex.

        `on_restored(reason)` is called when a peer's certificate comes from a later restore.
        """
        self._on_restored = on_restored
        self.greeting = {
            LIFE_HEADER: str(cluster.life_id),
            WORKER_HEADER: f"{worker.index}/{worker.count}",
        }
        """The headers that name this node's life id and worker. They are sent with every request to
        a peer, and with every response that opens a link or carries a snapshot."""
        self._node_id = node_id
        self._worker = worker
        self._revoked = revoked
        self.adopt(cluster)

    def adopt(self, cluster: ClusterFile) -> None:
        """Use a newer cluster file from now on."""
        self._cluster = cluster
        self._peers = frozenset(entry.id for entry in cluster.peers_of(self._node_id))

    def is_peer(self, node: NodeId) -> bool:
        """Whether the present cluster file has this node as another member."""
        return node in self._peers

    def admit(self, request: web.Request) -> NodeId:
        """Return the peer that sent a request to the peer listener.

        Raises:
            web.HTTPForbidden: the sender is not a peer of this node. The reason is logged.
            web.HTTPGone: the sender was replaced.

        """
        tls = request.get_extra_info("ssl_object")
        try:
            node = self._identify(None if tls is None else tls.getpeercert(binary_form=True))
            # Check the life id first, because membership cannot be compared across a restore.
            self.check_life(node, request.headers)
            self._check_member(node)
        except CertificateError as error:
            _log.warning("peer listener: refused %s: %s", caller_address(request.remote), error)
            refusal = web.HTTPGone if isinstance(error, ReplacedPeerError) else web.HTTPForbidden
            raise refusal(text=f"{error}\n") from error
        return node

    def admit_worker(self, request: web.Request) -> WorkerSlot:
        """Return the worker that sent an admitted request, or raise web.HTTPBadRequest."""
        try:
            return self.counterpart(request.headers)
        except WireError as error:
            raise web.HTTPBadRequest(text=f"{error}\n") from error

    def counterpart(self, headers: Mapping[str, str]) -> WorkerSlot:
        """Return the worker that the greeting of an authenticated peer names.

        Raises:
            WireError: there is no such worker, or it has none of this worker's shards.

        """
        own = self._worker
        limit = min(MAX_WORKERS, own.total_shards)
        found = _WORKER.fullmatch(headers.get(WORKER_HEADER, "0/1"))
        if found is None or not int(found[1]) < int(found[2]) <= limit:
            raise WireError(f"{WORKER_HEADER}: must be index/count, of at most {limit} workers")
        other = WorkerSlot(int(found[1]), int(found[2]), own.total_shards)
        if other not in own.counterparts(other.count):
            raise WireError(
                f"workers {found[0]} and {own.index}/{own.count} have no common shard: "
                "a proxy between nodes must pass TLS on unchanged"
            )
        return other

    def check_server(self, certificate: bytes | None, peer: NodeId, url: str) -> None:
        """Check that the server at `url`, which showed this certificate, is `peer`.

        Raises:
            CertificateError: the server is another node, or its certificate is not accepted.

        """
        node = self._identify(certificate)
        self._check_not_retired(node)
        if node != peer:
            raise CertificateError(
                f"{url} answers as node {node}: correct the addresses in the cluster file"
            )

    def expect_server(self, peer: NodeId, url: str, *, allow_replaced: bool = False) -> ServerCheck:
        """Return a function with which a TLS handshake checks that the server is `peer`."""

        def check(tls: ssl.SSLObject) -> None:
            try:
                self.check_server(tls.getpeercert(binary_form=True), peer, url)
            except CertificateError as error:
                if not (allow_replaced and isinstance(error, ReplacedPeerError)):
                    raise WrongServerError(str(error)) from error

        return check

    def check_life(self, node: NodeId, headers: Mapping[str, str]) -> None:
        """Check the life id that `node` has sent. A node that sends none counts as never restored.

        Raises:
            CertificateError: the node belongs to another life of the vault.

        """
        if headers.get(LIFE_HEADER, str(self._cluster.cluster_id)) != self.greeting[LIFE_HEADER]:
            raise CertificateError(
                f"nodes {node} and {self._node_id} belong to different lives of the vault: "
                "restore all nodes with the cluster.json of one 'quorumvault cluster restore'"
            )

    def _check_not_retired(self, node: NodeId) -> None:
        if (notice := self._cluster.retirement(node)) is not None:
            raise ReplacedPeerError(notice)

    def _check_member(self, node: NodeId) -> None:
        self._check_not_retired(node)
        if not self.is_peer(node):
            raise CertificateError(
                f"node {node} is no peer of node {self._node_id}, which has revision "
                f"{self._cluster.revision} of the cluster file: if it is a replacement, run "
                "'quorumvault member sync'",
            )

    def _identify(self, certificate: bytes | None) -> NodeId:
        if certificate is None:
            raise CertificateError("the peer shows no certificate")
        identity = peer_identity(certificate, self._cluster.cluster_id)
        if isinstance(identity, OperatorIdentity):
            raise CertificateError(f"operator {identity.name!r} is not a node")
        fingerprint = hashlib.sha256(certificate).hexdigest()
        if fingerprint in self._revoked:
            raise CertificateError(f"certificate {fingerprint[:16]} is revoked")
        self._check_mark(identity.node_id, restore_mark(certificate))
        return identity.node_id

    def _check_mark(self, node: NodeId, mark: int) -> None:
        if mark < self._cluster.epoch:
            raise ReplacedPeerError(_restore_notice(node, self._cluster.epoch))
        if mark > self._cluster.epoch:
            # One peer's certificate proves the restore, because only the CA can sign its epoch.
            notice = _restore_notice(self._node_id, mark)
            self._on_restored(notice)
            raise CertificateError(notice)
