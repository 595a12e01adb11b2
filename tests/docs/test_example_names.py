"""A reader runs the Python examples of several pages in one folder, and with one vault or many."""

import re
from collections import defaultdict

import pytest

from tests.support.docs.pages import all_pages

STATE_FILE = r'(?:state_file=|open_vault\()"([^"]+)"'
ACCOUNT = r'(?:from_connection\("connection.json", |sign_token\()"([^"]+)"'


@pytest.mark.parametrize("name", [STATE_FILE, ACCOUNT], ids=["state file", "account"])
def test_no_two_pages_use_the_same(name):
    pages = defaultdict(set)
    for page in all_pages():
        for line in page.shown:
            for found in re.findall(name, line.text):
                pages[found].add(page.name)
    assert {"README.md", "docs/start/quickstart.md"} <= set().union(*pages.values())
    assert {found: users for found, users in pages.items() if len(users) > 1} == {}
