"""``quorumvault certs``: issue, renew, list and show certificates; rotate the authority."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import typer

from quorumvault.cli.certs.authority import authority as authority_command
from quorumvault.cli.certs.renewal import Days, renew
from quorumvault.cli.exits import Exit
from quorumvault.cli.options import Format, Output
from quorumvault.cli.output import print_json, table

app = typer.Typer(no_args_is_help=True)

ENDS_SOON_DAYS: Final = 30

Directory = Annotated[
    Path, typer.Argument(help="The directory of 'cluster create', with offline/ca.key.")
]


@app.command("issue")
def issue(
    directory: Directory,
    out: Annotated[Path, typer.Option(help="A new folder for cert.pem and key.pem.")],
    node: Annotated[int | None, typer.Option(help="For this node.")] = None,
    operator: Annotated[str | None, typer.Option(help="For an operator of this name.")] = None,
    days: Days = None,
) -> None:
    """Issue a certificate for a node or for an operator."""
    from quorumvault.admin.certs import issuing

    uri, days = issuing.issue(directory, out, node=node, operator=operator, days=days)
    typer.echo(f"{uri}: {out}/cert.pem and {out}/key.pem, valid for {days} days", err=True)


app.command("renew")(renew)
app.command("authority")(authority_command)


@app.command("list")
def list_all(
    directory: Annotated[Path, typer.Argument(help="The directory of 'cluster create'.")],
    output: Output = Format.TABLE,
) -> None:
    """List the certificates of the CA, of all nodes and in operator/, with the days left.

    Exit code 4 when one of them expires within 30 days.
    """
    from quorumvault.admin.certs import listing

    found = listing.expiries(directory)
    if output is Format.JSON:
        rows = [
            {
                "name": each.name,
                "file": str(each.file),
                "not_after": None if each.not_after is None else each.not_after.isoformat(),
                "days_left": each.days_left,
            }
            for each in found
        ]
        print_json({"certificates": rows}, indent=2)
    else:
        cells = [(each.name, each.days_left, str(each.file)) for each in found]
        typer.echo("\n".join(table(("certificate", "days left", "file"), cells)))
    soonest = min((each.days_left for each in found if each.days_left is not None), default=0)
    raise typer.Exit(Exit.DEGRADED if soonest < ENDS_SOON_DAYS else Exit.OK)


@app.command("show")
def show(files: Annotated[list[Path], typer.Argument(help="PEM files.")]) -> None:
    """Print subject, names and days left of certificates, one JSON object per line."""
    from quorumvault.admin.certs import listing

    for path in files:
        found = listing.describe(path)
        print_json(
            {
                "file": str(path),
                "subject": found.subject,
                "names": found.names,
                "not_after": found.not_after.isoformat(),
                "days_left": found.days_left,
            }
        )
