"""`Vault`, the connection file and the commands with a previous vault, over TLS."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from uuid import uuid4

import pytest
from typer.testing import CliRunner

from chaos.conformance.vault import CLUSTER, HonestVault
from quorumvault import (
    AsyncVault,
    ConnectionFileError,
    PreviousVault,
    StateFileError,
    Tampered,
    Vault,
    connection,
)
from quorumvault_cli import backup, cluster, record
from quorumvault_cli.exits import Exit
from tests.support.sdk.served_vault import Served

OLD, NEW = "connection.json", "new/connection.json"


@pytest.fixture
def new(served, tmp_path, monkeypatch):
    """The successor of `served`; both.json names the two."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "xdg"))
    Path("new").mkdir()
    successor = Served(HonestVault(cluster_id=uuid4()), tmp_path / "new")
    successor.start()
    served.connection_file()
    successor.connection_file()
    run(cluster, f"succession both.json --current {NEW} --previous {OLD}")
    yield successor
    successor.stop()


def run(group, line):
    result = CliRunner().invoke(
        group.app, f"{line} -o json", input="cobalt ferry underneath nine\n"
    )
    return json.loads(result.stdout) if result.exception is None else result.exception.exit_code


def client(file, state="state", kind=Vault):
    return kind.from_connection(file, "alice", state_file=state, hazmat_identity_ksf=True)


@pytest.mark.parametrize("state", ["state", None])
async def test_each_vault_gets_only_its_own_token(served, new, state):
    async with client(OLD, state, AsyncVault) as vault:
        key = (await vault.register("right")).backup_key
    async with client("both.json", None, AsyncVault) as shared:
        assert await shared.for_account("alice", state_file=state).recover("right") == key
        with pytest.raises(ValueError, match="previous_token"):
            shared.for_account(token="one", state_file=None)
    assert served.vault.active is None
    assert set(served.tokens) & set(new.tokens) == {None}
    async with client(NEW, state, AsyncVault) as vault:
        assert await vault.recover("right") == key


def test_a_moved_key_is_returned_if_the_app_has_no_old_token(served, new, caplog):
    def fail():
        raise RuntimeError("canary")

    with client(NEW) as vault:
        key = vault.register("right").backup_key
    old = PreviousVault([*served.urls.values()], ca_file=served.ca, token=fail, cluster_id=CLUSTER)
    options = {"ca_file": new.ca, "token": "new", "state_file": None, "previous": old}
    with pytest.raises(ValueError, match="must differ"):
        Vault([*new.urls.values()], cluster_id=CLUSTER, **options)
    with Vault(
        [*new.urls.values()], cluster_id=new.vault.cluster_id, hazmat_identity_ksf=True, **options
    ) as vault:
        assert vault.recover("right") == key
    assert "RuntimeError" in caplog.text
    assert "canary" not in caplog.text


def test_the_state_file_of_a_retired_vault_starts_anew(served, new):
    with client(OLD) as vault:
        vault.register("right")
    with client(NEW) as vault, pytest.raises(StateFileError, match="previous"):
        vault.status()
    run(cluster, f"succession new/last.json --current {NEW} --previous {OLD} --retired")
    served.vault.calls.clear()
    with client("new/last.json") as vault:
        assert vault.register("right").confirmed
    assert served.vault.calls == []


@pytest.mark.gate
def test_a_profile_moves_with_tokens_in_place_of_the_tenants_keys(served, new):
    for name, each in (("old", served), ("new", new)):
        each.vault.tokens = (connection.load(each.folder / "connection.json").token("alice"),)
        Path(f"{name}.jwt").write_text(each.vault.tokens[0])
        (each.folder / "tenant.pem").unlink()
    run(backup, f"enable --storage cloud --connection {OLD} --token-file old.jwt --password-file -")
    both = "--connection both.json --token-file new.jwt --previous-token-file old.jwt"
    assert run(record, f"status {both}")["move"] == "due"
    run(backup, f"recover {both} --password-file -")
    assert served.vault.active is None
    assert run(backup, "status")["lock"]["code"] == "held"


def test_record_commands_keep_their_state_file_when_a_new_vault_is_added(new):
    for file in (OLD, "both.json"):
        assert run(record, f"status --connection {file} --account alice")["state"] == "none"
    assert len([*Path("xdg").rglob("*.json")]) == 1


def pin(file, key):
    Path(file).write_text(
        json.dumps(json.loads(Path(file).read_text()) | {"opaque_public_key": key})
    )


