"""Commands that restart no node: `make finalize`, `backup`, `rotate-authority` and others.

They run in a container, because the cluster's directory is in a volume and names mesh addresses.
"""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Final

from stackctl import SEATS, StackError, preflight, say, settings
from stackctl.docker import must, run, tail
from stackctl.lifecycle import begin

if TYPE_CHECKING:
    from collections.abc import Sequence
    from subprocess import CompletedProcess

    from stackctl.stack import Stack

AFTER_ROTATION_STEP: Final = {
    "next": "The nodes trust both authorities. Give {}/ca.pem to every client, then: "
    "make rotate-authority STEP=switch",
    "switch": "The nodes and {}/operator have certificates of the new authority. Next: "
    "make rotate-authority STEP=finish",
    "finish": "The nodes and {}/ca.pem trust only the new authority.",
}


def operate(step: str, stack: Stack, options: Sequence[str]) -> None:
    """Run the step of this name in image/scripts/operate.sh."""
    storage = settings.FROM.read(os.environ) if step == "backups" else ""
    begin(stack)
    preflight.prepare(stack, build=False)
    with stack.operator(storage):
        must(stack.operate(step, *options))
        stack.take_files()


def finalize(stack: Stack, options: Sequence[str]) -> None:
    """Finalize an upgrade by raising the vault's level, and reload the nodes' configuration.

    At the new level, `configure` in shared.sh lets the tenant `demo` undo deletions.
    """
    begin(stack)
    preflight.prepare(stack, build=False)
    with stack.operator():
        must(stack.operate("finalize", *options))
        stack.take_files()
        for seat in () if "--dry-run" in options else stack.running_seats():
            stack.put_config(seat, stack.config(seat))
            must(stack.operate("reload", str(stack.node_id(seat))))


def grant(stack: Stack, _options: Sequence[str]) -> None:
    """Create a folder for OPERATOR, with a certificate for ROLE and a connection file."""
    if not (name := settings.OPERATOR.read(os.environ)):
        raise StackError("usage: make grant OPERATOR=NAME [ROLE=viewer|support|backup|admin]")
    operate("grant", stack, (name, settings.ROLE.read(os.environ)))
    if name not in {"operator", "services"}:
        say(f"Give {name} the folder {stack.folder}/operators/{name}, with its connection.json.")


def withdraw(stack: Stack, _options: Sequence[str]) -> None:
    """Withdraw the certificates of the operator that the variable OPERATOR names.

    This can be urgent, so it also works while the replacement of a node is unfinished.
    """
    name = settings.OPERATOR.read(os.environ)
    preflight.need_vault(stack)
    stack.choose_settings()
    preflight.no_restore(stack)
    preflight.prepare(stack, build=False)
    with stack.operator():
        done = stack.operate("withdraw", name)
        stack.take_files()
    must(done, "Not every node has the withdrawal: correct the cause above, and repeat the command")


def add_signing_keys(stack: Stack, _options: Sequence[str]) -> None:
    """Read each seat's public key inside its node's container, and publish the five keys."""
    begin(stack)
    doctor = ("quorumvault", "doctor", "--config=/etc/quorumvault/node.toml", "--output=json")
    names = [f"{stack.project}-node-{seat}" for seat in SEATS]
    keys = [signing_key_in(run("docker", "exec", name, *doctor), name) for name in names]
    preflight.prepare(stack, build=False)
    with stack.operator():
        advice = "The keys were not added. If the operator's image is older, run 'make roll' first"
        must(stack.operate("add-signing-keys", *keys), advice)
        stack.take_files()
    say(f"{stack.shown}/connection.json has the signing keys. Give it to every client.")


def signing_key_in(doctor: CompletedProcess[str], container: str) -> str:
    """Return the seat's public signing key from the output of `doctor`.

    The exit code of `doctor` is ignored, because other checks can make it fail too.
    """
    try:
        findings = {each["check"]: each for each in json.loads(doctor.stdout)["findings"]}
    except ValueError:
        raise StackError(
            f"{tail(doctor)}\n'doctor' did not run in {container}, so nothing was changed: all "
            "five nodes must run ('make up')"
        ) from None
    if "signing key" in findings:
        return str(findings["signing key"]["found"]).split()[-1]
    failures = "; ".join(each["found"] for each in findings.values() if each["level"] == "fail")
    raise StackError(f"{container} cannot read its HSM, so nothing was changed: {failures}")


def rotate_authority(stack: Stack, options: Sequence[str]) -> None:
    """Take one step of the CA's rotation, distribute the new files, and reload the nodes."""
    step, *rest = options or [""]
    if step not in AFTER_ROTATION_STEP:
        raise StackError(f"STEP is {step!r}: use STEP=next, then STEP=switch, then STEP=finish")
    begin(stack)
    preflight.prepare(stack, build=False)
    with stack.operator():
        done = stack.operate("rotate-authority", f"--{step}", *rest, capture=True)
        # Also if the step is refused: an interrupted run may have made it already.
        must(stack.operate("hand-out-certificates"))
        stack.take_files()
        for seat in stack.running_seats():
            must(stack.operate("reload", str(stack.node_id(seat))))
    must(done)
    say(AFTER_ROTATION_STEP[step].format(stack.shown))
