"""What the trail says about a start, a request to the admin listener, and its result."""

from __future__ import annotations

import hashlib
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from aiohttp import web

from cluster.membership.cluster_file import ClusterFileError, parse
from cluster.transport.listening import caller_address
from node.audit.lines import MAX_TEXT, Line
from node.monitoring.untrusted import cut
from quorumvault_engines._engines import __version__
from quorumvault_engines.text import timestamp
from quorumvault_engines.version import commit, describe

if TYPE_CHECKING:
    from cryptography import x509

    from cluster.membership.cluster_file import ClusterFile
    from node.audit.lines import Details

CHECKPOINT_PATH: Final = "/v1/audit/checkpoint"
PRUNE_PATH: Final = "/v1/audit/prune"
SEARCH_PATH: Final = "/v1/audit/search"
HISTORY_PATH: Final = "/v1/audit/history"


def describe_request(request: web.BaseRequest, certificate: bytes, body: bytes = b"") -> Details:
    """The call, its arguments, and where it came from."""
    details: Details = {"call": cut(f"{request.method} {request.path}", MAX_TEXT)}
    if body and request.path == "/v1/cluster":
        with suppress(ClusterFileError):
            details |= describe_cluster(parse(body, "in the request"))
        details["sha256"] = hashlib.sha256(body).hexdigest()
    elif body:
        details["body"] = _text(body)
    fingerprint = hashlib.sha256(certificate).hexdigest()
    return details | {"address": caller_address(request.remote), "certificate": fingerprint}


def describe_cluster(cluster: ClusterFile) -> Details:
    """The parts of a cluster file that operators change."""
    return {
        "revision": cluster.revision,
        "level": cluster.level,
        "epoch": cluster.epoch,
        "members": [each.id for each in cluster.nodes],
        "peers": " ".join(each.peer for each in cluster.nodes),
    }


def started(cluster: ClusterFile, incarnation: int) -> Line:
    """Return the audit line that records a start of this node."""
    details: Details = {"version": describe(__version__, commit()), "incarnation": incarnation}
    return Line(kind="started", details=details | describe_cluster(cluster))


def new_certificate(certificate: x509.Certificate) -> Line:
    """Return the audit line that records that the node has begun to use another certificate.

    That happens after a reload, or when the node finds a renewed certificate.
    """
    ends = timestamp(certificate.not_valid_after_utc.timestamp())
    return Line(
        kind="certificate", details={"serial": f"{certificate.serial_number:x}", "not_after": ends}
    )


def result_of(actor: str, request: int, response: web.StreamResponse) -> Line:
    """The result of the request in line number `request`."""
    details: Details = {"request": request, "status": response.status}
    if isinstance(response, web.Response) and isinstance(response.body, bytes):
        details["answer"] = _text(response.body)
    return Line(kind="result", actor=actor, details=details)


def _text(data: bytes) -> str:
    return cut(data.decode(errors="replace"), MAX_TEXT)
