"""Real SQLite and SQLCipher databases are saved whole while their app uses them."""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
import subprocess
import sys
import threading
import time
from collections import Counter
from pathlib import Path

import pytest

from quorumvault.backup import Backup, Cancelled, SourceChanged
from quorumvault.backup.archiver import (
    chunker,
    database_copy,
    databases,
    schedule,
    source_file,
    spool,
    sqlite_locks,
)
from quorumvault.backup.archiver.database_pieces import piece_bytes
from quorumvault.backup.format.objects import chunk_object_bytes
from quorumvault.storage.client import Storage
from tests.support.abilities import skip_on_an_overlay
from tests.support.backup.damage_kit import BackedUpFolder
from tests.support.backup.live_app import Writer, inspect

DRIVERS = ("sqlite3", "sqlcipher3")
MODES = ("wal", "delete", "truncate", "persist", "memory", "off")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("driver", "mode", "mib"),
    [
        pytest.param(driver, mode, mib, marks=() if is_ordinary else pytest.mark.search)
        for driver, mode, mib in itertools.product(
            DRIVERS, (*MODES, "wal-reconnecting", "delete-reconnecting"), (0.1, 5)
        )
        for is_ordinary in [mib == 5 and mode in (MODES if driver == "sqlite3" else MODES[:2])]
    ],
)
def test_an_app_that_never_pauses_loses_nothing_and_is_saved_whole(workdir, driver, mode, mib):
    command = [sys.executable, "-m", Writer.__module__, workdir, driver, mode, str(mib)]
    app = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[3]))
    live = workdir / "app/chat.db"
    assert live.read_bytes().startswith(b"SQLite") == (driver == "sqlite3")
    assert inspect(driver, live) == ("ok", app["commits"])
    with Backup(str(workdir / "storage"), workdir / "profile") as backup:
        for number, made in enumerate(app["backups"], start=1):
            assert not made["kept"]
            backup.restore(workdir / str(number), generation=number)
            verdict, commits = inspect(driver, workdir / f"{number}/app/chat.db")
            assert verdict == "ok"
            assert commits >= made["before"]


@pytest.fixture
def home(workdir, monkeypatch):
    monkeypatch.setattr(chunker, "RETRY_AFTER_S", 0)
    monkeypatch.setattr(sqlite_locks, "WAIT_S", 0)
    monkeypatch.setattr(databases, "IDLE_S", 86_400)
    home = BackedUpFolder(workdir)
    home.write({"picture.jpg": 1_000})
    return home


@pytest.fixture
def open_app(home):
    """Opens a database with one commit, whose app does not wait for locks."""
    with contextlib.ExitStack() as stack:

        def start(mode, driver="sqlite3"):
            writer = Writer(driver, home.data / "chat.db", mode, 1)
            stack.callback(writer.database.close)
            writer.database.execute("PRAGMA busy_timeout = 0")
            writer.commit()
            return writer

        yield start


def after_each(monkeypatch, owner, name, act):
    real, mutex = getattr(owner, name), threading.Lock()

    def call(*arguments):
        result = real(*arguments)
        with mutex:
            act()
        return result

    monkeypatch.setattr(owner, name, call)


def commit_unless_locked(app):
    try:
        app.commit()
    except app.database.OperationalError:
        app.database.rollback()


def restored(home, driver="sqlite3"):
    home.phone.restore(home.target)
    assert (home.target / "data/picture.jpg").exists()
    path = home.target / "data/chat.db"
    return inspect(driver, path) if path.exists() else None


def spools(home):
    links = [each for each in Path("/proc/self/fd").iterdir() if each.is_file()]
    unnamed = [each for each in links if not each.stat().st_nlink]
    return [each for each in unnamed if each.readlink().is_relative_to(home.root / "phone")]


@pytest.mark.slow
@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize("mode", MODES)
def test_half_a_transaction_is_never_restored(home, open_app, driver, mode):
    open_app(mode, driver).database.executescript(
        "PRAGMA cache_size = 2; BEGIN; UPDATE messages SET new = 1, id = randomblob(16)"
    )
    made = home.back_up()
    if mode in {"memory", "off"}:
        assert "its program keeps it locked" in made.kept[0].message
    assert restored(home, driver) == (None if mode in {"memory", "off"} else ("ok", 1))


@pytest.mark.parametrize("mode", ["wal", "delete"])
def test_a_database_in_exclusive_mode_has_to_rest_only_for_its_copy(
    home, open_app, monkeypatch, mode
):
    app = open_app(mode)
    app.database.executescript("PRAGMA locking_mode = EXCLUSIVE; PRAGMA wal_autocheckpoint = 1")
    app.commit()
    after_each(monkeypatch, Storage, "put", app.commit)
    assert not home.back_up().kept
    assert restored(home)[0] == "ok"


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize("mode", ["delete", "memory", "off"])
def test_an_idle_database_that_stays_locked_without_a_log_is_saved_with_a_notice(
    home, open_app, monkeypatch, driver, mode
):
    app = open_app(mode, driver)
    app.database.executescript("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT")
    monkeypatch.setattr(databases, "IDLE_S", 0)
    made = home.back_up()
    assert not made.kept
    assert [each.code for each in made.notices if "chat.db" in each.message] == ["database-locked"]
    assert restored(home, driver) == ("ok", 1)


