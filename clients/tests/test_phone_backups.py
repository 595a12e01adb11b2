"""The recipe of docs/apps/phone-backups.md, with a real vault and real SQLCipher."""

from __future__ import annotations

import itertools
import json
import os
import shutil
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from uuid import uuid4

import pytest

from clients.tests import sqlcipher_query
from clients.tests.languages import KOTLIN
from clients.tests.support import ROOT
from quorumvault_admin import app_file
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

SCHEMA = """
    PRAGMA journal_mode = WAL;
    PRAGMA user_version = 7;
    CREATE VIRTUAL TABLE messages USING fts5(body);
    CREATE TABLE attachments(object, path);
    CREATE TABLE identity AS SELECT hex(randomblob(16)) AS id;
"""


class KotlinPhone:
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
            self.environment | {name: str(value) for name, value in variables.items()},
        )
        return subprocess.run(
            command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False
        )

    def run(self, *steps, **variables):
        """The attachments that the steps report as missing, and the warnings about the key."""
        done = self.start(*steps, **variables)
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
    return lambda **options: KotlinPhone(tmp_path / uuid4().hex, environment, **options)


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


@pytest.mark.parametrize("has_key", [True, pytest.param(False, marks=pytest.mark.gate)])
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


@pytest.mark.gate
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


@pytest.mark.gate
def test_a_phone_that_has_lost_its_database_keeps_the_backup_and_restores_it(old):
    """Android deletes a database that is corrupt, and the app then creates an empty one."""
    (old.folder / "chat.db").unlink()
    with old.open() as database:
        database.executescript(SCHEMA)
    assert "another installation or database" in old.start("back-up").stderr
    (old.folder / "chat.db").unlink()
    old.run("database", "back-up")
    assert old.contents()[0] == ["a"]


@pytest.mark.gate
@pytest.mark.parametrize("cut", ["database", "key"])
def test_a_damaged_upload_deletes_nothing_and_the_older_backup_is_restored(
    old, phone_with_key, cut
):
    for _ in range(2):
        assert "DamagedFile" in old.start("back-up", CUT=cut).stderr
    (new := phone_with_key()).run("database", "attachments")
    assert new.contents() == (["a"], ["a"])


@pytest.mark.gate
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


@pytest.mark.gate
@pytest.mark.timeout(1800)
def test_a_backup_that_is_killed_at_any_step_leaves_a_whole_one(
    old, phone_with_key, cloud, tmp_path
):
    shutil.copytree(cloud, tmp_path / "before")
    restored = []
    for step in itertools.count(1):
        shutil.rmtree(cloud)
        shutil.copytree(tmp_path / "before", cloud)
        status = old.start("back-up", KILL_AT=str(step)).returncode
        (new := phone_with_key()).run("database", "attachments", QUOTA=0)  # `old` stays the owner
        restored.append(new.contents())
        assert old.run("back-up") == []
        assert len([*cloud.iterdir()]) == len(["owner", "key", "database", "b"])
        if status != 9:
            break
    assert (status, restored) == (0, [(["a"], ["a"])] * 2 + [(["b"], [])] * 4 + [(["b"], ["b"])])


@pytest.mark.gate
@pytest.mark.parametrize("cut", ["nothing", "database"])
def test_runs_that_fail_night_after_night_leave_at_most_two_databases(old, cloud, cut):
    if cut == "database":
        (cloud / "database-1").write_bytes(b"damaged")
    for step in (3, 3, 4, 5, 3):
        assert old.start("back-up", KILL_AT=step, CUT=cut).returncode
        assert len([*cloud.glob("database-*")]) <= 2
    assert old.run("back-up") == []


@pytest.mark.gate
def test_a_backup_that_could_not_be_downloaded_is_not_overwritten(old, phone_with_key, cloud):
    (cloud / "database-1").write_bytes(b"damaged")
    assert old.start("back-up", KILL_AT=3).returncode == 9
    failed = old.start("back-up", WITHHOLDS="database-2", CUT="database")
    (new := phone_with_key()).run("database")
    assert new.contents()[0] == ["b"]
    assert "connection is lost" in failed.stderr


@pytest.mark.gate
def test_a_database_without_its_key_counts_as_damaged(old, phone_with_key, cloud):
    assert old.start("back-up", KILL_AT=3).returncode == 9
    (cloud / "key-2").unlink()
    (new := phone_with_key()).run("database", "attachments", QUOTA=0)
    assert new.contents() == (["a"], ["a"])
    assert old.run("back-up") == []


@pytest.mark.gate
def test_a_damaged_upload_of_the_owner_does_not_end_the_backups(phone_with_key):
    with (phone := phone_with_key()).open() as database:
        database.executescript(SCHEMA)
    phone.start("back-up", CUT="owner")
    assert phone.run("back-up") == []


@pytest.mark.gate
def test_a_backup_of_the_recipe_of_0_6_0_is_restored_and_continued(new_phone, cloud):
    shutil.copytree(ROOT / "clients/tests/released_0_6/phone-backup", cloud, dirs_exist_ok=True)
    (new := new_phone()).folder.joinpath("backup-key").write_bytes(bytes(range(32)))
    assert new.run("database", "attachments", "back-up") == []
    assert new.contents() == (["a"], ["a"])


@pytest.mark.gate
def test_a_backup_that_starts_during_a_restore_waits_for_it(old, phone_with_key):
    old.run("back-up")
    assert "no database yet" in (new := phone_with_key()).start("back-up").stderr
    assert new.run("database+back-up", "attachments+back-up") == []
    assert new.contents() == (["b"], ["b"])


