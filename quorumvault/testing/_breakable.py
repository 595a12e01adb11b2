"""The methods with which a test injects faults, into processes and containers alike."""

from __future__ import annotations

import socket
import sys
import time
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from quorumvault import _demo_control, connection
from quorumvault._demo_control import DemoError, RuleBroken
from quorumvault.testing._running import RunningVault

if TYPE_CHECKING:
    import os
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from quorumvault._load_report import LoadReport


class Load:
    """Simulated users who call the vault during a `with vault.load()` block, and their report."""

    def __init__(self) -> None:
        self._report: LoadReport | None = None

    @property
    def report(self) -> LoadReport:
        """The results of the users' calls, and the rules that the vault has broken.

        The report exists once the `with` block has ended, even if a rule was broken.
        """
        if self._report is None:
            raise DemoError(
                "a load has its report only after its block has ended without an exception",
                "refused",
            )
        return self._report


class BreakableVault(RunningVault):
    """A vault into which a test injects faults: the base of `LocalVault` and `ComposeVault`.

    Each method that injects a fault returns when the fault is in force. It raises `DemoError` if
    the fault is unknown or impossible here, or if it fails.
    """

    played: list[str]
    """The faults since the last `reset`, as the lines of a schedule file."""

    def __init__(self, connection_file: str | os.PathLike[str]) -> None:
        super().__init__(connection_file)
        self._forget_faults()

    def _forget_faults(self) -> None:
        self.played, self._began = [], time.monotonic()

    def reset(self) -> None:
        """Heal the vault, close all clients, and give every name a new account."""
        super().reset()
        self.heal()
        self._forget_faults()

    @property
    def nodes(self) -> list[int]:
        """The ids of the five nodes, whether they run or not. A replacement has a new id."""
        return [each.node for each in connection.read(self.connection_file).endpoints]

    def seat(self, node: int) -> int:
        """Return the seat of a node, from 1 to 5. A replacement has the seat of the old node."""
        for each in connection.read(self.connection_file).endpoints:
            if each.node == node:
                return each.seat
        raise DemoError(f"there is no node {node!r}; the nodes are {self.nodes}", "refused")

    @property
    def logs(self) -> list[Path]:
        """The log of each node, also of replaced ones. `close` deletes these files."""
        return sorted(self.connection_file.parent.glob("node-*/node.log"))

    def inject(self, fault: str, *nodes: int | Iterable[int], **fields: float) -> str:
        """Inject any fault, as in `inject("disk-slow", 1, 2, ms=800)`, and describe its effect."""
        words = [
            *fault.split(),
            *(str(n) if isinstance(n, int | str) else ",".join(map(str, n)) for n in nodes),
            *(f"{name}={value}" for name, value in fields.items()),
        ]
        self.played.append(f"{time.monotonic() - self._began:.3f} {' '.join(words)}")
        try:
            return _demo_control.ask(self.connection_file, "inject", words)
        except DemoError as error:
            self.played[-1] = f"# {self.played[-1]} ({error.outcome})"
            raise

    def kill(self, *nodes: int) -> None:
        """Kill these nodes with all their workers. Unsynced data stays in the kernel's cache."""
        self.inject("kill", *nodes)

    def power_cut(self, *nodes: int) -> None:
        """Kill these nodes and discard their unsynced data. Needs root and `faults`."""
        self.inject("power-cut", *nodes)

    def start(self, *nodes: int) -> None:
        """Start these nodes again, and return when they listen. They may not be ready yet."""
        self.inject("start", *nodes)

    def pause(self, *nodes: int) -> None:
        """Stop the processes of these nodes with SIGSTOP. Their connections stay open."""
        self.inject("pause", *nodes)

    def resume(self, *nodes: int) -> None:
        """Let paused nodes continue."""
        self.inject("resume", *nodes)

    def partition(self, *sides: Iterable[int]) -> None:
        """Connect only the nodes of each side, or cut one side off. Clients still reach all.

        It replaces all earlier partitions and cuts.
        """
        self.inject("partition", *sides)

    def replace(self, node: int) -> int:
        """Destroy a node, give its seat to a new one, and return the new id when that votes."""
        self.inject("replace", node)
        return max(self.nodes)

    def heal(self) -> None:
        """End all faults, start all nodes, and wait until the vault is healthy."""
        self.inject("heal")

    def wait_until_healthy(self) -> None:
        """Wait up to two minutes until all nodes are ready and the vault can lose any two."""
        _demo_control.ask(self.connection_file, "wait")

    def leader(self, name: str) -> int:
        """Return the node that leads the shard of this user, and wait for one if need be."""
        return int(_demo_control.ask(self.connection_file, "leader", [self.account(name)]))

    @contextmanager
    def load(self) -> Iterator[Load]:
        """Let other users call the vault during the `with` block, and check all their answers.

        At the end of the block, it keeps each fault that is still in force until the fault has
        lasted 5 s and a call has met it, for at most 10 s. Then it heals the vault, and waits until
        the vault is healthy and every user was served. If no rule was broken, it deletes its
        accounts. If the block raises an exception, the load just stops.

        Raises:
            RuleBroken: the report, which names each rule that the vault has broken.
        """
        load = Load()
        with _demo_control.conversation(self.connection_file, "load") as demo:
            _demo_control.receive(demo)
            try:
                yield load
            except Exception:
                with suppress(OSError):
                    demo.shutdown(socket.SHUT_WR)
                    demo.recv(1)  # The next load may begin as soon as this one has stopped.
                raise
            line, ended_s = len(self.played), time.monotonic() - self._began
            self.played.append(f"{ended_s:.3f} heal")
            demo.sendall(b"\n")
            answer = _demo_control.receive(demo)
        load._report = report = answer.report  # noqa: SLF001 - of this module
        if report is not None:
            self.played[line] = f"{ended_s + report.held_s:.3f} heal"
            sys.stderr.writelines(f"{each}\n" for each in report.unmet)
        if answer.outcome == "broken":
            raise RuleBroken(answer.text)
