"""Collects the diagnostic data of all nodes in one archive.

Nodes send no secrets on any listener (I11). As a second safeguard, an answer that contains
something like a private key or a token is left out completely, because bundles are shared with
other people.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import io
import os
import platform
import re
import tarfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

import msgspec
from msgspec import Struct

from node.monitoring.judge import judge
from node.monitoring.verdict import Silent
from quorumvault._constants import VERSION
from quorumvault_admin.client import AdminClient, ClusterNode, status_of
from quorumvault_admin.errors import ConflictError, InvalidInputError
from quorumvault_admin.https import HttpResponse, get_all
from quorumvault_engines.version import commit, describe

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

MODE: Final = 0o600
EVENTS: Final = 1000
"""A node keeps this many events, and the bundle has all of them."""
ADMIN_PATHS: Final = {
    "status.json": "/v1/status",
    "config.json": "/v1/config",
    "cluster.json": "/v1/cluster",
    "events.json": f"/v1/events?limit={EVENTS}",
}
OPS_PATHS: Final = {"readyz.txt": "/readyz?verbose", "metrics.txt": "/metrics"}
CLIENT_PATHS: Final = {"vault.json": "/v1/vault"}
ANY_STATUS: Final = "/readyz.txt"
"""The part of a bundle that is kept even if the node answered it with an HTTP error status."""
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
A debug bundle of a vault, made by 'quorumvault debug bundle'.

Included
  manifest.json       time and version, and for each part its URL, how long the request took, and
                      why the part is missing if it is
  overview.json       the vault's health as in 'quorumvault cluster status -o json'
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
    """When the bundle was made, in RFC 3339 format and in UTC."""
    cluster: str
    version: str
    python: str
    machine: str
    parts: list[BundleFile]


def write_bundle(client: AdminClient, output: Path | None) -> tuple[Path, list[BundleFile]]:
    """Write a bundle to `output`, or to a file that is named after the cluster and the time.

    Return the file's path, and the manifest entry of every part.
    """
    now = dt.datetime.now(dt.UTC)
    name = re.sub(r"[^A-Za-z0-9._-]", "_", client.name)
    path = output or Path(f"quorumvault-{name}-{now:%Y%m%dT%H%M%SZ}.tar.gz")
    with _new_file(path) as stream:
        requests = [(node, *each) for node in client.nodes.values() for each in urls(node)]
        responses = get_all(
            client.context,
            [url for _, _, url in requests],
            nodes=[each.node for each, _, _ in requests],
        )
        answers = {
            file: response for (_, file, _), response in zip(requests, responses, strict=True)
        }
        parts = [part(node.node, file, url, answers[file]) for node, file, url in requests]
        files = _summary(client, now, parts, answers)
        for each in parts:
            answer = answers[each.file]
            if isinstance(answer, HttpResponse) and not each.missing:
                files[each.file] = answer.body
        _write(stream, files)
    return path, parts


def urls(node: ClusterNode) -> Iterator[tuple[str, str]]:
    """Yield each URL to fetch from a node, after the name that its answer has in the bundle."""
    for base, paths in (
        (node.admin, ADMIN_PATHS),
        (node.ops, OPS_PATHS),
        (node.client, CLIENT_PATHS),
    ):
        if base is not None:
            for name, path in paths.items():
                yield f"nodes/{node.node}/{name}", base + path


def part(node: int, file: str, url: str, answer: HttpResponse | Silent) -> BundleFile:
    """Return the entry in the bundle's manifest that describes one answer of a node."""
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
    """Return why this answer must not be shared, or an empty string if it is safe."""
    for pattern, what in _SECRETS:
        if pattern.search(body):
            return f"left out: it contains what looks like {what}"
    return ""


@contextlib.contextmanager
def _new_file(path: Path) -> Iterator[BinaryIO]:
    """Create a file that only its owner can read, and delete it again after an error."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, MODE)
    except FileExistsError:
        raise ConflictError(f"{path} exists: name another file with --output") from None
    except OSError as error:
        raise InvalidInputError(
            f"{path} cannot be written ({error.strerror}): name another file with --output"
        ) from error
    try:
        with os.fdopen(descriptor, "wb") as stream:
            yield stream
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def _summary(
    client: AdminClient,
    now: dt.datetime,
    parts: Sequence[BundleFile],
    answers: Mapping[str, HttpResponse | Silent],
) -> dict[str, bytes]:
    """Return the files that describe the bundle: README, manifest and the health overview."""
    statuses = {
        node: status_of(node, answers[f"nodes/{node}/status.json"]) for node in client.nodes
    }
    manifest = Manifest(
        made=now.isoformat(timespec="seconds").replace("+00:00", "Z"),
        cluster=client.name,
        version=f"quorumvault {describe(VERSION, commit())}",
        python=platform.python_version(),
        machine=platform.platform(),
        parts=list(parts),
    )
    overview = judge(list(client.nodes.values()), statuses).to_dict()
    return {
        "README.txt": README.encode(),
        "manifest.json": msgspec.json.format(msgspec.json.encode(manifest)),
        "overview.json": msgspec.json.format(msgspec.json.encode(overview)),
    }


def _write(stream: BinaryIO, files: Mapping[str, bytes]) -> None:
    with tarfile.open(fileobj=stream, mode="w:gz") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(f"quorumvault-debug/{name}")
            entry.size, entry.mode, entry.mtime = len(data), MODE, int(time.time())
            archive.addfile(entry, io.BytesIO(data))