@pytest.mark.slow
@pytest.mark.parametrize("pinned", [OLD, NEW])
def test_every_client_obeys_the_public_key_in_a_connection_file(served, new, pinned):
    async def guess_asynchronously():
        async with client("both.json", None, AsyncVault) as vault:
            await vault.recover("wrong")

    with client(OLD) as vault:
        key = vault.register("right").backup_key
    pin(pinned, "A" * 43)
    with client("both.json", None) as vault, pytest.raises(Tampered):
        vault.recover("wrong")
    with pytest.raises(Tampered):
        asyncio.run(guess_asynchronously())

    # Bob is in the second range, and Alice in the first.
    ranges = [{"start": "0000", "current": NEW, "previous": OLD}, {"start": "8000", "current": NEW}]
    Path("map.json").write_text(json.dumps({"ranges": ranges}))
    with Vault.from_connection("map.json", "bob", state_file=None) as bob, pytest.raises(Tampered):
        bob.for_account("alice", state_file=None).recover("wrong")

    for name, file in (("old", OLD), ("new", NEW)):
        Path(f"{name}.jwt").write_text(connection.load(file).token("alice"))
    for access in ("--account alice", "--token-file new.jwt --previous-token-file old.jwt"):
        line = f"recover --connection both.json {access} --password-file - -o json"
        result = CliRunner().invoke(record.app, line, input="wrong\n")
        assert json.loads(result.stdout)["error"] == "Tampered"
    assert not served.vault.record.attempts

    pin(OLD, json.loads(Path("state").read_text())["pins"]["opaque_public_key"])
    with client(OLD, None) as vault:
        assert vault.recover("right") == key
    pin(pinned, "short")
    with pytest.raises(ConnectionFileError, match="opaque_public_key"):
        client(pinned)


def test_bad_files_are_refused_and_nothing_is_written(new):
    for line, code in {
        f"both.json --current {NEW} --previous {OLD}": Exit.CONFLICT,
        f"out --current {NEW} --previous {NEW}": Exit.USAGE,
        f"out --current {NEW} --previous both.json": Exit.USAGE,
        f"out --current {NEW} --previous missing": Exit.USAGE,
        f"out/in --current {NEW} --previous {OLD}": Exit.USAGE,
    }.items():
        assert run(cluster, f"succession {line}") == code
    assert not Path("out").exists()
    for says, fields in {
        "either": {},
        "twice": {"previous": NEW},
        "two vaults": {"previous": "bad"},
        "unknown field": {"previus": OLD},
    }.items():
        Path("bad").write_text(json.dumps({"current": NEW} | fields))
        with pytest.raises(ConnectionFileError, match=says):
            client("bad")


def write_map(*ranges):
    fields = [dict(zip(("start", "current", "previous"), each, strict=False)) for each in ranges]
    Path("map.json").write_text(json.dumps({"ranges": fields}))


@pytest.mark.parametrize(("start", "in_new"), [("2bd7", True), ("2BD8", True), ("2bd9", False)])
def test_the_hash_of_the_name_chooses_the_vault(served, new, start, in_new):
    write_map(("0000", OLD), (start, NEW))  # the hash of "alice" begins with 2bd8
    Path("jwt").write_text(connection.load(Path("map.json"), "alice").token("alice"))
    for option in ("--account alice", "--token-file jwt"):
        assert run(record, f"status --connection map.json {option}")["state"] == "none"
    assert (bool(new.tokens), bool(served.tokens)) == (in_new, not in_new)


def test_a_split_moves_only_the_accounts_of_the_new_range(served, new):
    with client(OLD) as vault:
        key = vault.register("right").backup_key
    write_map(("0000", OLD), ("8000", NEW, OLD))
    with client("map.json") as vault:
        assert vault.recover("right") == key
        assert not new.tokens
        with pytest.raises(ValueError, match="has ranges"):
            vault.for_account(token="of any account", state_file=None)
    write_map(("0000", NEW, OLD), ("8000", OLD))
    with Vault.from_connection("map.json", "bob", state_file=None, hazmat_identity_ksf=True) as bob:
        assert bob.for_account("alice", state_file="state").recover("right") == key
    assert served.vault.active is None
    assert new.vault.active is not None


@pytest.mark.parametrize(
    ("ranges", "says"),
    [
        ([], "length >= 1"),
        ([("0001", OLD)], 'must be "0000"'),
        ([("0000", OLD), ("80", NEW)], r"ranges\[1\].start must be four"),
        ([("0000", OLD), ("0000", NEW)], "sort the ranges"),
        ([("0000", OLD), ("8000", NEW, NEW)], "twice"),
        ([("0000", OLD), ("8000", "missing.json")], "missing.json"),
        ([("0000", "map.json")], "give the file of one"),
    ],
)
def test_a_bad_map_is_refused_for_every_account(new, ranges, says):
    write_map(*ranges)
    with pytest.raises(ConnectionFileError, match=says):
        client("map.json")
