"""Compares the speed and the uploads of backups with age and restic.

    python -m tools.bench.backup --rounds 3 [--folder DIR]

The data are a phone, many small files, one large file, and a messenger's month; a size or number of
0 leaves one out. The month runs once, because it counts bytes and not time. With `--against`, the
messenger's database is also backed up over a slow link, by this checkout and by another build.

In each round every program runs once on the same generated data and the same disk, so that other
load affects all of them. `tar | age` is followed by a sync, because the others also return only
when the backup is on disk. Before a restore the backups are dropped from the page cache, as on a
new device. The time is that of the whole command; memory is the peak of its largest process.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.bench.load import BenchError
from chaos.local import python_process
from quorumvault.storage.page_cache import drop_cache
from tools.bench import backup_link
from tools.bench.messenger_data import MESSAGES_PER_MIB, Messenger
from tools.bench.phone_data import MIB, a_day_later, files_below, make_phone

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

QUORUMVAULT: Final = (*python_process.QUORUMVAULT, "backup")
UNCHANGED: Final = "create, unchanged"
MAX_UNCHANGED_KIB: Final = 1_200
"""Eight pages of 64 KiB and a manifest, each stored twice."""
SMALL_MAX_BYTES: Final = 15_000
MONTH_DAYS: Final = 30
WEEK_DAYS: Final = 7
MAX_PICTURES_UPLOAD: Final = 1.5  # times restic's
MAX_MEDIA_STORED: Final = 1.3  # times the data
MAX_MESSAGES_UPLOAD: Final = 0.5  # times restic's
MAX_DATABASE_STORED: Final = 0.8  # times restic's


@dataclass
class Figures:
    """The runs of one program at one step."""

    seconds: list[float] = field(default_factory=list)
    cpu_s: list[float] = field(default_factory=list)
    peak_kib: list[int] = field(default_factory=list)

    def __str__(self) -> str:
        spread = (
            f" ({min(self.seconds):.1f} to {max(self.seconds):.1f})" if self.seconds[1:] else ""
        )
        return (
            f"{statistics.median(self.seconds):.1f} s{spread},"
            f" CPU {statistics.median(self.cpu_s):.1f} s, {max(self.peak_kib) / 1024:.0f} MiB"
        )


class Bench:
    """A folder with the generated data, and a place for the backups."""

    def __init__(self, root: Path, *, is_phone: bool) -> None:
        self.data = root / "data"
        self.root = root
        self.figures: dict[str, dict[str, Figures]] = {}  # by step and program
        self.unchanged_bytes = 0  # the most that quorumvault uploaded for unchanged files
        self._is_phone = is_phone
        self._environment = _environment(root)

    def round(self, number: int) -> None:
        """Run every program once and compare each restored folder with the data."""
        place = self.root / f"round-{number}"
        place.mkdir()
        ours = _Quorumvault(place)
        programs = (ours, _Age(place), _Restic(place))
        for program in programs:
            program.prepare(self._environment)

        def create(step: str) -> None:
            for program in programs:
                self._run(program.name, step, program.create(self.data))

        create("create")
        before = set(files_below(ours.storage))
        create(UNCHANGED)
        new = set(files_below(ours.storage)) - before
        self.unchanged_bytes = max(self.unchanged_bytes, _size(new))
        if self._is_phone:
            a_day_later(self.data, seed=100 + number)
            create("create, a day later")
        _forget(place)
        for program in programs:
            target = place / f"restored-{program.name}"
            self._run(program.name, "restore", program.restore(target))
            # Not compared in this process, whose memory would count as that of its children.
            command = ["diff", "-rq", str(self.data), str(program.inside(target, self.data))]
            subprocess.run(command, check=True)
            _forget(target)
        # Only now: ext4 creates files slowly where it has just deleted many.
        shutil.rmtree(place)

    def _run(self, program: str, step: str, command: Sequence[str]) -> None:
        os.sync()  # the previous step may have left unwritten data in memory
        begun = time.perf_counter()
        with subprocess.Popen(
            command,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        ) as process:
            said = process.stderr.read() if process.stderr else b""
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        seconds = time.perf_counter() - begun
        if process.returncode:
            raise RuntimeError(f"{program}, {step}: {said.decode(errors='replace')}")
        known = self.figures.setdefault(step, {}).setdefault(program, Figures())
        known.seconds.append(seconds)
        known.cpu_s.append(usage.ru_utime + usage.ru_stime)
        known.peak_kib.append(usage.ru_maxrss)

    def rows(self, data: str) -> Iterator[str]:
        """Rows of a Markdown table, one for each step."""
        for step, programs in self.figures.items():
            uploaded = (
                f" (uploads {self.unchanged_bytes / 1024:.0f} KiB)" if step == UNCHANGED else ""
            )
            yield f"| {data} | {step}{uploaded} | {' | '.join(map(str, programs.values()))} |\n"


class Nights:
    """Daily backups of one folder by quorumvault and by restic, which keep all of them."""

    def __init__(self, data: Path) -> None:
        self._data = data
        self._place = place = data.with_name(f"{data.name}-backups")
        place.mkdir()
        self._programs = (_Quorumvault(place), _Restic(place))
        for program in self._programs:
            program.prepare(_environment(place))
            self._back_up(program)

    def uploads(self, days: int, change: Callable[[], None]) -> list[float]:
        """The mean bytes that each program uploads after a day's change."""
        nights = []
        for _ in range(days):
            change()
            nights.append([self._back_up(each) for each in self._programs])
        return [*map(statistics.fmean, zip(*nights, strict=True))]

    def stored(self) -> list[float]:
        """The bytes in each program's storage."""
        return [_size(files_below(each.storage)) for each in self._programs]

    def check_restore(self) -> None:
        """Compare quorumvault's last backup with the data."""
        ours, target = self._programs[0], self._place / "restored"
        self._run(ours.restore(target))
        self._run(["diff", "-rq", str(self._data), str(ours.inside(target, self._data))])

    def _back_up(self, program: _Quorumvault | _Restic) -> int:
        before = set(files_below(program.storage))
        self._run(program.create(self._data))
        return _size(set(files_below(program.storage)) - before)

    def _run(self, command: Sequence[str]) -> None:
        environment = _environment(self._place)
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(done.stdout + done.stderr)


