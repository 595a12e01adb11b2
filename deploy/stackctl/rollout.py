"""Brings the containers to the wanted image, settings and configuration.

Compose would replace all changed nodes at once. So it is never given a node that runs: those are
validated first, and then restarted one at a time while the others serve.
"""

from __future__ import annotations

import hashlib
import json
import re
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from stackctl import DEPLOY, SEATS, StackError, health, images, preflight, say
from stackctl.docker import docker, image_id, last_log_lines, must, run
from stackctl.folder import read_tree, write_tree

if TYPE_CHECKING:
    from collections.abc import Sequence

    from stackctl.stack import Stack

STRICT_LEVEL: Final = 3
"""Images that know this level have `config validate --strict` and `--offline`."""
REPAIR: Final = (
    "Correct the cause and run this again. 'make replace SEAT=N' replaces a node that is lost, and "
    "QUORUMVAULT_READY_S=600 waits longer."
)


def entries(rendered: str, section: str) -> dict[str, str]:
    """The text of each service or network in the output of `compose config`."""
    body = "".join(re.findall(rf"^{section}:\n((?: .*\n|\n)*)", rendered, re.MULTILINE))
    return dict(re.findall(r"^  ([\w.-]+):(.*\n(?:   .*\n|\n)*)", body, re.MULTILINE))


