"""The commands of the backup programs that the benchmarks compare, and what running one costs."""

from __future__ import annotations

import os
import shlex
import shutil
import statistics
import subprocess
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from chaos.bench.load import BenchError
from tools.bench.builds import Build

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

THIS_BUILD: Final = Build()


@dataclass
class Figures:
    """The runs of one program at one step."""

    seconds: list[float] = field(default_factory=list)
    cpu_s: list[float] = field(default_factory=list)
    peak_kib: list[int] = field(default_factory=list)

    def measure(self, command: Sequence[str], environment: dict[str, str]) -> None:
        """Run a command and add its figures. Raises BenchError if it fails."""
        os.sync()  # the previous step may have left unwritten data in memory
        begun = time.perf_counter()
        with subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        ) as process:
            said = process.stderr.read() if process.stderr else b""
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            raise BenchError(f"{shlex.join(command)}: {said.decode(errors='replace')}")
        self.seconds.append(time.perf_counter() - begun)
        self.cpu_s.append(usage.ru_utime + usage.ru_stime)
        self.peak_kib.append(usage.ru_maxrss)

    def __str__(self) -> str:
        spread = (
            f" ({min(self.seconds):.1f} to {max(self.seconds):.1f})" if self.seconds[1:] else ""
        )
        return (
            f"{statistics.median(self.seconds):.1f} s{spread},"
            f" CPU {statistics.median(self.cpu_s):.1f} s, {max(self.peak_kib) / 1024:.0f} MiB"
        )


def environment_in(root: Path, build: Build = THIS_BUILD) -> dict[str, str]:
    """Return variables that keep the programs' state below `root`, and away from real accounts."""
    unwanted = ("AWS_", "RESTIC_", "RCLONE_", "PYTHONDONTWRITEBYTECODE")
    kept = {k: v for k, v in build.environment().items() if not k.startswith(unwanted)}
    return kept | {
        "AWS_EC2_METADATA_DISABLED": "true",
        "HOME": str(root),
        "RESTIC_PASSWORD": "bench",
        "RESTIC_CACHE_DIR": str(root / "restic-cache"),
        "XDG_STATE_HOME": str(root / "state"),
    }


class Quorumvault:
    """`quorumvault backup`, with its storage below `place` unless `remote` names another."""

    name = "quorumvault"

    def __init__(self, place: Path, remote: Sequence[str] = (), build: Build = THIS_BUILD) -> None:
        self.storage = place / "quorumvault"
        self._enable = ["--digits-file", str(place / "digits"), "--storage"]
        self._enable += remote or [str(self.storage)]
        self._program = (*build.program, "backup")

    def prepare(self, environment: dict[str, str]) -> None:
        """Turn backups on, in a new profile."""
        shutil.rmtree(environment["XDG_STATE_HOME"], ignore_errors=True)
        Figures().measure([*self._program, "enable", "--key", *self._enable], environment)

    def create(self, data: Path) -> Sequence[str]:
        """The command that backs up a folder."""
        return [*self._program, "create", str(data)]

    def listing(self) -> Sequence[str]:
        """The command that lists the backups."""
        return [*self._program, "list"]

    def verify(self) -> Sequence[str]:
        """The command that reads and checks all stored data."""
        return [*self._program, "verify"]

    def restore(self, target: Path) -> Sequence[str]:
        """The command that restores the last backup."""
        return [*self._program, "restore", str(target)]

    def restore_file(self, target: Path, data: Path, file: Path) -> Sequence[str]:
        """The command that restores one file of the folder `data`."""
        return [*self.restore(target), "--only", str(file.relative_to(data.parent))]

    def inside(self, target: Path, data: Path) -> Path:
        """Where a restore into `target` puts the folder `data`."""
        return target / data.name


class Age:
    """`tar` and `age`, with those methods of `Quorumvault` that they can perform."""

    name = "tar and age"

    def __init__(self, place: Path) -> None:
        self._key = place / "age.key"
        self._file = place / "backup.age"

    def prepare(self, environment: dict[str, str]) -> None:
        """Make a key."""
        Figures().measure(["age-keygen", "-o", str(self._key)], environment)

    def create(self, data: Path) -> Sequence[str]:
        """The command that backs up a folder."""
        return _shell(
            f"tar -C '{data.parent}' -c '{data.name}' | age -e -i '{self._key}'"
            f" -o '{self._file}' && sync '{self._file}'"
        )

    def restore(self, target: Path) -> Sequence[str]:
        """The command that restores the last backup."""
        target.mkdir()
        return _shell(
            f"age -d -i '{self._key}' '{self._file}' | tar -C '{target}' -x && sync -f '{target}'"
        )

    def inside(self, target: Path, data: Path) -> Path:
        """Where a restore into `target` puts the folder `data`."""
        return target / data.name


class Restic:
    """restic, with the methods of `Quorumvault`. It takes no lock to read, which saves it time."""

    name = "restic"

    def __init__(self, place: Path, remote: Sequence[str] = ()) -> None:
        self.storage = place / "restic"
        self._program = ("restic", "-q", *(remote or [f"--repo={self.storage}"]))

    def prepare(self, environment: dict[str, str]) -> None:
        """Make a repository."""
        Figures().measure([*self._program, "init"], environment)

    def create(self, data: Path) -> Sequence[str]:
        """The command that backs up a folder."""
        return [*self._program, "backup", str(data)]

    def listing(self) -> Sequence[str]:
        """The command that lists the backups."""
        return [*self._program, "snapshots", "--no-lock"]

    def verify(self) -> Sequence[str]:
        """The command that reads and checks all stored data."""
        return [*self._program, "check", "--read-data", "--no-lock"]

    def restore(self, target: Path, *options: str) -> Sequence[str]:
        """The command that restores the last backup, and waits until it is on disk."""
        command = [*self._program, "restore", "latest", "--no-lock", f"--target={target}", *options]
        return _shell(f"{shlex.join(command)} && sync -f '{target}'")

    def restore_file(self, target: Path, _data: Path, file: Path) -> Sequence[str]:
        """The command that restores one file."""
        return self.restore(target, f"--include={file}")

    def inside(self, target: Path, data: Path) -> Path:
        """Where a restore into `target` puts the folder `data`."""
        return target / data.relative_to("/")


def _shell(script: str) -> list[str]:
    return ["bash", "-o", "pipefail", "-c", script]