@pytest.mark.parametrize("driver", DRIVERS)
def test_an_unsaved_database_without_a_log_is_no_first_backup_but_can_be_skipped(
    home, open_app, monkeypatch, driver
):
    monkeypatch.setattr(spool, "SPARE_BYTES", 2**60)
    after_each(monkeypatch, os, "preadv", open_app("delete", driver).commit)
    with pytest.raises(SourceChanged, match="MiB free in"):
        home.phone.create([home.data / "chat.db"])
    made = home.back_up(skip_unreadable=True)
    assert (made.partial, made.skipped) == (False, (str(home.data / "chat.db"),))


@pytest.mark.parametrize("checkpoint", ["PASSIVE", "RESTART", "TRUNCATE"])
def test_no_commit_waits_for_the_copy_in_wal_mode(home, open_app, monkeypatch, checkpoint):
    app = open_app("wal")

    def write():
        app.commit()
        app.database.execute(f"PRAGMA wal_checkpoint({checkpoint})").fetchall()

    after_each(monkeypatch, os, "preadv", write)
    assert not home.phone.create([home.data / "chat.db"]).kept
    home.phone.restore(home.target)
    assert inspect("sqlite3", home.target / "chat.db")[0] == "ok"


def test_a_log_that_begins_again_while_it_is_copied_is_copied_again(home, open_app, monkeypatch):
    """Otherwise its first commits alone would be applied to a database that has them all."""
    app = open_app("wal")
    app.database.execute("PRAGMA wal_autocheckpoint = 0")
    for _ in range(150):
        app.commit()
    app.database.execute("PRAGMA wal_checkpoint").fetchall()

    def fill(descriptor, piece, start, real=spool.fill):
        real(descriptor, piece, start)
        while piece[:3] == b"\x37\x7f\x06" and app.commits < 300:
            app.commit()

    monkeypatch.setattr(spool, "fill", fill)
    home.back_up()
    assert restored(home) == ("ok", 300)


def test_a_database_is_uploaded_once_however_many_passes_there_are(home, open_app, monkeypatch):
    app = open_app("wal")
    app.database.execute("PRAGMA wal_autocheckpoint = 1")
    monkeypatch.setattr(schedule, "BULK_BYTES", 0)
    home.write({"video.mp4": 600_000})
    after_each(monkeypatch, Storage, "put", app.commit)
    home.back_up()
    objects = [*home.storage.glob("*/chunks/*/*")]
    copies = Counter(each.name.partition("-")[0] for each in objects)  # a page has two
    pieces = {
        each
        for each in objects
        if each.stat().st_size == chunk_object_bytes(piece_bytes(0))
        and copies[each.name.partition("-")[0]] == 1
    }
    assert pieces
    assert pieces <= home.layout(1)[1].keys()
    assert restored(home)[0] == "ok"


def test_a_copy_has_no_name_and_no_plain_text_and_ends_with_the_backup(home, open_app, monkeypatch):
    skip_on_an_overlay(home.root)  # where `spools` does not find a file without a name
    open_app("wal").database.execute("INSERT INTO messages VALUES (1, 0, 'meet me at noon')")
    seen = []
    after_each(
        monkeypatch, spool.Spool, "add", lambda: seen.extend(map(Path.read_bytes, spools(home)))
    )
    home.back_up()
    assert len(seen[-1]) > 1_000_000
    assert b"meet me" not in seen[-1]
    assert b"CREATE TABLE" not in seen[-1]
    assert not spools(home)


def test_a_copy_is_freed_even_if_a_forked_child_has_it_open(home, open_app, monkeypatch):
    skip_on_an_overlay(home.root)
    open_app("wal")
    with contextlib.ExitStack() as stack:
        files = []

        def inherit():
            files.extend(stack.enter_context(each.open("rb")) for each in spools(home))

        after_each(monkeypatch, spool.Spool, "add", inherit)
        home.back_up()
        assert {len(file.read()) for file in files} == {0}


@pytest.mark.slow
@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("cause", ["MiB free in", "No space left", "would stop its commits"])
def test_without_a_copy_a_resting_database_and_the_other_files_are_saved(
    home, open_app, monkeypatch, cause, is_busy
):
    def refuse(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    app = open_app("persist")
    obstacles = {
        "MiB free in": (spool, "SPARE_BYTES", 2**60),
        "No space left": (os, "pwrite", refuse),
        "would stop its commits": (database_copy, "MAX_BLOCKED_S", 0),
    }
    with monkeypatch.context() as patch:
        patch.setattr(*obstacles[cause])
        if is_busy:
            after_each(patch, os, "preadv", lambda: commit_unless_locked(app))
        made = home.back_up()
    assert [cause in each.message for each in made.kept] == [True] * is_busy
    assert restored(home) == (None if is_busy else ("ok", 1))
    app.commit()


def test_a_backup_that_is_cancelled_under_its_lock_releases_it(home, open_app, monkeypatch):
    app, stop = open_app("delete"), threading.Event()
    after_each(monkeypatch, os, "preadv", lambda: stop.is_set() or app.commit())

    def cancel():
        stop.set()
        time.sleep(source_file.FRESH_NS / 1e9)  # The backup then reads on without a wait.

    after_each(monkeypatch, sqlite_locks, "_acquire", cancel)
    with pytest.raises(Cancelled):
        home.back_up(stop=stop)
    app.commit()
    assert not spools(home)
