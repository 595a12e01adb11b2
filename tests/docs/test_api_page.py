"""docs/reference/client-api.md is complete."""

from __future__ import annotations

from node.api.operations import OPERATIONS
from node.problems import KINDS, Code
from tools.manual import api_page


def test_the_page_names_every_path_code_and_field():
    page = api_page.page()
    assert all(f"| `{code}` |" in page for code in Code)
    assert all(f"### {each.method} {each.path}\n" in page for each in OPERATIONS)


def test_the_page_names_the_statuses_that_are_retryable():
    assert "Only 429, 500 and 503 are retryable" in api_page.page()
    assert all(kind.retryable == (kind.status in (429, 500, 503)) for kind in KINDS.values())
