"""The commands of the operators' manual are simple, and fit every installation."""

from __future__ import annotations

import re

import pytest

from quorumvault._constants import VERSION
from tests.support.deploy import listed_metrics
from tests.support.docs import runbooks
from tests.support.docs.pages import ROOT, blocks, parse

OPERATE = ROOT / "docs/operate"


@pytest.mark.parametrize("path", sorted(OPERATE.glob("*.md")), ids=lambda path: path.name)
def test_a_page_has_no_loop_alias_sed_chown_or_variable_for_a_site(path):
    shell = re.compile(
        r"(^|[\s;&|(])(alias|sed|chown|xargs)\s|(^|;)\s*(for|while|until)\s.*\b(in|do)\b"
        r"|\$\{?(N|ID|FILES)\b|(^|\s)(N|ID|FILES)=|^(N|ID|FILES)$"
    )
    assert [each for each in parse(path, path.read_text()).shown if shell.search(each.text)] == []


def test_only_one_page_installs_the_command():
    # The tests with real containers run this block.
    (block,) = blocks("docs/operate/create.md")["1. Get the command"]
    assert all(VERSION in line for line in block.splitlines())
    installing = [path.name for path in OPERATE.glob("*.md") if "site script" in path.read_text()]
    assert installing == ["create.md"]


@pytest.mark.parametrize("runbook", runbooks.ALL.values(), ids=runbooks.ALL)
def test_a_runbook_has_only_commands_that_work_in_every_installation(runbook):
    assert re.findall(r"curl |--config |--connection ", runbook.text) == []
    metrics = listed_metrics.names()
    for program, *words in runbook.commands:
        assert program in {"quorumvault", "quorumvault-local"}
        for name in words[1:] if words[0] == "metrics" else ():
            assert any(each.startswith(f"quorumvault_{name}") for each in metrics), name


@pytest.mark.parametrize("runbook", runbooks.PAGING.values(), ids=runbooks.PAGING)
def test_a_paging_runbook_shows_output_and_each_step_needs_at_most_one_further_page(runbook):
    assert runbook.commands
    assert runbook.sample("Good") != runbook.sample("Bad")
    steps = runbook.text.partition("## Next steps")[2]
    for step in re.split(r"\n(?=\d\. |\| |- )", steps):
        assert len(re.findall(r"\]\(", step)) <= 1, step
