"""The problem documents with which a node refuses a request."""

from __future__ import annotations

import json

import pytest

from node.problems import KINDS, Charged, Code, Problem


@pytest.mark.parametrize("code", Code)
def test_every_problem_code_has_a_complete_problem_document(code):
    problem = Problem(code, "x: y", charged=Charged.UNKNOWN, guesses_remaining=3)
    body = json.loads(problem.body())
    assert body == {
        "type": f"urn:quorumvault:problem:{code}",
        "title": KINDS[code].title,
        "status": KINDS[code].status,
        "code": str(code),
        "detail": "x: y",
        "retryable": KINDS[code].retryable,
        "charged": "unknown",
        "guesses_remaining": 3,
    }
    assert ("Retry-After" in problem.headers()) == (body["status"] in (429, 503))


@pytest.mark.parametrize(
    ("one", "other", "both"),
    [("no", "no", "no"), ("no", "unknown", "unknown"), ("yes", "unknown", "yes"),
     ("unknown", "unknown", "unknown"), ("no", "yes", "yes")],
)  # fmt: skip
def test_charges_of_one_request_combine(one, other, both):
    assert Charged(one).combined(Charged(other)) == both
    assert Charged(other).combined(Charged(one)) == both
