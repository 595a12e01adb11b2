"""``quorumvault certs renew``: replace certificates and their keys, by hand or from a timer."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault.admin.audit.commands import record_command
from quorumvault.admin.directory import exclusive
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.options import AuthorityKey, Format, Output
from quorumvault.cli.output import print_json
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.transport.certificates import Issued
    from quorumvault.admin.certs.holders import Holder

    Signer = Callable[[Holder, int], Issued]

Days = Annotated[
    int | None,
    typer.Option(
        min=1,
        max=3650,
        help="Days until the certificate expires.",
        show_default="398, and 7 less for each seat after the first",
    ),
]


def exit_codes() -> dict[type[Exception], Exit]:
    """For the errors in the files that issuing reads."""
    from cluster.membership.cluster_file import ClusterFileError
    from cluster.transport.certificates import CertificateError
    from node.config.files import ConfigError

    return dict.fromkeys((ClusterFileError, CertificateError, ConfigError, InputError), Exit.USAGE)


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
    from quorumvault.admin.certs import holders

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
    with failing(exit_codes()), ExitStack() as lock:
        if directory is None:
            holder, ca = (holders.of_config if config else holders.of_connection)(sources[0])
            lock.enter_context(exclusive(holder.cert.parent))
            found = [holder]
        else:
            lock.enter_context(exclusive(directory))
            found = holders.in_directory(directory, node, operator, folder)
            ca = directory / "ca.pem"
        if directory is None or folder:
            found[0].check_owner()
        sign = _signer(directory, ca, authority_key, sign_command)
        if directory is not None:
            sign = partial(_sign_and_record, directory, sign)
        rows = [_renew(each, sign, days or each.days, if_due=if_due) for each in found]
    if output is Format.JSON:
        print_json({"certificates": rows}, indent=2)


def _signer(directory: Path | None, ca: Path, key: Path | None, command: str | None) -> Signer:
    """Checked even if nothing is due, so that a timer with a wrong path fails on its first day."""
    from quorumvault.admin.certs import key_pair
    from quorumvault.admin.certs.sign_command import SignCommand
    from quorumvault_engines.inputs.keys import read_certificates

    if command is not None and key is None:
        return SignCommand(command, read_certificates(ca, "CA certificate")).issue
    if command is None and key is not None:
        authority = key_pair.read_authority(ca, key)
    elif command is None and directory is not None:
        authority = key_pair.authority(directory)
    else:
        raise Failure("give either --sign-command or --authority-key", Exit.USAGE)
    return lambda holder, days: holder.issue(authority, days)


def _sign_and_record(directory: Path, sign: Signer, holder: Holder, days: int) -> Issued:
    issued = sign(holder, days)
    record_command(directory, "certs renew", holder=holder.name, days=days)
    return issued


def _renew(holder: Holder, sign: Signer, days: int, *, if_due: bool) -> dict[str, object]:
    from node.config.tls_files import due_at
    from quorumvault.admin.certs import key_pair
    from quorumvault_engines.inputs.keys import read_certificates

    key_pair.complete(holder.cert, holder.key)
    renewed = not if_due or holder.is_due()
    if renewed:
        key_pair.exchange_files(holder.cert, holder.key, sign(holder, days))
    chain = read_certificates(holder.cert, "certificate")
    ends = chain[0].not_valid_after_utc
    typer.echo(
        f"{holder.name}: {holder.cert} {'was renewed' if renewed else 'is not due'}; valid until "
        f"{ends:%Y-%m-%d}, due from {due_at(chain):%Y-%m-%d}",
        err=True,
    )
    return {
        "uri": holder.uri,
        "file": str(holder.cert),
        "renewed": renewed,
        "not_after": ends.isoformat(),
    }
