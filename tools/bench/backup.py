"""Compares the speed and the uploads of backups with age and restic.

    python -m tools.bench.backup --rounds 3 [--folder DIR]

There are three tables, and a size or number of 0 leaves those data out of them.

- `disk` has a phone, many small files and one large file, with backups on the same disk.
- `month` has a messenger's month. It runs once, because it counts bytes and not time. With
  `--against`, the messenger's database is also backed up over a slow link, by this checkout and by
  another build.
- `remote` has photos and many small files, with backups on a near and on a far server. With
  `--against`, it also times the other build, and both builds list the backups of a vault.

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
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.bench.load import BenchError
from quorumvault.storage.page_cache import drop_cache
from tools.bench import backup_link, backup_remote
from tools.bench.backup_programs import Age, Figures, Quorumvault, Restic, environment_in
from tools.bench.builds import clean_up_when_terminated
from tools.bench.messenger_data import MESSAGES_PER_MIB, Messenger
from tools.bench.phone_data import MIB, a_day_later, files_below, make_phone, make_small_files

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

TABLES: Final = ("disk", "month", "remote")
UNCHANGED: Final = "create, unchanged"
MAX_UNCHANGED_KIB: Final = 1_200
"""Eight pages of 64 KiB and a manifest, each stored twice."""
MONTH_DAYS: Final = 30
WEEK_DAYS: Final = 7
MAX_PICTURES_UPLOAD: Final = 1.5  # times restic's
MAX_MEDIA_STORED: Final = 1.3  # times the data
MAX_MESSAGES_UPLOAD: Final = 0.5  # times restic's
MAX_DATABASE_STORED: Final = 0.8  # times restic's


class Bench:
    """A folder with the generated data, and a place for the backups."""

    def __init__(self, root: Path, *, is_phone: bool) -> None:
        self.data = root / "data"
        self.root = root
        self.figures: dict[str, dict[str, Figures]] = {}  # by step and program
        self.unchanged_bytes = 0  # the most that quorumvault uploaded for unchanged files
        self._is_phone = is_phone
        self._environment = environment_in(root)

    def round(self, number: int) -> None:
        """Run every program once and compare each restored folder with the data."""
        place = self.root / f"round-{number}"
        place.mkdir()
        ours = Quorumvault(place)
        programs = (ours, Age(place), Restic(place))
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
        known = self.figures.setdefault(step, {}).setdefault(program, Figures())
        known.measure(command, self._environment)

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
        self._programs = (Quorumvault(place), Restic(place))
        for program in self._programs:
            program.prepare(environment_in(place))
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

    def _back_up(self, program: Quorumvault | Restic) -> int:
        before = set(files_below(program.storage))
        self._run(program.create(self._data))
        return _size(set(files_below(program.storage)) - before)

    def _run(self, command: Sequence[str]) -> None:
        environment = environment_in(self._place)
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


def _forget(place: Path) -> None:
    """Drop every file below from the page cache."""
    os.sync()
    for path in files_below(place):
        with path.open("rb") as file:
            drop_cache(file.fileno())


def _make_phone(folder: Path, mib: int) -> None:
    make_phone(folder, mib * MIB, seed=1)


def _make_large_file(folder: Path, mib: int) -> None:
    folder.mkdir()
    with (folder / "large").open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(mib))


def main() -> None:
    """Print the tables; fail if unchanged files, new pictures or new messages cost too much."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.bench.backup",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--tables", nargs="+", choices=TABLES, default=TABLES)
    parser.add_argument("--size", type=int, default=1024, help="MiB of the phone's folder")
    parser.add_argument("--files", type=int, default=100_000, help="number of small files")
    parser.add_argument("--large", type=int, default=3072, help="MiB of the large file")
    parser.add_argument("--pictures", type=int, default=5_000, help="of the messenger, at first")
    parser.add_argument("--database", type=int, default=100, help="MiB of the messenger's database")
    parser.add_argument("--photos", type=int, default=700, help="MiB that go to the server")
    parser.add_argument("--protocol", choices=backup_remote.PROTOCOLS, default="s3")
    parser.add_argument("--against", help="a commit or checkout to compare with")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--folder", type=Path, default=None, help="on the disk to measure")
    given = parser.parse_args()
    needed = {
        "restic": True,
        "age": "disk" in given.tables,
        "rclone": "remote" in given.tables or given.against,
    }
    if missing := [name for name, is_used in needed.items() if is_used and not shutil.which(name)]:
        parser.exit(2, f"Install {' and '.join(missing)}. rclone serves S3 from version 1.65 on.\n")
    clean_up_when_terminated()
    try:
        for name, table in zip(TABLES, (_disk, _messenger, _remote), strict=True):
            if name in given.tables:
                table(given)
    except BenchError as error:
        parser.exit(1, f"{error}\n")


def _disk(given: argparse.Namespace) -> None:
    kinds: list[tuple[str, Callable[[Path, int], None], int]] = [
        (f"phone of {given.size:,} MiB", _make_phone, given.size),
        (f"{given.files:,} small files", make_small_files, given.files),
        (f"file of {given.large:,} MiB", _make_large_file, given.large),
    ]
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
            raise BenchError(f"{name}: an unchanged backup uploaded over {MAX_UNCHANGED_KIB} KiB")


def _remote(given: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory(dir=given.folder) as root:
        table = backup_remote.Table(Path(root).resolve(), given.rounds, given.against)
        table.print(given.protocol, given.photos, given.files)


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
