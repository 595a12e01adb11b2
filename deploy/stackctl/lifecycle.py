"""`make up`, `roll`, `reload`, `status`, `stop` and `down`."""

from __future__ import annotations

import os
import shutil
import sys
from typing import TYPE_CHECKING

from stackctl import (
    DEPLOY,
    SEATS,
    StackError,
    env_file,
    folder,
    health,
    images,
    preflight,
    say,
    settings,
)
from stackctl.docker import LABEL, docker, listed, must, remove_containers
from stackctl.incidents import practice
from stackctl.rollout import REPAIR, Rollout

if TYPE_CHECKING:
    from collections.abc import Sequence

    from stackctl.stack import Stack


def converge(stack: Stack, seats: Sequence[int], *, force: bool = False) -> None:
    """Bring the nodes of these seats to the wanted state.

    It starts those that are down, and restarts those that are outdated. With `force`, it restarts
    all that are running.
    """
    rollout = Rollout(stack)
    for seat in SEATS:
        if stack.status(f"node-{seat}") == "paused":
            name = f"{stack.project}-node-{seat}"
            raise StackError(f"{name} is paused, so nothing was changed: 'docker unpause {name}'")
    running = stack.running_seats()
    down = [seat for seat in seats if seat not in running and seat != stack.state.replacing]
    stale = [seat for seat in seats if seat in running and (force or rollout.outdated(seat))]
    edited = [seat for seat in down if stack.names(f"node-{seat}") and rollout.config_changed(seat)]
    health.refuse_to_lose_data(stack, stale)
    rollout.check_images(down + stale)
    rollout.validate(stale + edited)
    with stack.operator():
        if stack.settings.backup_url != stack.state.settings.backup_url:
            must(stack.operate("try-storage"))
        stack.save()
        try:
            rollout.start(down)
            (stack.folder / "restore-switched").unlink(missing_ok=True)
            preflight.no_replacement(stack)
            rollout.restart(stale, down)
        except StackError:
            _start_watchers(stack)
            raise
    # Nodes that are left behind may still need the old services, such as `wan`.
    if not any(rollout.outdated(seat) for seat in SEATS if seat not in seats):
        rollout.update_services()
        if not stack.content.has_signing_keys:
            say(
                "The connection file has no signing keys, so its clients rely on TLS alone when "
                "they register: run 'make signing-keys'."
            )


def _start_watchers(stack: Stack) -> None:
    """Start the monitoring and backup services after a failure, unless they already run.

    A vault that fails its check needs them most.
    """
    wanted = (*stack.settings.monitors, "probe", "backup")
    if stack.cluster and (down := [each for each in wanted if stack.status(each) != "running"]):
        say(f"  starting {', '.join(down)} despite the error below")
        try:
            stack.start(*down)
        except StackError as error:  # it must not hide the first error
            say(str(error))


def up(stack: Stack, options: Sequence[str]) -> None:
    """Create what is missing, start what is stopped, and update what has changed."""
    stack.choose_settings()
    preflight.no_restore(stack)
    preflight.check_host(stack)
    if "--check" in options:
        return
    preflight.prepare(stack)
    converge(stack, SEATS)
    sys.stdout.write("\n".join(_summary(stack)) + "\n")


def _summary(stack: Stack) -> list[str]:
    connection, wanted = f"{stack.shown}/connection.json", stack.settings
    row = "   {}  https://127.0.0.1:{}   https://127.0.0.1:{}   http://127.0.0.1:{}"
    return [
        f"Five nodes are ready, and each has served a client. Clients use {connection},",
        "for example, after 'make setup' and '. .venv/bin/activate':",
        f"  quorumvault record register --account alice --connection {connection}",
        f"  quorumvault cluster status --connection {connection}",
        "node  client                    admin (mTLS)              ops",
        *(row.format(seat, *wanted.node_ports(seat)) for seat in SEATS),
        *(f"{name}: http://127.0.0.1:{port}" for name, port in wanted.monitors.items()),
        *_remembered(stack),
        "Next: 'make status' shows the vault, 'make stop' stops it, 'make down' destroys it.",
        "docs/operate/containers.md says how to kill and replace nodes, upgrade, and restore.",
    ]


