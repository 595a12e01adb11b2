"""The pages that `make docs` writes are up to date, and they and the exit codes are complete."""

from __future__ import annotations

import re
import tomllib

import pytest

from chaos.process import preparation
from node import exits
from node.config import node_toml
from quorumvault_cli.exits import Exit
from tests.support import ROOT
from tools.manual import configuration_page, faults_page, generated, metrics_page, python_page


def _read(name: str) -> str:
    return (ROOT / name).read_text(encoding="utf-8")


@pytest.mark.parametrize("name", generated.PAGES)
def test_a_generated_page_is_current(name):
    assert _read(name) == generated.PAGES[name](), "run: make docs"


def test_the_metrics_page_begins_as_its_generator_does():
    assert _read("docs/reference/metrics.md").startswith(metrics_page.HEAD), metrics_page.RENEW


def test_every_setting_has_a_meaning():
    assert [key for key, _, meaning in configuration_page.settings() if not meaning] == []


def test_the_example_of_a_configuration_is_complete(tmp_path):
    parsed = node_toml._parsed(tmp_path / "node.toml", tomllib.loads(configuration_page.EXAMPLE))
    assert parsed.tenants[0].iss == "my-app"


@pytest.mark.parametrize("module", python_page.MODULES)
def test_the_python_page_has_every_public_name(module):
    page = _read("docs/reference/python-api.md")
    names = python_page.public(module)
    assert names
    assert [x for x in names if f"### {x}\n" not in page and f"**`{x}`**" not in page] == []


def test_the_faults_page_names_all_faults_that_need_root(monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    unmet = preparation.unmet_needs("lan", ROOT)
    refused = {need for need, why in unmet.items() if "needs root" in why}
    assert refused == set(faults_page.NEEDS["root"])


def test_every_exit_code_is_explained():
    of_commands, of_nodes = (
        {int(code) for code in re.findall(r"(?m)^\| (\d+) \|", part)}
        for part in _read("docs/reference/exit-codes.md").split("\n## Nodes\n")
    )
    assert of_commands == set(Exit)
    assert of_nodes > {code for name, code in vars(exits).items() if name.startswith("EXIT_")}
