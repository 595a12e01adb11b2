"""``quorumvault certs``: issue, renew, withdraw and show certificates; rotate the authority."""

from __future__ import annotations

from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import AuthorityKey, Format, Output, TrustClock, Yes
from quorumvault_cli.output import print_json, print_message, print_steps, print_warning, table
from quorumvault_cli.site import confirm_requests, hand_out_changes, show_written

if TYPE_CHECKING:
    from quorumvault_admin.certs.issuing import Outcome
    from quorumvault_admin.certs.rotation import Step

app = typer.Typer(no_args_is_help=True)

ENDS_SOON_DAYS: Final = 30

Days = Annotated[
    int | None,
    typer.Option(
        ge=1,
        le=3650,
        description="Days until the certificate expires. iOS and macOS refuse a node with "
        "over 825.",
        show_default="398 for seat 1, 391 for seat 2, and so on, to stagger expiry",
    ),
]
Directory = Annotated[
    Path, typer.Argument(description="The cluster directory, with offline/ca.key.")
]


@app.command("issue")
def issue(
    directory: Directory,
    out: Annotated[Path, typer.Option(description="A folder for cert.pem and key.pem.")],
    node: Annotated[int | None, typer.Option(description="The node's id.")] = None,
    operator: Annotated[str | None, typer.Option(description="The operator's name.")] = None,
    role: Annotated[
        Literal["viewer", "support", "backup", "admin"] | None,
        typer.Option(
            description="The operator's rights: to read the vault's health, to read one account's "
            "history, to make backups, or to do everything.",
            show_default="backup for services, the role of a replaced certificate, or viewer",
        ),
    ] = None,
    days: Days = None,
    authority_key: AuthorityKey = None,
    trust_clock: TrustClock = False,
) -> None:
    """Issue a certificate for a node or for an operator.

    The folder must be new, or have the same operator's certificate, which is then replaced.
    """
    from quorumvault_admin.certs import issuing
    from quorumvault_admin.clock import ClockCheck

    uri, days = issuing.issue(
        directory,
        out,
        node=node,
        operator=operator,
        days=days,
        role=role,
        authority_key=authority_key,
        clock=ClockCheck(print_warning, trust_clock),
        report=print_message,
    )
    print_message(f"{uri}: {out}/cert.pem and {out}/key.pem, valid for {days} days")
    warn_if_too_long(out / "cert.pem")
    _warn_about_authority(directory)
    hand_out_changes(directory)


@app.command("withdraw")
def withdraw(
    directory: Annotated[Path, typer.Argument(description="The cluster directory.")],
    operator: Annotated[
        list[str] | None, typer.Option(description="The operator's name. It may be repeated.")
    ] = None,
    trust_clock: TrustClock = False,
) -> None:
    """Make all nodes refuse the certificates that an operator has got so far.

    It needs no CA key, and a certificate that is issued afterwards works. With an external CA,
    first revoke the operator's credential there. Without --operator, the command sends the earlier
    withdrawals again. The exit code is 4 if a node has not got them.
    """
    from quorumvault_admin.certs import withdrawing
    from quorumvault_admin.clock import ClockCheck

    clock = ClockCheck(print_warning, trust_clock)
    withdrawing.withdraw(directory, operator or (), clock, print_message)


@app.command("sign")
def sign(
    directory: Annotated[Path, typer.Argument(description="The cluster directory.")],
    requests: Annotated[
        list[Path], typer.Argument(description="Files of 'quorumvault site request'.")
    ],
    fingerprint: Annotated[
        list[str] | None,
        typer.Option(
            description="Whose request has which fingerprint, instead of a question: "
            "seat1=FINGERPRINT to seat5=FINGERPRINT, or services=FINGERPRINT. Give one for each."
        ),
    ] = None,
    authority_key: AuthorityKey = None,
    trust_clock: TrustClock = False,
) -> None:
    """Answer the machines' requests with site files that have new certificates, and no secret.

    It also renews the operator's certificate in the directory, and needs no network. The exit code
    is 8 for a request that is not from a current member, and 6 for a wrong fingerprint or a request
    that names another machine than its sender.
    """
    from quorumvault_admin.clock import ClockCheck
    from quorumvault_admin.site.requests import sign as sign_requests

    approve = partial(confirm_requests, given=fingerprint or ())
    written = sign_requests(
        directory,
        requests,
        authority_key=authority_key,
        approve=approve,
        clock=ClockCheck(print_warning, trust_clock),
    )
    print_message(f"The certificate in {directory}/operator is renewed too.")
    show_written(written)
    _warn_about_authority(directory)


