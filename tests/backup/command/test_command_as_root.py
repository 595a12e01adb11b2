"""A command that root runs on a user's profile leaves every file to that user."""

from __future__ import annotations

import os

from tests.support.abilities import needs_root
from tests.support.backup.damage_kit import harm
from tests.support.backup.phones import PASSWORD

USER = 4321


@needs_root
def test_root_leaves_the_profile_and_the_storage_to_their_owner(vault_shell):
    shell, password = vault_shell, "--password-file=-"
    (disk := shell.folder / "disk").mkdir()
    shell.ok("enable", password, "--account=alice", f"--storage={disk}/copies", typed=PASSWORD)

    def entries():
        return [disk, *disk.rglob("*"), *(shell.folder / "phone-1").rglob("*")]

    for path in entries():
        os.chown(path, USER, USER)
    for words in (
        ("create", str(shell.files)),
        ("new-key", password, "--no-other-storage", "--yes"),
        ("forget", "--backup=1", "--yes"),
        ("status",),
    ):
        shell.ok(*words, typed=PASSWORD)
        assert {(each.stat().st_uid, each.stat().st_gid) for each in entries()} == {(USER, USER)}
    for path in disk.glob("copies/*/chunks/*/*"):
        harm(path)
    shell.fails("verify")  # which records the damage
    assert [each for each in entries() if each.stat().st_uid != USER] == []
