"""A password's bytes depend on no runtime, and a new vault spends no guess on version 0.1.0."""

from __future__ import annotations

import hashlib
import json
import subprocess
from uuid import uuid4

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import Vault, errors
from quorumvault._values.core import password_forms
from quorumvault_admin import create, directory
from tests.support import ROOT
from tests.support.sdk.client import Client
from tests.support.sdk.core_source import SOURCE
from tests.support.sdk.password_digests import digests
from tests.support.sdk.rust_core import PythonCore
from tests.support.sdk.served_vault import KEY, open_vault

NFC, NFD, HEART = "caf\u00e9", "cafe\u0301", "\U0001fa77"  # the heart is of Unicode 15


def test_the_table_of_unicode_14_never_changes():
    table = (SOURCE / "unicode-14.txt").read_bytes()
    assert hashlib.sha256(table).hexdigest().startswith("a623a2f1617ee0ef")


def test_a_clone_on_windows_compiles_the_same_tables():
    """Git for Windows converts line ends by default, and the core would then find no section."""
    tables = sorted(SOURCE.rglob("*.txt"))
    assert SOURCE / "password-tables.txt" in tables
    for table in tables:
        name = f"HEAD:{table.relative_to(ROOT).as_posix()}"
        command = ["git", "-c", "core.autocrlf=true", "cat-file", "--filters", name]
        assert subprocess.check_output(command, cwd=ROOT).count(b"\r") == 0, table.name


@pytest.mark.parametrize(
    ("stride", "expected"),
    [
        (61, "bd5bb5075d9a10c5b6eef43bd0c5dd34"),
        pytest.param(1, "1d375ab394e693be681d9de2c1a10a67", marks=pytest.mark.gate),
    ],
)
def test_every_code_point_has_the_forms_that_release_0_9_gave_it(stride, expected):
    """The digests are those of that release's Python SDK. Keys depend on them."""
    assert digests(password_forms, stride) == expected


@pytest.mark.parametrize("registered", [NFC + HEART, NFD + HEART])
def test_a_key_opens_whichever_runtime_has_registered_it(served, registered):
    with open_vault(served, nfd_guess=False) as vault:
        vault.register(registered.encode(), KEY)
        assert vault.recover(NFD + HEART) == vault.recover(NFC + HEART) == KEY


@pytest.mark.parametrize(("options", "counted"), [({}, 1), ({"nfd_guess": True}, 2)])
def test_a_client_with_only_urls_tries_the_nfd_form_only_if_asked(served, options, counted):
    Client(served.vault, None).register()
    with open_vault(served, **options) as vault, pytest.raises(errors.WrongPassword):
        vault.recover(NFC)
    assert len(served.vault.record.attempts) == counted


@pytest.mark.parametrize(
    ("setting", "typed", "counted"),
    [({}, NFC, 2), ({"nfd_guess": False}, NFC, 1), ({"nfd_guess": False}, NFD, 2)],
)
def test_the_connection_file_switches_off_only_the_nfd_guess(served, setting, typed, counted):
    Client(served.vault, None).register()
    file = served.connection_file()
    file.write_text(json.dumps(json.loads(file.read_text()) | setting))
    with (
        Vault.from_connection(file, "a", state_file=None, hazmat_identity_ksf=True) as vault,
        pytest.raises(errors.WrongPassword) as caught,
    ):
        vault.for_account("b", state_file=None).recover(typed)
    assert caught.value.counted == len(served.vault.record.attempts) == counted


def test_the_previous_vault_has_its_own_setting():
    old = HonestVault()
    PythonCore(Client(old, None)).register(NFD.encode(), KEY, "any")  # as 0.1.0 did
    phone = Client(HonestVault(cluster_id=uuid4()), None, previous=old, nfd_guess=False)
    assert phone.recover(NFC) == KEY
    assert phone.recover(NFC) == KEY
    with pytest.raises(errors.WrongPassword) as caught:
        phone.recover(NFC + "s")
    assert caught.value.counted == 1


def test_only_a_new_vault_has_the_nfd_guess_off_and_a_rewrite_keeps_the_setting(tmp_path):
    nodes = create.parse_nodes("new", [f"dc{n}@127.0.0.{n}" for n in range(1, 6)])
    cluster = create.create_cluster(tmp_path, name="new", nodes=nodes).cluster
    path = tmp_path / "operator/connection.json"
    directory.save_directory(tmp_path, cluster, pytest.fail)
    file = json.loads(path.read_text())
    assert file.pop("nfd_guess") is False
    path.write_text(json.dumps(file))  # as an earlier version wrote it
    directory.save_directory(tmp_path, cluster, pytest.fail)
    assert json.loads(path.read_text())["nfd_guess"] is True