@app.command("renew")
def renew(
    directory: Annotated[Path | None, typer.Argument(description="The cluster directory.")] = None,
    node: Annotated[int | None, typer.Option(description="Renew this node's certificate.")] = None,
    operator: Annotated[
        str | None, typer.Option(description="Renew this operator's certificate, in operator/.")
    ] = None,
    every: Annotated[
        bool,
        typer.Option("--all", description="Renew the certificates of all nodes and the operator."),
    ] = False,
    folder: Annotated[
        Path | None,
        typer.Option(
            description="Look for the certificate and its key in this folder.",
            exists=True,
            file_okay=False,
        ),
    ] = None,
    config: Annotated[
        Path | None, typer.Option(description="Renew the certificate that this node.toml names.")
    ] = None,
    connection: Annotated[
        Path | None,
        typer.Option(
            description="Renew the operator's certificate that this connection file names."
        ),
    ] = None,
    if_due: Annotated[
        bool,
        typer.Option("--if-due", description="Renew only certificates that are due."),
    ] = False,
    sign_command: Annotated[
        str | None,
        typer.Option(
            description="Sign with this command, which reads a CSR and prints a PEM chain."
        ),
    ] = None,
    authority_key: AuthorityKey = None,
    days: Days = None,
    trust_clock: TrustClock = False,
    output: Output = Format.TABLE,
) -> None:
    """Replace certificates and their keys, and keep the previous files as *.old.

    Give one of DIRECTORY, --config and --connection. A certificate is due for renewal in the last
    third of its validity, or if it is unusable. If the old certificate was due, the node loads the
    new one by itself; otherwise run 'quorumvault-local reload'. The exit code is 3 if
    --sign-command fails, and 124 if it takes more than 60 s.
    """
    from quorumvault_admin.certs.issuing import Renewal
    from quorumvault_admin.clock import ClockCheck

    chosen = [node is not None, operator is not None, every].count(True)
    sources = [each for each in (directory, config, connection) if each is not None]
    if len(sources) != 1:
        raise Failure("give one of DIRECTORY, --config and --connection", Exit.USAGE)
    if directory is None and (chosen or folder):
        raise Failure("--node, --operator, --all and --folder need DIRECTORY", Exit.USAGE)
    if directory is not None and chosen != 1:
        raise Failure("give one of --node, --operator and --all", Exit.USAGE)
    if folder and every:
        raise Failure(
            "--folder holds only one certificate and key: give --node or --operator, not --all",
            Exit.USAGE,
        )
    renewal = Renewal(
        authority_key=authority_key,
        sign_command=sign_command,
        days=days,
        if_due=if_due,
        clock=ClockCheck(print_warning, trust_clock),
        report=_report_renewal,
    )
    if directory is not None:
        outcomes = renewal.in_directory(directory, node, operator, folder)
        if not hand_out_changes(directory) and any(
            each.renewed and each.holder.entry for each in outcomes
        ):
            print_message(f"Next, copy each node's new cert.pem and key.pem to it, {_RELOAD}.")
        _warn_about_authority(directory)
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


def _report_renewal(outcome: Outcome) -> None:
    holder, state = outcome.holder, "was renewed" if outcome.renewed else "is not due"
    print_message(
        f"{holder.name}: {holder.cert} {state}; valid until {outcome.not_after:%Y-%m-%d}, "
        f"due from {outcome.due_at:%Y-%m-%d}"
    )
    warn_if_too_long(holder.cert)


def warn_if_too_long(path: Path) -> None:
    """Warn if the file has a server certificate that Apple's systems refuse."""
    from node.config.tls_files import validity_warning

    if warning := validity_warning(path):
        print_message(f"warning: {warning}")


def _warn_about_authority(directory: Path) -> None:
    from quorumvault_admin.certs import listing

    if warning := listing.authority_warning(directory):
        print_message(f"warning: {warning}")


