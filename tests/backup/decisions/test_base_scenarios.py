"""Which backups a new one builds on, and what it asks the storage to find that out."""

from __future__ import annotations

import shutil

import pytest

from quorumvault.backup import catalog, create
from quorumvault.backup.errors import BackupError, FutureVersion
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.series import Series
from tests.support.backup import second_writer
from tests.support.backup.phones import PASSWORD
from tests.support.backup.refusing import Refusing

pytestmark = pytest.mark.slow
SCENARIOS = []


def scenario(function):
    SCENARIOS.append(function)
    return function


def back_up(user, times=1):
    for _ in range(times):
        (user.fresh("data/file")).write_text("new")
        user.phone().create([user.data])


def series(user):
    return Series(user.root / "phone")


def newest(user):
    return user.phone()._parts.copies.catalog(Keys.of(user.key())).backups[0]


def page_files(user):
    backup = newest(user)
    pages = (*backup.manifest.pages, *backup.manifest.reserved)
    return [user.storage / backup.keys.chunk_name(page.id, page.copy) for page in pages]


def lose_manifest(user):
    for path in user.storage.glob(f"*/*/{newest(user).name.rpartition('/')[2]}"):
        path.unlink()


def lose_pages(user):
    for path in page_files(user):
        path.unlink()


def lose_cache(user):
    shutil.rmtree(series(user).cache)


def change_series(user, **fields):
    changed = series(user)
    for name, value in fields.items():
        setattr(changed.state, name, value)
    changed.save()


def back_up_and_put_back(user, folder):
    """Make a backup, and then replace the profile or the storage with its copy from before."""
    shutil.copytree(folder, user.root / "old")
    back_up(user)
    shutil.rmtree(folder)
    (user.root / "old").rename(folder)


@scenario
def first_backup(user):
    pass


@scenario
def two_backups(user):
    back_up(user, 2)


@scenario
def cache_lost(user):
    back_up(user, 2)
    lose_cache(user)


@scenario
def newest_pages_lost(user):
    back_up(user, 2)
    lose_pages(user)
    lose_cache(user)


@scenario
def only_pages_lost(user):
    back_up(user)
    lose_pages(user)
    lose_cache(user)


@scenario
def newest_manifest_lost(user):
    back_up(user, 2)
    lose_manifest(user)


@scenario
def newest_manifest_lost_and_its_page_refused(user):
    back_up(user, 2)
    pages = page_files(user)
    lose_manifest(user)
    user.refusing.refuse_objects(*pages, kinds=("get", "size"), answer="EACCES")


@scenario
def storage_rolled_back(user):
    back_up(user)
    back_up_and_put_back(user, user.storage)


@scenario
def storage_emptied(user):
    back_up(user)
    lose_pages(user)
    lose_manifest(user)


@scenario
def newest_is_unconfirmed(user):
    back_up(user, 2)
    series(user).withdraw([newest(user).name])


@scenario
def only_backup_is_unconfirmed(user):
    back_up(user)
    series(user).withdraw([newest(user).name])


@scenario
def profile_rolled_back(user):
    back_up(user)
    back_up_and_put_back(user, user.root / "phone")


@scenario
def profile_rolled_back_and_its_backup_expired(user):
    back_up(user)
    first = newest(user).name.rpartition("/")[2]
    pages = page_files(user)
    back_up_and_put_back(user, user.root / "phone")
    for path in (*user.storage.glob(f"*/*/{first}"), *pages):
        path.unlink()


@scenario
def last_backup_has_a_former_key(user):
    back_up(user)
    user.phone().new_key([user.data], password=PASSWORD, no_other_storage=True)
    name = newest(user).name
    lose_manifest(user)
    series(user).withdraw([name])


@scenario
def last_backup_has_format_1(user):
    second_writer.write(user.storage, user.key(), user.data)
    user.phone()._parts.manager.update(generation=1, last_created_s=newest(user).manifest.created_s)


@scenario
def carried_files_and_their_list_lost(user):
    only_pages_lost(user)
    change_series(user, carried=(((b"data",), 1),))


@scenario
def carried_files_and_their_list_refused(user):
    back_up(user)
    lose_cache(user)
    change_series(user, carried=(((b"data",), 1),))
    user.refusing.refuse_objects(*page_files(user), answer="EACCES")


@scenario
def list_of_files_refused(user):
    back_up(user)
    lose_cache(user)
    user.refusing.refuse_objects(*page_files(user), answer="EACCES")


@scenario
def manifest_of_a_newer_format(user):
    back_up(user)
    for path in user.storage.glob(f"*/*/{newest(user).name.rpartition('/')[2]}"):
        user.future.add(str(path.relative_to(user.storage)))


@pytest.mark.parametrize("prepare", SCENARIOS, ids=lambda each: each.__name__)
def test_the_base_and_the_requests_are_as_recorded(
    prepare, user, transcript, recorded, monkeypatch
):
    user.refusing, user.future = Refusing(monkeypatch), set()
    user.phone().enable_with_password(PASSWORD)
    prepare(user)
    read_document, scope = catalog.read_document, create.Scope

    def read(storage, keys, name, *more):
        if name in user.future:
            raise FutureVersion(name)
        return read_document(storage, keys, name, *more)

    def note_base(options, history, **more):
        for role in ("last", "known", "standing"):
            transcript.note(f"=> {role}: {getattr(getattr(history, role), 'name', None)}")
        transcript.note(f"=> has backups: {history.has_backups}, sources: {len(history.sources)}")
        return scope(options, history, **more)

    monkeypatch.setattr(catalog, "read_document", read)
    monkeypatch.setattr(create, "Scope", note_base)
    with transcript.requests():
        try:
            made = user.phone().create([user.data], workers=1)
            transcript.note(f"=> {made.device} {[each.code for each in made.notices]}")
        except BackupError as error:
            transcript.note(f"=> {type(error).__name__}")
    transcript.compare(recorded, prepare.__name__)
