"""Only one `member replace` runs in a directory at a time."""

import fcntl
import os

import pytest
from typer.testing import CliRunner

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app


@pytest.fixture
def held(tmp_path):
    handle = os.open(tmp_path, os.O_RDONLY | os.O_DIRECTORY)
    fcntl.flock(handle, fcntl.LOCK_EX)
    yield tmp_path
    os.close(handle)


def replace(directory) -> Failure:
    result = CliRunner().invoke(app, ["member", "replace", "4", "--cluster", str(directory)])
    assert isinstance(result.exception, Failure)
    return result.exception


def test_a_second_replacement_in_the_same_directory_is_refused(held):
    failure = replace(held)
    assert failure.exit_code == Exit.CONFLICT
    assert "another quorumvault command is changing" in str(failure)
    assert list(held.iterdir()) == []


def test_the_lock_is_released_when_a_replacement_ends(tmp_path):
    for _ in range(2):
        failure = replace(tmp_path)
        assert failure.exit_code == Exit.USAGE
        assert "cluster.json does not exist" in str(failure)
