"""``quorumvault cluster guesses``: the addresses with the most guesses and refusals."""

from __future__ import annotations

import typer

from quorumvault_cli.exits import exit_code_of_nodes
from quorumvault_cli.options import AdminConnection, Format, Output
from quorumvault_cli.output import print_json, print_message, table


def guesses(connection: AdminConnection, output: Output = Format.TABLE) -> None:
    """Show the addresses that sent the most wrong guesses and refused requests in the last hour.

    A proof follows each right guess. An address may be that of a proxy or a mobile network, which
    many users share. The exit code is 4 if some nodes do not answer.
    """
    import msgspec

    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.guesses import busiest_sources

    client = AdminClient.from_connection(connection)
    found, failures = busiest_sources(client)
    for failure in failures:
        print_message(str(failure))
    if output is Format.JSON:
        print_json(msgspec.to_builtins(found), indent=2)
    else:
        rows = [(each.tenant, each.address, each.guesses, each.proofs) for each in found.sources]
        typer.echo("\n".join(table(("tenant", "address", "guesses", "proofs"), rows)))
        if refused := [(each.address, each.code, each.requests) for each in found.refused]:
            typer.echo("\n".join(["", *table(("address", "refused with", "requests"), refused)]))
    raise typer.Exit(exit_code_of_nodes(failures, len(client.nodes)))
