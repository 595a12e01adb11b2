"""Changes one machine at a time, and continues only when its node has served a client."""

from __future__ import annotations

import subprocess
import sys
import time
from typing import TYPE_CHECKING, Final

import typer

from quorumvault.admin.answers import Reloaded
from quorumvault.admin.client import AdminClient
from quorumvault.admin.deploy import ssh
from quorumvault.cli.exits import Exit, Failure

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from quorumvault.admin.deploy.inventory import Inventory, Machine
    from quorumvault.admin.deploy.plan import Change

POLL_S: Final = 2.0
SETTLE_S: Final = 30
"""How long the other nodes may take to be ready, after the previous restart."""


class Rollout:
    """Applies changes; the first failure ends the command."""

    def __init__(self, inventory: Inventory, wait_s: float, *, force: bool) -> None:
        self._inventory = inventory
        self._admin = AdminClient.from_directory(inventory.directory, inventory.cluster.nodes)
        self._wait_s = wait_s
        self._force = force

    def run(self, changes: Sequence[Change]) -> None:
        """Begin with the nodes that are not ready, since the change may be their repair."""
        cluster = self._inventory.cluster
        overview, _ = self._admin.overview()
        ready = {each.node for each in overview.nodes if each.ready}
        answering = {each.node for each in overview.nodes if each.reachable}
        postponed = []
        for change in sorted(changes, key=lambda each: each.machine.entry.id in ready):
            self._apply(change)
            if change.action == "provision":
                _say(change.machine, "run 'sudo quorumvault-local provision' there; deploy again")
            elif len(ready) >= cluster.threshold or (
                change.action == "restart" and not self._force
            ):
                self._verify(change)  # also an unchanged one: the last run may have failed here
            else:
                postponed.append(change)  # it cannot serve before the others are back
        running = answering | {each.machine.entry.id for each in postponed}
        for change in postponed:
            if len(running) >= cluster.threshold:
                self._verify(change)
            else:
                _say(change.machine, f"runs, but serves no client until {cluster.threshold} do")

    def _apply(self, change: Change) -> None:
        if not (change.package or change.files or change.action in ("start", "restart")):
            return
        self._require_files(change)
        self._require_others(change)
        _say(change.machine, "installing and validating" if change.package else "validating")
        ssh.prepare(change)
        self._require_others(change)  # an installation may take minutes
        self._require_files(change)
        ssh.activate(change)

    def _require_files(self, change: Change) -> None:
        """Not even --force restarts a node whose process has the only copy of its data."""
        if change.action != "restart":
            return
        for each in self._admin.overview()[0].nodes:
            if each.node == change.machine.entry.id and "files" in each.problem.split(", "):
                raise Failure(
                    f"{change.machine} was not restarted, because files that it keeps open are "
                    "gone and their data would be lost. Follow docs/runbooks/FilesGone.md first",
                    Exit.DEGRADED,
                )

    def _require_others(self, change: Change) -> None:
        if change.action != "restart" or self._force:
            return
        others = {int(each.id) for each in self._inventory.cluster.nodes}
        others.remove(change.machine.entry.id)
        if problem := _wait(lambda: self._not_ready(others), min(SETTLE_S, self._wait_s)):
            raise Failure(
                f"{change.machine} was not restarted, because {problem}. Repair that first, or "
                "accept a possible outage with --force",
                Exit.DEGRADED,
            )

    def _verify(self, change: Change) -> None:
        node = change.machine.entry.id
        if problem := _wait(lambda: self._not_ready({node}) or self._probe(node), self._wait_s):
            raise Failure(
                f"{change.machine} serves no client after {self._wait_s} s: {problem}. No further "
                "machine was changed; see 'journalctl -u quorumvault' there",
                Exit.DEGRADED,
            )
        if change.action == "reload":  # SIGHUP works with an expired certificate, but has no answer
            self._admin.ask(node, "POST", "/v1/reload", Reloaded)
        _say(change.machine, "ready, and served a client")

    def _not_ready(self, nodes: set[int]) -> str:
        return "; ".join(
            f"{each.name} is not ready ({each.detail})"
            for each in self._admin.overview()[0].nodes
            if each.node in nodes and each.state != "ready"
        )

    def _probe(self, node: int) -> str:
        command = [sys.executable, "-P", "-m", "quorumvault.cli", "probe", f"--node={node}"]
        command.append(f"--connection={self._inventory.directory}/operator/connection.json")
        command.append(f"--key={self._inventory.probe_key}")
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        last_line = (done.stdout or done.stderr).strip().rpartition("\n")[2]
        return f"the probe failed ({' '.join(last_line.split())})" if done.returncode else ""


def _wait(check: Callable[[], str], seconds: float) -> str:
    """Repeat `check` until it finds no problem or the time is over; returns its last result."""
    deadline = time.monotonic() + seconds
    while (problem := check()) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return problem


def _say(machine: Machine, text: str) -> None:
    typer.echo(f"{machine}: {text}", err=True)
