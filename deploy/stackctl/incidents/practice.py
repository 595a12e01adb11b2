"""`make incident` causes an incident in the stack, and `make incident UNDO=yes` repairs it."""

from __future__ import annotations

import os
import secrets
import shutil
import sys
from typing import TYPE_CHECKING, Final

from stackctl import SEATS, StackError, health, preflight, say
from stackctl.docker import run
from stackctl.incidents.faults import NODES
from stackctl.incidents.machine import Machine, is_mounted
from stackctl.incidents.table import INCIDENTS
from stackctl.settings import Variable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from stackctl.stack import Stack

NAME: Final = Variable("INCIDENT", "|".join(INCIDENTS), f"one of {', '.join(INCIDENTS)}")
UNDO: Final = Variable("UNDO", "yes", "UNDO=yes")
PROGRAMS: Final = ("ip", "iptables", "nsenter", "openssl")


def incident(stack: Stack, _options: Sequence[str]) -> None:
    """Cause or undo an incident."""
    name, undo = NAME.read(os.environ), UNDO.read(os.environ)
    machine = _machine(stack)
    if undo:
        _undo(machine)
    else:
        _cause(machine, name or secrets.choice(_possible(machine)))


def _machine(stack: Stack) -> Machine:
    """Return access to the stack's machine, or refuse if incidents cannot run there.

    They need the trial stack of `make up`, which has all five HSM tokens and the ceremony's files
    on one machine.
    """
    needed = {"ceremony", *(f"token-{seat}" for seat in SEATS)}
    if not (needed <= stack.volumes and stack.folder.exists()):
        raise StackError(
            f"'{stack.project}' is not a vault of 'make up', so nothing was changed: incidents are "
            "only for that stack"
        )
    machine = Machine(stack)
    if os.geteuid() != 0 or not machine.path("ceremony/complete").exists():
        raise StackError(
            "an incident changes the stack's volumes and networks: run this as root, on the Linux "
            "machine that runs Docker"
        )
    if missing := [each for each in PROGRAMS if not shutil.which(each)]:
        raise StackError(f"incidents need the programs {', '.join(missing)}: install them")
    stack.read_volumes()
    return machine


def _possible(machine: Machine) -> list[str]:
    """The incidents that raise an alert in this stack."""
    has_own_probe = "--key" in machine.inspect("probe", "{{.Config.Cmd}}")
    names = [name for name, each in INCIDENTS.items() if has_own_probe or not each.needs_own_probe]
    if machine.stack.settings.backup_url != "volume":
        names = [name for name in names if name not in {"read-only-backups", "deleted-backups"}]
    if machine.stack.settings.wan != "none":  # the nodes reach each other through a proxy
        names = [name for name in names if name not in {"broken-switch", "taken-address"}]
    return names


def _cause(machine: Machine, name: str) -> None:
    stack = machine.stack
    if machine.notes.exists():
        raise StackError("an incident is under way: end it with 'make incident UNDO=yes'")
    if stack.status("prometheus") != "running":
        raise StackError("an incident begins with an alert: run 'make up MONITORING=yes' first")
    has_tokens = all(any(machine.path(f"token-{seat}/tokens").glob("*")) for seat in SEATS)
    has_softhsm = all(b"libsofthsm2" in stack.config(seat).get("node.toml", b"") for seat in SEATS)
    if not (has_tokens and has_softhsm) or any(map(is_mounted, map(machine.path, stack.volumes))):
        raise StackError(
            "this stack has an HSM or a mounted disk of yours, which an incident could harm: start "
            "a second vault for practice (deploy/README.md)"
        )
    if name not in (possible := _possible(machine)):
        raise StackError(f"{name} does not fit this stack's settings: use {', '.join(possible)}")
    say(f"This breaks the vault '{stack.project}' until you repair it.")
    say("Undo it before a reboot, because some incidents keep a node's disk in memory.")
    preflight.confirm("break", "make incident")
    health.wait_for(stack, SEATS, "An incident needs a healthy vault, so nothing was changed.")
    machine.notes.mkdir(mode=0o700)
    (machine.notes / "name").write_text(name)
    for fault in INCIDENTS[name].faults:
        fault.cause(machine)
    alerts = f"http://127.0.0.1:{stack.settings.monitors['prometheus']}/classic/alerts"
    say(f"An incident has begun. Its alert appears at {alerts},")
    say("usually within five minutes. 'make incident UNDO=yes' names the cause and repairs it.")


def _undo(machine: Machine) -> None:
    stack = machine.stack
    if not machine.notes.exists():
        say("No incident is under way.")
        return
    name = (machine.notes / "name").read_text()
    found = INCIDENTS[name]
    sys.stdout.write(f"{name}: {found.story} See docs/runbooks/{found.alert}.md.\n")
    sys.stdout.flush()
    for fault in found.faults:
        fault.repair(machine)
    shutil.rmtree(machine.notes)
    if refused := [str(seat) for seat in SEATS if stack.content.is_refused(seat)]:
        with stack.operator():  # a `make up` during the incident has barred these nodes
            stack.operate("prepare", "--only", *refused)
    # Docker waits up to a minute before it starts a node again that keeps failing.
    ports = stack.settings.node_ports
    if failing := [f"node-{seat}" for seat in SEATS if health.is_stuck(ports(seat)[-1])]:
        run("docker", "restart", "--time=0", *stack.names(*failing))
    run("docker", "start", *stack.names(*NODES, "renew", "backup", "prometheus"))
    stack.refresh()
    health.wait_for(stack, SEATS, "The incident is undone, but the vault has another fault.")
    say("The vault is repaired, and each of the five nodes has served a client.")


def abandon(stack: Stack) -> None:
    """Remove an incident's containers and mounts, which would make `make down` fail."""
    machine = Machine(stack)
    if not machine.notes.exists():
        return
    if os.geteuid() != 0:
        raise StackError("an incident is under way: run 'sudo make incident UNDO=yes' first")
    machine.remove_added_containers()
    for volume in stack.volumes:
        machine.unmount(volume)
    shutil.rmtree(machine.notes)
