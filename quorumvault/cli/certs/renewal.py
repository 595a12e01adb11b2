"""``quorumvault certs renew``: replace certificates and their keys, by hand or from a timer."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import AuthorityKey, Format, Output
from quorumvault.cli.output import print_json

if TYPE_CHECKING:
    from quorumvault.admin.certs.renewal import Outcome

Days = Annotated[
    int | None,
    typer.Option(
        min=1,
        max=3650,
        help="Days until the certificate expires.",
        show_default="398, and 7 less for each seat after the first",
    ),
]


def renew(
    directory: Annotated[
        Path | None, typer.Argument(help="The directory of 'cluster create'.")
    ] = None,
    node: Annotated[int | None, typer.Option(help="The certificate of this node.")] = None,
    operator: Annotated[
        str | None, typer.Option(help="The certificate in operator/; its operator has this name.")
    ] = None,
    every: Annotated[
        bool, typer.Option("--all", help="The certificates of all nodes and in operator/.")
    ] = False,
    folder: Annotated[
        Path | None,
        typer.Option(
            help="The pair of --node or --operator is in this folder.", exists=True, file_okay=False
        ),
    ] = None,
    config: Annotated[
        Path | None, typer.Option(help="Without a directory: the pair that this node.toml names.")
    ] = None,
    connection: Annotated[
        Path | None,
        typer.Option(help="Without a directory: the admin pair of this connection file."),
    ] = None,
    if_due: Annotated[
        bool,
        typer.Option("--if-due", help="Only in the last third of its validity, or if unusable."),
    ] = False,
    sign_command: Annotated[
        str | None,
        typer.Option(help="Signs instead of the CA's key: reads a request, prints a PEM chain."),
    ] = None,
    authority_key: AuthorityKey = None,
    days: Days = None,
    output: Output = Format.TABLE,
) -> None:
    """Replace certificates and their keys; the previous ones are kept as *.old until the next time.

    A node whose certificate is due loads new files by itself; earlier, run 'quorumvault node
    reload'. Exit code 3 when --sign-command fails, 124 when it takes over 60 s.
    """
    from quorumvault.admin.certs.renewal import Renewal

    chosen = [node is not None, operator is not None, every].count(True)
    sources = [each for each in (directory, config, connection) if each is not None]
    if len(sources) != 1:
        raise Failure("give one of DIRECTORY, --config and --connection", Exit.USAGE)
    if directory is None and (chosen or folder):
        raise Failure("--node, --operator, --all and --folder need DIRECTORY", Exit.USAGE)
    if directory is not None and chosen != 1:
        raise Failure("give one of --node, --operator and --all", Exit.USAGE)
    if folder and every:
        raise Failure("--folder has one pair: give --node or --operator, not --all", Exit.USAGE)
    renewal = Renewal(
        authority_key=authority_key,
        sign_command=sign_command,
        days=days,
        if_due=if_due,
        report=_report,
    )
    if directory is not None:
        outcomes = renewal.in_directory(directory, node, operator, folder)
    else:
        outcomes = (renewal.of_config if config else renewal.of_connection)(sources[0])
    if output is Format.JSON:
        rows = [
            {
                "uri": each.holder.uri,
                "file": str(each.holder.cert),
                "renewed": each.renewed,
                "not_after": each.not_after.isoformat(),
            }
            for each in outcomes
        ]
        print_json({"certificates": rows}, indent=2)


def _report(outcome: Outcome) -> None:
    holder, state = outcome.holder, "was renewed" if outcome.renewed else "is not due"
    typer.echo(
        f"{holder.name}: {holder.cert} {state}; valid until {outcome.not_after:%Y-%m-%d}, "
        f"due from {outcome.due_at:%Y-%m-%d}",
        err=True,
    )