def _month(root: Path, pictures: int, database_mib: int) -> bool:
    """Print the table of a messenger's month; returns whether it costs little enough."""

    def row(name: str, figures: list[float]) -> list[float]:
        sys.stdout.write(f"| {name} | {' | '.join(f'{each / MIB:,.1f}' for each in figures)} |\n")
        sys.stdout.flush()
        return figures

    command = ["restic", "version"]
    version = subprocess.check_output(command, text=True).split()[1]
    sys.stdout.write(f"\n| MiB | `quorumvault backup` | `restic` {version} |\n|---|---|---|\n")
    app, is_cheap = Messenger(root), True
    if pictures:
        app.change_pictures(pictures)
        nights = Nights(app.media)
        daily = nights.uploads(MONTH_DAYS, lambda: app.change_pictures(50))
        ours, restic = row("daily upload for 50 new pictures", daily)
        data = _size(files_below(app.media))
        stored, _ = row(
            f"stored after {MONTH_DAYS} days, for {data / MIB:,.0f} MiB of pictures",
            nights.stored(),
        )
        is_cheap = ours <= MAX_PICTURES_UPLOAD * restic and stored <= MAX_MEDIA_STORED * data
        daily = nights.uploads(WEEK_DAYS, lambda: app.change_pictures(50, deleted=3))
        row("daily upload for 50 new and 3 deleted pictures", daily)
        nights.check_restore()
    if database_mib:
        app.add_messages(database_mib * MESSAGES_PER_MIB)
        nights = Nights(app.database)
        daily = nights.uploads(WEEK_DAYS, lambda: app.add_messages(100))
        ours, restic = row("daily upload for 100 new messages", daily)
        is_cheap &= ours <= MAX_MESSAGES_UPLOAD * restic
        data = _size(files_below(app.database))
        ours, restic = row(
            f"stored after {WEEK_DAYS} days, for a database of {data / MIB:,.0f} MiB",
            nights.stored(),
        )
        is_cheap &= ours <= MAX_DATABASE_STORED * restic
        nights.check_restore()
    return is_cheap


def _size(files: Iterable[Path]) -> int:
    return sum(each.stat().st_size for each in files)


def _environment(root: Path) -> dict[str, str]:
    environment = os.environ | {
        "RESTIC_PASSWORD": "bench",
        "RESTIC_CACHE_DIR": str(root / "restic-cache"),
        "XDG_STATE_HOME": str(root / "state"),
    }
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    return environment


class _Quorumvault:
    name = "quorumvault"

    def __init__(self, place: Path) -> None:
        self.storage = place / "quorumvault"
        self._digits = place / "digits"

    def prepare(self, environment: dict[str, str]) -> None:
        shutil.rmtree(environment["XDG_STATE_HOME"], ignore_errors=True)
        command = [*QUORUMVAULT, "enable", "--key", "--storage", str(self.storage)]
        command += ["--digits-file", str(self._digits)]
        subprocess.run(command, env=environment, check=True, capture_output=True)

    def create(self, data: Path) -> Sequence[str]:
        return [*QUORUMVAULT, "create", str(data)]

    def restore(self, target: Path) -> Sequence[str]:
        return [*QUORUMVAULT, "restore", str(target)]

    def inside(self, target: Path, data: Path) -> Path:
        return target / data.name


class _Age:
    name = "tar and age"

    def __init__(self, place: Path) -> None:
        self._key = place / "age.key"
        self._file = place / "backup.age"

    def prepare(self, environment: dict[str, str]) -> None:
        command = ["age-keygen", "-o", str(self._key)]
        subprocess.run(command, env=environment, check=True, capture_output=True)

    def create(self, data: Path) -> Sequence[str]:
        return _shell(
            f"tar -C '{data.parent}' -c '{data.name}' | age -e -i '{self._key}'"
            f" -o '{self._file}' && sync '{self._file}'"
        )

    def restore(self, target: Path) -> Sequence[str]:
        target.mkdir()
        return _shell(
            f"age -d -i '{self._key}' '{self._file}' | tar -C '{target}' -x && sync -f '{target}'"
        )

    def inside(self, target: Path, data: Path) -> Path:
        return target / data.name


