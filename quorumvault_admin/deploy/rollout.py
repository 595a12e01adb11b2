"""Changes one machine at a time, and continues only when its node has served a client."""

from __future__ import annotations

import asyncio
import signal
import time
from typing import TYPE_CHECKING, Final

from quorumvault.errors import VaultError
from quorumvault_admin import connection_file
from quorumvault_admin.answers import Reloaded
from quorumvault_admin.client import AdminClient
from quorumvault_admin.deploy import inventory, plan, ssh
from quorumvault_admin.directory import exclusive
from quorumvault_admin.errors import DegradedError, InvalidInputError
from quorumvault_admin.probe.rounds import Probe, account_name, load_connection
from quorumvault_admin.quorum import SETTLE_S, NodeState, Survey, restart_obstacle

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence
    from pathlib import Path

    from quorumvault_admin.deploy.inventory import Inventory, Machine
    from quorumvault_admin.deploy.plan import Change
    from quorumvault_admin.probe.rounds import ProbeResult

POLL_S: Final = 2.0
PROBE_STEP_S: Final = 10.0
"""The time limit, in seconds, for each step of the probe that tests a node after its change."""


def deploy(
    path: Path,
    *,
    seats: Collection[int],
    dry_run: bool,
    force: bool,
    wait_s: float,
    warn: Callable[[str], None],
    show_plan: Callable[[Sequence[Change]], None],
    report: Callable[[Machine, str], None],
) -> None:
    """Update machines to match the inventory in `path`: those of `seats`, or all if it is empty.

    `warn` is called before the first login, `show_plan` before anything changes, and `report` with
    each machine's progress.
    """
    wanted = inventory.load(path)
    machines = [each for each in wanted.machines if not seats or each.entry.seat in seats]
    if missing := set(seats) - {each.entry.seat for each in machines}:
        raise InvalidInputError(
            f"inventory {path} has no machine for seat {min(missing)}; correct --seat, or use the "
            "inventory of that seat's site"
        )
    if len(machines) >= wanted.cluster.threshold:
        warn(
            f"this run logs in as root on {len(machines)} machines, and whoever is root on "
            f"{wanted.cluster.threshold} can guess every password offline. For a real vault, let "
            "each site deploy its own machine (docs/operate/install.md)."
        )
    with exclusive(wanted.directory):
        changes = plan.changes(wanted, machines, ssh.inspect_all(machines))
        show_plan(changes)
        if not dry_run:
            Rollout(wanted, wait_s, force=force, report=report).run(changes)


