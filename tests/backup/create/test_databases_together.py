"""The databases of one backup are from one moment, or else the owner is told."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from quorumvault.backup.archiver import chunker, database_copy, moment, spool, sqlite_locks
from quorumvault_cli.backup.advice import with_advice
from tests.support import ROOT
from tests.support.backup import archiving_app
from tests.support.backup.archiving_app import MESSAGES, Archiver, messages_in
from tests.support.backup.damage_kit import BackedUpFolder
from tests.support.backup.live_app import Writer
from tests.support.waiting import wait_until

ALL = [*range(MESSAGES)]
MODES = ("wal+wal", "delete+delete", "truncate+persist", "wal+delete", "memory+wal", "off+off")
APPS = [*(("sqlite3", each) for each in MODES), *(("sqlcipher3", each) for each in MODES[:2])]


@pytest.fixture
def home(workdir, monkeypatch):
    monkeypatch.setattr(chunker, "RETRY_AFTER_S", 0)
    home = BackedUpFolder(workdir)
    home.write({"media/picture": 600_000})  # it is read between the two databases
    return home


@pytest.fixture
def open_app(home):
    with contextlib.ExitStack() as stack:

        def start(modes, driver="sqlite3"):
            app = Archiver(driver, home.data, modes)
            stack.callback(app.database.close)
            return app

        yield start


def at_each_picture(monkeypatch, act, times=99):
    """Call `act` whenever a pass is between the two databases."""
    real, left = chunker.Chunker._file, iter(range(times))

    def file(self, found, unchanged):
        if found.path[-1] == b"picture" and next(left, None) is not None:
            act()
        real(self, found, unchanged)

    monkeypatch.setattr(chunker.Chunker, "_file", file)


def restored(home, made, driver="sqlite3"):
    assert (made.kept, [each.message for each in made.notices]) == ((), [])
    target = home.root / f"restored-{made.generation}"
    home.phone.restore(target, generation=made.generation)
    return messages_in(driver, target / "data")


@pytest.mark.slow
@pytest.mark.parametrize(("driver", "modes"), APPS)
@pytest.mark.parametrize("is_first", [True, False])
def test_messages_that_move_during_every_pass_are_all_saved(
    home, open_app, monkeypatch, driver, modes, is_first
):
    app = open_app(modes, driver)
    if not is_first:
        home.back_up()
    at_each_picture(monkeypatch, app.move)
    assert restored(home, home.back_up(), driver) == ALL


@pytest.mark.slow
@pytest.mark.parametrize(("driver", "modes"), APPS)
def test_messages_that_move_during_every_read_are_all_saved(
    home, open_app, monkeypatch, driver, modes
):
    app, preadv = open_app(modes, driver), os.preadv
    # In WAL mode a commit must never find a database locked.
    move = app.move if modes == "wal+wal" else app.move_unless_locked
    with monkeypatch.context() as patch:
        patch.setattr(os, "preadv", lambda *given: (preadv(*given), move())[0])
        made = home.back_up()
    assert restored(home, made, driver) == ALL
    app.move()


@pytest.mark.parametrize("change", ["created", "deleted"])
def test_a_database_may_be_created_or_deleted_during_the_backup(home, monkeypatch, change):
    main, other = home.data / "chat.db", home.data / "old.db"
    with contextlib.closing(sqlite3.connect(main, isolation_level=None)) as app:
        app.executescript("PRAGMA journal_mode = wal; CREATE TABLE chats AS SELECT 'Anna'")

        def move(source, target):
            app.executescript(f"""
                ATTACH '{other}' AS other; BEGIN;
                CREATE TABLE {target}.chats AS SELECT * FROM {source}.chats;
                DROP TABLE {source}.chats; COMMIT; DETACH other
            """)  # noqa: S608 - our own words

        if change == "created":
            at_each_picture(monkeypatch, lambda: move("main", "other"), times=1)
        else:
            move("main", "other")
            at_each_picture(monkeypatch, lambda: (move("other", "main"), other.unlink()), times=1)
        assert not home.back_up().notices
    home.phone.restore(home.target)
    tables = []
    for path in home.target.glob("data/*.db"):
        with contextlib.closing(sqlite3.connect(path)) as database:
            tables += database.execute("SELECT name FROM sqlite_master")
    assert tables == [("chats",)]


def test_resting_databases_are_not_copied_and_need_one_pass(home, open_app, monkeypatch):
    open_app("delete+delete")
    passes = []
    at_each_picture(monkeypatch, lambda: passes.append(1))
    monkeypatch.setattr(spool.Spool, "add", None)
    assert restored(home, home.back_up()) == ALL
    assert passes == [1]


@pytest.mark.parametrize("modes", ["delete", "wal"])
@pytest.mark.parametrize("earlier_moments", [0, 1])
def test_encrypted_databases_without_a_telling_name_lose_no_messages(
    home, monkeypatch, modes, earlier_moments
):
    """The app has them open only while it moves a message, so they have no log or lock either."""
    monkeypatch.setattr(archiving_app, "NAMES", ("messages", "archive"))
    app = Archiver("sqlcipher3", home.data, f"{modes}+{modes}")
    # Such short messages need no new page, so a move in WAL mode leaves the first page alone.
    app.database.executescript("UPDATE main.messages SET body = ''; VACUUM")
    app.database.close()
    others = [home.data / "a.db"] * earlier_moments

    def change(path):
        with contextlib.closing(sqlite3.connect(path)) as other:
            other.executescript("PRAGMA journal_mode = off; PRAGMA user_version = 1")

    for name in ("a.db", "b.db"):
        change(home.data / name)

    def move():
        if others:  # this makes the backup take another moment
            change(others.pop())
            return
        with contextlib.closing(archiving_app.connect("sqlcipher3", home.data)) as app.database:
            app.move()

    at_each_picture(monkeypatch, move)
    assert restored(home, home.back_up(), "sqlcipher3") == ALL


@pytest.mark.parametrize("name", ["film.mp4", "disk.hc", "random"])
@pytest.mark.parametrize("mode", ["ab", "wb"], ids=["grows", "is rewritten"])
def test_a_file_that_only_looks_encrypted_is_not_treated_as_a_database(
    home, open_app, monkeypatch, name, mode
):
    open_app("delete+delete")
    home.write({f"a/{name}": 8192})
    passes = []

    def change():
        with (home.data / "a" / name).open(mode) as file:
            passes.append(file.write(home.draw.randbytes(8192)))

    at_each_picture(monkeypatch, change)
    monkeypatch.setattr(spool.Spool, "add", None)
    assert restored(home, home.back_up()) == ALL
    assert len(passes) == 1


def test_encrypted_files_that_come_and_go_are_not_called_databases(home, open_app, monkeypatch):
    open_app("wal+wal")
    home.write({"cache/x": 8192})

    def rename():
        [file] = (home.data / "cache").iterdir()
        file.rename(f"{file}x")

    at_each_picture(monkeypatch, rename)
    assert restored(home, home.back_up()) == ALL


@pytest.mark.slow
@pytest.mark.parametrize("modes", MODES[:2])
@pytest.mark.parametrize("moves", [1, 99])
def test_without_room_for_copies_the_owner_is_told_unless_the_app_comes_to_rest(
    home, open_app, monkeypatch, modes, moves
):
    monkeypatch.setattr(spool, "SPARE_BYTES", 2**60)
    at_each_picture(monkeypatch, open_app(modes).move, times=moves)
    made = home.back_up()
    if moves == 1:
        assert restored(home, made) == ALL
    else:
        assert [each.code for each in made.notices] == ["databases-apart"]
        assert "archive.db" in made.notices[0].message


def test_a_database_that_stays_locked_does_not_keep_the_others_apart(home, open_app, monkeypatch):
    monkeypatch.setattr(sqlite_locks, "WAIT_S", 0)
    app, preadv = open_app("delete+delete"), os.preadv
    browser = Writer("sqlite3", home.data / "history.db", "persist", 1)
    browser.database.executescript("PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = OFF")
    browser.commit()

    def read_and_write(*given):
        app.move_unless_locked()
        browser.commit()
        return preadv(*given)

    with contextlib.closing(browser.database), monkeypatch.context() as patch:
        patch.setattr(os, "preadv", read_and_write)
        made = home.back_up()
    [advice] = [with_advice(each) for each in made.kept]
    assert "history.db is a SQLite database in use" in advice
    assert "Close its program" in advice
    assert ".backup" not in advice  # it would say "database is locked"
    assert not made.notices
    home.phone.restore(home.target)
    assert messages_in("sqlite3", home.target / "data") == ALL


@pytest.mark.slow
def test_a_waiting_commit_goes_first_when_the_copies_are_made_again(home, monkeypatch):
    """Otherwise it waits for all attempts together, each of which may take 4 s."""
    monkeypatch.setattr(sqlite_locks, "WAIT_S", 2)
    app = Archiver("sqlite3", home.data, "truncate+truncate", timeout_s=60)
    app.database.executescript("PRAGMA main.synchronous = OFF; PRAGMA archive.synchronous = OFF")
    browser = Writer("sqlite3", home.data / "history.db", "persist", 1)
    browser.database.executescript("PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = OFF")
    browser.commit()
    take_at, done, moves = database_copy.DatabaseCopy.take_at, threading.Event(), []

    def keep_moving():
        while not done.wait(0.01):
            app.move()

    def take_when_the_app_waits(copy, *given, **more):
        browser.commit()  # so that every attempt with it fails
        if not copy.blocks_commits:
            before = app.moves
            wait_until(lambda: moves or app.moves > before, "the app moves a message")
        elif copy._path[-1] == b"archive.db":
            with copy._walk.opened((b"data", b"messages.db"), beside=copy._path) as messages:
                both = (copy._descriptor, messages)
                wait_until(
                    lambda: any(sqlite_locks.lock_on(each, sqlite_locks.PENDING) for each in both),
                    "a commit waits",
                )
            moves.append(app.moves)
        return take_at(copy, *given, **more)

    monkeypatch.setattr(database_copy.DatabaseCopy, "take_at", take_when_the_app_waits)
    with contextlib.closing(app.database), contextlib.closing(browser.database):
        thread = threading.Thread(target=keep_moving)
        thread.start()
        try:
            home.back_up()
        finally:
            done.set()
            thread.join()
    assert len(set(moves)) == len(moves) > 2
    home.phone.restore(home.target)
    assert messages_in("sqlite3", home.target / "data") == ALL


def test_databases_that_are_too_large_to_lock_together_are_saved_one_by_one(
    home, open_app, monkeypatch
):
    app, preadv, lock = open_app("truncate+truncate"), os.preadv, database_copy.DatabaseCopy.lock

    def lock_without_time(*given):
        with monkeypatch.context() as patch:
            patch.setattr(database_copy, "MAX_BLOCKED_S", 0)
            return lock(*given)

    with monkeypatch.context() as patch:
        patch.setattr(database_copy.DatabaseCopy, "lock", lock_without_time)
        patch.setattr(os, "preadv", lambda *given: (preadv(*given), app.move_unless_locked())[0])
        made = home.back_up()
    assert (made.kept, [each.code for each in made.notices]) == ((), ["databases-apart"])


@contextlib.contextmanager
def other_process(home, driver, modes, action):
    command = [sys.executable, "-m", Archiver.__module__, home.data, driver, modes, action]
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as app:
        try:
            assert app.stdout.readline()
            if action in {"hang", "crash"}:
                files = [home.data / "archive.db", home.data / "archive.db-wal"]
                wait_until(
                    lambda: any(each.exists() and each.stat().st_size == 1 << 20 for each in files),
                    "the commit stops",
                )
            if action == "crash":
                app.wait()
            yield app
        finally:
            app.kill()


@pytest.mark.slow
@pytest.mark.sample(3)
@pytest.mark.parametrize(("driver", "modes"), APPS)
def test_an_app_that_never_stops_moving_messages_loses_none(home, driver, modes):
    with other_process(home, driver, modes, "move") as app:
        backups = [home.back_up() for _ in range(3)]
        assert app.poll() is None
    assert [restored(home, made, driver) for made in backups] == [ALL] * 3


@pytest.mark.slow
@pytest.mark.parametrize("driver", ["sqlite3", "sqlcipher3"])
@pytest.mark.parametrize(
    ("modes", "action", "told"),
    [
        ("wal+wal", "hang", ["databases-apart"]),
        ("delete+delete", "hang", ["changing", "changing"]),
        ("delete+delete", "crash", ["database-interrupted"]),
    ],
)
def test_half_a_commit_to_two_databases_is_never_saved_silently(
    home, monkeypatch, driver, modes, action, told
):
    for module in (moment, sqlite_locks):
        monkeypatch.setattr(module, "WAIT_S", 0)
    with other_process(home, driver, modes, action):
        made = home.back_up()
    assert [*(each.code for each in made.notices), *(each.reason for each in made.kept)] == told
    assert len(messages_in(driver, home.data)) >= MESSAGES - 1  # the advice: open them
    assert not home.back_up().notices


@pytest.mark.slow
@pytest.mark.parametrize("modes", ["wal+delete", "wal+truncate", "wal+persist"])
@pytest.mark.parametrize("begins", ["before the backup", "just before the moment"])
def test_a_commit_that_has_reached_only_the_write_ahead_log_is_never_saved_silently(
    home, monkeypatch, modes, begins
):
    """The other database's journal gets its magic number only after a sync, which may be slow."""
    for module in (moment, sqlite_locks):
        monkeypatch.setattr(module, "WAIT_S", 0)
    read_indexes = moment._read_indexes

    def messages_left():
        with contextlib.closing(sqlite3.connect(home.data / "messages.db")) as database:
            return database.execute("SELECT count(*) FROM messages").fetchone()[0]

    def begin():
        app.stdin.close()
        wait_until(lambda: messages_left() < MESSAGES, "the commit reaches the log")

    monkeypatch.setattr(moment, "_read_indexes", lambda *given: (begin(), read_indexes(*given))[1])
    with other_process(home, "sqlite3", modes, "stall") as app:
        if begins == "before the backup":
            begin()
        made = home.back_up()
    assert [each.code for each in made.notices] == ["databases-apart"]


@pytest.mark.parametrize("old_journal", [None, b"", bytes(512)], ids=["none", "empty", "zeroed"])
@pytest.mark.parametrize("modes", ["memory+wal", "off+wal"])
def test_a_backup_waits_for_a_commit_that_has_reached_only_a_database_without_a_log(
    home, open_app, monkeypatch, modes, old_journal
):
    """These statements leave the files and locks as one commit does during its first sync."""
    database, read_indexes = open_app(modes).database, moment._read_indexes
    if old_journal is not None:  # from an earlier journal mode
        _, _, file = database.execute("PRAGMA database_list").fetchall()[0]
        Path(f"{file}-journal").write_bytes(old_journal)
    database.executescript("""
        DELETE FROM main.messages WHERE number = 0;
        BEGIN EXCLUSIVE;
        INSERT INTO archive.messages VALUES (0, '');
    """)
    monkeypatch.setattr(
        moment, "_read_indexes", lambda *given: (read_indexes(*given), database.commit())[0]
    )
    assert restored(home, home.back_up()) == ALL