@pytest.mark.gate
@pytest.mark.parametrize("fault", ["unreadable", "too large", "refused"])
def test_an_attachment_that_cannot_be_saved_costs_only_itself(old, phone_with_key, fault):
    with old.open() as database:
        old.receive(database, "c")
    (file := old.folder / "media/b").unlink()
    if fault == "unreadable":
        file.symlink_to("/proc/self/mem")  # it opens, and then fails like a broken card
    else:
        file.write_bytes(bytes(2_000_000))
    hidden = {"HIDES_QUOTA": 1} if fault == "refused" else {}
    assert old.run("back-up", QUOTA=1_000_000, **hidden) == ["b"]
    assert (new := phone_with_key()).run("database", "attachments") == ["b"]
    assert new.contents() == (["b", "c"], ["c"])


# ---------------------------------------------------------------- a full storage


def used_bytes(cloud):
    return sum(each.stat().st_size for each in cloud.iterdir())


@pytest.mark.gate
@pytest.mark.parametrize("fault", [{"QUOTA": 0}, {"KILL_AT": 1}], ids=["full", "killed"])
def test_a_restore_needs_no_upload_and_the_next_backup_takes_over(old, phone_with_key, fault):
    new, late = phone_with_key(), phone_with_key()
    for phone in (new, late):
        assert phone.start("database", **fault).returncode == (9 if "KILL_AT" in fault else 0)
    assert new.run("attachments", QUOTA=0) == []
    assert new.contents() == (["a"], ["a"])
    new.run("back-up")
    for phone in (old, late):
        assert "another installation" in phone.start("back-up").stderr


@pytest.mark.gate
@pytest.mark.usefixtures("old")
def test_a_postponed_takeover_does_not_pass_to_an_empty_database(phone_with_key):
    (new := phone_with_key()).run("database", QUOTA=0)
    (new.folder / "chat.db").unlink()
    with new.open() as database:
        database.executescript(SCHEMA)
    for step in ("back-up", "drop"):
        assert "another installation or database" in new.start(step).stderr


@pytest.mark.gate
def test_attachments_leave_room_for_the_next_messages(old, phone_with_key):
    with old.open() as database:
        for number in range(20):
            old.receive(database, f"video{number}")
        assert 0 < len(old.run("back-up", QUOTA=150_000)) < 20
        old.receive(database, "latest", downloaded=False)
        old.run("back-up", QUOTA=150_000)
    (new := phone_with_key()).run("database")
    assert "latest" in new.contents()[0]


@pytest.mark.gate
def test_what_no_backup_needs_is_freed_before_the_upload(old, cloud):
    (cloud / uuid4().hex).write_bytes(bytes(200_000))
    assert old.run("back-up", QUOTA=used_bytes(cloud)) == []


@pytest.mark.gate
def test_what_the_last_backup_needs_is_freed_only_if_the_user_agrees(old, phone_with_key, cloud):
    with old.open() as database:
        old.receive(database, "video" * 20)
        old.run("back-up")
        database.execute("DELETE FROM attachments WHERE path LIKE '%video'")
    before, quota = sorted(cloud.iterdir()), used_bytes(cloud)
    assert "over the quota" in old.start("back-up", QUOTA=quota).stderr
    assert sorted(cloud.iterdir()) == before
    old.run("drop", QUOTA=0)
    assert len([*cloud.iterdir()]) == len(before) - 1
    assert old.run("back-up", QUOTA=quota) == []
    assert phone_with_key().run("database", "attachments") == []


# ---------------------------------------------------------------- the key in the vault


@pytest.fixture
def registered(new_phone):
    with (phone := new_phone()).open() as database:
        database.executescript(SCHEMA)
    assert phone.run("register", "back-up") == []
    return phone


@pytest.mark.gate
@pytest.mark.parametrize("steps", [["register"], ["delete"], ["guess"] * 10], ids=min)
def test_a_key_that_the_vault_has_lost_is_reported_and_the_backup_is_made(
    registered, new_phone, cloud, steps
):
    new_phone().run(*steps)
    assert registered.run("back-up") == ["key is gone"]
    assert (cloud / "database-2").exists()
    failed = registered.start("back-up", QUOTA=0)
    assert (failed.returncode, failed.stdout) == (1, "key is gone\n")


@pytest.mark.gate
def test_the_check_costs_no_guess_and_accepts_a_new_password(registered):
    assert registered.run("change-password", "guess", "back-up", "guesses") == ["9"]
    (registered.folder / "registration").unlink()  # as in an app that has never saved it
    assert registered.run("back-up") == []


@pytest.mark.gate
def test_a_silent_vault_delays_the_check_and_not_the_backup(registered, cloud, tmp_path):
    connection = json.loads((tmp_path / "connection.json").read_text())
    with socket.create_server(("127.0.0.1", 0)) as silent, ThreadPoolExecutor(1) as thread:
        for each in connection.get("current", connection)["endpoints"]:
            each["url"] = f"https://127.0.0.1:{silent.getsockname()[1]}/{each['seat']}"
        (tmp_path / "connection.json").write_text(json.dumps(connection))
        night = thread.submit(registered.run, "back-up")
        wait_until((cloud / "database-2").exists, "the backup precedes the vault's timeout", 25)
        assert night.result() == ["key is unchecked"]
