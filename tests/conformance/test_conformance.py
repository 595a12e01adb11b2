"""The SDK passes every scenario of the conformance test, and a client with its mistake fails it."""

from __future__ import annotations

import re
import runpy
from functools import partial
from importlib import import_module
from typing import get_args

import msgspec
import pytest

from chaos.conformance import contract
from chaos.conformance.listeners import Listeners
from chaos.conformance.scenarios import SCENARIOS
from chaos.conformance.trial import Trial, ask_for_features
from chaos.conformance.vault import HonestVault
from cluster.transport.certificates import create_authority
from tests.support import ROOT
from tests.support.sdk import client_mistakes, released_client
from tests.support.sdk.served_vault import skip_pauses

BY_NAME = {each.name: each for each in SCENARIOS}
FEATURES = contract.REQUIRED_FEATURES + contract.OPTIONAL_FEATURES
NEED_SOCKETS = re.compile(
    "status|other-opaque-key|(certificate|unsaved)-.*|token-renewal|oversized-answer"
    "|slow-(answer|body)|overtaken-status|password-no-nfd-guess"
    "|succession-(own-key|retired|ranges)"
)
PASS_NEEDS_REAL_TIME = ("slow-answer", "slow-body")
"""These verdicts depend on durations, so they run at full length, and only before a release."""
FAILURE_NEEDS_REAL_TIME = (*PASS_NEEDS_REAL_TIME, "overtaken-status")
"""A read that comes late gets a true answer there, so load can only hide a mistake."""


class Sdk:
    """The example client, in this process and without Argon2."""

    def __init__(self, example=ROOT / released_client.EXAMPLE) -> None:
        self.perform = runpy.run_path(str(example))["perform"]
        names = self.perform.__globals__
        names["Vault"] = partial(names["Vault"], hazmat_identity_ksf=True)

    def run(self, task):
        return msgspec.convert(self.perform(msgspec.to_builtins(task)), contract.Result)

    def kill(self):
        pass


@pytest.fixture(scope="module")
def listeners(tmp_path_factory):
    served = Listeners(HonestVault(), tmp_path_factory.mktemp("vault"), create_authority("test"))
    served.start()
    yield served
    served.stop()


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    skip_pauses(monkeypatch)


@pytest.fixture(scope="module")
def released_folder(tmp_path_factory):
    released_client.extract(folder := tmp_path_factory.mktemp("released"))
    return folder


@pytest.fixture
def released(released_folder, monkeypatch):
    """The client into which the mistakes are put."""
    monkeypatch.syspath_prepend(released_folder)
    import_module("released_sdk.served_vault").skip_pauses(monkeypatch)
    return Sdk(released_folder / "released_sdk/conformance_client.py")


def play(name, listeners, features=FEATURES, client=None):
    return Trial(BY_NAME[name], listeners, client or Sdk(), hazmat_identity_ksf=True).run(
        lambda: features
    )


def case(name, value, for_release):
    return pytest.param(value, id=name, marks=pytest.mark.search if name in for_release else ())


def use_virtual_time(monkeypatch, listeners):
    """Without sockets, a client with a mistake fails in the same way each time, and at once."""

    async def call(account, flow, *_, **__):
        previous = account._previous and listeners._previous.vault
        helpers = import_module("released_sdk.client")
        client = helpers.Client(
            listeners.vault, account._store.path, pinned=True, previous=previous
        )
        client.has_keys = account.pool.signing_keys is not None
        return helpers.PythonFlows(client).run(flow)

    monkeypatch.setattr("released_sdk._io.account.Account.call", call)
    serve = HonestVault.serve
    monkeypatch.setattr(
        HonestVault,
        "serve",
        lambda vault, *call: serve(vault, *call[:4], f"Bearer {vault.tokens[0]}"),
    )


@pytest.mark.slow
@pytest.mark.parametrize("name", [case(name, name, PASS_NEEDS_REAL_TIME) for name in BY_NAME])
@pytest.mark.sample(40)
def test_the_sdk_passes(name, listeners):
    verdict = play(name, listeners)
    assert verdict.result == "passed", "\n".join([verdict.mistake, *verdict.trace])


@pytest.mark.slow
@pytest.mark.parametrize(
    "row", [case(row[0], row, FAILURE_NEEDS_REAL_TIME) for row in client_mistakes.MISTAKES]
)
@pytest.mark.sample(40)
def test_a_client_with_a_known_mistake_fails_its_scenario(row, listeners, released, monkeypatch):
    name, says, *edits = row
    if not NEED_SOCKETS.fullmatch(name):
        use_virtual_time(monkeypatch, listeners)
        assert play(name, listeners, client=released).result == "passed"
    for edit in edits:
        client_mistakes.apply(monkeypatch, *edit)
    verdict = play(name, listeners, client=released)
    assert verdict.result == "failed", "\n".join(verdict.trace)
    assert says in verdict.mistake


@pytest.mark.slow
@pytest.mark.usefixtures("released")
def test_every_known_mistake_applies(monkeypatch):
    for edit in {edit for _, _, *edits in client_mistakes.MISTAKES for edit in edits}:
        with monkeypatch.context() as patch:
            client_mistakes.apply(patch, *edit)


def test_the_sdk_declares_every_feature_and_each_has_a_scenario(listeners):
    assert sorted(ask_for_features(listeners, Sdk())) == sorted(FEATURES)
    assert {each.feature for each in SCENARIOS} == {None, *FEATURES}


@pytest.mark.parametrize("name", [each.name for each in SCENARIOS if each.feature])
def test_a_client_gets_no_task_of_a_feature_that_it_does_not_declare(name, listeners):
    verdict = play(name, listeners, features=())
    assert verdict.trace == ()
    if verdict.feature in contract.OPTIONAL_FEATURES:
        assert verdict.result == "skipped"
    else:
        assert verdict.result == "failed"
        assert f"lack `{verdict.feature}`" in verdict.mistake


def test_every_scenario_has_a_client_that_fails_it():
    assert sorted({row[0] for row in client_mistakes.MISTAKES}) == sorted(s.name for s in SCENARIOS)


def test_every_rule_cites_a_heading():
    source = "".join(each.read_text() for each in (ROOT / "chaos/conformance").glob("*.py"))
    for see in {each.see for each in SCENARIOS} | set(re.findall(r"\w+/[\w-]+\.md#[\w-]+", source)):
        page, anchor = see.split("#")
        headings = re.findall(r"^#+ (.*)", (ROOT / "docs" / page).read_text(), re.MULTILINE)
        assert anchor in {re.sub(r"\W+", "-", each.lower()) for each in headings}


def test_the_page_describes_the_whole_contract():
    page = (ROOT / "docs/protocol/conformance.md").read_text()
    fields = contract.Task.__struct_fields__ + contract.Result.__struct_fields__
    for name in (*fields, *get_args(contract.Operation), *get_args(contract.Outcome), *FEATURES):
        assert f"`{name}`" in page
    assert f"{len(SCENARIOS)} scenarios" in page
