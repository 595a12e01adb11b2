"""What commands check and prepare before they touch a node."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

from stackctl import DEPLOY, SEATS, StackError, images, say
from stackctl.docker import docker, image_id, listed, must, run
from stackctl.folder import STATE_FILE, read_tree, write_tree
from stackctl.volumes import as_archive, shared_config

if TYPE_CHECKING:
    from stackctl.stack import Stack

NEEDED_MIB: Final = 2048


def confirm(verb: str, command: str) -> None:
    """Ask before something is destroyed, unless CONFIRM=yes."""
    if os.environ.get("CONFIRM") == "yes":
        return
    if not sys.stdin.isatty():
        raise StackError(f"nothing was done: use '{command} CONFIRM=yes'")
    sys.stderr.write(f'Type "yes" to {verb} it: ')
    sys.stderr.flush()
    if sys.stdin.readline().strip() != "yes":
        raise StackError("nothing was done")


def need_vault(stack: Stack) -> None:
    """Refuse to go on if the project has no vault.

    The message names other projects, because a new shell may lack QUORUMVAULT_PROJECT.
    """
    if stack.volumes:
        return
    others = docker("volume", "ls", "--quiet", "--filter=label=com.docker.compose.volume=ceremony")
    hints = [f"QUORUMVAULT_PROJECT={each.removesuffix('_ceremony')}" for each in others.split()]
    raise StackError(
        "there is no vault here: 'make up' creates one"
        + (f"; for another project, give {' or '.join(hints)}" if hints else "")
    )


def need_ceremony(stack: Stack) -> None:
    """Refuse to go on if the volume `ceremony` is lost while other parts of the vault exist."""
    if (stack.folder / "restore-prepared").exists():
        return  # the restore was interrupted while it exchanged the cluster's directory
    if not stack.cluster and (stack.content.below("/seats") or stack.running_seats()):
        raise StackError(
            f"the volume {stack.project}_ceremony is gone, but the nodes still hold a vault, so "
            "nothing was changed: put the ceremony back (deploy/README.md, Backups)"
        )


def no_restore(stack: Stack) -> None:
    """Refuse to go on during an unfinished restore, when old and new HSM tokens may be mixed."""
    if (stack.folder / "restore-prepared").exists():
        raise StackError("a restore was interrupted: 'make restore' finishes it")


def no_replacement(stack: Stack) -> None:
    """Refuse to go on while the replacement of a node is unfinished."""
    if seat := stack.state.replacing:
        raise StackError(f"a replacement was interrupted: 'make replace SEAT={seat}' finishes it")


def check_host(stack: Stack) -> None:
    """Check that the ports of the stopped services are free, and that the disk has space."""
    wanted = stack.settings
    ports = {f"node-{seat}": wanted.node_ports(seat) for seat in SEATS}
    ports |= {name: [port] for name, port in wanted.monitors.items()}
    for service, numbers in ports.items():
        if stack.status(service) not in {"running", "paused", "restarting"}:
            for port in numbers:
                _check_port(port)
    for place in (Path(docker("info", "--format={{.DockerRootDir}}").strip()), DEPLOY):
        if place.exists() and (free := shutil.disk_usage(place).free >> 20) < NEEDED_MIB:
            raise StackError(
                f"only {free} MiB are free at {place} and {NEEDED_MIB} are needed: free space, "
                "then run this again"
            )


def _check_port(port: int) -> None:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError as error:
        # An outgoing connection blocks its port for Docker too, even in the state TIME-WAIT.
        raise StackError(
            f"port {port} on 127.0.0.1 is taken: stop what uses it ('ss -atnp sport = :{port}' "
            "shows it), or wait a minute if its state is TIME-WAIT, then run this again"
        ) from error


def check_new_clone(stack: Stack) -> None:
    """Refuse to go on in a new Git clone whose deploy/config differs from the nodes' copies.

    A new clone lacks the operator's edits, and must not undo them without ADOPT=config.
    """
    only_compose = not (stack.folder / STATE_FILE).exists()
    if stack.state.clone == str(DEPLOY) and (stack.link.exists() or only_compose):
        return
    in_use = [files for seat in SEATS if (files := stack.config(seat))]
    if (
        in_use
        and shared_config(read_tree(DEPLOY / "config")) not in in_use
        and os.environ.get("ADOPT") != "config"
    ):
        write_tree(theirs := stack.folder / "config-in-use", in_use[-1])
        raise StackError(
            "deploy/config of this clone differs from what the nodes have, so nothing was changed: "
            f"keep theirs with 'cp -r {shlex.quote(str(theirs))}/. deploy/config', "
            "or use this one with 'make up ADOPT=config'"
        )


def prepare(stack: Stack, *, build: bool = True, new_tokens: tuple[int, ...] = ()) -> None:
    """Create the stack's folder and images, and remove what an interrupted command left.

    Without `build`, an existing image is not rebuilt, because Compose would then replace every
    container that runs the older one. The seats in `new_tokens` get new HSM tokens, so their old
    PINs may be missing.
    """
    need_ceremony(stack)
    stack.prepare_folder()
    if build or stack.content.unmigrated or not image_id(stack.settings.image):
        images.provide(stack.settings)
    if stack.cluster is None:
        stack.choose_settings()
        need_ceremony(stack)
    # Compose names one-off containers itself, and renames those that it is about to replace.
    left = re.compile(rf"operator|.*node-\d[-_]run[-_]\w+|[0-9a-f]{{12}}_{stack.project}-.*")
    stack.remove(*filter(left.fullmatch, stack.containers))
    if not stack.containers and (networks := listed("network", stack.project)):
        run("docker", "network", "rm", *networks)  # they may have another QUORUMVAULT_NET
    if stack.content.unmigrated:
        _migrate(stack, new_tokens)


def _migrate(stack: Stack, new_tokens: tuple[int, ...]) -> None:
    """Copy the node ids and PINs, which an earlier release kept on the host, into volumes.

    The files on the host are not deleted.
    """
    pins = {seat: stack.former_pin(seat) for seat in stack.content.unmigrated}
    if lost := [seat for seat, pin in pins.items() if not pin and seat not in new_tokens]:
        raise StackError(
            f"{stack.folder}/secrets/pin-{lost[0]} is gone, but its token is still there and "
            f"needs this PIN: put it back, or 'make replace SEAT={lost[0]}'. If several are "
            "gone, go back to a backup with 'make down KEEP=backups' and 'make restore'"
        )
    say("  copying the nodes' ids and PINs into volumes")
    state = stack.state
    with stack.operator():
        for seat, pin in pins.items():
            node = state.replaced_id if seat == state.replacing else stack.node_id(seat)
            files = {"pin": pin} if pin else {}
            if (officer := stack.folder / f"secrets/so-pin-{seat}").is_file():
                files["so-pin"] = officer.read_bytes()
            must(
                stack.operate("adopt", str(seat), str(node), capture=True, given=as_archive(files)),
                "no node was stopped. If you use PREBUILT, name an image of this release",
            )
    stack.read_volumes()
