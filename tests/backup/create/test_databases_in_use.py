"""SQLite databases that are written to during a backup, on a disk without room for a copy."""

from __future__ import annotations

import operator
import os
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

from quorumvault.backup.archiver.chunker import Chunker
from quorumvault.backup.archiver.source_file import ChangedError
from quorumvault.backup.archiver.walk import Found
from quorumvault.backup.errors import SourceChanged
from quorumvault.storage.client import Storage
from quorumvault_cli.backup.advice import with_advice
from tests.support.backup.calls import restore
from tests.support.backup.stored_backup import KEYS, back_up, read_backup


@pytest.fixture(autouse=True)
def _no_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumvault.backup.archiver.spool.SPARE_BYTES", 2**60)


@pytest.fixture
def phone(workdir: Path) -> Path:
    folder = workdir / "phone"
    folder.mkdir()
    (folder / "messages.db-media").write_bytes(b"read between the database and its log")
    return folder


@pytest.fixture
def database(phone: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(phone / "messages.db", isolation_level=None)
    connection.execute("pragma journal_mode=wal")
    connection.execute("pragma wal_autocheckpoint=0")
    connection.execute("create table messages(number integer primary key, text blob)")
    connection.execute("create index texts on messages(text)")
    write(connection, 50)
    connection.execute("pragma wal_checkpoint(restart)")
    write(connection, 50)
    return connection


def write(connection: sqlite3.Connection, count: int) -> None:
    for _ in range(count):
        connection.execute("insert into messages(text) values (?)", (os.urandom(200),))


def checkpoint(connection: sqlite3.Connection) -> None:
    """Move the contents of the log into the database; the log then begins again."""
    connection.execute("pragma wal_checkpoint(restart)")
    write(connection, 1)


def between(monkeypatch: pytest.MonkeyPatch, act: Callable[[], None], times: int) -> list[str]:
    """Call a function after the database was read and before its log is, for the first `times`
    readings.
    """
    done: list[str] = []
    real = Chunker._file

    def file(self: Chunker, entry: Found, unchanged):
        if entry.path[-1] == b"messages.db-media" and len(done) < times:
            done.append(str(entry.path))
            act()
        real(self, entry, unchanged)

    monkeypatch.setattr(Chunker, "_file", file)
    return done


def restored(storage: Storage, target: Path) -> tuple[str, int]:
    """Whether the restored database is sound, and how many messages it has."""
    restore(storage, KEYS, target)
    connection = sqlite3.connect(target / "phone" / "messages.db")
    try:
        (sound,) = connection.execute("pragma integrity_check(1)").fetchone()
        (count,) = connection.execute("select count(*) from messages").fetchone()
    finally:
        connection.close()
    return sound, count


def test_a_database_is_backed_up_together_with_its_non_empty_log(
    workdir: Path, phone: Path, database: sqlite3.Connection
) -> None:
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone])
        assert restored(storage, workdir / "target") == ("ok", 100)
    database.close()


@pytest.mark.parametrize("ends", ["checkpoint", "closed"])
def test_a_database_is_read_again_if_its_log_was_checkpointed_meanwhile(
    workdir: Path,
    phone: Path,
    database: sqlite3.Connection,
    monkeypatch: pytest.MonkeyPatch,
    ends: str,
) -> None:
    act = database.close if ends == "closed" else lambda: checkpoint(database)
    done = between(monkeypatch, act, times=1)
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone])
        assert len(done) == 1
        assert restored(storage, workdir / "target") == ("ok", 100 + (ends == "checkpoint"))
    database.close()


@pytest.mark.parametrize("skip", [False, True])
def test_a_database_that_keeps_changing_keeps_its_old_version(
    workdir: Path,
    phone: Path,
    database: sqlite3.Connection,
    monkeypatch: pytest.MonkeyPatch,
    skip: bool,
) -> None:
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone])
        between(monkeypatch, lambda: checkpoint(database), times=99)
        (kept,) = back_up(storage, KEYS, [phone], skip_unreadable=skip).kept
        assert (kept.reason, kept.files) == ("changing", 2)
        assert "messages.db is a database in use" in kept.message
        assert restored(storage, workdir / "target") == ("ok", 100)
    database.close()


