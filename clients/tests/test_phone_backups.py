"""The recipe of docs/apps/phone-backups.md, with a real vault and real SQLCipher."""

from __future__ import annotations

import itertools
import json
import os
import shutil
import subprocess
import sys
from contextlib import closing
from uuid import uuid4

import pytest

from clients.tests import sqlcipher_query
from clients.tests.languages import KOTLIN
from clients.tests.support import ROOT
from quorumvault.admin import app_file
from tests.support.docs.pages import blocks

pytestmark = pytest.mark.slow

SCHEMA = """
    PRAGMA journal_mode = WAL;
    PRAGMA user_version = 7;
    CREATE VIRTUAL TABLE messages USING fts5(body);
    CREATE TABLE attachments(object, path);
    CREATE TABLE identity AS SELECT hex(randomblob(16)) AS id;
"""


class Phone:
    """A folder in which Phone.kt runs. A new one has only its own key for SQLCipher."""

    def __init__(self, folder, environment, *, has_key=True):
        self.folder, self.environment = folder, environment
        (folder / "media").mkdir(parents=True)
        (folder / "keystore").write_bytes(os.urandom(32 * has_key))

    def open(self):
        key = (self.folder / "keystore").read_bytes()
        return closing(sqlcipher_query.connect(self.folder / "chat.db", key))

    def receive(self, database, name, *, downloaded=True):
        database.execute("INSERT INTO messages VALUES (?)", [f"look at {name}"])
        database.execute("INSERT INTO attachments VALUES (?, ?)", [uuid4().hex, f"media/{name}"])
        if downloaded:
            (self.folder / "media" / name).write_bytes(name.encode() * 1000)

    def contents(self):
        with self.open() as database:
            assert database.execute("PRAGMA user_version").fetchall() == [(7,)]
            rows = database.execute("SELECT body FROM messages('look')").fetchall()
        media = {each.name: each.read_bytes() for each in (self.folder / "media").iterdir()}
        assert all(data == name.encode() * 1000 for name, data in media.items())
        return [body.split()[-1] for (body,) in rows], sorted(media)

    def start(self, *steps, **variables):
        command, environment = (
            [*KOTLIN[:-1], "tests.phone.PhoneKt", *steps],
            self.environment | variables,
        )
        return subprocess.run(
            command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False
        )

    def run(self, *steps):
        """The attachments that the steps report as missing."""
        done = self.start(*steps)
        assert done.returncode == 0, done.stderr
        assert not (self.folder / "backup-scratch").exists()
        return [each.removeprefix("media/") for each in done.stdout.splitlines()]


@pytest.fixture
def cloud(tmp_path):
    (tmp_path / "cloud").mkdir()
    return tmp_path / "cloud"


@pytest.fixture
def new_phone(vault, cloud, tmp_path):
    (tmp_path / "connection.json").write_text(json.dumps(app_file.content(vault.connection_file)))
    environment = os.environ | {
        "CONNECTION": str(tmp_path / "connection.json"),
        "TOKEN": vault.token(uuid4().hex),
        "CLOUD": str(cloud),
        "SQL": f"{sys.executable}\n-I\n{sqlcipher_query.__file__}",
    }
    return lambda **options: Phone(tmp_path / uuid4().hex, environment, **options)


@pytest.fixture
def phone_with_key(new_phone):
    """Like `new_phone`, but each has the backup key already, which saves a login."""
    key = os.urandom(32)

    def make():
        (phone := new_phone()).folder.joinpath("backup-key").write_bytes(key)
        return phone

    return make


@pytest.fixture
def old(phone_with_key):
    """A phone that has backed up the picture `a`, and has since deleted it and received `b`."""
    with (phone := phone_with_key()).open() as database:
        database.executescript(SCHEMA)
        phone.receive(database, "a")
        phone.run("back-up")
        database.executescript("DELETE FROM messages; DELETE FROM attachments")
        phone.receive(database, "b")
    return phone


def test_the_page_shows_the_code_that_these_tests_run():
    source = (ROOT / "clients/kotlin/src/test/kotlin/tests/phone/PhoneBackup.kt").read_text()
    assert blocks("docs/apps/phone-backups.md")["The code"] == [
        source.partition("package tests.phone\n\n")[2]
    ]


