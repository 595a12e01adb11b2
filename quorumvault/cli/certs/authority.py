"""``quorumvault certs authority``: replace the certificate authority in three steps."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import Format, Output, Yes
from quorumvault.cli.output import print_json

if TYPE_CHECKING:
    from quorumvault.admin.certs.rotation import Step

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
    from quorumvault.admin.certs.rotation import STATES, rotate
    from quorumvault.cli.terminal import can_ask, confirm_or_cancel

    def confirm(step: Step) -> None:
        if not yes and can_ask():
            confirm_or_cancel(_QUESTIONS[step])

    flags: dict[Step, bool] = {"next": publish, "switch": switch, "finish": finish}
    if sum(flags.values()) > 1:
        raise Failure("give only one of --next, --switch and --finish", Exit.USAGE)
    step = next((name for name, given in flags.items() if given), None)
    state = rotate(directory, step, authority_key, offline=offline, confirm=confirm)
    if step is not None:
        done, *todo = (
            line.format(dir=directory, key=state.key_file, next_key=state.next_key_file)
            for line in _INSTRUCTIONS[step]
        )
        typer.echo(f"{done} Next steps:", err=True)
        for number, line in enumerate(todo, start=1):
            typer.echo(f"  {number}. {line}", err=True)
    if output is Format.JSON:
        print_json({"done": step, "due": state.due})
    elif step is None:
        typer.echo(f"{STATES[state.due]}; the next step is --{state.due}")
