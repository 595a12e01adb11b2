"""A change that would hide accounts needs a confirmation, and can be taken back."""

from __future__ import annotations

import itertools

import pytest

from cluster.transport.certificates import create_authority, node_uri
from node.config import account_names
from node.config.running import read_config
from node.config.tenants import ClaimRules, Tenant
from tests.support.cluster.link_mesh import CLUSTER_ID, write_tls
from tests.support.node.node_toml import node_toml

APP = 'iss = "app"'
RENAMED = f'{APP}; name = "chat"'
CONFIRMED = f'{RENAMED}; abandon_name = "app"'
OTHER_CLAIM = f'{APP}; account_claim = ["user", "id"]'
NEW_PROVIDER = 'iss = "new"; name = "app"; account_claim = "email"'


@pytest.fixture
def start(tmp_path):
    """A function that reads and remembers these tables as a start does."""
    write_tls(tmp_path, create_authority("demo"), node_uri(CLUSTER_ID, 1))
    (tmp_path / "data").mkdir()
    (tmp_path / "data/identity.json").touch()

    def start(*tables, rest=""):
        text = node_toml(rest).partition("[[tenants]]")[0]
        text += "".join(f'[[tenants]]; jwks_url = "https://localhost/"; {t}\n' for t in tables)
        (tmp_path / "node.toml").write_text(text.replace("; ", "\n"))
        running = account_names.without_unconfirmed(read_config(tmp_path / "node.toml"))
        account_names.remember(running.config)
        return running

    start.written = lambda: read_config(tmp_path / "node.toml").config
    return start


def names(running):
    return account_names.namings(running.config.tenants)


@pytest.mark.parametrize(
    ("before", "after", "confirmation"),
    [
        ([APP], RENAMED, 'abandon_name = "app"'),
        ([RENAMED], APP, 'abandon_name = "chat"'),
        ([APP], OTHER_CLAIM, 'abandon_account_claim = "sub"'),
        ([OTHER_CLAIM], APP, 'abandon_account_claim = ["user", "id"]'),
        ([APP], f'{CONFIRMED}; account_claim = "uid"', 'abandon_account_claim = "sub"'),
        ([APP, 'iss = "web"'], 'iss = ["app", "web"]; name = "app"', 'abandon_name = "web"'),
    ],
)
def test_a_change_waits_for_its_confirmation_and_can_be_undone(start, before, after, confirmation):
    first = names(start(*before))
    for _ in range(2):
        refused = start(after)
        assert f"confirm it with {confirmation} in" in refused.refusal
        assert names(refused) == first
    assert not start(f"{after}; {confirmation}").refusal
    assert names(start(*before)) == first
    assert start(after).refusal


@pytest.mark.parametrize(
    "after",
    [
        [APP, 'iss = "web"'],
        ['iss = "web"; name = "app"'],
        ['iss = "web"; abandon_name = "app"'],
        [f'{APP}; name = "app"; account_claim = ["sub"]'],
        ['iss = ["app", "new"]; name = "app"'],
        [APP, 'iss = "new"; name = "app"; account_claim = "old_id"'],
        [f'{APP}; audience = "vault"; integer_account = true'],
        [CONFIRMED, RENAMED],
        [f'{NEW_PROVIDER}; abandon_account_claim = "sub"'],
    ],
)
def test_other_changes_need_nothing_more(start, after):
    assert [start(*each).refusal for each in ([APP], after, [APP])] == ["", "", ""]


@pytest.mark.parametrize("others", [[], ['iss = "probe"']])
@pytest.mark.parametrize(
    ("before", "after", "old_name"),
    [
        (APP, 'iss = "web"', "app"),
        (APP, 'iss = "web"; name = "chat"', "app"),
        (RENAMED, 'iss = "web"', "chat"),
        (APP, 'iss = "web"; abandon_name = "other"', "app"),
        (APP, 'iss = ["app", "web"]; name = "chat"', "app"),
    ],
)
def test_every_start_leaves_out_an_issuer_that_would_hide_a_tenant(
    start, others, before, after, old_name
):
    first = names(start(before, *others))
    for _ in range(2):
        refused = start(after, *others)
        assert f'abandon_name = "{old_name}"' in refused.refusal
        assert names(refused) == first
        assert "web" in account_names.unconfirmed(first, start.written().tenants)
    assert not start(before, *others).refusal


