"""``quorumvault token``: signs a token for a test, in place of an app's server."""

from __future__ import annotations

from typing import Annotated

import typer

from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import TenantConnection


def token(
    connection: TenantConnection,
    account: Annotated[str, typer.Option(description="The account's name.")],
    auth_time: Annotated[
        int | None,
        typer.Option(
            ge=0,
            le=9_999_999_999,
            metavar="SECONDS",
            description="When the user signed in, in seconds since 1970.",
            show_default="now",
        ),
    ] = None,
) -> None:
    """Print a token for a test account, which is valid for ten minutes.

    The token may register, recover and delete the account's key.
    """
    from quorumvault.connection import ConnectionFileError, load

    if not account:
        raise Failure("--account is empty: give the account's name", Exit.USAGE)
    with failing({ConnectionFileError: Exit.USAGE}):
        typer.echo(load(connection, account).token(account, auth_time=auth_time))