def test_files_that_are_only_named_like_database_logs_may_change(
    workdir: Path, phone: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (phone / "messages.db-wal").write_bytes(b"of no database")
    done = between(monkeypatch, lambda: (phone / "a").write_bytes(b"new"), times=1)
    with Storage(str(workdir / "storage")) as storage:
        assert back_up(storage, KEYS, [phone]).files in {2, 3}
    assert len(done) == 1


def test_a_change_that_began_after_the_folder_was_listed_is_undone_by_its_journal(
    workdir: Path, phone: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    database = sqlite3.connect(phone / "messages.db", isolation_level=None)
    database.execute("create table messages(number integer primary key, text blob)")
    database.execute("create index texts on messages(text)")
    write(database, 50)
    database.execute("pragma cache_size=2")  # so that the file contains half of a change
    (phone / "a-note").write_bytes(b"read before the database")
    real = Chunker._file

    def file(self: Chunker, entry: Found, unchanged):
        if entry.path[-1] == b"a-note" and not database.in_transaction:
            database.execute("begin immediate")
            write(database, 200)
        real(self, entry, unchanged)

    monkeypatch.setattr(Chunker, "_file", file)
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone])
        assert restored(storage, workdir / "target") == ("ok", 50)
    database.execute("rollback")
    database.close()


@pytest.mark.parametrize("skip", [False, True])
def test_a_database_is_never_stored_without_its_constantly_changing_log(
    workdir: Path,
    phone: Path,
    database: sqlite3.Connection,
    monkeypatch: pytest.MonkeyPatch,
    skip: bool,
) -> None:
    real = Chunker._finish

    def once(self: Chunker, entry: Found, *arguments):
        real(self, entry, *arguments)
        if entry.path[-1] == b"messages.db-wal":
            raise ChangedError

    monkeypatch.setattr(Chunker, "_finish", once)
    monkeypatch.setattr("quorumvault.backup.archiver.chunker.RETRY_AFTER_S", 0)
    with Storage(str(workdir / "storage")) as storage:
        says = r"messages\.db-wal changed each.*the log of the database .*messages\.db, .*VACUUM"
        with pytest.raises(SourceChanged, match=says) as told:
            back_up(storage, KEYS, [phone / "messages.db"], skip_unreadable=skip)
        assert back_up(storage, KEYS, [phone], skip_unreadable=skip).partial
        files = read_backup(storage).files
        assert "phone/messages.db-media" in files
        assert files.keys().isdisjoint({"phone/messages.db", "phone/messages.db-wal"})
    assert f"exclude both: --exclude '{phone}/messages.db' --exclude" in with_advice(told.value)
    database.close()


def test_a_database_is_added_and_dropped_together_with_its_log(
    workdir: Path, phone: Path, database: sqlite3.Connection
) -> None:
    both, media = {"messages.db", "messages.db-wal"}, phone / "messages.db-media"
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone / "messages.db"], exclude=["*-wal"])
        assert read_backup(storage).files.keys() == both
        back_up(storage, KEYS, [media])
        assert read_backup(storage).files.keys() == {*both, media.name}
        assert not back_up(storage, KEYS, [media], drop=[phone / "messages.db"]).notices
        assert read_backup(storage).files.keys() == {media.name}
    database.close()


def test_the_log_of_a_closed_database_goes_without_a_notice(
    workdir: Path, phone: Path, database: sqlite3.Connection
) -> None:
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone / "messages.db"])
        database.close()
        made = back_up(storage, KEYS, [phone / "messages.db"])
    assert (made.files, made.kept, made.notices) == (1, (), ())


@pytest.mark.parametrize("left", ["messages.db", "messages.db-wal"])
def test_a_database_and_a_log_of_different_nights_are_never_combined(
    workdir: Path, phone: Path, database: sqlite3.Connection, left: str
) -> None:
    (phone / "note").touch()
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone])
        write(database, 100)
        checkpoint(database)
        away = phone.rename(workdir / "away")
        phone.mkdir()
        (phone / left).write_bytes((away / left).read_bytes())
        assert back_up(storage, KEYS, [phone]).partial
        assert restored(storage, workdir / "target") == (
            "ok",
            200 if left == "messages.db" else 100,
        )
    database.close()


def test_changing_folders_do_not_use_up_the_attempts_of_a_database(
    workdir: Path, phone: Path, database: sqlite3.Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    acts = [(phone / "a").touch, (phone / "b").touch, lambda: checkpoint(database)]
    between(monkeypatch, map(operator.call, acts).__next__, times=3)
    with Storage(str(workdir / "storage")) as storage:
        back_up(storage, KEYS, [phone])
        assert restored(storage, workdir / "target") == ("ok", 101)
    database.close()