def _remembered(stack: Stack) -> list[str]:
    changed = vars(stack.settings).items() - vars(settings.Settings()).items()
    given = sorted(f"{settings.VARIABLES[key].name}={value}" for key, value in changed)
    return [
        f"Settings in {stack.folder}: {' '.join(given) or 'the defaults'}",
        *(f"{n} stays on {image} until 'make roll'." for n, image in stack.state.images.items()),
    ]


def begin(stack: Stack) -> None:
    """Load the settings, and refuse to go on without a vault or during an unfinished repair.

    A repair is a restore or the replacement of a node.
    """
    preflight.need_vault(stack)
    stack.choose_settings()
    preflight.no_restore(stack)
    preflight.no_replacement(stack)


def roll(stack: Stack, _options: Sequence[str]) -> None:
    """Restart the nodes that SEATS names, one at a time.

    They get the image that IMAGE names, or else the stack's own image.
    """
    seats, image = settings.chosen_seats(os.environ), settings.IMAGE.read(os.environ)
    begin(stack)
    if down := sorted({*SEATS} - {*seats, *stack.running_seats()}):
        raise StackError(
            f"{stack.project}-node-{down[0]} is not running, and nothing was restarted: 'make up' "
            "starts it, or says why it cannot"
        )
    preflight.check_host(stack)
    for seat in seats:
        stack.state.images.pop(f"node-{seat}", None)
        if image:
            stack.state.images[f"node-{seat}"] = images.pull(image)
    # The way back to an older image must not depend on a tree that builds.
    preflight.prepare(stack, build=not image)
    converge(stack, seats, force=True)
    known = min(images.running_level(f"{stack.project}-node-{n}") for n in SEATS)
    if stack.cluster and stack.cluster.level < known:
        level = stack.cluster.level
        say(f"The vault is still at level {level}. 'make finalize' raises it to {known}.")
        say("Until then, deletions are final and cannot be undone.")
    say(f"Restarted: {', '.join(map(str, seats))}. Each of the five nodes has served a client.")


def reload(stack: Stack, _options: Sequence[str]) -> None:
    """Validate deploy/config, and load it into one node after the other."""
    begin(stack)
    preflight.prepare(stack, build=False)
    rollout = Rollout(stack)
    rollout.validate(SEATS)
    stack.take_files()
    # The nodes need not serve clients yet, because the new configuration may be the repair.
    health.wait(stack, lambda unready: not unready, f"Nothing was reloaded. {REPAIR}", probe=False)
    with stack.operator():
        for seat in SEATS:
            rollout.reload(seat)


def _missing_services(stack: Stack) -> list[str]:
    """Return a warning for each service that a running vault needs, but that has no container.

    `docker ps` does not show a container that was removed.
    """
    renew = env_file.to_settings(env_file.read(stack.env_file))["RENEW"] or stack.settings.renew
    wanted = ["backup", "probe", *(["renew"] if renew == "yes" else [])]
    return [
        f"The container {stack.project}-{each} is missing: run 'make up', or 'make replace' if a "
        "node is lost."
        for each in wanted
        if stack.running_seats() and each not in stack.containers
    ]


