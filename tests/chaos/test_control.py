"""The control socket answers what it cannot take with a sentence."""

from __future__ import annotations

import asyncio
import json
import socket
from contextlib import closing
from types import SimpleNamespace

import pytest

from chaos.commands import Commands
from chaos.control import Control
from quorumvault._demo_control import DemoError, ask, receive


@pytest.fixture
async def connection_file(tmp_path):
    """The socket of a vault without nodes, which no command of these tests may reach."""
    driver = SimpleNamespace(
        cluster_file=SimpleNamespace(cluster_id="ours"), notice_changes=lambda: asyncio.sleep(0)
    )
    with closing(Control(Commands(driver))) as control:
        path = tmp_path / "connection.json"
        path.write_text(json.dumps({"cluster_id": "ours", "control": control.name}))
        async with control.serving():
            yield path


@pytest.mark.parametrize(
    ("command", "words", "said"),
    [
        ("inject", ["kill", "1," * 40_000], "at most 64 KiB"),
        ("inject", ["kill", "1," * 2_000_000], "at most 64 KiB"),
        ("inject", ["kill", "\udcff"], "UTF-8"),
        ("leader", [], "name one account"),
        ("leader", ["alice", "bob"], "name one account"),
        ("leader", ["a" * 10_000], "name one account, with 1 to"),
    ],
    ids=["long", "longer than the buffers", "no text", "no account", "two accounts", "name"],
)
async def test_a_command_past_the_limits_is_refused(connection_file, command, words, said):
    with pytest.raises(DemoError, match=said) as error:
        await asyncio.to_thread(ask, connection_file, command, words)
    assert error.value.outcome == "refused"


@pytest.mark.parametrize(
    "line",
    [b"", b"kill 1", b"{}", b'{"cluster_id": "\xff"}', b'{"more": ' + b"[" * 60_000],
    ids=["empty", "no JSON", "no request", "no UTF-8", "nested"],
)
async def test_a_line_that_is_no_request_is_refused(connection_file, line):
    with socket.socket(socket.AF_UNIX) as caller:
        caller.connect(json.loads(connection_file.read_text())["control"].replace("@", "\0"))
        caller.sendall(line + b"\n")
        with pytest.raises(DemoError, match="one line of JSON") as error:
            await asyncio.to_thread(receive, caller)
    assert error.value.outcome == "refused"
