"""Membership commands of other systems explain what to do instead (ADR 10)."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app


@pytest.mark.parametrize(
    "words",
    [
        ["member", "add", "frankfurt@10.0.0.6"],
        ["member", "add", "--peer-urls", "https://10.0.0.6:2380"],
        ["member", "remove", "4"],
        ["member", "promote", "6", "--cluster", "DIR"],
    ],
)
def test_commands_of_other_systems_explain_what_to_do_instead(words: list[str]) -> None:
    result = CliRunner().invoke(app, words)

    failure = result.exception
    assert isinstance(failure, Failure), result.output
    assert failure.exit_code is Exit.USAGE
    assert "member replace OLD --cluster DIR --dry-run" in str(failure)
    assert "nothing was changed" in str(failure)
