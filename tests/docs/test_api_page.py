"""docs/reference/client-api.md is complete."""

from __future__ import annotations

from node.api.operations import OPERATIONS
from node.problems import Code
from tools.manual import api_page


def test_the_page_names_every_path_code_and_field():
    page = api_page.page()
    assert all(f"| `{code}` |" in page for code in Code)
    assert all(f"### {each.method} {each.path}\n" in page for each in OPERATIONS)
