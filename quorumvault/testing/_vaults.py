"""The vaults of tests: clients for one that runs, and a demo that takes faults."""

from __future__ import annotations

import os
import secrets
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, Self

from quorumvault import _demo_control, connection
from quorumvault._demo_control import DemoError
from quorumvault.vault import Vault

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

COMMAND_VARIABLE: Final = "QUORUMVAULT_COMMAND"
_UNTIL_STDIN_CLOSES: Final = 'echo "$QUORUMVAULT_CONNECTION"; exec cat'
"""So the demo also ends, and cleans up, if the test's process is killed."""


class RunningVault:
    """A vault that is already running, with new accounts for a test.

    Args:
        connection_file: a connection file that has a tenant's private key.

    """

    connection_file: Path
    """The vault's connection file, for your own app."""

    def __init__(self, connection_file: str | os.PathLike[str]) -> None:
        self.connection_file = Path(connection_file)
        self._clients = ExitStack()
        self._suffix = secrets.token_hex(4)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all clients."""
        self._clients.close()

    def reset(self) -> None:
        """Close all clients, and give every name a new account."""
        self._clients.close()
        self._suffix = secrets.token_hex(4)

    def account(self, name: str) -> str:
        """Return the account that this name stands for until the next `reset`."""
        return f"{name}-{self._suffix}"

    def client(self, name: str, *, node: int | None = None) -> Vault:
        """Return a new phone of this user. With `node`, the phone asks only that node."""
        account = self.account(name)
        arguments = connection.load(self.connection_file, account).client(account)
        if node is not None:
            nodes = {int(each.node or 0): each for each in arguments["endpoints"]}
            if node not in nodes:
                raise DemoError(
                    f"there is no node {node!r}; the nodes are {list(nodes)}", "refused"
                )
            arguments["endpoints"] = [nodes[node]]
        folder = self._clients.enter_context(tempfile.TemporaryDirectory())
        return self._clients.enter_context(Vault(**arguments, state_file=Path(folder, "state")))


class LocalVault(RunningVault):
    """Starts five nodes on this machine, and returns when they are ready. It needs Linux.

    Each method that injects a fault returns when the fault is in force. It raises `DemoError` if
    the fault is unknown or impossible here, or if it fails.

    Args:
        shards: the number of shards.
        workers: the processes of each node, as one number or as five.
        limit: the guesses of each account.
        grace_s: the seconds from an account's last guess until it is locked.
        wan: the distances between the nodes. With "none", there are no network faults.
        faults: the faults that need a preparation, such as "power-cut".

    """

    played: list[str]
    """The faults since the last `reset`, as the lines of a schedule file."""

    def __init__(
        self,
        *,
        shards: int = 3,
        workers: int | Sequence[int] = 1,
        limit: int = 10,
        grace_s: int = 5,
        wan: Literal["lan", "europe", "world", "none"] = "lan",
        faults: Iterable[str] = (),
    ) -> None:
        options = {
            "shards": shards,
            "workers": workers if isinstance(workers, int) else ",".join(map(str, workers)),
            "limit": limit,
            "grace": grace_s,
            "wan": wan,
            "faults": faults if isinstance(faults, str) else ",".join(faults),
            "exec": _UNTIL_STDIN_CLOSES,
        }
        argv = [_command(), "demo", "--witness", *(f"--{k}={v}" for k, v in options.items())]
        with ExitStack() as undo:
            said = undo.enter_context(tempfile.TemporaryFile())
            demo = subprocess.Popen(
                argv,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=said,
                start_new_session=True,  # It must outlive a killed test, in order to clean up.
            )
            undo.enter_context(demo)
            undo.callback(demo.terminate)  # A forked child of the test may keep stdin open.
            path = demo.stdout.readline().strip() if demo.stdout else b""
            if not path:
                demo.wait()
                said.seek(0)
                raise DemoError(f"the demo did not start:\n{said.read().decode(errors='replace')}")
            self._demo = undo.pop_all()
        super().__init__(os.fsdecode(path))
        self.played, self._began = [], time.monotonic()

    def close(self) -> None:
        """Close all clients, stop the nodes, and delete their files."""
        with self._demo:
            super().close()

    def reset(self) -> None:
        """Heal the vault, close all clients, and give every name a new account."""
        super().reset()
        self.heal()
        self.played, self._began = [], time.monotonic()

    @property
    def nodes(self) -> list[int]:
        """The ids of the five nodes, whether they run or not. A replacement has a new id."""
        return [each.node for each in connection.read(self.connection_file).endpoints]

    @property
    def logs(self) -> list[Path]:
        """The log of each node, also of replaced ones. `close` deletes them."""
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
        """Connect only the nodes of each side, or cut one side off. Clients still reach all."""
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
    def load(self) -> Iterator[None]:
        """Let other users call the vault during the block, and check all their answers.

        At the end of the block, it heals the vault, and waits until the vault is healthy and every
        user was served. If the block raises an exception, the load just stops.

        Raises:
            RuleBroken: the report, which names each rule that the vault has broken.

        """
        with _demo_control.conversation(self.connection_file, "load") as demo:
            _demo_control.receive(demo)
            try:
                yield
            except Exception:
                with suppress(OSError):
                    demo.shutdown(socket.SHUT_WR)
                    demo.recv(1)  # The next load may begin as soon as this one has stopped.
                raise
            self.played.append(f"{time.monotonic() - self._began:.3f} heal")
            demo.sendall(b"\n")
            _demo_control.receive(demo)


def _command() -> str:
    """The program beside this Python comes first, because its environment may not be active."""
    if sys.platform != "linux":
        raise DemoError("a local vault needs Linux; elsewhere, use a vault that is already running")
    name = os.environ.get(COMMAND_VARIABLE) or "quorumvault"
    found = shutil.which(name, path=Path(sys.executable).parent) or shutil.which(name)
    if found is None:
        raise DemoError(
            f"there is no program {name!r}: install the full package quorumvault in another "
            f"environment, and set {COMMAND_VARIABLE} to the path of its program"
        )
    return found
