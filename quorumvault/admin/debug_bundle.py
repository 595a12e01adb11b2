"""The contents of a debug bundle.

Nodes send no secrets on any listener (I11). As a second safeguard, an answer with what looks like a
private key or a token is left out completely, because bundles are shared with other people.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.monitoring.verdict import Silent

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.admin.client import ClusterNode
    from quorumvault.admin.https import HttpResponse

EVENTS: Final = 1000
"""Events to read from each node: all that it keeps."""
ADMIN_PATHS: Final = {
    "status.json": "/v1/status",
    "config.json": "/v1/config",
    "cluster.json": "/v1/cluster",
    "events.json": f"/v1/events?limit={EVENTS}",
}
OPS_PATHS: Final = {"readyz.txt": "/readyz?verbose", "metrics.txt": "/metrics"}
CLIENT_PATHS: Final = {"vault.json": "/v1/vault"}
ANY_STATUS: Final = "/readyz.txt"
"""This file is kept even if the HTTP status is an error."""
_SECRETS: Final = (
    (re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----"), "a private key"),
    # The lookbehind keeps the search linear on hostile input.
    (
        re.compile(
            rb"(?<![A-Za-z0-9_-])eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]{8,}"
        ),
        "a token",
    ),
)
README: Final = """\
A debug bundle of a Quorumvault cluster, made by 'quorumvault debug bundle'.

Included
  manifest.json       time and version, and for each part its URL, how long the request took, and
                      why the part is missing if it is
  overview.json       the cluster's health as in 'quorumvault cluster status -o json'
  nodes/N/status.json    status of node N (GET /v1/status)
  nodes/N/config.json    effective configuration, with the source of each value (GET /v1/config)
  nodes/N/cluster.json   cluster file (GET /v1/cluster)
  nodes/N/events.json    recent events (GET /v1/events)
  nodes/N/readyz.txt     readiness checks (GET /readyz?verbose)
  nodes/N/metrics.txt    metrics (GET /metrics)
  nodes/N/vault.json     public information for clients (GET /v1/vault)

Not included
  PINs, private keys, tokens, passwords, account names, record ids, records, logs, and files of the
  machine where the bundle was made.
  The bundle does contain the names of hosts, ports, data centers, files, tenants and operators.
"""


class BundleFile(Struct, frozen=True):
    """One file of the bundle; `missing` says why it is not there."""

    file: str
    node: int
    url: str
    status: int | None
    bytes: int
    seconds: float | None
    clock_ahead_s: float | None
    missing: str = ""
    note: str = ""


class Manifest(Struct, frozen=True):
    """A description of the bundle."""

    made: str
    """RFC 3339, UTC."""
    cluster: str
    version: str
    python: str
    machine: str
    parts: list[BundleFile]


def urls(node: ClusterNode) -> Iterator[tuple[str, str]]:
    """The file name and the URL of every part of one node."""
    for base, paths in (
        (node.admin, ADMIN_PATHS),
        (node.ops, OPS_PATHS),
        (node.client, CLIENT_PATHS),
    ):
        if base is not None:
            for name, path in paths.items():
                yield f"nodes/{node.node}/{name}", base + path


def part(node: int, file: str, url: str, answer: HttpResponse | Silent) -> BundleFile:
    """The manifest entry for one answer."""
    if isinstance(answer, Silent):
        return BundleFile(file, node, url, None, 0, None, None, missing=answer.reason)
    missing = suspicion(answer.body)
    if answer.status != 200 and not file.endswith(ANY_STATUS):
        missing = f"it answers with status {answer.status}"
    return BundleFile(
        file=file,
        node=node,
        url=url,
        status=answer.status,
        bytes=0 if missing else len(answer.body),
        seconds=round(answer.seconds, 3),
        clock_ahead_s=None if answer.clock_ahead_s is None else round(answer.clock_ahead_s, 1),
        missing=missing,
        note="truncated" if answer.truncated else "",
    )


def suspicion(body: bytes) -> str:
    """Why this answer must not be shared; empty when it may be."""
    for pattern, what in _SECRETS:
        if pattern.search(body):
            return f"left out: it contains what looks like {what}"
    return ""