class _Restic:
    name = "restic"

    def __init__(self, place: Path) -> None:
        self.storage = place / "restic"

    def prepare(self, environment: dict[str, str]) -> None:
        command = ["restic", "init", "-q", "-r", str(self.storage)]
        subprocess.run(command, env=environment, check=True, capture_output=True)

    def create(self, data: Path) -> Sequence[str]:
        return ["restic", "-q", "-r", str(self.storage), "backup", str(data)]

    def restore(self, target: Path) -> Sequence[str]:
        repository = f"restic -q -r '{self.storage}'"
        return _shell(f"{repository} restore latest --target '{target}' && sync -f '{target}'")

    def inside(self, target: Path, data: Path) -> Path:
        return target / data.relative_to("/")


def _shell(script: str) -> list[str]:
    return ["bash", "-o", "pipefail", "-c", script]


def _forget(place: Path) -> None:
    """Drop every file below from the page cache."""
    os.sync()
    for path in files_below(place):
        with path.open("rb") as file:
            drop_cache(file.fileno())


def _make_phone(folder: Path, mib: int) -> None:
    make_phone(folder, mib * MIB, seed=1)


def _make_small_files(folder: Path, count: int) -> None:
    for number in range(count):
        place = folder / f"{number // 5_000}/folder-{number // 100}"
        if not number % 100:
            place.mkdir(parents=True)
        (place / f"note-{number}").write_bytes(os.urandom(number * 7_919 % SMALL_MAX_BYTES))


def _make_large_file(folder: Path, mib: int) -> None:
    folder.mkdir()
    with (folder / "large").open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(mib))


def main() -> None:
    """Print the tables; fail if unchanged files, new pictures or new messages cost too much."""
    parser = argparse.ArgumentParser(prog="python -m tools.bench.backup", description=__doc__)
    parser.add_argument("--size", type=int, default=1024, help="MiB of the phone's folder")
    parser.add_argument("--files", type=int, default=100_000, help="number of small files")
    parser.add_argument("--large", type=int, default=3072, help="MiB of the large file")
    parser.add_argument("--pictures", type=int, default=5_000, help="of the messenger, at first")
    parser.add_argument("--database", type=int, default=100, help="MiB of the messenger's database")
    parser.add_argument("--against", help="a commit or checkout to compare with over a slow link")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--folder", type=Path, default=None, help="on the disk to measure")
    given = parser.parse_args()
    is_timed = given.size or given.files or given.large
    needed = ("age", "restic") if is_timed else ("restic",)
    missing = [name for name in needed if shutil.which(name) is None]
    if missing:
        parser.exit(2, f"{' and '.join(missing)} missing: apt-get install age restic\n")
    if given.against and shutil.which("rclone") is None:
        parser.exit(2, "rclone is missing: install version 1.65 or later, which serves S3\n")
    kinds: list[tuple[str, Callable[[Path, int], None], int]] = [
        (f"phone of {given.size:,} MiB", _make_phone, given.size),
        (f"{given.files:,} small files", _make_small_files, given.files),
        (f"file of {given.large:,} MiB", _make_large_file, given.large),
    ]
    if is_timed:
        sys.stdout.write("| data | step | `quorumvault backup` | `tar` and `age` | `restic` |\n")
        sys.stdout.write("|---|---|---|---|---|\n")
    for name, make, amount in kinds:
        if not amount:
            continue
        with tempfile.TemporaryDirectory(dir=given.folder) as root:
            bench = Bench(Path(root).resolve(), is_phone=make is _make_phone)
            make(bench.data, amount)
            for number in range(given.rounds):
                bench.round(number)
        sys.stdout.writelines(bench.rows(name))
        sys.stdout.flush()
        if bench.unchanged_bytes >= MAX_UNCHANGED_KIB * 1024:
            parser.exit(1, f"{name}: an unchanged backup uploaded over {MAX_UNCHANGED_KIB} KiB\n")
    try:
        _messenger(given)
    except BenchError as error:
        parser.exit(1, f"{error}\n")


def _messenger(given: argparse.Namespace) -> None:
    if given.pictures or given.database:
        with tempfile.TemporaryDirectory(dir=given.folder) as root:
            if not _month(Path(root).resolve(), given.pictures, given.database):
                raise BenchError("the messenger's month costs too much upload or storage")
    if given.against and given.database:
        with tempfile.TemporaryDirectory(dir=given.folder) as root:
            if not backup_link.compare(Path(root).resolve(), given.database, given.against):
                raise BenchError(f"over the slow link, this is much slower than {given.against}")


if __name__ == "__main__":
    main()