class Rollout:
    """Applies the planned changes, and stops at the first failure."""

    def __init__(
        self,
        wanted: Inventory,
        wait_s: float,
        *,
        force: bool,
        report: Callable[[Machine, str], None],
    ) -> None:
        """Set up the rollout.

        After its change, a node must serve a client within `wait_s` seconds. With `force`, a node
        is restarted even if other nodes are down.
        """
        self._inventory = wanted
        self._admin = None
        if (wanted.directory / "operator/key.pem").exists():
            self._admin = AdminClient.from_directory(wanted.directory, wanted.cluster.nodes)
        self._wait_s = wait_s
        self._force = force
        self._report = report

    def run(self, changes: Sequence[Change]) -> None:
        """Change the machines. Nodes that are not ready go first: the change may repair them."""
        cluster = self._inventory.cluster
        machines = [each.machine for each in changes]
        ready = {each.node for each in self._nodes(*machines) if each.is_ready}
        postponed = []
        for change in sorted(changes, key=lambda each: each.machine.entry.id in ready):
            self._apply(change)
            if change.action == "provision":
                text = "run 'sudo quorumvault-local provision' there; deploy again"
                self._report(change.machine, text)
            elif len(ready) >= cluster.threshold or (
                change.action == "restart" and not self._force
            ):
                # An unchanged machine is verified too, because the last run may have failed at it.
                self._verify(change)
            else:
                postponed.append(change)  # it cannot serve clients until enough nodes are running
        answering = {each.node for each in self._nodes(*machines) if each.reachable}
        running = answering | {each.machine.entry.id for each in postponed}
        for change in postponed:
            if len(running) >= cluster.threshold:
                self._verify(change)
            else:
                text = f"runs, but serves no client until {cluster.threshold} do"
                self._report(change.machine, text)

    def _survey(self, machine: Machine) -> Survey | None:
        """Return the state of all nodes, or None if it cannot be fetched.

        Without an operator's key, the node on `machine` is asked for that state over SSH.
        """
        if self._admin is None:
            return ssh.survey(machine)
        overview, statuses = self._admin.overview()
        nodes = [NodeState.of(each, statuses.get(each.node)) for each in overview.nodes]
        threshold = self._inventory.cluster.threshold
        return Survey(machine.entry.id, threshold, overview.failures_tolerated, nodes)

    def _nodes(self, *machines: Machine) -> list[NodeState]:
        survey = next(filter(None, map(self._survey, machines)), None)
        return survey.nodes if survey else []

    def _apply(self, change: Change) -> None:
        if not (change.package or change.files or change.action in ("start", "restart")):
            return
        self._require_restartable(change)
        self._report(
            change.machine, "installing and validating" if change.package else "validating"
        )
        ssh.prepare(change)
        # Check again, because the installation may have taken minutes.
        self._require_restartable(change)
        ssh.activate(change)

    def _require_restartable(self, change: Change) -> None:
        if change.action == "restart" and (
            obstacle := _wait(
                lambda: restart_obstacle(self._survey(change.machine), force=self._force),
                min(SETTLE_S, self._wait_s),
            )
        ):
            raise DegradedError(f"{change.machine} was not restarted, because {obstacle}")

    def _verify(self, change: Change) -> None:
        """Wait until the node is ready and has served the probe."""
        node = change.machine.entry.id
        if problem := _wait(lambda: self._not_ready(change) or self._probe(node), self._wait_s):
            raise DegradedError(
                f"{change.machine} serves no client after {self._wait_s} s: {problem}. No further "
                "machine was changed; see 'journalctl -u quorumvault' there"
            )
        if change.action == "reload":
            # remote.sh reloads by SIGHUP, which works even with an expired certificate but reports
            # no result. Reloading again shows whether the files are accepted.
            if self._admin:
                self._admin.ask(node, "POST", "/v1/reload", Reloaded)
            else:
                ssh.reload(change.machine)
        served = ", and served a client" if self._inventory.probe_key else ""
        self._report(change.machine, f"ready{served}")

    def _not_ready(self, change: Change) -> str:
        if (survey := self._survey(change.machine)) is None:
            return "its node does not answer"
        return "" if survey.own.is_ready else str(survey.own)

    def _probe(self, node: int) -> str:
        """Use the vault as a client through this node. Return the problem, or an empty string."""
        if self._inventory.probe_key is None:
            return ""
        path = connection_file.path_in(self._inventory.directory)
        results: list[ProbeResult] = []

        async def one_round() -> None:
            results.extend([result async for result in probe.round()])

        try:
            connection = load_connection(path, self._inventory.probe_key, node)
            probe = Probe(connection, account_name(None), PROBE_STEP_S, node)
            # A failed deletion is not reported, because the probe's key protects nothing.
            stopped_by = asyncio.run(probe.run_until_signal(one_round(), report=lambda _: None))
        except VaultError as error:
            return f"the probe failed ({error})"
        if stopped_by:
            signal.raise_signal(stopped_by)  # The probe has cleaned up, so the process may end now.
        (result,) = results
        return "" if result.well else f"the probe failed (step '{result.failed}': {result.why})"


def _wait(check: Callable[[], str], seconds: float) -> str:
    """Repeat `check` until it finds no problem or the time is up, and return its last result."""
    deadline = time.monotonic() + seconds
    while (problem := check()) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return problem
