"""``quorumvault probe``: check and time the vault's functions as a client, through every node.

A probe tests what no metric of a node shows: a complete registration, a wrong guess that is
counted, a right one, and a deletion. It uses an account of its own, which it deletes at the end.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault_admin.probe import ISSUER
from quorumvault_cli.exits import Exit, failing
from quorumvault_cli.options import Format, OutputLines, TenantConnection
from quorumvault_cli.output import print_message

if TYPE_CHECKING:
    from quorumvault_admin.probe.sign_in import SignIn

ProbeKey = Annotated[
    Path | None,
    typer.Option(
        description=f"Sign tokens as the tenant '{ISSUER}' with this Ed25519 private key.",
        show_default="the tenant of the connection file",
        dir_okay=False,
    ),
]


def probe(
    connection: TenantConnection,
    forever: Annotated[
        bool, typer.Option("--forever", description="Repeat until Ctrl-C; then print a summary.")
    ] = False,
    every: Annotated[
        float,
        typer.Option(
            ge=1, le=86_400, description="Seconds between rounds, with --forever or --listen."
        ),
    ] = 10.0,
    account: Annotated[
        str | None,
        typer.Option(
            description="The account to use; its name must begin with 'probe-'.",
            show_default="probe- and a random number",
        ),
    ] = None,
    timeout: Annotated[
        float, typer.Option(ge=1, le=120, description="Seconds allowed per step.")
    ] = 10.0,
    node: Annotated[
        int | None, typer.Option(ge=1, description="Probe only the node with this id.")
    ] = None,
    key: ProbeKey = None,
    listen: Annotated[
        str | None,
        typer.Option(
            metavar="HOST:PORT",
            description="Run until stopped, and serve /metrics at this address.",
        ),
    ] = None,
    token_command: Annotated[
        list[str] | None,
        typer.Option(
            metavar="TENANT=COMMAND",
            description="With --listen, try this tenant's sign-in once a minute. "
            "The shell command prints the token of a test account that has a key. "
            "Repeat the option for each tenant.",
        ),
    ] = None,
    output: OutputLines = Format.TABLE,
) -> None:
    """Test every node as a client would: register, guess wrong, guess right and delete.

    The exit code is 4 if some nodes or addresses failed, and 1 if a node gave a wrong answer. If
    all nodes failed, the exit code depends on the cause.
    """
    import asyncio

    from quorumvault.errors import VaultError
    from quorumvault_admin.probe.rounds import Probe, account_name, load_connection
    from quorumvault_cli.probe.output import ChangePrinter, print_rounds
    from quorumvault_engines.inputs.keys import read_private_key
    from quorumvault_engines.inputs.values import parse_address

    name = account_name(account)
    if key is not None:
        read_private_key(key, "--key")  # so that an error names the option
    address = None if listen is None else parse_address(listen, "--listen", keep_dot=True)
    sign_ins = _sign_ins(token_command or [], is_service=address is not None)
    with failing({VaultError: Exit.USAGE}):
        file = load_connection(connection, key, node)
    one = Probe(file, name, timeout, node, is_shared=account is not None)
    if address is None:
        raise typer.Exit(print_rounds(one, every if forever else None, output))
    from node.log_writer import unblocked_output
    from quorumvault_admin.probe.exporter import export

    work = export(
        one,
        lambda: load_connection(connection, key, node),
        address,
        every,
        ChangePrinter(),
        print_message,
        sign_ins,
    )
    with unblocked_output():
        asyncio.run(one.run_until_signal(work, print_message, is_last=True))


def _sign_ins(options: list[str], *, is_service: bool) -> list[SignIn]:
    """Read --token-command. A command may contain a secret, so no error repeats it."""
    from functools import partial

    from quorumvault_admin.errors import InvalidInputError
    from quorumvault_admin.probe.sign_in import COMMAND_S, SignIn
    from quorumvault_cli.token_command import TokenCommand, fetch_token

    if options and not is_service:
        raise InvalidInputError("--token-command reports only through metrics; add --listen")
    commands: dict[str, TokenCommand] = {}
    for option in options:
        tenant, _, text = option.partition("=")
        if tenant.split() != [tenant] or not text.strip():
            raise InvalidInputError(
                "--token-command needs a tenant and a command; write TENANT=COMMAND, with the "
                "tenant's name as in the nodes' metrics"
            )
        if tenant in commands:
            raise InvalidInputError("--token-command names a tenant twice; give each one command")
        commands[tenant] = TokenCommand.here(text)
    return [SignIn(name, partial(fetch_token, each, COMMAND_S)) for name, each in commands.items()]
