"""``quorumvault debug``: collect diagnostic data."""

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
from typing import TYPE_CHECKING, Annotated, BinaryIO, Final

import typer

from quorumvault._constants import VERSION
from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import AdminConnection
from quorumvault_engines.version import commit, describe

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from node.monitoring.verdict import Silent
    from quorumvault.admin.client import AdminClient
    from quorumvault.admin.debug_bundle import BundleFile
    from quorumvault.admin.https import HttpResponse

app = typer.Typer(no_args_is_help=True)

MODE: Final = 0o600


@app.callback()
def _debug() -> None:
    """Keep `bundle` a subcommand although it is the only one."""


@app.command("bundle")
def bundle(
    connection: AdminConnection,
    output: Annotated[
        Path | None,
        typer.Option(help="A new .tar.gz file.", show_default="named by cluster and time"),
    ] = None,
) -> None:
    """Collect diagnostic data of every node in one file that is safe to share.

    Status, checks, metrics, events, configuration and cluster file; no secrets, and no data of any
    account. The manifest lists nodes that do not answer. Exit code 0 when the file is written.
    """
    from quorumvault.admin import debug_bundle, https
    from quorumvault.admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    now = dt.datetime.now(dt.UTC)
    name = re.sub(r"[^A-Za-z0-9._-]", "_", client.name)
    path = output or Path(f"quorumvault-{name}-{now:%Y%m%dT%H%M%SZ}.tar.gz")
    with _new_file(path) as stream:
        requests = [
            (node, *each) for node in client.nodes.values() for each in debug_bundle.urls(node)
        ]
        responses = https.get_all(
            client.context,
            [url for _, _, url in requests],
            nodes=[each.node for each, _, _ in requests],
        )
        answers = {
            file: response for (_, file, _), response in zip(requests, responses, strict=True)
        }
        parts = [
            debug_bundle.part(node.node, file, url, answers[file]) for node, file, url in requests
        ]
        files = _summary(client, now, parts, answers)
        for part in parts:
            answer = answers[part.file]
            if isinstance(answer, https.HttpResponse) and not part.missing:
                files[part.file] = answer.body
        _write(stream, files)
    for part in parts:
        if part.missing:
            typer.echo(f"{part.file}: {part.missing}", err=True)
    complete = sum(not part.missing for part in parts)
    typer.echo(
        f"{complete} of {len(parts)} parts. Included: status, checks, metrics, events, "
        "configuration and cluster file of every node, with the names of hosts, paths, tenants and "
        "operators. Not included: PINs, keys, tokens, passwords, accounts, records, logs.",
        err=True,
    )
    typer.echo(str(path))


@contextlib.contextmanager
def _new_file(path: Path) -> Iterator[BinaryIO]:
    """A new file with mode 0600, which is deleted on an error."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, MODE)
    except FileExistsError:
        raise Failure(f"{path} exists: name another file with --output", Exit.CONFLICT) from None
    except OSError as error:
        raise Failure(
            f"{path} cannot be written ({error.strerror}): name another file with --output",
            Exit.USAGE,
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
    """README, manifest, and the health of the cluster."""
    import msgspec

    from node.monitoring.judge import judge
    from quorumvault.admin import debug_bundle
    from quorumvault.admin.client import status_of

    statuses = {
        node: status_of(node, answers[f"nodes/{node}/status.json"]) for node in client.nodes
    }
    manifest = debug_bundle.Manifest(
        made=now.isoformat(timespec="seconds").replace("+00:00", "Z"),
        cluster=client.name,
        version=f"quorumvault {describe(VERSION, commit())}",
        python=platform.python_version(),
        machine=platform.platform(),
        parts=list(parts),
    )
    overview = judge(list(client.nodes.values()), statuses).to_dict()
    return {
        "README.txt": debug_bundle.README.encode(),
        "manifest.json": msgspec.json.format(msgspec.json.encode(manifest)),
        "overview.json": msgspec.json.format(msgspec.json.encode(overview)),
    }


def _write(stream: BinaryIO, files: Mapping[str, bytes]) -> None:
    with tarfile.open(fileobj=stream, mode="w:gz") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(f"quorumvault-debug/{name}")
            entry.size, entry.mode, entry.mtime = len(data), MODE, int(time.time())
            archive.addfile(entry, io.BytesIO(data))
