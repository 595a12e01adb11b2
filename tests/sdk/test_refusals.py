"""The SDK's messages about refusals have the node's explanation and the next step, each once."""

from __future__ import annotations

from uuid import UUID

import msgspec
import pytest

from quorumvault._protocol.effect import Answer, Request
from quorumvault._protocol.nodes import Endpoint
from quorumvault._protocol.session import Session
from quorumvault._protocol.state import State

GET = Request("GET", "/v1/record")


@pytest.mark.parametrize(
    ("code", "detail", "says"),
    [
        ("not-registered", "this account has none; register first", "has none; register first"),
        ("not-registered", "this account has none", "has none. Next: register first"),
        ("superseded", "type the password again for a new one", "again for a new one"),
        ("locked", "", "HTTP 423. Next: the old key is gone for ever; register a new one"),
    ],
)
def test_the_next_step_appears_once_in_the_message(code, detail, says):
    session = Session((Endpoint("https://node-1"),), State())
    body = msgspec.json.encode({"code": code, "detail": detail})
    error = session.record_reply(Answer(0, 1, UUID(int=7), 423, body, None, 0.0), GET).error
    assert str(error).endswith(says)
    assert str(error).count("register first") <= 1


def test_the_text_of_a_node_cannot_move_the_terminal_cursor():
    session = Session((Endpoint("https://node-1"),), State())
    nasty = "no\x1b[2J\x07\n" + "x" * 10_000
    body = msgspec.json.encode({"code": nasty, "detail": nasty, "charged": "no"})
    session.record_reply(Answer(0, 1, UUID(int=7), 503, body, None, 0.0), GET)
    refused = session.record_reply(Answer(0, 1, UUID(int=7), 423, body, None, 0.0), GET).error
    for error in (refused, session.unavailable()):
        assert str(error).isprintable()
        assert len(str(error)) < 2_000


def test_a_node_that_waits_for_the_issuers_keys_is_not_called_unreachable():
    session = Session((Endpoint("https://node-1"),), State())
    body = msgspec.json.encode({"code": "issuer-unavailable"})
    session.record_reply(Answer(0, 1, UUID(int=7), 503, body, None, 0.0), GET)
    assert session.unavailable().reason == "issuer-unavailable"