@pytest.mark.parametrize("has_key", [True, pytest.param(False, marks=pytest.mark.release)])
def test_the_password_restores_all_that_a_missing_attachment_leaves(new_phone, cloud, has_key):
    first, second, third = (new_phone(has_key=has_key) for _ in range(3))
    with first.open() as database:  # the commits are still in the log
        database.executescript(SCHEMA)
        first.receive(database, "never-downloaded", downloaded=False)
        first.receive(database, "photo")
        assert first.run("register", "back-up") == ["never-downloaded"]
    assert (b"look at" in (first.folder / "chat.db").read_bytes()) != has_key
    secrets = [b"look at", b"photo", *[(first.folder / "keystore").read_bytes()] * has_key]
    assert not any(text in each.read_bytes() for each in cloud.iterdir() for text in secrets)

    # The second phone makes a backup before it has restored the photo, and is then lost too.
    assert second.run("recover", "database", "back-up") == ["never-downloaded"]
    assert third.run("recover", "database", "attachments") == ["never-downloaded"]
    assert third.contents() == (["never-downloaded", "photo"], ["photo"])


@pytest.mark.release
def test_only_the_phone_that_made_or_restored_the_backup_changes_it(old, phone_with_key, cloud):
    def refuses(phone, *steps):
        before = {each: each.read_bytes() for each in cloud.iterdir()}
        done = phone.start(*steps)
        assert {each: each.read_bytes() for each in cloud.iterdir()} == before
        return done.stderr

    with (empty := phone_with_key()).open() as database:
        database.executescript(SCHEMA)
    assert "another installation" in refuses(empty, "back-up")
    assert "already has a database" in refuses(empty, "database")
    assert empty.contents() == ([], [])
    phone_with_key().run("database")
    assert "another installation" in refuses(old, "back-up")


@pytest.mark.release
def test_a_phone_that_has_lost_its_database_keeps_the_backup_and_restores_it(old):
    """Android deletes a database that is corrupt, and the app then creates an empty one."""
    (old.folder / "chat.db").unlink()
    with old.open() as database:
        database.executescript(SCHEMA)
    assert "another installation or database" in old.start("back-up").stderr
    (old.folder / "chat.db").unlink()
    old.run("database", "back-up")
    assert old.contents()[0] == ["a"]


@pytest.mark.release
@pytest.mark.parametrize("cut", ["database", "key"])
def test_a_damaged_upload_deletes_nothing_and_the_older_backup_is_restored(
    old, phone_with_key, cut
):
    assert "DamagedFile" in old.start("back-up", CUT=cut).stderr
    (new := phone_with_key()).run("database", "attachments")
    assert new.contents() == (["a"], ["a"])


@pytest.mark.release
@pytest.mark.parametrize("fault", ["lost", "exchanged"])
def test_an_attachment_that_the_storage_has_spoilt_costs_only_itself(
    old, phone_with_key, cloud, fault
):
    with old.open() as database:
        old.receive(database, "c")
        old.run("back-up")
        b, c = (cloud / name for (name,) in database.execute("SELECT object FROM attachments"))
    b.unlink()
    if fault == "exchanged":
        shutil.copy(c, b)
    assert (new := phone_with_key()).run("database", "attachments") == ["b"]
    assert new.contents() == (["b", "c"], ["c"])


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_backup_that_is_killed_at_any_step_leaves_a_whole_one(
    old, phone_with_key, cloud, tmp_path
):
    shutil.copytree(cloud, tmp_path / "before")
    restored = []
    for step in itertools.count(1):
        shutil.rmtree(cloud)
        shutil.copytree(tmp_path / "before", cloud)
        status = old.start("back-up", KILL_AT=str(step)).returncode
        (new := phone_with_key()).run("database", "attachments")
        restored.append(new.contents())
        if status != 9:
            break
    assert (status, restored) == (0, [(["a"], ["a"])] * 3 + [(["b"], ["b"])] * 4)
    assert len([*cloud.iterdir()]) == len(["owner", "key", "database", "b"])
