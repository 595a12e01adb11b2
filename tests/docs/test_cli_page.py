"""Every command has a help text and a valid example."""

from __future__ import annotations

import re

import pytest

from quorumvault_cli.examples import EXAMPLES
from tests.support.docs import command_lines
from tools.manual import commands_page

COMMANDS = dict(commands_page.commands())


def test_every_command_has_an_example_and_every_example_a_command():
    assert set(EXAMPLES) == set(COMMANDS), "quorumvault_cli/examples.py has one of each"


@pytest.mark.parametrize("words", COMMANDS)
def test_each_example_belongs_to_its_command_and_is_valid(words):
    for example in EXAMPLES[words]:
        assert example.startswith(f"quorumvault {words}")
        calls = command_lines.words_of(example)
        assert calls
        assert not [why for call in calls for why in command_lines.complaints(call, full=True)]
        # This also checks the values.
        COMMANDS[words].make_context(words, calls[0][len(words.split()) :])


@pytest.mark.parametrize("words", COMMANDS)
def test_every_command_and_every_option_has_a_help_text(words):
    each = COMMANDS[words]
    assert each.help
    silent = [one.name for one in each.params if not getattr(one, "help", None)]
    assert not silent


@pytest.mark.parametrize("words", COMMANDS)
def test_the_page_names_every_option_of_a_command(words):
    section = commands_page.section(words) + " ".join(commands_page.group_options(words.split()[0]))
    if "(#vault-options)" in section:
        section += commands_page.page().split("### Vault options")[1].split("##")[0]
    options = [one for one in COMMANDS[words].params if one.param_type_name == "option"]
    missing = [
        one.opts[0]
        for one in options
        if not one.hidden and not re.search(rf"`{one.opts[0]}[` ]", section)
    ]
    assert not missing
