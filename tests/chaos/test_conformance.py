"""The SDK passes every scenario of the conformance test, and fails it with the mistake."""

from __future__ import annotations

import re
import runpy
from functools import partial
from typing import get_args

import msgspec
import pytest

from chaos.conformance import contract
from chaos.conformance.listeners import Listeners
from chaos.conformance.scenarios import SCENARIOS
from chaos.conformance.trial import TOKEN, Trial
from chaos.conformance.vault import HonestVault
from cluster.transport.certificates import create_authority
from quorumvault import Vault
from tests.support import ROOT
from tests.support.chaos import client_mistakes
from tests.support.sdk.client import Client
from tests.support.sdk.served_vault import skip_pauses

BY_NAME = {each.name: each for each in SCENARIOS}


class Sdk:
    """The example client, in this process and without Argon2."""

    def __init__(self) -> None:
        self.perform = runpy.run_path(str(ROOT / "docs/examples/conformance_client.py"))["perform"]
        self.perform.__globals__["Vault"] = partial(Vault, hazmat_identity_ksf=True)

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


def play(name, listeners):
    return Trial(BY_NAME[name], listeners, Sdk(), hazmat_identity_ksf=True).run()


def use_virtual_time(monkeypatch, listeners):
    """Without sockets, a client with a mistake fails in the same way each time, and at once."""

    async def call(account, flow, *_, **__):
        return Client(listeners.vault, account._store.path, pinned=True).run(flow)

    monkeypatch.setattr("quorumvault._account.Account.call", call)
    monkeypatch.setattr(HonestVault.serve, "__defaults__", (f"Bearer {TOKEN}",))


@pytest.mark.slow
@pytest.mark.parametrize("name", BY_NAME)
def test_the_sdk_passes(name, listeners):
    verdict = play(name, listeners)
    assert verdict.result == "passed", "\n".join([verdict.mistake, *verdict.trace])


@pytest.mark.parametrize("row", client_mistakes.MISTAKES, ids=lambda row: row[0])
def test_a_client_with_a_known_mistake_fails_its_scenario(row, listeners, monkeypatch):
    name, says, *edits = row
    if not (BY_NAME[name].needs_tls or name in {"status", "other-opaque-key"}):
        use_virtual_time(monkeypatch, listeners)
        assert play(name, listeners).result == "passed"
    for edit in edits:
        client_mistakes.apply(monkeypatch, *edit)
    verdict = play(name, listeners)
    assert verdict.result == "failed"
    assert says in verdict.mistake


def test_every_scenario_has_a_client_that_fails_it():
    assert sorted({row[0] for row in client_mistakes.MISTAKES}) == sorted(s.name for s in SCENARIOS)


def test_every_rule_cites_a_heading():
    source = "".join(each.read_text() for each in (ROOT / "chaos/conformance").glob("*.py"))
    for see in {each.see for each in SCENARIOS} | set(re.findall(r"\w+\.md#[\w-]+", source)):
        page, anchor = see.split("#")
        headings = re.findall(r"^#+ (.*)", (ROOT / "docs" / page).read_text(), re.MULTILINE)
        assert anchor in {re.sub(r"\W+", "-", each.lower()) for each in headings}


def test_the_page_describes_the_whole_contract():
    page = (ROOT / "docs/conformance.md").read_text()
    fields = contract.Task.__struct_fields__ + contract.Result.__struct_fields__
    for name in (*fields, *get_args(contract.Operation), *get_args(contract.Outcome)):
        assert f"`{name}`" in page
    assert f"{len(SCENARIOS)} scenarios" in page
