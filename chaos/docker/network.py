"""Cuts between containers: the receiver's network namespace drops the packets.

A rule disappears with its namespace, so nothing is left behind if a run is killed, but a restarted
container needs its rules again (`apply_rules`). TCP retransmits dropped packets, as on a broken
route. A one-way cut also drops the acknowledgements for the other direction, which then stops after
some segments. So one-way cuts have more effect here than with the proxies of node processes.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.docker.stack import SEATS, Stack, run
from chaos.driver import DriverError

if TYPE_CHECKING:
    from collections.abc import Iterable

PEER_PORT: Final = 7443
"""listen.peer of deploy/config/node.toml."""
DOWN: Final = "0"
"""Docker's process id for a container that does not run."""
PROGRAMS: Final = {"nsenter": "util-linux", "iptables-restore": "iptables", "ss": "iproute2"}
"""Required programs with their Debian packages."""
DROPPED: Final = re.compile(r"^\[(\d+):\d+\] -A INPUT .* -j DROP$", re.MULTILINE)
PAIRS: Final = frozenset((one, other) for one in SEATS for other in SEATS if one != other)


def why_no_cut() -> str | None:
    """Why no rule can be set here; None if it can."""
    if os.geteuid() != 0:
        return "a rule in the containers' network namespaces needs root"
    for program, package in PROGRAMS.items():
        if shutil.which(program) is None:
            return f"{program} is not installed: on Debian, apt-get install {package}"
    if not os.environ.get("DOCKER_HOST", "unix://").startswith("unix://"):
        return "Docker's daemon is not on this machine ($DOCKER_HOST)"
    return None


class ContainerNetwork:
    """The cuts between the containers."""

    def __init__(self, stack: Stack) -> None:
        self._stack = stack
        self._cut: frozenset[tuple[int, int]] = frozenset()
        """The directions that are cut, as (sender, receiver)."""
        self.dropped = 0
        """Dropped packets, read whenever rules are replaced."""
        self._turn = asyncio.Lock()

    async def cut(self, sender: int, receiver: int) -> None:
        """Cut one direction."""
        await self._become(self._cut | {(sender, receiver)})

    async def partition(self, sides: Iterable[frozenset[int]]) -> int:
        """Connect only containers of the same side; returns the number of cut directions."""
        groups = tuple(sides)
        cut = {
            (one, other)
            for one, other in PAIRS
            if not any(one in side and other in side for side in groups)
        }
        await self._become(frozenset(cut))
        return len(cut)

    async def isolate(self, seat: int, *, cut: bool) -> None:
        """Cut or open all directions of a node."""
        its = {pair for pair in PAIRS if seat in pair}
        await self._become(self._cut | its if cut else self._cut - its)

    async def heal(self) -> None:
        """End every cut."""
        await self._become(frozenset())

    async def _become(self, cut: frozenset[tuple[int, int]]) -> None:
        changed = {receiver for _, receiver in self._cut ^ cut}
        self._cut = cut
        for receiver in sorted(changed):
            await self.apply_rules(receiver)

    async def apply_rules(self, receiver: int) -> None:
        """Set the rules of a running container.

        Raises:
            DriverError: the kernel refused them.
        """
        async with self._turn:  # otherwise the older of two sets of rules could be written last
            pid = await self._stack.inspect(receiver, ".State.Pid")
            senders = sorted(sender for sender, other in self._cut if other == receiver)
            rules = [f"-A INPUT -s {self._stack.address(sender)} -j DROP" for sender in senders]
            text = "\n".join(("*filter", "-F INPUT", *rules, "COMMIT", ""))
            try:
                if pid != DOWN:
                    told = await run([*_inside(pid), "iptables-save", "--counters"])
                    self.dropped += sum(map(int, DROPPED.findall(told)))
                    await run([*_inside(pid), "iptables-restore", "--noflush"], text.encode())
            except DriverError:
                if _alive(pid):
                    raise
                # The container has just ended, and with it its namespace; the next start calls this
                # again.

    async def reset(self, seat: int) -> int:
        """Reset every connection with other nodes; returns their number.

        Raises:
            DriverError: the node is down, or the kernel refused.
        """
        pid = await self._stack.inspect(seat, ".State.Pid")
        if pid == DOWN:
            raise DriverError(f"node {seat} is down: it has no connections")
        ours = f"( sport = :{PEER_PORT} or dport = :{PEER_PORT} )"
        argv = [*_inside(pid), "ss", "-K", "-H", "-t", "state", "established", ours]
        return len((await run(argv)).splitlines())


def _alive(pid: str) -> bool:
    return Path(f"/proc/{pid}").exists()


def _inside(pid: str) -> tuple[str, ...]:
    return ("nsenter", "--target", pid, "--net")
