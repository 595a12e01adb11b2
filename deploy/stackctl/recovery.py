"""`make replace` for one lost node, and `make restore` for a lost quorum."""

from __future__ import annotations

import os
import shlex
import sys
from typing import TYPE_CHECKING, Final

from stackctl import SEATS, StackError, health, preflight, say, settings
from stackctl.docker import docker, must
from stackctl.folder import write
from stackctl.lifecycle import converge
from stackctl.rollout import Rollout

if TYPE_CHECKING:
    from collections.abc import Sequence

    from stackctl.stack import Stack

NODES: Final = tuple(f"node-{seat}" for seat in SEATS)
EXIT_NODE_NOT_INFORMED: Final = 4
"""The exit code of `member replace` if a node did not get the new cluster file.

prepare.sh gives that file to a stopped node when it starts.
"""


def replace(stack: Stack, options: Sequence[str]) -> None:
    """Give SEAT a node with a new id, token and disk."""
    seat = int(settings.SEAT.read(os.environ) or 0)
    if not seat or not {*options} <= {"--dry-run"}:
        raise StackError("usage: make replace SEAT=1..5 [ARGS=--dry-run]")
    preflight.need_vault(stack)
    stack.choose_settings()
    preflight.no_restore(stack)
    state, dry_run = stack.state, "--dry-run" in options
    if state.replacing != seat:
        preflight.no_replacement(stack)
    preflight.check_host(stack)
    if not (state.replacing or dry_run):
        condition = "is RUNNING" if seat in stack.running_seats() else "is down"
        say(
            f"This DESTROYS the token and disk of seat {seat} of the vault '{stack.project}', "
            f"whose node {condition}. A new node copies from the others."
        )
        preflight.confirm("replace", f"make replace SEAT={seat}")
    gone = seat not in stack.running_seats() and not dry_run
    preflight.prepare(stack, build=False, new_tokens=(seat,) if gone else ())
    old = state.replaced_id if state.replacing else stack.node_id(seat)
    member_replace = ("replace-member", str(old), *options)
    with stack.operator():
        if dry_run:
            must(stack.operate(*member_replace))
            return
        _check_replacement(stack, seat)
        if state.replacing:
            say("  continuing the interrupted replacement")
        else:
            must(stack.operate(*member_replace, "--dry-run", capture=True))
            state.replacing, state.replaced_id = seat, old
            stack.save()
        _retire(stack, seat, member_replace)
        say(f"  node {stack.node_id(seat)} takes seat {seat}: new token and disk")
        must(stack.operate("provision-successor", str(seat)))
        # An id that may have voted must never get an empty disk again, so the marker ends here.
        state.replacing = state.replaced_id = 0
        stack.save()
        Rollout(stack).start([seat])
        health.wait_for(stack, [seat], "The new node does not serve yet: 'make up' waits for it.")
        done = stack.operate(*member_replace, "--wait", capture=True)
        if done.returncode != EXIT_NODE_NOT_INFORMED:
            must(done, "the replacement is not complete: 'make status' shows its progress")
    say(f"Node {stack.node_id(seat)} has replaced node {old} in seat {seat}, and serves clients.")
    say("Export the keys again, in deploy/: docker compose run --rm export ceremony")


def _check_replacement(stack: Stack, seat: int) -> None:
    others = [each for each in stack.running_seats() if each != seat]
    rollout = Rollout(stack)
    rollout.check_images([seat])
    if rollout.config_changed(seat):
        rollout.validate(others[:1])
    must(stack.operate("publish"))
    stack.take_files()
    health.wait(
        stack,
        lambda problems: health.may_restart(seat, problems) and problems.keys().isdisjoint(others),
        f"Seat {seat} was not replaced. 'make up' starts nodes that are down. If two nodes are "
        "lost, 'docker stop' both and replace one after the other; if three, 'make restore'.",
    )


def _retire(stack: Stack, seat: int, member_replace: Sequence[str]) -> None:
    state = stack.state
    say(f"  retiring node {state.replaced_id}")
    stack.remove(f"node-{seat}")
    done = stack.operate(*member_replace, "--no-wait", capture=True)
    stack.read_volumes()
    if stack.node_id(seat) == state.replaced_id:
        state.replacing = state.replaced_id = 0
        stack.save()
        must(done, "the node was not replaced: 'make up' starts it again")
    if done.returncode != EXIT_NODE_NOT_INFORMED:
        must(done, f"correct the cause, then 'make replace SEAT={seat}' again")


