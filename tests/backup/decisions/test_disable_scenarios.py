"""What `disable` deletes and keeps, and the order in which it asks, waits and deletes."""

from __future__ import annotations

import shutil
import threading

import pytest

from quorumvault.backup.errors import BackupError
from quorumvault.backup.key.key_store import FileKeyStore
from quorumvault.backup.key.manager import KeyManager
from quorumvault.storage.client import Storage
from tests.support.backup.phones import PASSWORD
from tests.support.backup.refusing import Refusing
from tests.support.sdk.client import Killed

pytestmark = pytest.mark.slow
SCENARIOS = []


def scenario(function):
    SCENARIOS.append(function)
    return function


def join(user):
    tablet = user.phone("tablet")
    tablet.recover_with_password(PASSWORD)
    tablet.create([user.data])


def killed_in(user, owner, method):
    def kill(*_):
        raise Killed(method)

    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        patch.setattr(owner, method, kill)
        user.phone().disable(delete_copies=True, no_other_device=True, delete_vault_key=True)


@scenario
def no_backup(user):
    user.phone().enable_with_password(PASSWORD)


@scenario
def alone(user):
    no_backup(user)
    user.phone().create([user.data])


@scenario
def alone_with_digits(user):
    user.phone().enable_with_digits(user.phone().make_digits())
    user.phone().create([user.data])


@scenario
def alone_with_a_former_key(user):
    alone(user)
    user.phone().new_key([user.data], password=PASSWORD, no_other_storage=True)


@scenario
def with_another_device(user):
    alone(user)
    join(user)


@scenario
def only_another_device_has_backups(user):
    no_backup(user)
    join(user)


@scenario
def alone_in_a_remote_storage(user):
    alone(user)
    user.is_remote = True


@scenario
def with_another_device_in_a_remote_storage(user):
    with_another_device(user)
    user.is_remote = True


@scenario
def another_device_appears_during_the_wait(user):
    with_another_device(user)
    hidden = {path: user.fresh("hidden") for path in user.storage.glob("*/*/*02-*")}
    for path, place in hidden.items():
        path.rename(place)
    user.is_remote = True
    user.during_wait = lambda: [place.rename(path) for path, place in hidden.items()]


@scenario
def another_device_is_gone_at_the_second_listing(user):
    """That listing may be the outdated one, so the folder must stay."""
    with_another_device_in_a_remote_storage(user)
    user.after_begin = lambda: [path.unlink() for path in user.storage.glob("*/*/*02-*")]


@scenario
def cancelled_during_the_wait(user):
    alone_in_a_remote_storage(user)
    user.during_wait = user.stop.set


@scenario
def an_own_backup_is_missing(user):
    alone(user)
    user.phone().create([user.data])
    for path in user.storage.glob("*/*/*01-*"):
        if path.parent.name in {"manifests", "spares"}:
            path.unlink()


@scenario
def storage_refuses(user):
    alone(user)
    user.refusing.refuse(lambda *_: True, "EIO")


@scenario
def storage_is_unplugged_with_digits(user):
    alone_with_digits(user)
    shutil.rmtree(user.storage)


@scenario
def repeated_after_the_manifests_were_deleted(user):
    alone(user)
    killed_in(user, Storage, "sync")


@scenario
def repeated_after_the_record_was_deleted(user):
    alone(user)
    killed_in(user, KeyManager, "erase_device")


@scenario
def repeated_after_the_key_was_erased(user):
    repeated_after_the_record_was_deleted(user)
    FileKeyStore(user.root / "phone").erase("current")


@pytest.mark.parametrize("copies", ["keep", "delete"])
@pytest.mark.parametrize("prepare", SCENARIOS, ids=lambda each: each.__name__)
def test_the_result_and_the_requests_are_as_recorded(
    prepare, copies, user, transcript, recorded, monkeypatch
):
    user.refusing, user.stop, user.is_remote = Refusing(monkeypatch), threading.Event(), False
    user.during_wait = user.after_begin = lambda: None
    prepare(user)
    begin, end = KeyManager.begin_disable, KeyManager.end_disable

    def begin_disable(manager, change):
        transcript.note(f"=> begin, keeps the record: {change.keeps_record}")
        user.after_begin()
        return begin(manager, change)

    def end_disable(manager, change):
        transcript.note(f"=> end, keeps the record: {change.keeps_record}")
        return end(manager, change)

    monkeypatch.setattr(KeyManager, "begin_disable", begin_disable)
    monkeypatch.setattr(KeyManager, "end_disable", end_disable)
    user.stop.wait = lambda _: (transcript.note("=> wait"), user.during_wait())
    phone = user.phone()
    if user.is_remote:
        phone._parts.storage.open().folder = None
    with transcript.requests():
        try:
            erases = copies == "delete"
            done = phone.disable(
                delete_copies=erases, no_other_device=True, delete_vault_key=erases, stop=user.stop
            )
            transcript.note(f"=> record deleted: {done.record_deleted}, others: {done.others}")
            transcript.note(f"=> removed: {done.removed_objects}, kept: {done.kept}")
            for notice in done.notices:
                transcript.note(f"=> {notice.code}: {notice.message.split(str(user.root))[0]}")
        except BackupError as error:
            transcript.note(f"=> {type(error).__name__}")
    transcript.note(f"=> has its key: {user.key() is not None}, stored: {user.folders_in_use()}")
    transcript.compare(recorded, f"{prepare.__name__}, {copies} copies")
