"""The SDK's messages about refusals have the node's explanation and the next step, each once."""

from __future__ import annotations

import msgspec
import pytest

from tests.support.sdk.recoveries import error_for


@pytest.mark.parametrize(
    ("code", "detail", "says"),
    [
        ("not-registered", "this account has none; register first", "has none; register first"),
        ("not-registered", "", "(not-registered). Next: register first"),
        ("token", "aud: is wrong; the operator must act", "the operator must act"),
        (
            "stale",
            "era: is old",
            "is old. Next: look at the record's status and start the call again",
        ),
        ("superseded", "type the password again for a new one", "again for a new one"),
        ("locked", "", "(locked). Next: the old key is gone for ever; register a new one"),
    ],
)
def test_the_next_step_appears_once_in_the_message(code, detail, says):
    body = msgspec.json.encode({"code": code, "detail": detail, "charged": "no"})
    error = error_for(423, body)
    assert str(error).endswith(says)
    assert str(error).count("register first") <= 1


@pytest.mark.parametrize("code", ["token", "forbidden", "sign-in-required"])
def test_the_failed_check_comes_from_its_field_and_not_from_the_text(code):
    problem = {"code": code, "detail": "exp: the token has expired", "charged": "no"}
    assert error_for(403, msgspec.json.encode(problem)).check is None
    assert error_for(403, msgspec.json.encode(problem | {"check": "aud"})).check == "aud"


def test_the_text_of_a_node_cannot_move_the_terminal_cursor():
    nasty = "no\x1b[2J\x07\n" + "x" * 10_000
    body = msgspec.json.encode({"code": nasty, "detail": nasty, "charged": "no"})
    for error in (error_for(423, body), error_for(503, body)):
        assert str(error).isprintable()
        assert len(str(error)) < 2_000


def test_a_node_that_waits_for_the_issuers_keys_is_not_called_unreachable():
    body = msgspec.json.encode({"code": "issuer-unavailable", "charged": "no"})
    assert error_for(503, body).reason == "issuer-unavailable"
