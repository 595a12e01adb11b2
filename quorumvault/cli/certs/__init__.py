"""``quorumvault certs``: issue, renew, list and show certificates; rotate the authority."""

from __future__ import annotations

import datetime as dt
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.admin.audit.commands import record_command
from quorumvault.cli.certs.authority import authority as authority_command
from quorumvault.cli.certs.renewal import Days, exit_codes, renew
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.options import Format, Output
from quorumvault.cli.output import print_json, table

if TYPE_CHECKING:
    from collections.abc import Iterator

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
    from cluster.membership.cluster_file import load
    from cluster.transport.certificates import OPERATOR_NAME
    from quorumvault.admin.certs import holders, key_pair
    from quorumvault.admin.create import write_pair

    if (node is None) == (operator is None):
        raise Failure("give either --node or --operator", Exit.USAGE)
    if operator is not None and not OPERATOR_NAME.fullmatch(operator):
        raise Failure(
            f"--operator {operator!r}: use 1 to 63 ASCII letters, digits, dots, hyphens and "
            "underscores, as in anna.smith",
            Exit.USAGE,
        )
    try:
        with failing(exit_codes()):
            cluster = load(directory / "cluster.json")
            authority = key_pair.authority(directory)
            files = key_pair.files(out)
            if node is None:
                holder = holders.of_operator(cluster.cluster_id, operator or "", *files)
            else:
                holder = holders.of_node(cluster, node, *files)
            days = days or holder.days
            record_command(directory, "certs issue", holder=holder.name, days=days)
            write_pair(out, holder.issue(authority, days))
    except FileExistsError as error:
        raise Failure(
            f"{error.filename} exists: choose a new folder with --out", Exit.CONFLICT
        ) from error
    typer.echo(f"{holder.uri}: {out}/cert.pem and {out}/key.pem, valid for {days} days", err=True)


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
    from cluster.membership.cluster_file import load

    with failing(exit_codes()):
        cluster = load(directory / "cluster.json")
    files = {"authority": directory / "ca.pem", "operator": directory / "operator" / "cert.pem"} | {
        f"node {entry.id}": directory / "nodes" / str(entry.id) / "cert.pem"
        for entry in cluster.nodes
    }
    now = dt.datetime.now(dt.UTC)
    rows = []
    days_left = []
    for name, path, ends in _expiries(files):
        left = None if ends is None else (ends - now).days
        rows.append({
            "name": name,
            "file": str(path),
            "not_after": None if ends is None else ends.isoformat(),
            "days_left": left,
        })  # fmt: skip
        if left is not None:
            days_left.append(left)
    if output is Format.JSON:
        print_json({"certificates": rows}, indent=2)
    else:
        cells = [(row["name"], row["days_left"], row["file"]) for row in rows]
        typer.echo("\n".join(table(("certificate", "days left", "file"), cells)))
    raise typer.Exit(Exit.DEGRADED if min(days_left, default=0) < ENDS_SOON_DAYS else Exit.OK)


def _expiries(files: dict[str, Path]) -> Iterator[tuple[str, Path, dt.datetime | None]]:
    from cluster.transport.certificates import generation
    from quorumvault_engines.inputs.keys import read_certificates

    for name, path in files.items():
        if not path.exists():  # normal: 'cluster create' says to move them away
            yield name, path, None
            continue
        first, *others = read_certificates(path, "certificate")
        yield name, path, first.not_valid_after_utc
        for each in others:
            if generation(each) > generation(first):
                yield f"new {name}", path, each.not_valid_after_utc


@app.command("show")
def show(files: Annotated[list[Path], typer.Argument(help="PEM files.")]) -> None:
    """Print subject, names and days left of certificates, one JSON object per line."""
    from cryptography import x509

    from quorumvault.admin.certs import key_pair

    for path in files:
        certificate = key_pair.certificate(path)
        names: list[str] = []
        try:
            extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
            names = [str(name.value) for name in extension.value]
        except x509.ExtensionNotFound:
            pass
        left = certificate.not_valid_after_utc - dt.datetime.now(dt.UTC)
        print_json(
            {
                "file": str(path),
                "subject": certificate.subject.rfc4514_string(),
                "names": names,
                "not_after": certificate.not_valid_after_utc.isoformat(),
                "days_left": left.days,
            }
        )
