"""Brings the containers to the wanted image, settings and configuration.

Compose would replace all changed nodes at once. So running nodes are not left to it. Their
configuration is validated first, and then they restart one at a time while the others serve.
"""

from __future__ import annotations

import json
import re
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from stackctl import DEPLOY, StackError, health, images, preflight, say
from stackctl.docker import docker, image_id, last_log_lines, must, run
from stackctl.folder import read_tree, write_tree
from stackctl.volumes import shared_config

if TYPE_CHECKING:
    from collections.abc import Sequence

    from stackctl.stack import Stack

EXIT_SEATS_REFUSED: Final = 9
"""The exit code of prepare.sh if some seats must not start. The other seats may start."""
REPAIR: Final = (
    "Correct the cause and run this again. 'make replace SEAT=N' replaces a node that is lost, and "
    "QUORUMVAULT_READY_S=600 waits longer."
)


def entries(rendered: str, section: str) -> dict[str, str]:
    """The text of each service or network in the output of `compose config`."""
    body = "".join(re.findall(rf"^{section}:\n((?: .*\n|\n)*)", rendered, re.MULTILINE))
    return dict(re.findall(r"^  ([\w.-]+):(.*\n(?:   .*\n|\n)*)", body, re.MULTILINE))


class Rollout:
    """Compares the containers with the wanted ones, and starts or restarts them.

    The constructor checks that the compose files are valid.
    """

    def __init__(self, stack: Stack) -> None:
        preflight.check_new_clone(stack)
        self._stack = stack
        self._config = shared_config(read_tree(DEPLOY / "config"))
        self._wan_changed = stack.settings.wan != stack.state.settings.wan
        rendered = must(
            stack.compose("config"),
            "the compose files are not valid, so nothing was changed: correct them, or leave "
            "yours out with QUORUMVAULT_OVERRIDES=none",
        )
        self._services = entries(rendered, "services")
        self._check_networks(entries(rendered, "networks"))
        digests = must(stack.compose("config", "--hash=*"))
        self._definitions = dict(re.findall(r"^(\S+) (\w+)$", digests, re.MULTILINE))

    def _check_networks(self, networks: dict[str, str]) -> None:
        """Refuse to change the subnet of a network while nodes are running.

        Compose v2 would stop every container of that network at once.
        """
        names = [f"{self._stack.project}_{each}" for each in networks]
        template = "--format={{range .IPAM.Config}}{{$.Name}} {{println .Subnet}}{{end}}"
        found = run("docker", "network", "inspect", template, *names).stdout
        for name, subnet in re.findall(r"_(\S+) (\S+)", found):
            wanted = networks[name]
            if "subnet:" in wanted and subnet not in wanted and self._stack.running_seats():
                raise StackError(
                    f"the compose files move the network {name} away from {subnet}, which would "
                    "stop its nodes: undo that. Nothing was changed."
                )

    def config_changed(self, seat: int) -> bool:
        """Whether deploy/config differs from the node's copy."""
        return self._stack.config(seat) != self._config

    def outdated(self, seat: int) -> bool:
        """Whether the node needs a new container."""
        node = self._stack.containers.get(f"node-{seat}")
        wanted = (self._definitions[f"node-{seat}"], image_id(self._stack.image(seat)))
        return not node or (node.definition, node.image_id) != wanted or self.config_changed(seat)

    # ------------------------------------------------------------ before anything stops

    def check_images(self, seats: Sequence[int]) -> None:
        """Refuse an image that is too old for the vault."""
        cluster = self._stack.cluster
        for image in set(map(self._stack.image, seats)):
            if cluster and (known := images.highest_level(image)) < cluster.level:
                raise StackError(
                    f"the vault is at level {cluster.level} and {image} knows only level {known}, "
                    "so nothing was restarted: use a newer image"
                )

    def validate(self, seats: Sequence[int]) -> None:
        """Run `config validate` for each seat, in a temporary container.

        That container has the same image, variables and volumes as the seat's node.
        """
        if seats:
            say("  validating the configuration")
            write_tree(self._stack.folder / "config-new", self._config)
            self._validate(seats[0])  # alone, because Compose creates missing volumes and networks
            with ThreadPoolExecutor() as pool:
                list(pool.map(self._validate, seats[1:]))

    def _validate(self, seat: int) -> None:
        command = ["config", "validate", "--config=/etc/quorumvault/node.toml", "--strict"]
        # An audit sink that is away must not block a restart with the same configuration.
        if not self.config_changed(seat):
            command.append("--offline")
        done = self._stack.compose(
            "run", "--rm", "--no-deps", "-T", "--entrypoint=quorumvault",
            "-e", f"QUORUMVAULT_NODE_ID={self._stack.node_id(seat)}", f"node-{seat}", *command,
            TWIN_CONFIG=str(self._stack.folder / "config-new"), TWIN_ADDRESS=f"3{seat}",
        )  # fmt: skip
        progress = r"^ ?(Creating|Container|Volume|Network|ERROR: \d+$|\d+$|Found orphan).*\n"
        done.stderr = re.sub(progress, "", done.stderr, flags=re.MULTILINE)
        must(
            done,
            f"node {seat} would not work with deploy/config/node.toml and these settings: correct "
            "what the lines above name. No node was stopped.",
        )

    # ------------------------------------------------------------ changes

    def start(self, seats: Sequence[int]) -> None:
        """Create the vault if it is new, and start nodes that do not run, all at once."""
        stack = self._stack
        if not stack.cluster:  # an override may give the service `create` options for the vault
            stack.start("create")
            docker("wait", name := f"{stack.project}-create")
            stack.read_volumes()
            if not stack.cluster:
                raise StackError(f"{last_log_lines(name)}\nthe vault was not created: see above")
        prepared = stack.operate("prepare", "--only", *map(str, seats), capture=True)
        if prepared.returncode != EXIT_SEATS_REFUSED:
            must(prepared, "no node was started")
        stack.take_files()
        good = [seat for seat in seats if not stack.content.is_refused(seat)]
        # All links pass through `wan`, so a new image alone is no reason to restart it.
        if "wan" in self._services and (self._wan_changed or stack.status("wan") != "running"):
            stack.start("wan")
        if good:
            say(f"  starting node {', '.join(map(str, good))}")
            stack.remove(*(f"node-{n}" for n in good if stack.status(f"node-{n}") == "restarting"))
            self._launch(good, "renew")  # certificates may have expired while the stack was stopped
        if prepared.returncode != 0:
            raise StackError(prepared.stderr.strip())

    def _launch(self, seats: Sequence[int], *others: str) -> None:
        for seat in seats:
            self._stack.put_config(seat, self._config)
        self._stack.start(*(f"node-{seat}" for seat in seats), *others)

    def restart(self, seats: Sequence[int], started: Sequence[int]) -> None:
        """Restart the running nodes of `seats` one at a time, and return when all nodes serve.

        It first waits until the nodes in `started` serve.
        """
        pending = list(seats)

        def may_go_on(problems: health.Problems) -> bool:
            if not pending:
                return not problems
            allowed = health.next_to_restart(pending, problems) is not None
            return allowed and problems.keys().isdisjoint(started)

        problems = None
        while True:
            if problems is None or not may_go_on(problems):
                waiting = f"Not restarted: node {', '.join(map(str, pending))}. " if pending else ""
                problems = health.wait(self._stack, may_go_on, waiting + REPAIR)
            if (seat := health.next_to_restart(pending, problems)) is None:
                return
            pending.remove(seat)
            problems = self._restart(seat)

    def _restart(self, seat: int) -> health.Problems:
        stack = self._stack
        say(f"  restarting node {seat}")
        previous = stack.config(seat)
        health.refuse_to_lose_data(stack, [seat])
        checked = stack.operate("prepare", "--only", str(seat), capture=True)
        must(checked, f"node {seat} would not start again, so it was not stopped")
        stack.remove(f"node-{seat}")
        self._launch([seat])
        try:
            return health.wait_for(stack, [seat], f"The roll stopped at node {seat}. {REPAIR}")
        except StackError as error:
            if not previous or previous == self._config:
                raise
            stack.put_config(seat, previous)
            docker("restart", *stack.names(f"node-{seat}"))
            undone = f"Node {seat} was restarted with its previous configuration."
            raise StackError(f"{error}\n{undone}") from error

    def reload(self, seat: int) -> None:
        """Give a running node the configuration without a restart."""
        stack = self._stack
        previous = stack.config(seat)
        command = ("node", "reload", str(stack.node_id(seat)))
        stack.put_config(seat, self._config)
        try:
            outcome = json.loads(must(stack.client(*command, "--output=json")))
            if keys := ", ".join(outcome["needs_restart"]):
                raise StackError(f"{keys} cannot change without a restart: use 'make roll'")  # noqa: TRY301
            health.wait_for(stack, [seat], f"Node {seat} has its previous configuration again.")
        except BaseException:
            stack.put_config(seat, previous)
            stack.client(*command)
            raise
        say(f"  node {seat} reloaded: {', '.join(outcome['changed']) or 'no change'}")

    def update_services(self) -> None:
        """Update all services other than the nodes, such as backup, renewal and monitoring.

        This includes the services that the user's override files add.
        """
        handled = re.compile(r"node-\d|cli|export|operator|wan")
        off = {"prometheus", "alertmanager", "grafana"} - self._stack.settings.monitors.keys()
        self._stack.remove(*off)
        wanted = [each for each in self._services.keys() - off if not handled.fullmatch(each)]
        self._stack.start(*wanted, options=("--remove-orphans",))
        self._stack.take_files()
        health.wait_for_monitors(self._stack)
        if "prometheus" not in off:  # Its container stays when an upgrade changes only the rules.
            docker("exec", f"{self._stack.project}-prometheus", "sh", "-c", "kill -HUP 1")
        images.drop_untagged()
