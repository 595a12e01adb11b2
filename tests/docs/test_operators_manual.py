"""The operators' manual stays short, and its commands fit every installation."""

from __future__ import annotations

import re

import pytest

from tests.support.deploy import listed_metrics
from tests.support.docs import runbooks
from tests.support.docs.pages import ROOT, blocks

OPERATE = ROOT / "docs/operate"
INSTALLATIONS = {"site.md", "install.md", "kubernetes.md"}


@pytest.mark.parametrize("installation", ["site.md", "install.md"])
def test_the_first_day_has_at_most_6000_words(installation):
    steps = (OPERATE / "plan.md").read_text().partition("## The first day")[2].partition("##")[0]
    names = set(re.findall(r"\]\(([\w-]+\.md)\)", steps))
    assert names > INSTALLATIONS
    texts = [(OPERATE / name).read_text() for name in names - INSTALLATIONS | {installation}]
    texts.append((ROOT / "docs/reference/alerts.md").read_text().partition("## Alerts that")[0])
    assert len(" ".join(texts).split()) <= 6000


@pytest.mark.parametrize(
    ("source", "heading", "tasks"),
    [
        ("create", "Hand out changed files", ["replace", "certificates", "disaster-recovery"]),
        ("site", "3. Install the seat", ["replace", "disaster-recovery"]),
        ("site", "1. Build the image", ["create", "upgrade"]),
    ],
)
def test_a_task_repeats_the_commands_of_the_installation_unchanged(source, heading, tasks):
    """The trials with real machines run only one copy of these commands."""
    (commands,) = blocks(f"docs/operate/{source}.md")[heading]
    assert [name for name in tasks if commands not in (OPERATE / f"{name}.md").read_text()] == []


@pytest.mark.parametrize(
    ("page", "heading"),
    [
        ("replace", "2. Clear the old machine"),
        ("disaster-recovery", "1. Switch off the old nodes"),
        ("disaster-recovery", "4. Finish"),
    ],
)
def test_a_nodes_files_are_removed_only_after_the_commands_before_have_succeeded(page, heading):
    for commands in blocks(f"docs/operate/{page}.md")[heading]:
        assert [line for line in commands.splitlines()[:-1] if not line.endswith(" &&")] == []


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
