"""The vaults that a test may break. Each starts and controls the program `quorumvault`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from quorumvault import _demo_control
from quorumvault._demo_control import DemoError
from quorumvault.testing._breakable import BreakableVault

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from quorumvault._demo_control import Outcome

COMMAND_VARIABLE: Final = "QUORUMVAULT_COMMAND"
COMPOSE_VARIABLE: Final = "QUORUMVAULT_COMPOSE"
_UNTIL_STDIN_CLOSES: Final = 'echo "$QUORUMVAULT_CONNECTION"; exec cat'
"""The shell command that the demo runs.

It prints the connection file's path, and waits until its standard input closes. So the demo also
ends, and cleans up, if the test's process is killed.
"""


class LocalVault(BreakableVault):
    """Starts five nodes on this machine, and returns when they are ready. It needs Linux.

    It has all methods of `BreakableVault`, such as `kill`, `heal` and `load`.

    Args:
        shards: the number of shards.
        workers: the processes of each node, as one number or as five.
        limit: the guesses of each account.
        grace_s: the seconds from an account's last guess until it is locked.
        undo_s: the seconds for which a deletion can be undone; by default a week.
        wan: the simulated network delays between the nodes. With "none", there are no network
            faults.
        faults: the faults that need a preparation, such as "power-cut".
        sign_in_limits: whether the tenant limits the guesses of each sign-in, as in a real vault.
            The vault then refuses `load`.
        webhook: the URL to which the vault sends the tenant's events.

    """

    def __init__(
        self,
        *,
        shards: int = 3,
        workers: int | Sequence[int] = 1,
        limit: int = 10,
        grace_s: int = 5,
        undo_s: int | None = None,
        wan: Literal["lan", "europe", "world", "none"] = "lan",
        faults: Iterable[str] = (),
        sign_in_limits: bool = False,
        webhook: str | None = None,
    ) -> None:
        options = {
            "shards": shards,
            "workers": workers if isinstance(workers, int) else ",".join(map(str, workers)),
            "limit": limit,
            "grace": grace_s,
            **({} if undo_s is None else {"undo-period": undo_s}),
            "wan": wan,
            "faults": faults if isinstance(faults, str) else ",".join(faults),
            **({} if webhook is None else {"webhook": webhook}),
            "exec": _UNTIL_STDIN_CLOSES,
        }
        words = ["demo", "--witness", *(f"--{k}={v}" for k, v in options.items())]
        if sign_in_limits:
            words.append("--sign-in-limits")
        self._program, path = _start(words, "the demo did not start", "failed")
        super().__init__(path)

    @property
    def webhook_secret(self) -> str:
        """The secret for `verify_webhook`, if the vault has a `webhook`."""
        return self._secret(_demo_control.WEBHOOK_SECRET_FILE)

    @property
    def events_token(self) -> str:
        """The token for an `EventReader`, if the vault has a `webhook`."""
        return self._secret(_demo_control.EVENTS_TOKEN_FILE)

    def _secret(self, name: str) -> str:
        try:
            return (self.connection_file.parent / name).read_text().strip()
        except FileNotFoundError:
            raise DemoError(
                "only a running vault with a webhook has this secret: pass webhook=URL", "refused"
            ) from None

    def close(self) -> None:
        """Close all clients, stop the nodes, and delete their files."""
        with self._program:
            super().close()
        folder = self.connection_file.parent
        if folder.name.startswith("quorumvault-demo-"):  # A killed demo has not deleted it.
            shutil.rmtree(folder, ignore_errors=True)


class ComposeVault(BreakableVault):
    """Reserves the stack that `make up` or Compose has started, and waits until it is healthy.

    It needs Linux. It raises `DemoError` if there is no such stack, if the stack has a fault in
    force, or if another test is breaking it.

    Args:
        folder: the stack's folder `deploy`; by default that of $QUORUMVAULT_COMPOSE.

    """

    project: str
    """The name of the Compose project."""

    def __init__(self, folder: str | os.PathLike[str] | None = None) -> None:
        if not (folder := folder or os.environ.get(COMPOSE_VARIABLE)):
            raise DemoError(
                f"set {COMPOSE_VARIABLE} to the folder deploy of the clone in which you ran "
                "'make up'",
                "refused",
            )
        words = ["chaos", "attach", "--", os.fspath(folder)]
        self._program, line = _start(words, "the Compose stack cannot be used", "refused")
        self.project, _, path = line.partition(" ")
        self._is_open = True
        super().__init__(path)
        sys.stderr.write(f"Compose project: {self.project}\n")

    def close(self) -> None:
        """Close all clients, and heal the stack, which goes on running."""
        with self._program:
            super().close()
            if self._is_open:
                self._is_open = False
                self.heal()

    @property
    def logs(self) -> list[Path]:
        """A copy of what each node has logged since this object was made. `close` deletes them."""
        _demo_control.ask(self.connection_file, "logs")
        return super().logs


def _start(words: Sequence[str], failure: str, outcome: Outcome) -> tuple[ExitStack, str]:
    """Start the program, and wait until it prints the line which says that it is ready.

    Return an ExitStack that ends the program, and that line.
    """
    with ExitStack() as undo:
        said = undo.enter_context(tempfile.TemporaryFile())
        program = subprocess.Popen(
            [_command(), *words],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=said,
            start_new_session=True,  # It must outlive a killed test, in order to clean up.
        )
        undo.enter_context(program)
        undo.callback(program.terminate)  # A forked child of the test may keep stdin open.
        line = program.stdout.readline().strip() if program.stdout else b""
        if not line:
            program.wait()
            said.seek(0)
            text = f"{failure}:\n{said.read().decode(errors='replace')}"
            raise DemoError(text, outcome)
        return undo.pop_all(), os.fsdecode(line)


def _command() -> str:
    """Return the path of the program `quorumvault`.

    The folder of this Python is searched before PATH, because its virtual environment may not be
    active.
    """
    if sys.platform != "linux":
        raise DemoError(
            "a vault that takes faults needs Linux; elsewhere, use a vault that is already running"
        )
    name = os.environ.get(COMMAND_VARIABLE) or "quorumvault"
    found = shutil.which(name, path=Path(sys.executable).parent) or shutil.which(name)
    if found is None:
        raise DemoError(
            f"there is no program {name!r}: install the full package quorumvault in another "
            f"environment, and set {COMMAND_VARIABLE} to the path of its program"
        )
    return found
