"""Each usual form of an argument works, or is refused by its name before anything is sent."""

from __future__ import annotations

import asyncio
import json
from datetime import timedelta
from uuid import uuid4

import pytest

from quorumvault import AsyncVault, Endpoint, RetiredVault, Vault, connection, errors
from tests.support.sdk.served_vault import KEY, open_vault


class Text(str):
    """Parsers such as tomlkit return their own subclass of `str`."""

    __slots__ = ()


FORMS = {
    "endpoints of the file": lambda file, _: {"endpoints": file["endpoints"]},
    "one URL": lambda _, urls: {"endpoints": urls[0]},
    "a generator": lambda _, urls: {"endpoints": iter(urls)},
    "/v1": lambda _, urls: {"endpoints": [f"{url}/v1/" for url in urls]},
    "white space": lambda _, urls: {"endpoints": [f" {url}\n" for url in urls]},
    "numbers as text": lambda _, urls: {"endpoints": [Endpoint(urls[0], "1", "1")]},
    "a subclass of str": lambda _, urls: {"endpoints": [Endpoint(Text(urls[0]), dc=Text("a"))]},
    "half a character": lambda _, urls: {"endpoints": [Endpoint(urls[0], dc="a\udcff")]},
    "cluster_id as text": lambda file, _: {"cluster_id": file["cluster_id"]},
    "timedelta": lambda *_: {"timeout_s": timedelta(seconds=20)},
    "~": lambda *_: {"state_file": "~/state.json"},
}


@pytest.fixture
def home(tmp_path, monkeypatch):
    for name in ("home", "cwd"):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / "cwd")
    return tmp_path / "home"


def test_the_usual_forms_of_the_constructors_arguments_work(served, home):
    file = json.loads(served.connection_file().read_text())
    for name, form in FORMS.items():
        with open_vault(served, **form(file, list(served.urls.values()))) as vault:
            assert vault.status().state == "none", name
    assert (home / "state.json").exists()
    assert not any((home.parent / "cwd").iterdir())


def test_a_state_file_stays_where_it_is(served, home, monkeypatch):
    """Earlier versions made a folder named `~`."""
    with open_vault(served, state_file="./~/state.json") as vault:
        vault.register("right")
    with open_vault(served, state_file="~/state.json") as vault:
        monkeypatch.chdir(home)
        assert vault.status().mine


@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("endpoints", [None, [5], ["https://a:1,https://b:1"], ["node:8443"], [{"node": 1}]]),
        ("ca_file", [None, "", "-----BEGIN CERTIFICATE-----\n"]),
        ("state_file", ["", "/", 5, object()]),
        ("cluster_id", ["demo", 5]),
        ("opaque_public_key", ["A" * 43, b"short"]),
        ("previous", ["old.json", RetiredVault("old")]),
        ("timeout_s", [None, "30", 0, -1, float("nan")]),
        ("hazmat_identity_ksf", ["false"]),
        ("nfd_guess", ["false"]),
        ("signing_keys", [[], "A" * 43, [5], [b"short"] * 5, ["A" * 42] * 5, [bytes(32)] * 5]),
    ],
)
def test_the_constructor_names_an_argument_that_it_cannot_use(served, name, values):
    usual = {"cluster_id": uuid4()}
    for value in values:
        with pytest.raises((TypeError, ValueError), match=name):
            open_vault(served, **usual | {name: value})


def test_a_call_names_an_argument_that_it_cannot_use_and_sends_nothing(served):
    file = served.connection_file()
    with Vault.from_connection(str(file), "alice", state_file=None) as vault:
        for name, call in (
            ("password", lambda: vault.recover(1234)),
            ("password", lambda: vault.change_password("old", None)),
            ("backup_key", lambda: vault.register("right", KEY.hex())),
            ("replace", lambda: vault.register("right", replace="no")),
            ("if_absent", lambda: vault.register("right", replace=True, if_absent=True)),
            ("only", lambda: vault.delete(only=KEY.hex())),
            ("only", lambda: vault.delete(only=None, final=False)),
            ("only", lambda: vault.delete(only=None, final=True)),
            ("timeout_s", lambda: vault.status(timeout_s="5")),
            ("account", lambda: vault.for_account(7, state_file=None)),
            ("account", lambda: Vault.from_connection(file, "", state_file=None)),
        ):
            with pytest.raises((TypeError, ValueError), match=name):
                call()
    assert served.tokens == []


@pytest.mark.parametrize("options", [{}, {"only": None}, {"final": False}, {"final": True}])
def test_the_other_forms_of_delete_take_any_key(served, options):
    """A subclass of 0.10.0 passes its default for `only` on."""
    with open_vault(served) as vault:
        vault.register("right")
        vault.delete(**options)
        assert vault.status().state == "none"


def test_buffers_count_as_bytes(served):
    with open_vault(served) as vault:
        made = vault.register(bytearray(b"right"), memoryview(KEY))
        assert vault.recover(memoryview(b"right")) == made.backup_key == KEY
        vault.delete(only=memoryview(made.registration_id))


def test_a_connection_file_may_be_named_by_text(served):
    path, cluster_id = str(served.connection_file()), served.vault.cluster_id
    assert connection.VaultMap(path).vaults("a").current.connection.cluster_id == cluster_id
    assert connection.load(path).cluster_id == connection.read(path).cluster_id == cluster_id


def test_an_async_vault_in_a_second_event_loop_says_what_to_do(served):
    vault = open_vault(served, kind=AsyncVault)
    with asyncio.Runner() as first, asyncio.Runner() as second:
        first.run(vault.register("right", KEY))
        with pytest.raises(errors.VaultError, match="another event loop") as caught:
            second.run(vault.recover("wrong"))
        assert (caught.value.charged, served.vault.record.attempts) == ("no", ())
        first.run(vault.close())
        assert second.run(vault.recover("right")) == KEY
        second.run(vault.close())


def test_a_url_with_another_path_is_not_called_tampering(served):
    with (
        open_vault(served, endpoints=[f"{url}/api" for url in served.urls.values()]) as vault,
        pytest.raises(errors.Refused, match="path"),
    ):
        vault.status()
