"""Devices with the last release and with this one share a storage; both run their real code."""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import time

import pytest

from quorumvault.backup import Damaged
from tests.support.backup.damage_kit import BackedUpFolder, files_in, harm
from tests.support.backup.live_app import Writer
from tests.support.backup.mishaps import mounted
from tests.support.releases import COMMITS, LATEST
from tools.bench.builds import Build

pytestmark = pytest.mark.gate

DAY_S = 86_400
COMMAND = """
import runpy, sys, time
import quorumvault
source, ahead_s, clock = sys.argv.pop(1), float(sys.argv.pop(1)), time.time
assert quorumvault.__file__.startswith(source)
time.time = lambda: clock() + ahead_s
runpy.run_module(sys.argv.pop(1), run_name="__main__")
"""


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    return Build.of(COMMITS[LATEST], tmp_path_factory.mktemp("released") / "source")


class Both(BackedUpFolder):
    """The phone has this release, and the laptop has the old one."""

    def __init__(self, root, build, monkeypatch):
        super().__init__(root)
        self._build, self._ahead_s, clock = build, 0, time.time
        monkeypatch.setattr(time, "time", lambda: clock() + self._ahead_s)
        self.papers = root / "laptop-files" / "papers"
        self.papers.mkdir(parents=True)
        (self.papers / "letter").write_bytes(b"Dear")
        self.back_up({"photo": 600_000, "note": 10})
        self.recover()
        self.old("create", self.papers, "--device-name", "laptop", "--keep", "1")

    def recover(self):
        (self.root / "digits").write_text(self.digits)
        self.old("recover", "--digits-file", self.root / "digits", "--storage", self.storage)

    def old(self, *words):
        build = self._build
        argv = [build.python, "-c", COMMAND, build.source, str(self._ahead_s), build.program[-1]]
        argv += "backup", *words
        environment = build.environment() | {"XDG_STATE_HOME": str(self.root / "laptop")}
        return json.loads(subprocess.check_output([*argv, "-o", "json"], env=environment))

    def nights(self, *, phone=True):
        """Enough backups for expiry and removal."""
        for _ in range(4):
            self._ahead_s += 2 * DAY_S
            assert self.old("create")["notices"] == []
            if phone:
                assert self.back_up({"note": 10}, keep_days=1).notices == ()


@pytest.fixture
def both(workdir, released, monkeypatch):
    return Both(workdir, released, monkeypatch)


def test_expiry_by_either_release_keeps_what_the_other_needs(both):
    first = set(both.storage.glob("*/chunks/*/*"))
    both.digits = both.phone.make_digits()
    both.phone.new_key([both.data], digits=both.digits)
    both.recover()
    both.nights()
    both.nights(phone=False)
    assert not first & set(both.storage.glob("*/chunks/*/*"))
    listed = [(each["generation"], each["damage"]) for each in both.old("list")["backups"]]
    assert listed == [(each.generation, "") for each in both.phone.list()]
    for number, _ in listed:
        both.phone.verify(generation=number)  # also reads the spares
        both.old("verify", "--at", str(number))
    both.old("restore", both.target, "--device", "phone")
    both.phone.restore(both.target, device="laptop")
    assert files_in(both.target) == both.files() | files_in(both.papers.parent)


def test_either_release_restores_and_continues_the_packs_of_the_other(both):
    for day in range(6):
        both.back_up({f"{number}-{day}": 110_000 for number in range(6)})
    both.back_up({"in a padded pack": 10})
    both.old("verify", "--device", "phone")
    both.old("restore", both.target, "--device", "phone")
    assert files_in(both.target) == both.files()
    both.old("create", both.papers, both.target / "data")
    assert both.new_device("tablet").create([both.target / "data"]).uploaded_bytes < 200_000


def test_the_old_release_gets_past_a_damaged_page_and_a_repaired_chunk(both):
    chunk = both.chunk_of("data/photo")
    for path in (chunk, both.layout(1)[0][0][0]):
        harm(path)
    with pytest.raises(Damaged):
        both.phone.verify()
    both.back_up()
    both.old("restore", both.target, "--at", "1")
    assert files_in(both.target) == both.files()


def test_a_device_that_the_old_release_forgets_disappears_with_its_data(both):
    tablet = both.new_device("tablet")
    both.old("forget", "phone", "--yes")
    tablet.create([both.papers])
    both.nights(phone=False)
    assert tablet.create([both.papers]).notices == ()
    assert {each.name for each in tablet.devices()} == {"laptop", "tablet"}
    assert tablet.status().damaged_objects == 0


def test_an_updated_device_keeps_an_unplugged_disk_and_lets_an_emptied_folder_go(both, shell):
    (outbox := both.papers / "outbox").mkdir()
    for number in range(10):
        (outbox / str(number)).write_bytes(b"sent")
    with mounted(both.papers / "stick") as stick:
        (stick / "scan").write_bytes(b"scan")
        both.old("create")
        shutil.rmtree(outbox)
        outbox.mkdir()
        both.old("create")
    shell.monkeypatch.setenv("XDG_STATE_HOME", str(both.root / "laptop"))
    code, made = shell.fails("create")
    assert (code, [each["path"] for each in made["kept"]]) == (9, [str(stick)])
    shell.ok("restore", str(both.target), "--device", "laptop")
    assert sorted(files_in(both.target).values()) == [b"Dear", b"scan"]


@pytest.mark.parametrize("now", [False, True])
def test_the_old_release_goes_on_after_a_single_backup_is_removed(both, now):
    number = both.back_up({"mistake": 600_000}).generation
    mistake = both.chunk_of("data/mistake", number)
    both.old("create")  # which has seen that backup
    both.phone.forget_backups([number])
    both.phone.free_space(now=now)
    assert mistake.exists() != now
    both.nights(phone=False)
    assert not mistake.exists()
    both.old("verify")
    both.old("verify", "--at", "1")


def test_a_backup_of_the_old_release_is_restored_in_part(both):
    [page] = both.layout(2)[0]
    harm(both.chunk_of("papers/letter", 2))
    assert [
        each.path for each in both.phone.restore(both.target, device="laptop", partial=True).lost
    ] == ["papers/letter"]
    harm(*page)
    assert both.phone.restore(both.root / "none", device="laptop", partial=True).partial


def test_either_release_restores_the_pieces_of_a_database_and_shares_their_storage(both):
    app = Writer("sqlcipher3", both.data / "chat.db", "delete", 3)
    with contextlib.closing(app.database):
        for _ in range(2):
            app.commit()
            made = both.back_up()
    assert made.chunks > 40
    both.nights(phone=False)  # the old release removes unused chunks
    both.old("verify", "--device", "phone")
    both.old("restore", both.target, "--device", "phone")
    assert files_in(both.target) == both.files()
    both.old("create", both.papers, both.target / "data")
    both.phone.restore(both.root / "back", device="laptop")
    assert files_in(both.root / "back") == both.files() | files_in(both.papers.parent)
