"""`cluster app-file` writes one file with all pins and no secret, which opens with a token."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from uuid import uuid4

import pytest
from typer.testing import CliRunner

from chaos.conformance.vault import HonestVault
from quorumvault import AsyncVault, ConnectionFileError, Vault, VaultError, connection
from quorumvault.errors import Tampered
from quorumvault.events import EventReader
from quorumvault_admin.create import create_cluster
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from quorumvault_engines.encoding import b64u_encode
from tests.support.cluster.table_cluster import place
from tests.support.sdk.served_vault import Served, open_vault

OPERATOR = "vault/operator/connection.json"
UNPINNED = "--allow-missing-pins"
QUICK = {"state_file": None, "hazmat_identity_ksf": True}
URLS = [f"https://seat-{seat}.example" for seat in range(1, 6)]


@pytest.fixture(scope="module")
def created(tmp_path_factory):
    folder = tmp_path_factory.mktemp("created")
    create_cluster(folder, name="table", nodes=[place(seat, seat) for seat in range(1, 6)])
    return folder


@pytest.fixture(autouse=True)
def folder(created, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "xdg"))
    shutil.copytree(created, "vault")


@pytest.fixture
def new(tmp_path):
    Path("new").mkdir()
    successor = Served(HonestVault(cluster_id=uuid4()), tmp_path / "new")
    successor.start()
    yield successor
    successor.stop()


def read(path):
    return json.loads(Path(path).read_text())


def write(path, content):
    Path(path).write_text(json.dumps(content))
    return path


def run(source, *options):
    arguments = ["cluster", "app-file", "app.json", "--connection", str(source), *options]
    return CliRunner().invoke(app, arguments).exception


def app_file(source, *options):
    Path("app.json").unlink(missing_ok=True)
    assert run(source, *options) is None
    return read("app.json")


def refusal(source, *options):
    error = run(source, *options)
    assert error.exit_code == Exit.USAGE
    assert not Path("app.json").exists()
    return str(error)


def test_the_file_has_all_pins_and_nothing_else_of_the_operators_files():
    operator, authority = read(OPERATOR), Path("vault/ca.pem").read_text()
    tenant = {"iss": "app", "alg": "EdDSA", "private_key_file": "missing.pem"}
    write(OPERATOR, operator | {"tenant": tenant, "note": "canary"})
    key = Path("vault/operator/key.pem").read_text()
    Path("vault/ca.pem").write_text(f"# canary\n{key}\n{authority}")

    same = "name", "cluster_id", "opaque_public_key", "signing_keys", "nfd_guess"
    for endpoint in operator["endpoints"]:
        del endpoint["ops_url"]
    expected = {name: operator[name] for name in (*same, "endpoints")} | {"ca_pem": authority}
    assert app_file(OPERATOR) == expected
    assert app_file(write("again.json", expected)) == expected


def test_an_existing_file_is_kept():
    Path("app.json").write_text("precious")
    assert run(OPERATOR).exit_code == Exit.CONFLICT
    assert Path("app.json").read_text() == "precious"


@pytest.mark.parametrize("pin", ["opaque_public_key", "signing_keys"])
def test_a_missing_pin_must_be_accepted(pin):
    write(OPERATOR, read(OPERATOR) | {pin: None})
    assert f"has no {pin}" in refusal(OPERATOR)
    assert app_file(OPERATOR, UNPINNED)[pin] is None


def test_a_previous_vault_needs_its_public_key_but_no_signing_keys():
    old = app_file(OPERATOR) | {"cluster_id": str(uuid4()), "signing_keys": None}
    assert app_file(write("both.json", {"current": OPERATOR, "previous": old}))["previous"] == old
    Path("app.json").unlink()
    write("both.json", {"current": OPERATOR, "previous": old | {"opaque_public_key": None}})
    assert "has no opaque_public_key" in refusal("both.json")


def test_public_urls_go_to_the_seats_in_their_order():
    def options(urls):
        return [f"--url={url}" for url in urls]

    operator = read(OPERATOR)
    write(OPERATOR, operator | {"endpoints": operator["endpoints"][::-1]})
    assert "own URL" in refusal(OPERATOR, *options(URLS[:4]))
    assert "own URL" in refusal(OPERATOR, *options([*URLS[:4], URLS[0]]))
    assert "--url number 5" in refusal(OPERATOR, *options([*URLS[:4], "http://localhost"]))
    last = write("last.json", {"current": OPERATOR, "retired": str(uuid4())})
    assert "for each vault first" in refusal(last, *options(URLS))
    endpoints = app_file(OPERATOR, *options(URLS))["endpoints"]
    assert [(each["seat"], each["url"]) for each in endpoints] == list(enumerate(URLS, start=1))


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"ca_file": None}, "names no authority"),
        ({"ca_file": "key.pem"}, "it is a private key"),
        ({"ca_pem": ""}, "ca_pem is not a PEM certificate"),
        ({"ca_pem": "ca.pem"}, "ca_pem is not a PEM certificate"),
        ({"endpoints": []}, "no endpoints"),
    ],
)
def test_a_file_that_cannot_work_is_refused_with_its_cause(fields, cause):
    write(OPERATOR, read(OPERATOR) | fields)
    assert cause in refusal(OPERATOR)
    with pytest.raises(ConnectionFileError, match=cause):
        Vault.from_connection(OPERATOR, token="t", **QUICK)


def test_a_file_too_large_for_clients_is_not_written(monkeypatch):
    monkeypatch.setattr("quorumvault_admin.app_file.MAX_CONNECTION_BYTES", 10_000)
    ranges = [{"start": f"{start:04x}", "current": OPERATOR} for start in range(10)]
    assert "join neighboring ranges" in refusal(write("map.json", {"ranges": ranges}))


async def test_the_file_alone_opens_with_a_token(served):
    app_file(served.connection_file(), UNPINNED)
    served.ca.unlink()
    async with AsyncVault.from_connection("app.json", token=lambda: "mine", **QUICK) as vault:
        key = (await vault.register("right")).backup_key
        assert await vault.for_account(token="mine", state_file=None).recover("right") == key
    assert set(served.tokens) - {None} == {"Bearer mine"}
    EventReader.from_connection("app.json", token="t").close()


def test_a_given_token_is_used_in_place_of_the_tenants_key(served):
    with Vault.from_connection(served.connection_file(), "alice", token="mine", **QUICK) as vault:
        vault.status()
    assert set(served.tokens) - {None} == {"Bearer mine"}


@pytest.mark.parametrize("pin", ["opaque_public_key", "signing_keys"])
def test_a_client_with_a_token_enforces_each_pin(served, pin):
    shipped = app_file(served.connection_file(), UNPINNED)
    write("app.json", shipped | {pin: read(OPERATOR)[pin]})
    with Vault.from_connection("app.json", token="t", **QUICK) as vault, pytest.raises(Tampered):
        vault.register("right")
    assert served.vault.active is None


def test_a_missing_token_is_named_in_the_callers_terms():
    app_file(OPERATOR)
    with pytest.raises(ConnectionFileError, match=r"give a token of the account$"):
        Vault.from_connection("app.json", "alice", **QUICK)
    with pytest.raises(ValueError, match="give a token"):
        Vault.from_connection("app.json", **QUICK)
    line = "record status --connection app.json --account alice"
    assert "--token-file" in str(CliRunner().invoke(app, line).exception)


def test_the_command_line_keeps_its_state_file_when_it_gets_the_apps_file(served):
    source = served.connection_file()
    app_file(source, UNPINNED)
    Path("jwt").write_text(connection.load(source).token("alice"))
    for path in (source, "app.json"):
        line = f"record status --connection {path} --token-file jwt"
        assert CliRunner().invoke(app, line).exception is None
    assert len(list(Path("xdg/quorumvault").glob("*.json"))) == 1


def test_one_file_moves_a_key_between_the_vaults_of_a_range(served, new):
    with open_vault(served) as vault:
        key = vault.register("right").backup_key
    old, current = str(served.connection_file()), str(new.connection_file())
    ranges = [  # Alice is in the first range.
        {"start": "0000", "current": current, "previous": old},
        {"start": "8000", "current": old, "retired": str(uuid4())},
    ]
    shipped = app_file(write("map.json", {"ranges": ranges}), UNPINNED)
    assert shipped["ranges"][1]["retired"] == ranges[1]["retired"]
    tokens = {"token": "new", "previous_token": "old"}
    with pytest.raises(ValueError, match="account's name"):
        Vault.from_connection("app.json", **tokens, **QUICK)
    with pytest.raises(ValueError, match="previous_token"):
        Vault.from_connection("app.json", "alice", token="new", **QUICK)

    shipped["ranges"][0]["previous"]["opaque_public_key"] = b64u_encode(bytes(32))
    wrong = Vault.from_connection(write("wrong.json", shipped), "alice", **tokens, **QUICK)
    with wrong, pytest.raises(Tampered):
        wrong.recover("right")

    served.tokens.clear()
    with Vault.from_connection("app.json", "alice", **tokens, **QUICK) as vault:
        assert vault.recover("right") == key
        with pytest.raises(ValueError, match="open it for each account"):
            vault.for_account(**tokens, state_file=None)
    assert (served.vault.active, new.vault.active is None) == (None, False)
    assert [set(each.tokens) - {None} for each in (served, new)] == [{"Bearer old"}, {"Bearer new"}]


def test_the_constructor_takes_exactly_one_authority(served):
    with pytest.raises(TypeError, match="either ca_file or ca_pem"):
        open_vault(served, ca_pem=served.ca.read_text())
    with pytest.raises(VaultError, match="ca_pem is not a PEM certificate"):
        open_vault(served, ca_file=None, ca_pem="ca.pem")