_RELOAD: Final = "then run 'quorumvault-local reload' there, one node after the other"
_APPLY: Final = "Let one machine after the other apply its site file."
_INSTRUCTIONS: Final[dict[str, tuple[str, ...]]] = {
    "next": (
        "{dir}/ca.pem has the old and a new authority. Keep the new key {next_key} offline.",
        f"Copy ca.pem to every node, {_RELOAD}.",
        "Give ca.pem to every app, operator and service, and wait until all of them use it.",
        "Run 'quorumvault certs authority {dir} --switch'.",
    ),
    "switch": (
        "The new authority has issued the certificates in {dir}. Its key is now {key}.",
        (
            f"Copy nodes/N/cert.pem and key.pem to each node N, {_RELOAD}. From then on, clients "
            "with the old ca.pem refuse that node; the files *.old are the way back."
        ),
        (
            "Hand out operator/ again. Replace the certificates of all other operators and of the "
            "backup service with 'quorumvault certs issue {dir} --operator NAME --role ROLE "
            "--out FOLDER'."
        ),
        "Run 'quorumvault certs authority {dir} --finish'.",
    ),
    "finish": (
        "{dir}/ca.pem has only the new authority. Keep former-ca.pem to restore older backups.",
        f"Copy ca.pem to every node, {_RELOAD}. From then on it refuses the old authority.",
        "Give ca.pem to every app, operator and service.",
        "Destroy all copies of the old key, and keep {key} offline.",
    ),
}
_QUESTIONS: Final = {
    "switch": "Clients with the old ca.pem will lose the vault. Do all have the new one?",
    "finish": "Operators and services with old certificates will be refused. Do all have new ones?",
}


@app.command("authority")
def authority(
    directory: Annotated[Path, typer.Argument(description="The cluster directory.")],
    publish: Annotated[
        bool, typer.Option("--next", description="Step 1: add a new CA to ca.pem.")
    ] = False,
    switch: Annotated[
        bool,
        typer.Option("--switch", description="Step 2: issue all certificates from the new CA."),
    ] = False,
    finish: Annotated[
        bool, typer.Option("--finish", description="Step 3: remove the old CA from ca.pem.")
    ] = False,
    authority_key: Annotated[
        Path | None,
        typer.Option(
            description="The CA's private key. The new key is written to the same folder.",
            show_default="offline/ca.key in DIR",
            dir_okay=False,
        ),
    ] = None,
    offline: Annotated[
        bool,
        typer.Option(
            "--offline", description="Do not check that the nodes have the previous step's files."
        ),
    ] = False,
    trust_clock: TrustClock = False,
    yes: Yes = False,
    output: Output = Format.TABLE,
) -> None:
    """Replace the vault's CA in three steps. With no step option, show the next step.

    The exit code is 8 if a step is out of order, or if a node lacks the previous step's files.
    """
    from quorumvault_admin.certs.rotation import STATES, rotate
    from quorumvault_admin.clock import ClockCheck
    from quorumvault_cli.terminal import can_ask, confirm_or_cancel

    def confirm(step: Step, vault: str) -> None:
        if not yes and can_ask():
            confirm_or_cancel(f"Vault {vault}: {_QUESTIONS[step]}")

    flags: dict[Step, bool] = {"next": publish, "switch": switch, "finish": finish}
    if sum(flags.values()) > 1:
        raise Failure("give only one of --next, --switch and --finish", Exit.USAGE)
    step = next((name for name, given in flags.items() if given), None)
    state = rotate(
        directory,
        step,
        authority_key,
        offline=offline,
        confirm=confirm,
        clock=ClockCheck(print_warning, trust_clock),
    )
    if step is not None:
        lines = _INSTRUCTIONS[step]
        if hand_out_changes(directory):
            lines = (lines[0], _APPLY, *lines[2:])
        done, *todo = (
            line.format(dir=directory, key=state.key_file, next_key=state.next_key_file)
            for line in lines
        )
        print_steps(f"{done} Next steps:", todo)
    if output is Format.JSON:
        print_json({"done": step, "due": state.due})
    elif step is None:
        typer.echo(f"{STATES[state.due]}; the next step is --{state.due}")


@app.command("list")
def list_all(
    directory: Annotated[Path, typer.Argument(description="The cluster directory.")],
    output: Output = Format.TABLE,
) -> None:
    """List the certificates in the cluster directory, with the days until they expire.

    The exit code is 4 if a certificate expires within 30 days.
    """
    from quorumvault_admin.certs import listing

    found = listing.expiries(directory)
    if output is Format.JSON:
        print_json({"certificates": [asdict(each) for each in found]}, indent=2)
    else:
        cells = [(each.name, each.days_left, str(each.file)) for each in found]
        typer.echo("\n".join(table(("certificate", "days left", "file"), cells)))
    for each in found:
        warn_if_too_long(each.file)
    _warn_about_authority(directory)
    soonest = min((each.days_left for each in found if each.days_left is not None), default=0)
    raise typer.Exit(Exit.DEGRADED if soonest < ENDS_SOON_DAYS else Exit.OK)


@app.command("show")
def show(files: Annotated[list[Path], typer.Argument(description="PEM files.")]) -> None:
    """Print each certificate's subject, names and remaining days as a line of JSON."""
    from quorumvault_admin.certs import listing

    for path in files:
        print_json({"file": path, **asdict(listing.describe(path))})
        warn_if_too_long(path)