def restore(stack: Stack, options: Sequence[str]) -> None:
    """Give all five nodes new HSM tokens, and the records of a backup.

    The old tokens and disks are deleted only after all five new ones are complete. From then on, a
    marker file lets an interrupted restore continue where it stopped.
    """
    storage = settings.FROM.read(os.environ)
    if "ceremony" not in stack.volumes:
        raise StackError(
            f"there is no volume {stack.project}_ceremony, and only its words open the backups: "
            "put it back (deploy/README.md, Backups)"
        )
    stack.choose_settings()
    preflight.check_host(stack)
    preflight.check_new_clone(stack)
    preflight.prepare(stack)
    stack.take_files()
    prepared, switched = stack.folder / "restore-prepared", stack.folder / "restore-switched"
    with stack.operator(storage):
        if "--dry-run" in options:
            preflight.no_restore(stack)
            must(stack.operate("restore-plan", *options))
            return
        asked = describe_restore(storage, options)
        if marker := next((each for each in (prepared, switched) if each.exists()), None):
            check_same_restore(marker.read_text(), asked)
            say("  continuing the interrupted restore, with the backups that it chose")
        else:
            _back_up_survivors(stack)
            plan = stack.operate("restore-plan", *options, capture=True)
            sys.stdout.write(must(plan).replace(" (dry run: nothing is changed)", ""))
            sys.stdout.flush()
            sys.stderr.write(plan.stderr)
            say("This REPLACES the tokens and records of all five nodes.")
            preflight.confirm("restore", "make restore")
            _prepare_restore(stack, options)
            write(prepared, asked.encode())
        if prepared.exists():
            say("  replacing the old tokens and disks")
            stack.remove(*NODES)
            must(stack.operate("restore-switch"))
            stack.state.images.clear()
            stack.state.replacing = stack.state.replaced_id = 0
            stack.save()
            prepared.rename(switched)
        stack.read_volumes()
    converge(stack, SEATS)
    say("Restored, and all five nodes are ready. Clients keep their connection files.")


def describe_restore(storage: str, options: Sequence[str]) -> str:
    """The variables of `make restore` that were given, as they would be typed."""
    given = {"FROM": storage, "ARGS": shlex.join(options)}
    return " ".join(f"{name}={shlex.quote(value)}" for name, value in given.items() if value)


def check_same_restore(interrupted: str, asked: str) -> None:
    """Refuse to continue an interrupted restore if the new command has different options."""
    if asked and asked != interrupted:
        raise StackError(
            f"a restore with {interrupted or 'other options'} was interrupted, and nothing was "
            "done: finish it with a plain 'make restore', then 'make stop' and repeat this command"
        )


def _back_up_survivors(stack: Stack) -> None:
    if ready := sorted({*SEATS} - health.unready(stack).keys()):
        raise StackError(
            f"{stack.project}-node-{ready[0]} is ready, so the vault has a quorum and nothing was "
            "done: to go back to a backup anyway, 'make stop' first"
        )
    for seat in SEATS:
        name, status = f"{stack.project}-node-{seat}", stack.status(f"node-{seat}")
        if status == "running":
            say(f"  backing up {name}")
            must(
                stack.operate(
                    "backup", f"--node={stack.node_id(seat)}", "--keep=1000", capture=True
                ),
                f"{name} was not backed up, and nothing was changed: to restore without its "
                f"records, 'docker stop {name}'",
            )
        elif status in {"exited", "paused"}:
            say(f"  node {seat} does not run. If it has newer records than the backups, start it.")


def _prepare_restore(stack: Stack, options: Sequence[str]) -> None:
    active = {"running", "paused", "restarting"}
    stopped = stack.names(*(n for n in (*NODES, "backup", "renew") if stack.status(n) in active))
    if stopped:
        docker("stop", *stopped)
    try:
        if code := stack.operate("restore-prepare", *options).returncode:
            raise StackError("The restore failed. The old tokens and disks are unchanged.", code)  # noqa: TRY301
        if any(each.startswith("--ended-until") for each in options):
            say("The restore is prepared. Check the number of revived keys, if any, above.")
            preflight.confirm("finish", "make restore")
    except StackError:
        stack.operate("restore-discard")
        if stopped:
            docker("start", *stopped)
        raise
