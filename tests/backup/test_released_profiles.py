"""A backup call that failed with an earlier release is continued with what its profile has noted.

tests/support/backup/make_released_profiles.py describes the data.
"""

from __future__ import annotations

import json
import subprocess
import time
from pathlib import Path

import pytest

from quorumvault.backup import Backup
from tests.support.backup.damage_kit import files_in
from tests.support.backup.make_released_profiles import HERE
from tests.support.backup.phones import BackupUser
from tests.support.backup.refusing import Refusing
from tests.support.releases import folder_name, since
from tests.support.sdk import released_states
from tests.support.sdk.client import Client
from tests.support.system import released_vault

pytestmark = pytest.mark.slow


@pytest.fixture(params=since("0.7.0"))
def facts(request, workdir, monkeypatch):
    """Unpack the data into `HERE`, and set the clock to a minute after it was made."""
    archive = released_vault.HERE / folder_name(request.param) / "profiles.tar.xz"
    unpack = ["tar", "--no-same-owner", "-xpf", archive, "-C", workdir]
    subprocess.run(unpack, check=True)
    monkeypatch.chdir(workdir)
    facts, clock = json.loads((workdir / "facts.json").read_text()), time.time
    offset_s = facts["made_at_s"] + 60 - clock()
    monkeypatch.setattr(time, "time", lambda: clock() + offset_s)
    return facts


def has_one_copy(chunk: Path) -> bool:
    chunk_id, _, _copy = chunk.name.partition("-")
    return len(list(chunk.parent.glob(f"{chunk_id}-*"))) == 1


@pytest.mark.parametrize("has_log", [True, False])
def test_a_backup_does_not_repeat_the_checks_in_its_log(facts, monkeypatch, has_log):
    root, read_back = HERE / "limited", facts["limited"]["read_back"]
    # Only the page has two copies. The next backup writes a new page, and never reads the old one.
    read_back = [name for name in read_back if has_one_copy(root / "storage" / name)]
    [log] = root.glob("phone/checked-*")
    if not has_log:
        log.unlink()
    provider = Refusing(monkeypatch)
    Backup(str(root / "storage"), root / "phone").create([root / "files/data"])
    assert {("get", name) in provider.seen for name in read_back} == {not has_log}
    assert not log.exists()

    new = Backup(str(root / "storage"), root / "new")
    new.recover_with_digits(facts["limited"]["digits"])
    new.restore(root / "target")
    assert files_in(root / "target") == files_in(root / "files")


@pytest.mark.parametrize(("has_note", "registrations"), [(True, 1), (False, 2)])
def test_the_repeat_of_a_failed_call_makes_no_second_registration(facts, has_note, registrations):
    saved = facts["changing"]
    user = BackupUser(HERE / "changing", released_states.vault_of(saved["vault"]))
    note = user.root / "phone/failed-call.json"
    first = json.loads(note.read_text())["verifier"]["registration"]
    if not has_note:
        note.unlink()
    user.phone().change_password(saved["password"])
    stranger = Client(user.vault, None)
    assert len({first, stranger.status().registration_id.hex()}) == registrations
    assert stranger.recover(saved["password"]) == user.key()
    assert not note.exists()
