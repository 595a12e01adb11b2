"""``quorumvault cluster app-file``: write the connection file that an app ships."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import AdminConnection
from quorumvault_cli.output import print_message


def app_file(
    file: Annotated[Path, typer.Argument(description="The file to write; it must not exist.")],
    connection: AdminConnection,
    *,
    url: Annotated[
        list[str] | None,
        typer.Option(description="The URL at which apps reach a node. Give five, in seat order."),
    ] = None,
    allow_missing_pins: Annotated[
        bool,
        typer.Option(
            "--allow-missing-pins",
            description="Write the file even without the vault's public key or signing keys.",
        ),
    ] = False,
) -> None:
    """Write the connection file for an app, with all pins and no secret.

    It needs no running node. The new file includes the CA's certificate, and names no other file.
    """
    from quorumvault.connection import ConnectionFileError
    from quorumvault_admin.app_file import content, encode
    from quorumvault_engines.inputs.values import parse_url

    urls = [parse_url(each, f"--url number {n}") for n, each in enumerate(url or (), start=1)]
    with failing({ConnectionFileError: Exit.USAGE}):
        found = content(connection, urls=urls, allow_missing_pins=allow_missing_pins)
    write_for_clients(file, encode(found))
    print_message(f"Wrote {file}. It has no secret, so an app can ship it.")


def write_for_clients(file: Path, data: bytes) -> None:
    """Create a file that everyone may read.

    An existing file is never overwritten, because it could be the operator's only copy.
    """
    from quorumvault_engines.durable_file import write_new

    try:
        write_new(file, data, 0o644)
    except OSError as error:
        code = Exit.CONFLICT if isinstance(error, FileExistsError) else Exit.USAGE
        raise Failure(
            f"cannot write {file}: {error.strerror}; choose another path", code
        ) from error
