"""A tenant's server gets its accounts' events from five real nodes, by webhook and by cursor."""

from __future__ import annotations

import runpy

import pytest
import requests
from hypothesis import given

from quorumvault import Denied, Refused
from quorumvault.events import EventReader, account_hash
from tests.support import ROOT
from tests.support.fuzz.fuzz_kit import fuzz
from tests.support.system.accounts import Account
from tests.support.system.admin_session import AdminSession
from tests.support.system.disk_vault import SMALL_LIMIT
from tests.support.system.openapi_checks import TENANT_CALLS, assert_conforms
from tests.support.system.subscriptions import subscribed, token_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system
EXAMPLE = ROOT / "docs/examples/watch_events.py"


def reader_with(vault, token):
    return EventReader.from_connection(vault.connection_file, token=token)


def test_no_event_is_lost_when_the_app_is_down_and_the_sending_node_dies(
    disk_vault, tmp_path, capsys
):
    vault, admin, user = disk_vault, AdminSession(disk_vault), Account(disk_vault, "alice")
    user.client.token = vault.token("alice", iss="app")
    with (
        admin.session,
        user.client,
        subscribed(vault, {"app": "", "other": ""}) as app,
        reader_with(vault, token_of(vault, "app")) as reader,
        reader_with(vault, token_of(vault, "other")) as other,
    ):
        alice, cursor = account_hash(reader.account_key(), "alice"), reader.read("now").cursor
        user.register(1, b"right", b"key")
        user.recover(2, b"right")
        wait_until(lambda: app.events, "the first webhook")
        app.status = 503
        for _ in range(SMALL_LIMIT):
            user.guess(3, b"wrong")
        wait_until(lambda: user.look(1).state == "locked", "the lock")
        path = f"/v1/record?era={user.look(1).era}&reason="
        assert user.client.ask(user.url(1), "DELETE", f"{path}other").code == "malformed"
        deleted = user.client.must(user.url(1), "DELETE", f"{path}moved")
        vault.kill(wait_until(lambda: admin.leaders().get(deleted["receipt"]["shard"]), "a leader"))
        app.status = 204
        wait_until(lambda: any(x.type == "account.deleted" for x in app.events), "the backlog", 90)

        events = list({each.id: each for each in app.events}.values())
        kinds = ["registered", "key_released", *["wrong_guess"] * SMALL_LIMIT]
        kinds += ["exhausted", "locked", "deleted"]
        assert [(x.type, x.data.account) for x in events] == [
            (f"account.{x}", alice) for x in kinds
        ]
        assert [x.data.reason for x in events[-2:]] == [None, "moved"]
        wait_until(lambda: reader.read(cursor).events == events, "the same events by cursor")
        assert not any(each.data.account for each in other.read().events)
        assert other.account_key() != reader.account_key()
        with pytest.raises(Refused, match="cursor"):
            other.read(cursor)
        with reader_with(vault, user.client.token) as as_user, pytest.raises(Denied):
            as_user.read()

        said = []

        def example_warns():
            runpy.run_path(str(EXAMPLE))["catch_up"](reader, {alice: "alice"}, tmp_path / "cursor")
            said.append(capsys.readouterr().out)
            return "to alice: Your backup key has moved" in said[-1]

        wait_until(example_warns, "the example's warning")
        assert "to alice: Your backup key was destroyed" in "".join(said)
        for path, _ in TENANT_CALLS.values():
            check_against_openapi(vault, path)


def check_against_openapi(vault, path):
    import schemathesis

    url = vault.url(next(node.id for node in vault.cluster.nodes.values() if node.running))
    document = requests.get(f"{url}/openapi.json", verify=vault.ca_file, timeout=15).json()

    @fuzz(10)
    @given(schemathesis.openapi.from_dict(document)[path]["GET"].as_strategy())
    def each(case):
        case.headers = {"Authorization": f"Bearer {token_of(vault, 'app')}"}
        answer = case.call(base_url=url, verify=vault.ca_file, timeout=15)
        assert answer.status_code != 401
        assert_conforms(case, answer)

    each()
