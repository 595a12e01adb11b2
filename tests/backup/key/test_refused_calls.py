"""A refused call changes nothing, and arguments work in the forms that programmers write."""

from __future__ import annotations

from uuid import uuid4

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import errors
from quorumvault.backup import AlreadyEnabled, Backup
from quorumvault.backup.options import Check, CreateOptions
from quorumvault_cli.backup import saved_settings
from tests.support.backup.phones import BackupUser
from tests.support.sdk.client import Client

PASSWORD = "a few unusual words"


@pytest.mark.parametrize("command", ["enable", "recover"])
def test_a_refused_command_leaves_neither_a_vault_nor_settings_in_the_profile(vault_shell, command):
    vault_shell.storage.mkdir()
    options = ("--password", "--account", "carol", "--password-file", "-")
    _, said = vault_shell.fails(command, *options, typed="short\n")
    assert said["error"] in {"WeakPassword", "NotRegistered", "Usage"}
    assert vault_shell.served.tokens
    profile = saved_settings.folder("default")
    assert not (profile / "vault.json").exists()
    assert saved_settings.load(profile) == saved_settings.Settings()


def test_a_profile_that_one_vault_has_refused_can_use_another(tmp_path):
    user = BackupUser(tmp_path)
    Client(user.vault, None).register()
    with user.phone() as phone, pytest.raises(AlreadyEnabled):
        phone.enable_with_password(PASSWORD, check_strength=False)
    user.vault = HonestVault(cluster_id=uuid4())
    with user.phone() as phone:
        assert phone.enable_with_password(PASSWORD, check_strength=False).mode == "password"


def test_enabling_keeps_a_key_that_another_device_has_registered_meanwhile(tmp_path):
    user = BackupUser(tmp_path)

    def other_device_is_faster(call, answer):
        if call.path == "/v1/registrations":
            user.vault.interfere = None
            Client(user.vault, None).register(key=b"the first key")
        return answer()

    user.vault.interfere = other_device_is_faster
    with user.phone() as phone:
        with pytest.raises(errors.AlreadyRegistered):
            phone.enable_with_password(PASSWORD, check_strength=False)
        assert (phone.status().mode, phone.status().unfinished) == ("off", None)
    assert Client(user.vault, None).recover() == b"the first key"


def test_single_values_and_paths_with_a_tilde_work(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data").mkdir()
    for name in ("kept.txt", "other.txt", "left.tmp"):
        (tmp_path / "data" / name).write_text(name)
    with Backup(tmp_path / "storage", "~/profile") as backup:
        backup.enable_with_digits(backup.make_digits())
        backup.create("~/data", exclude="*.tmp", check="all")
        assert sum(each.path.endswith((".txt", ".tmp")) for each in backup.files()) == 2
        backup.restore("~/out", only="data/kept.txt")
        for name, call in (
            ("keep_days", lambda: backup.create("~/data", keep_days="7")),
            ("workers", lambda: backup.create("~/data", workers="2")),
            ("progress", lambda: backup.verify(progress=print)),
            ("generation", lambda: backup.verify(generation="1")),
            ("at", lambda: backup.verify(at="2026-01-01")),
            ("delete_copies", lambda: backup.disable(delete_copies="no")),
            (
                "delete_vault_key",
                lambda: backup.disable(delete_copies=False, delete_vault_key="no"),
            ),
            ("replace", lambda: backup.enable_with_password(PASSWORD, replace="no")),
            ("vault", lambda: Backup(None, "~/profile", vault=object())),
        ):
            with pytest.raises(TypeError, match=f"^{name} must be"):
                call()
    assert [each.name for each in (tmp_path / "out/data").iterdir()] == ["kept.txt"]
    assert not (tmp_path / "~").exists()
    assert CreateOptions([], check="all").check is Check.ALL
