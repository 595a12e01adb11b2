"""``quorumvault certs authority``: replace the certificate authority in three steps.

A step taken before every node has loaded the files of the last one would cut nodes off. So the
command first tries the handshakes that must work afterwards.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.admin.audit.commands import record_command
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.options import Format, Output, Yes
from quorumvault.cli.output import print_json

if TYPE_CHECKING:
    from quorumvault.admin.certs.rotation import Rotation, Step

_RELOAD: Final = "then 'quorumvault node reload N', one node after the other"
_INSTRUCTIONS: Final = {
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
            "backup service with 'quorumvault certs issue {dir} --operator NAME --out FOLDER'."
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
_STATES: Final = {
    "next": "no rotation is in progress",
    "switch": "the new authority is in ca.pem and is not in use yet",
    "finish": "the new authority is in use, and the old one is still in ca.pem",
}


def authority(
    directory: Annotated[Path, typer.Argument(help="The directory of 'cluster create'.")],
    publish: Annotated[
        bool, typer.Option("--next", help="Step 1: add a new authority to ca.pem.")
    ] = False,
    switch: Annotated[
        bool, typer.Option("--switch", help="Step 2: issue all certificates from the new one.")
    ] = False,
    finish: Annotated[
        bool, typer.Option("--finish", help="Step 3: remove the old one from ca.pem.")
    ] = False,
    authority_key: Annotated[
        Path | None,
        typer.Option(
            help="The CA's key; the new one is written beside it.",
            show_default="DIR/offline/ca.key",
            dir_okay=False,
        ),
    ] = None,
    offline: Annotated[
        bool,
        typer.Option("--offline", help="Do not check that the nodes have the last step's files."),
    ] = False,
    yes: Yes = False,
    output: Output = Format.TABLE,
) -> None:
    """Replace the certificate authority in three steps; without a step, show which one is due.

    Exit code 8 when the step is out of order or a node lacks the files of the last one, 4 when a
    node does not answer, 3 when none does.
    """
    from cluster.membership.cluster_file import ClusterFileError, load
    from cluster.transport.certificates import CertificateError
    from quorumvault.admin.certs.rotation import Rotation
    from quorumvault.admin.directory import exclusive

    flags: dict[Step, bool] = {"next": publish, "switch": switch, "finish": finish}
    if sum(flags.values()) > 1:
        raise Failure("give only one of --next, --switch and --finish", Exit.USAGE)
    step = next((name for name, given in flags.items() if given), None)
    with (
        failing({ClusterFileError: Exit.USAGE, CertificateError: Exit.USAGE}),
        exclusive(directory),
    ):
        cluster = load(directory / "cluster.json")
        if step is not None:
            _take(Rotation(directory, cluster, authority_key), step, offline=offline, yes=yes)
        due = Rotation(directory, cluster, authority_key).due()
    if output is Format.JSON:
        print_json({"done": step, "due": due})
    elif step is None:
        typer.echo(f"{_STATES[due]}; the next step is --{due}")


def _take(rotation: Rotation, step: Step, *, offline: bool, yes: bool) -> None:
    from quorumvault.cli.terminal import can_ask, confirm_or_cancel

    due = rotation.due()
    if step != due:
        raise Failure(
            f"--{step} is out of order: {_STATES[due]}; the next step is --{due} "
            "(docs/rotation.md)",
            Exit.CONFLICT,
        )
    if step != "next":
        if not offline:
            _check_nodes(rotation, step)
        if not yes and can_ask():
            confirm_or_cancel(_QUESTIONS[step])
    record_command(rotation.directory, f"certs authority --{step}")
    {"next": rotation.publish, "switch": rotation.switch, "finish": rotation.finish}[step]()
    done, *todo = (
        line.format(dir=rotation.directory, key=rotation.key_file, next_key=rotation.next_key_file)
        for line in _INSTRUCTIONS[step]
    )
    typer.echo(f"{done} Next steps:", err=True)
    for number, line in enumerate(todo, start=1):
        typer.echo(f"  {number}. {line}", err=True)


def _check_nodes(rotation: Rotation, step: Step) -> None:
    """Call every node as an operator of the new authority; for `finish`, trust only that one."""
    from cluster.transport.certificates import client_context, files_in_memory
    from node.monitoring.verdict import Silent
    from quorumvault.admin import https
    from quorumvault.admin.create import issue_for_operator

    new, nodes = rotation.new_authority(), rotation.cluster.nodes
    pair = issue_for_operator(new, rotation.cluster.cluster_id, "rotation", days=1)
    with files_in_memory(new.cert_pem, pair.cert_pem, pair.key_pem) as files:
        trusted = files.ca if step == "finish" else rotation.directory / "ca.pem"
        context = client_context(trusted, files.cert, files.key)
    urls = [f"https://{each.admin}/v1/cluster" for each in nodes]
    answers = https.get_all(context, urls, nodes=[each.id for each in nodes])
    failed = {n.id: a for n, a in zip(nodes, answers, strict=True) if isinstance(a, Silent)}
    if behind := [str(node) for node, why in failed.items() if isinstance(why, https.Rejected)]:
        lacks, files_to_copy = (
            ("trusted", "ca.pem") if step == "switch" else ("used", "nodes/N/cert.pem and key.pem")
        )
        raise Failure(
            f"the new authority is not {lacks} by node {', '.join(behind)}, so nothing was "
            f"changed: copy {rotation.directory}/{files_to_copy} there, then run 'quorumvault "
            "node reload N'",
            Exit.CONFLICT,
        )
    if failed:
        raise Failure(
            f"no answer from node {', '.join(map(str, failed))} "
            f"({failed[min(failed)].reason}), so nothing was changed: start all nodes, or check "
            "the files yourself and add --offline",
            Exit.CONNECTION if len(failed) == len(nodes) else Exit.DEGRADED,
        )
