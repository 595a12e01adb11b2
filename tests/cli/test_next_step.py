"""The commands in the nodes' error messages exist, and have all options that they need."""

from __future__ import annotations

import re

import pytest
from typer.testing import CliRunner

from cluster.next_step import for_node, replace_node
from quorumvault_cli.exits import Failure
from quorumvault_cli.program import app


@pytest.mark.parametrize("node_id", [None, 4])
def test_the_next_step_of_a_refusal_is_a_command_that_exists(node_id: int | None) -> None:
    found = re.search(r"'quorumvault ([a-z ]+) (\S+) --cluster DIR'", replace_node(node_id))
    assert found is not None
    words, number = found.groups()
    assert number == ("N" if node_id is None else "4")
    shown = CliRunner().invoke(app, [*words.split(), "--help"])
    assert shown.exit_code == 0
    assert "seat" in shown.stdout


def test_the_next_step_of_a_refusal_has_all_options() -> None:
    found = re.search(r"'quorumvault (.+)'", replace_node(4))
    assert found is not None
    result = CliRunner().invoke(app, found[1].split())
    assert isinstance(result.exception, Failure), result.output
    assert "DIR" in str(result.exception)


def test_the_node_id_is_added_to_a_message_without_one() -> None:
    line = f"table 'log' has no sum: {replace_node()}"
    assert for_node(line, 4).endswith(
        "'quorumvault member replace 4 --cluster DIR' (docs/operate/replace.md)"
    )
    assert for_node(for_node(line, 4), 5) == for_node(line, 4)
    assert for_node("something else", 4) == "something else"
