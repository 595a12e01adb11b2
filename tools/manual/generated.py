"""Writes the pages that are generated from the code: `make docs`."""

from __future__ import annotations

from typing import Final

from tools import ROOT
from tools.manual import (
    alerts_page,
    api_page,
    commands_page,
    configuration_page,
    faults_page,
    python_page,
)

PAGES: Final = {
    "docs/reference/alerts.md": alerts_page.page,
    "docs/reference/client-api.md": api_page.page,
    "docs/reference/commands.md": commands_page.page,
    "docs/reference/configuration.md": configuration_page.page,
    "docs/reference/faults.md": faults_page.page,
    "docs/reference/python-api.md": python_page.page,
}

if __name__ == "__main__":
    for name, page in PAGES.items():
        (ROOT / name).write_text(page(), encoding="utf-8")
