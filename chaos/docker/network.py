"""Cuts between containers: the network namespaces of both ends drop the packets.

A rule disappears with its namespace, so a restarted container needs its rules again. TCP
retransmits dropped packets, as on a broken route. A one-way cut also drops the acknowledgements for
the other direction, which then stops after some segments. So one-way cuts have more effect here
than with the proxies of node processes.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos import wan_service
from chaos.docker.containers import run
from chaos.driver import DriverError, FaultRefusedError, NotDoneError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from chaos.docker.containers import Container, Containers

Cuts = frozenset[tuple[int, int]]
"""Directions, as (sender, receiver)."""

CHAIN: Final = "quorumvault-chaos"
"""Our own chain, so that the rules of `make incident` stay."""
PROGRAMS: Final = {"nsenter": "util-linux", "iptables-restore": "iptables", "ss": "iproute2"}
"""Required programs with their Debian packages."""
DROPPED: Final = re.compile(rf"^\[(\d+):\d+\] -A {CHAIN} .* -j DROP$", re.MULTILINE)
USE_UNPLUG: Final = "use the fault unplug, which cuts one node off through Docker"


def why_no_cut() -> str | None:
    """Return why this process cannot set firewall rules in the containers, or None if it can."""
    if os.geteuid() != 0:
        return f"a rule in the containers' networks needs root: run it with sudo, or {USE_UNPLUG}"
    for program, package in PROGRAMS.items():
        if shutil.which(program) is None:
            return f"{program} is not installed: on Debian, apt-get install {package}"
    if not os.environ.get("DOCKER_HOST", "unix://").startswith("unix://"):
        return f"Docker's daemon is not on this machine ($DOCKER_HOST): {USE_UNPLUG}"
    return None


class ContainerNetwork:
    """The cuts between the containers.

    Args:
        stack: the containers.
        wanted: returns the cuts that follow from the faults in force.
        remember: called with all cuts that may have rules, whenever those change.
    """

    def __init__(
        self, stack: Containers, wanted: Callable[[], Cuts], remember: Callable[[Cuts], None]
    ) -> None:
        self._stack = stack
        self._wanted = wanted
        self._remember = remember
        self.applied: Cuts = frozenset()
        self.dropped = 0
        """The number of packets that the cuts have dropped.

        It is updated whenever the rules are replaced.
        """
        self._lock = asyncio.Lock()

    async def require_namespaces(self) -> None:
        """Raise FaultRefusedError unless the processes of the containers are visible here."""
        for node, container in (await self._stack.inspect_all()).items():
            is_hidden = container.state.running and not _is_visible(container)
            if is_hidden and (await self._stack.inspect(node)).state == container.state:
                raise FaultRefusedError(
                    f"the process of node {node} is not visible here, as with Docker Desktop or "
                    f"in a container: run this on Docker's own machine, or {USE_UNPLUG}"
                )

    async def set_links(self) -> None:
        """Give every running container the rules for the wanted cuts.

        Raises:
            DriverError: the kernel refused them.
        """
        async with self._lock:  # otherwise the older of two sets of rules could be written last
            cuts = self._wanted()
            if not cuts and not self.applied:
                return
            self.applied |= cuts
            self._remember(self.applied)
            of_cuts = [(cut, rule) for cut in sorted(cuts) for rule in self._rules(*cut)]
            for node, container in (await self._stack.inspect_all()).items():
                rules = [rule for cut, rule in of_cuts if node in cut]
                await self._replace_rules(container, rules)
            self.applied = cuts
            self._remember(cuts)

    def _rules(self, sender: int, receiver: int) -> Iterator[str]:
        stack = self._stack
        source, target = stack.address(sender), stack.address(receiver)
        yield f"-s {source} -d {target}"
        if stack.wan != "none":  # Each of the two nodes has a port of the proxy for the other.
            proxy, seats = f"{stack.net}.0.20", (stack.seats[sender], stack.seats[receiver])
            yield f"-s {source} -d {proxy} -p tcp --dport {wan_service.port(*seats)}"
            yield f"-s {proxy} -d {target} -p tcp --sport {wan_service.port(*seats[::-1])}"

    async def _replace_rules(self, container: Container, rules: list[str]) -> None:
        if not _is_visible(container):
            return
        try:
            before = await run([*_inside(container), "iptables-save", "--counters"])
            self.dropped += sum(map(int, DROPPED.findall(before)))
            jumps = [f"-I {each} -j {CHAIN}" for each in ("INPUT", "OUTPUT") if CHAIN not in before]
            drops = [f"-A {CHAIN} {rule} -j DROP" for rule in rules]
            lines = ("*filter", f":{CHAIN} - [0:0]", f"-F {CHAIN}", *jumps, *drops, "COMMIT", "")
            argv = [*_inside(container), "iptables-restore", "--noflush", "--wait"]
            await run(argv, "\n".join(lines).encode())
        except DriverError:
            if _is_visible(container):
                raise
            # The container has just ended. Its next start sets the rules again.

    async def reset(self, node: int) -> int:
        """Reset every connection with other nodes; returns their number.

        Raises:
            DriverError: the node is down, or the kernel refused.
        """
        container = await self._stack.inspect(node)
        if not _is_visible(container):
            raise NotDoneError(f"node {node} is down: it has no connections")
        peer, first = wan_service.PEER_PORT, wan_service.FIRST_PORT
        to_proxy = f"( dport > :{first} and dport < :{first + 100} )"
        ours = f"( sport = :{peer} or dport = :{peer} or {to_proxy} )"
        argv = [*_inside(container), "ss", "-H", "-t", "state", "established", ours]
        were_open = await run(argv)
        count = len((await run([*argv, "--kill"])).splitlines())
        if were_open and not count and await run(argv):  # ss skips what the kernel cannot close
            raise FaultRefusedError(
                "this kernel cannot reset connections (CONFIG_INET_DIAG_DESTROY); use flap instead"
            )
        return count


def _is_visible(container: Container) -> bool:
    """Whether the container's process id names that container's process on this machine.

    If it named another process, the rules might be set in the host's own network.
    """
    process = Path(f"/proc/{container.state.pid}")
    try:
        is_ours = any(container.id in (process / x).read_text() for x in ("cgroup", "mountinfo"))
        return is_ours and not (process / "ns/net").samefile("/proc/self/ns/net")
    except OSError:
        return False


def _inside(container: Container) -> tuple[str, ...]:
    return ("nsenter", "--target", str(container.state.pid), "--net")
