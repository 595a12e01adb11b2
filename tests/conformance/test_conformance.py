"""The SDK passes every scenario of the conformance test, and a client with its mistake fails it."""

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
from chaos.conformance.trial import Trial, ask_for_features
from chaos.conformance.vault import HonestVault
from cluster.transport.certificates import create_authority
from tests.support import ROOT
from tests.support.sdk import client_mistakes
from tests.support.sdk.erring.client import ErringClient
from tests.support.sdk.served_vault import skip_pauses

BY_NAME = {each.name: each for each in SCENARIOS}
FEATURES = contract.REQUIRED_FEATURES + contract.OPTIONAL_FEATURES
NEED_REAL_TIME = ("slow-answer", "slow-body")
"""These verdicts depend on durations, so they run at full length, and only before a release."""


class Sdk:
    """The example client, in this process and without Argon2."""

    def __init__(self) -> None:
        self.perform = runpy.run_path(str(ROOT / "docs/examples/conformance_client.py"))["perform"]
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


def play(name, listeners, features=FEATURES, client=None):
    return Trial(BY_NAME[name], listeners, client or Sdk(), hazmat_identity_ksf=True).run(
        lambda: features
    )


def case(name, value):
    return pytest.param(value, id=name, marks=pytest.mark.search if name in NEED_REAL_TIME else ())


@pytest.mark.slow
@pytest.mark.parametrize("name", [case(name, name) for name in BY_NAME])
@pytest.mark.sample(40)
def test_the_sdk_passes(name, listeners):
    verdict = play(name, listeners)
    assert verdict.result == "passed", "\n".join([verdict.mistake, *verdict.trace])


@pytest.mark.slow
@pytest.mark.parametrize("row", [case(row[0], row) for row in client_mistakes.MISTAKES])
@pytest.mark.sample(40)
def test_a_client_fails_a_scenario_only_with_its_mistake(row, listeners):
    name, says, *mistakes = row
    verdict = play(name, listeners, client=ErringClient())
    assert verdict.result == "passed", "\n".join([verdict.mistake, *verdict.trace])
    verdict = play(name, listeners, client=ErringClient(*mistakes))
    assert verdict.result == "failed", "\n".join(verdict.trace)
    assert says in verdict.mistake, "\n".join(verdict.trace)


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
