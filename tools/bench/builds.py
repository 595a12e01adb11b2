"""The program of this checkout, of another one or of a commit, to be run in its own processes."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.bench.load import BenchError
from quorumvault_admin import leaders
from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import AdminError
from quorumvault_engines import _engines

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from chaos.local.cluster import ProcessNode

CHECKOUT: Final = Path(__file__).parents[2]
INTERFACE: Final = "quorumvault_engines/_engines.pyi"


def _names(interface: Path) -> set[str]:
    """The classes and functions of an extension. One that has only grown still serves old code."""
    return set(re.findall(r"^ *(?:class|def) (\w+)", interface.read_text(), re.MULTILINE))


@dataclass(frozen=True)
class Build:
    """An interpreter, and the source that it runs instead of the one installed for it."""

    python: Path = Path(sys.executable)
    source: Path | None = None

    @classmethod
    def of(cls, name: str, folder: Path) -> Build:
        """Find a checkout that is set up, or its interpreter; or unpack a commit into `folder`.

        A commit runs with this checkout's packages and compiled extension, so nothing is built.
        Raises BenchError.
        """
        for python in (Path(name, ".venv/bin/python"), Path(name)):
            if python.is_file():
                return cls(python.absolute())
        argv = ["git", "-C", str(CHECKOUT), "archive", "--end-of-options", name]
        archive = subprocess.run(argv, capture_output=True, check=False)
        if archive.returncode:
            raise BenchError(f"{name} is neither a commit nor a checkout in which `make setup` ran")
        folder.mkdir()
        argv = ["tar", "-x", "-C", str(folder)]
        subprocess.run(argv, input=archive.stdout, check=True)
        theirs = folder / INTERFACE
        if not theirs.exists() or not _names(theirs) <= _names(CHECKOUT / INTERFACE):
            raise BenchError(
                f"{name} needs another compiled extension: check it out, run `make setup` there,"
                " and give that folder"
            )
        shutil.copy(_engines.__file__, theirs.parent)
        # Its nodes name their commit, as those of a package do.
        argv = ["git", "get-tar-commit-id"]
        commit = subprocess.run(argv, input=archive.stdout[:1024], capture_output=True, check=True)
        theirs.with_name("COMMIT").write_bytes(commit.stdout)
        return cls(source=folder)

    @property
    def program(self) -> tuple[str, ...]:
        """The command that runs its `quorumvault`."""
        if self.source is None:
            return str(self.python), str(self.python.with_name("quorumvault"))
        project = tomllib.loads((self.source / "pyproject.toml").read_text())["project"]
        return str(self.python), "-m", project["scripts"]["quorumvault"].partition(":")[0]

    def install_on(self, node: ProcessNode) -> None:
        """Have the node run this build from its next start."""
        token = {"SOFTHSM2_CONF": node.environment["SOFTHSM2_CONF"]}
        node.program = self.program
        node.environment |= self.environment() | token

    def environment(self) -> dict[str, str]:
        """The variables for its processes, which then import nothing from the current folder."""
        kept = {k: v for k, v in os.environ.items() if not k.startswith("QUORUMVAULT_")}
        return kept | {"PYTHONSAFEPATH": "1", "PYTHONPATH": str(self.source or "")}

    @contextlib.contextmanager
    def demo(
        self,
        root: Path,
        *options: str,
        workers: int = 1,
        variables: Mapping[str, str] | None = None,
    ) -> Iterator[Path]:
        """Run five nodes below `root`, and yield their connection file; raises BenchError."""
        log = root.with_suffix(".log")
        environment = self.environment() | dict(variables or {})
        if workers > 1:
            environment["QUORUMVAULT_WORKERS"] = str(workers)
        argv = [
            *self.program, "demo", "--root", str(root), *options,
            "--exec", "echo ready && cat",  # ends with its input, even if this process is killed
        ]  # fmt: skip
        with (
            log.open("wb") as errors,
            subprocess.Popen(
                argv, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors
            ) as demo,
        ):
            if b"ready\n" not in (demo.stdout or ()):
                raise BenchError(f"the vault did not start:\n{log.read_text(errors='replace')}")
            yield root / "connection.json"


def balance_leaders(file: Path) -> None:
    """Move the leaders to where they are after some minutes; raises BenchError."""
    try:
        operator = AdminClient.from_connection(file)
        for _ in range(3):  # A leader that was just elected hands nothing over.
            leaders.balance(operator)
            time.sleep(1)
    except AdminError as error:
        raise BenchError(f"the leaders could not be balanced: {error}") from error


def clean_up_when_terminated() -> None:
    """Treat SIGTERM and SIGHUP like Ctrl-C, so that a benchmark stops the nodes that it started."""
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