def status(stack: Stack, _options: Sequence[str]) -> None:
    """Show containers and settings; ends with the exit code of `cluster status`."""
    preflight.need_vault(stack)
    stack.read_volumes()
    if not (stack.content.client_files or (stack.folder / "connection.json").exists()):
        preflight.need_ceremony(stack)
        raise StackError("the vault's creation is not finished: 'make up' finishes it")
    rows = docker(
        "ps", "--all", f"--filter=label={LABEL}.project={stack.project}",
        f"--filter=name={stack.project}-(node-|backup|renew|probe)",
        "--format={{.Names}}  {{.Status}}  {{.Image}}",
    )  # fmt: skip
    notes = [*health.memory_kills(stack).values(), *_missing_services(stack), *_remembered(stack)]
    if not stack.cluster:
        notes.append(f"The volume {stack.project}_ceremony is gone: put it back.")
    sys.stdout.write("\n".join([*sorted(rows.splitlines()), *notes, ""]))
    sys.stdout.flush()
    must(stack.client("cluster", "status", capture=False))


def stop(stack: Stack, _options: Sequence[str]) -> None:
    """Drain and stop everything; keys, records and settings stay."""
    if not stack.containers:
        say("nothing is up: 'make up' starts it")
        return
    health.refuse_to_lose_data(stack, stack.running_seats())
    stack.read_volumes()
    for seat in stack.content.unmigrated:
        stack.prepare_folder()
        stack.former_pin(seat)
    for services in (stack.containers.keys() - {"wan"}, {"wan"}):
        if names := stack.names(*services):
            docker("stop", *names)
    stack.refresh()
    for service, each in sorted(stack.containers.items()):
        if service.startswith("node-") and each.exit_code != 0:
            say(
                f"{each.name} ended with {each.exit_code}: see 'docker logs {each.name}' and "
                "docs/reference/exit-codes.md, Exit codes"
            )
    say("Stopped. Keys, records and settings are still there: 'make up' starts the vault again.")


def down(stack: Stack, _options: Sequence[str]) -> None:
    """Delete the stack's containers, networks, volumes and folder.

    With KEEP=backups, the backups and the ceremony stay, because a restore needs them.
    """
    keep, project = settings.KEEP.read(os.environ), stack.project
    if not (stack.containers or stack.volumes or stack.folder.exists()):
        say("nothing is there")
        return
    if stack.folder.exists() and not folder.is_ours(stack.folder):
        raise StackError(
            f"QUORUMVAULT_RUN is '{stack.folder}', which 'make up' did not create: nothing was "
            "removed"
        )
    _confirm_down(stack, keep=bool(keep))
    practice.abandon(stack)
    volumes = stack.volumes - ({"ceremony", "backups"} if keep else set())
    remove_containers(stack.names(*stack.containers))
    for command, names in (
        (("volume", "rm"), [f"{project}_{each}" for each in volumes]),
        (("network", "rm"), listed("network", project)),
    ):
        if names:
            docker(*command, *names)
    if keep:
        (stack.folder / "restore-switched").unlink(missing_ok=True)
        say("Deleted: containers, networks, tokens, records.")
        say(f"Kept: {project}_backups, {project}_ceremony, {stack.folder}.")
        return
    forgotten = stack.variables().keys() - {"COMPOSE_PROJECT_NAME"}
    env_file.update(stack.env_file, dict.fromkeys(forgotten, ""))
    if stack.folder.exists():
        shutil.rmtree(stack.folder)
    if stack.link.is_symlink():
        stack.link.unlink()
    say(f"Deleted: containers, networks, volumes with their backups, {stack.folder}.")
    if (DEPLOY / "exported").exists():
        say("deploy/exported still has the keys that you exported.")
    say("The images are still there: 'docker images' lists them, and 'docker rmi' deletes them.")


def _confirm_down(stack: Stack, *, keep: bool) -> None:
    say(f"This DESTROYS the five HSM tokens and all records of the vault '{stack.project}'.")
    if keep:
        preflight.no_restore(stack)
        say("'make restore' brings back only what 'make backups' lists.")
    else:
        say(
            "It also deletes the custodians' words and the BACKUPS in its volume. Without the "
            "words, backups elsewhere never open again, and no key can be recovered.\n"
            "'make stop' keeps everything; 'make down KEEP=backups' keeps what a restore needs."
        )
    preflight.confirm("destroy", "make down KEEP=backups" if keep else "make down")