def test_an_issuer_and_its_claim_do_not_change_together_by_accident(start):
    first = names(start(APP))
    for _ in range(2):
        refused = start(NEW_PROVIDER)
        assert 'confirm it with abandon_account_claim = "sub" in' in refused.refusal
        assert names(refused) == first
    assert not any(start(*each).refusal for each in ([APP], [APP, NEW_PROVIDER], [NEW_PROVIDER]))


def test_a_vanished_issuer_gets_no_keys_and_its_successor_no_subscription(start, tmp_path):
    (tmp_path / "token").write_text("t" * 32)
    start(APP)
    refused = start('iss = "web"', rest='[[subscriptions]]; tenant = "web"; token_file = "token"')
    assert 'add name = "app"' in refused.refusal
    assert [(each.issuers, each.keys) for each in refused.config.tenants] == [(("app",), ())]
    assert refused.config.subscriptions == ()


def test_no_name_is_suggested_if_several_tenants_vanish(start):
    """With another tenant's name, the new issuer would get the accounts of strangers."""
    start(APP, 'iss = "shop"')
    refusal = start('iss = "new-shop"', 'iss = "new-app"').refusal
    assert 'the tenants "app" and "shop" are gone' in refusal
    assert 'add name = "' not in refusal


def test_tenants_are_exchanged_in_two_steps_or_on_a_new_node(start, tmp_path):
    probe, web = 'iss = "probe"', 'iss = "web"'
    assert not any(start(*each).refusal for each in ([APP, probe], [probe], [probe, web]))
    (tmp_path / "data" / account_names.FILE_NAME).unlink()
    assert not start(APP, probe).refusal


def test_a_confirmation_covers_only_its_own_change(start):
    start(CONFIRMED)
    assert start(CONFIRMED.replace("chat", "third")).refusal
    assert not start(RENAMED).refusal
    assert start(APP).refusal


def test_every_accepted_change_is_accepted_backwards(start, tmp_path):
    states = []
    for name, abandoned in itertools.product("abc", "abcd"):
        states.append(start(f'{APP}; name = "{name}"; abandon_name = "{abandoned}"'))
        (tmp_path / "data" / account_names.FILE_NAME).unlink()
    for one, other in itertools.combinations(states, 2):
        forwards = account_names.unconfirmed(names(one), other.config.tenants)
        assert forwards.keys() == account_names.unconfirmed(names(other), one.config.tenants).keys()


def test_the_previous_file_is_accepted_whichever_issuers_come_and_go():
    tables = [None, *itertools.product("abc", (None, "a", "b"))]
    states = [
        [
            Tenant(each[0], (iss,), (), abandon_name=each[1])
            for iss, each in zip("xyz", chosen, strict=True)
            if each
        ]
        for chosen in itertools.product(tables, tables, (None, ("c", None)))
    ]
    for one, other in itertools.combinations(states, 2):
        forwards = account_names.unconfirmed(account_names.namings(one), other)
        assert bool(forwards) == bool(account_names.unconfirmed(account_names.namings(other), one))


def test_the_previous_file_is_accepted_whichever_claims_come_and_go():
    tables = [None, *itertools.product("ab", ((), ("a",), ("b",)))]
    states = [
        [
            Tenant("app", (iss,), (), ClaimRules(account=(each[0],)), abandon_account_claim=each[1])
            for iss, each in zip("xyz", chosen, strict=True)
            if each
        ]
        for chosen in itertools.product(tables, tables, tables[:2])
    ]
    for one, other in itertools.combinations(states, 2):
        forwards = account_names.unconfirmed(account_names.namings(one), other)
        assert bool(forwards) == bool(account_names.unconfirmed(account_names.namings(other), one))


def test_a_subscription_stays_with_its_issuer_if_two_names_are_swapped(start, tmp_path):
    (tmp_path / "token").write_text("t" * 32)
    start(APP, 'iss = "chat"')
    table = '[[subscriptions]]; tenant = "chat"; token_file = "token"'
    refused = start(RENAMED, 'iss = "chat"; name = "app"', rest=table)
    assert [each.tenant for each in refused.config.subscriptions] == ["app"]


@pytest.mark.parametrize("content", [b"", b"[]", b'{"\xff": 1}', b'{"app": {}}', None])
def test_an_unusable_record_prevents_no_start(start, tmp_path, content):
    file = tmp_path / "data" / account_names.FILE_NAME
    file.mkdir() if content is None else file.write_bytes(content)
    assert names(start(RENAMED))["app"].name == "chat"


def test_nothing_is_written_into_an_empty_mount_point(start, tmp_path):
    (tmp_path / "data/identity.json").unlink()
    start(APP)
    assert list((tmp_path / "data").iterdir()) == []
