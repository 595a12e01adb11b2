"""Compares backups to a server with restic's, as ratios of times that were taken in one round.

The server is rclone, on the same cores. A *near* server has no delay and no TLS. A *far* server has
TLS and a round trip of 50 ms.
"""

from __future__ import annotations

import contextlib
import operator
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from tools.bench.backup_programs import THIS_BUILD, Figures, Quorumvault, Restic, environment_in
from tools.bench.builds import Build
from tools.bench.phone_data import make_photos, make_small_files, small_file
from tools.bench.storage_servers import Server, at_a_distance, rclone

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

PROTOCOLS: Final = ("s3", "sftp", "webdav")
ROUND_TRIP_S: Final = 0.05
DAILY_MIB: Final = 3
SMALL_MAX_BYTES: Final = 2_000
CHANGED_FILES: Final = 40
VAULT_BACKUPS: Final = 24
OURS: Final = "this checkout"


class Device(NamedTuple):
    """A program with its own state and its own storage."""

    name: str
    program: Quorumvault | Restic
    environment: dict[str, str]


class Table:
    """Runs the cases below `root`. `against` names a second build to time."""

    def __init__(self, root: Path, rounds: int, against: str | None) -> None:
        self._root, self._rounds = root, rounds
        self._builds = {OURS: THIS_BUILD}
        if against:
            self._builds[against] = Build.of(against, root / "baseline")
        self._figures: dict[str, dict[str, Figures]] = defaultdict(lambda: defaultdict(Figures))
        """By step and program."""

    def print(self, protocol: str, photos_mib: int, files: int) -> None:
        """Print the rows as their cases end. Raises BenchError."""
        _print_row([protocol, "step", OURS, "compared with", "its figures", "ratio", "of CPU time"])
        _print_row(["---"] * 7)
        photos, notes = self._root / "photos", self._root / "notes"
        make_photos(photos, photos_mib)
        make_small_files(notes, files, SMALL_MAX_BYTES)
        for where in ("near", "far") if photos_mib else ():
            with self._server(protocol, where) as server:
                for _ in range(self._rounds):
                    self._first_backup(server, photos, photos_mib)
                self._daily_backups(server)
            self._print_rows(where)
        if files:
            self._many_files(None, notes, files)
            self._print_rows("folder")
            with self._server(protocol, "far") as server:
                self._many_files(server, notes, files)
            self._print_rows("far")
        if len(self._builds) > 1:
            with self._server(protocol, "far") as server:
                self._vault_backups(server)
            self._print_rows("far")

    def _first_backup(self, server: Server, data: Path, mib: int) -> None:
        with self._devices(server) as devices:
            self._time(f"backup of {mib:,} MiB", devices, lambda each: each.create(data))
            self._time("`verify`", devices, lambda each: each.verify())
            self._restore("restore", devices, data)

    def _daily_backups(self, server: Server) -> None:
        data = Path(tempfile.mkdtemp(dir=self._root))
        make_photos(data / "first", DAILY_MIB)
        with self._devices(server) as devices:
            self._time(None, devices, lambda each: each.create(data))
            for day in range(self._rounds):
                make_photos(data / f"day-{day}", DAILY_MIB)
                self._time(f"a day's {DAILY_MIB} MiB", devices, lambda each: each.create(data))
                self._time("`list`", devices, lambda each: each.listing())

    def _many_files(self, server: Server | None, data: Path, files: int) -> None:
        with self._devices(server) as devices:
            self._time(None, devices, lambda each: each.create(data))
            for round_number in range(self._rounds):
                self._time(f"{files:,} files, unchanged", devices, lambda each: each.create(data))
                for number in range(CHANGED_FILES):
                    with small_file(data, number * files // CHANGED_FILES).open("a") as file:
                        file.write("changed")
                self._time(f"{CHANGED_FILES} changed", devices, lambda each: each.create(data))
                wanted = small_file(data, files * (round_number + 1) // (self._rounds + 1))
                self._restore("restore of one file", devices, data, wanted)

    def _vault_backups(self, server: Server) -> None:
        baseline = [*self._builds.values()][-1]  # Both builds can read what this one writes.
        folder = server.folder / "data/bucket/vault"  # This is faster to fill than the far server.
        with baseline.demo(self._root / "vault", "--wan", "none") as file:
            command = [*baseline.program, "cluster", "backup", str(folder), "--pace", "0"]
            command += ["--connection", str(file)]
            for _ in range(VAULT_BACKUPS):
                Figures().measure(command, environment_in(self._root, baseline))
        figures = self._figures[f"`cluster backups` with {VAULT_BACKUPS} backups"]
        for _ in range(self._rounds):
            for name, build in self._builds.items():
                command = [*build.program, "cluster", "backups", *server.storage("vault")]
                environment = environment_in(self._root, build) | server.environment()
                figures[name].measure(command, environment)

    def _restore(
        self, step: str, devices: Sequence[Device], data: Path, file: Path | None = None
    ) -> None:
        """Time a restore of the folder or of one file, and compare the result with the data."""
        target = self._root / "restored"
        for name, program, environment in devices:
            command = program.restore_file(target, data, file) if file else program.restore(target)
            self._figures[step][name].measure(command, environment)
            restored = program.inside(target, data) / (file or data).relative_to(data)
            command = ["diff", "-rq", str(file or data), str(restored)]
            subprocess.run(command, check=True)
            shutil.rmtree(target)

    def _time(
        self,
        step: str | None,
        devices: Sequence[Device],
        command: Callable[[Quorumvault | Restic], Sequence[str]],
    ) -> None:
        """Run a command on each device. A command without a step only prepares later ones."""
        for name, program, environment in devices:
            figures = self._figures[step][name] if step else Figures()
            figures.measure(command(program), environment)

    @contextlib.contextmanager
    def _server(self, protocol: str, where: str) -> Iterator[Server]:
        with (
            tempfile.TemporaryDirectory(dir=self._root) as folder,
            rclone(protocol, Path(folder), has_tls=where == "far") as server,
        ):
            if where == "far":
                with at_a_distance(server, ROUND_TRIP_S) as distant:
                    yield distant
            else:
                yield server

    @contextlib.contextmanager
    def _devices(self, server: Server | None) -> Iterator[list[Device]]:
        """Yield a new device for each build and for restic, and delete their backups afterwards."""
        with contextlib.ExitStack() as stack:
            devices = []
            for name, build in (*self._builds.items(), (Restic.name, None)):
                home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self._root)))
                environment = environment_in(home, build or THIS_BUILD)
                if server:
                    environment |= server.environment()
                    stored = server.folder / "data/bucket" / home.name
                    stack.callback(shutil.rmtree, stored, ignore_errors=True)
                if name != OURS:  # Without this, rclone refuses the uploads of 0.10.0 over TLS.
                    environment["AWS_REQUEST_CHECKSUM_CALCULATION"] = "when_required"
                program = (
                    Quorumvault(home, server.storage(home.name) if server else (), build)
                    if build
                    else Restic(home, server.repository(home.name) if server else ())
                )
                program.prepare(environment)
                devices.append(Device(name, program, environment))
            yield devices

    def _print_rows(self, where: str) -> None:
        for step, programs in self._figures.items():
            ours = programs.pop(OURS)
            for name, other in programs.items():
                ratios = _ratio(ours.seconds, other.seconds), _ratio(ours.cpu_s, other.cpu_s)
                _print_row([where, step, ours, name, other, *ratios])
        self._figures.clear()


def _ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    return f"{statistics.median(map(operator.truediv, ours, theirs)):.2f}"


def _print_row(cells: Sequence[object]) -> None:
    sys.stdout.write(f"| {' | '.join(map(str, cells))} |\n")
    sys.stdout.flush()
