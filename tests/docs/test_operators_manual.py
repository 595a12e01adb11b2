"""The operators' manual stays short, and the commands that its pages repeat stay the same."""

from __future__ import annotations

import re

import pytest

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