class Rollout:
    """The wanted containers. Creating it checks the compose files."""

    def __init__(self, stack: Stack) -> None:
        preflight.check_new_clone(stack)
        self._stack = stack
        self._config = read_tree(DEPLOY / "config")
        self._wan_changed = stack.settings.wan != stack.state.settings.wan
        rendered = must(
            stack.compose("config"),
            "the compose files are not valid, so nothing was changed: correct them, or leave "
            "yours out with QUORUMVAULT_OVERRIDES=none",
        )
        self._services = entries(rendered, "services")
        self._check_networks(entries(rendered, "networks"))

    def _check_networks(self, networks: dict[str, str]) -> None:
        """Compose v2 stops every container of a network to change it."""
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

    def _definition(self, seat: int) -> str:
        made_from = self._services[f"node-{seat}"] + image_id(self._stack.image(seat))
        return hashlib.sha256(made_from.encode()).hexdigest()

    def config_changed(self, seat: int) -> bool:
        """Whether deploy/config differs from the node's copy."""
        return read_tree(self._stack.config(seat)) != self._config

    def outdated(self, seat: int) -> bool:
        """Whether the node needs a new container."""
        known = self._stack.state.definitions.get(f"node-{seat}")
        return known != self._definition(seat) or self.config_changed(seat)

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
        """Run `config validate` in a twin of each node: same image, variables and volumes."""
        if seats:
            say("  validating the configuration")
            write_tree(self._stack.folder / "config-new", self._config)
            self._validate(seats[0])  # alone, because Compose creates missing volumes and networks
            with ThreadPoolExecutor() as pool:
                list(pool.map(self._validate, seats[1:]))

    def _validate(self, seat: int) -> None:
        command = ["config", "validate", "--config=/etc/quorumvault/node.toml"]
        if images.highest_level(self._stack.image(seat)) >= STRICT_LEVEL:
            # An audit sink that is away must not block a restart with the same configuration.
            command += ["--strict"] if self.config_changed(seat) else ["--strict", "--offline"]
        done = self._stack.compose(
            "run", "--rm", "--no-deps", "-T", f"node-{seat}", *command,
            TWIN_CONFIG="new", TWIN_ADDRESS=f"3{seat}",
        )  # fmt: skip
        progress = r"^ ?(Creating|Container|Volume|Network|ERROR: \d+$|\d+$|Found orphan).*\n"
        done.stderr = re.sub(progress, "", done.stderr, flags=re.MULTILINE)
        must(
            done,
            f"node {seat} would not work with deploy/config/node.toml and these settings: correct "
            "what the lines above name. No node was stopped.",
        )

    # ------------------------------------------------------------ changes

    def _jobs(self, *services: str) -> dict[str, str]:
        """Run services to their end; returns the last lines of those that failed."""
        self._stack.start(*services)
        names = self._stack.names(*services)
        codes = docker("wait", *names).split()
        return {
            service: last_log_lines(name)
            for service, name, code in zip(services, names, codes, strict=True)
            if code != "0"
        }

    def start(self, seats: Sequence[int]) -> None:
        """Create the vault if it is new, and start nodes that do not run, all at once."""
        stack = self._stack
        if failed := self._jobs("create"):
            raise StackError(f"{failed['create']}\nthe vault was not created: read the lines above")
        stack.take_files()
        if stack.names(*(f"node-{seat}" for seat in SEATS)):  # release 0.1.0 left no mark
            stack.mark_founded()
        # All links pass through `wan`, so a new image alone is no reason to restart it.
        if "wan" in self._services and (self._wan_changed or stack.status("wan") != "running"):
            stack.start("wan")
        if not seats:
            return
        say(f"  starting node {', '.join(map(str, seats))}")
        stack.remove(*(f"node-{n}" for n in seats if stack.status(f"node-{n}") == "restarting"))
        failed = self._jobs(*(f"provision-{seat}" for seat in seats))
        if not failed:
            stack.mark_founded()
        if stack.founded and (good := [n for n in seats if f"provision-{n}" not in failed]):
            # Certificates may have expired while the stack was stopped.
            self._launch(good, *self._services.keys() & {"renew"})
        if failed:
            raise StackError("\n".join(each.rpartition("\n")[2] for each in failed.values()))

    def _launch(self, seats: Sequence[int], *others: str) -> None:
        stack = self._stack
        for seat in seats:
            write_tree(stack.config(seat), self._config)
            stack.state.definitions[f"node-{seat}"] = self._definition(seat)
        stack.save()
        stack.start(*(f"node-{seat}" for seat in seats), *others)

    def restart(self, seats: Sequence[int], started: Sequence[int]) -> None:
        """Restart running nodes one at a time, once the `started` ones serve; ends when all do."""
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
        previous = read_tree(stack.config(seat))
        stack.remove(f"node-{seat}")
        self._launch([seat])
        try:
            return health.wait_for(stack, [seat], f"The roll stopped at node {seat}. {REPAIR}")
        except StackError as error:
            if not previous or previous == self._config:
                raise
            write_tree(stack.config(seat), previous)
            docker("restart", *stack.names(f"node-{seat}"))
            undone = f"Node {seat} was restarted with its previous configuration."
            raise StackError(f"{error}\n{undone}") from error

    def reload(self, seat: int) -> None:
        """Give a running node the configuration without a restart."""
        stack = self._stack
        previous = read_tree(stack.config(seat))
        command = ("node", "reload", str(stack.node_id(seat)))
        write_tree(stack.config(seat), self._config)
        try:
            outcome = json.loads(must(stack.client(*command, "--output=json")))
            if keys := ", ".join(outcome["needs_restart"]):
                raise StackError(f"{keys} cannot change without a restart: use 'make roll'")  # noqa: TRY301
            health.wait_for(stack, [seat], f"Node {seat} has its previous configuration again.")
        except BaseException:
            write_tree(stack.config(seat), previous)
            stack.client(*command)
            raise
        say(f"  node {seat} reloaded: {', '.join(outcome['changed']) or 'no change'}")

    def update_services(self) -> None:
        """Bring backup, renewal, monitoring and the services of overrides up to date."""
        handled = re.compile(r"(node|provision)-\d|create|operator|wan")
        off = {each for each in ("grafana", "renew") if getattr(self._stack.settings, each) == "no"}
        self._stack.remove(*off)
        wanted = [each for each in self._services.keys() - off if not handled.fullmatch(each)]
        self._stack.start(*wanted, options=("--remove-orphans",))
        self._stack.take_files()
        health.wait_for_monitors(self._stack)
        images.drop_untagged()
