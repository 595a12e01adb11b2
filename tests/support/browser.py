"""Starts Chromium for the tests of the console and of the TypeScript package."""

from __future__ import annotations

import os
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from playwright.sync_api import sync_playwright

from chaos.process.disk_shim import build

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser

CHROMIUM = Path("/usr/bin/chromium")
STEADY_NETWORK = Path(__file__).with_name("steady_network.c")


@contextmanager
def chromium(folder: Path) -> Iterator[Browser]:
    """Run a Chromium that does not notice when other tests start or stop containers.

    It preloads steady_network.c, compiled into `folder`. While the browser is open, Playwright runs
    an event loop in this thread, so a test in the same thread cannot run its own.
    """
    if not CHROMIUM.exists():
        pytest.fail(f"{CHROMIUM} is missing: run deploy/system-packages.sh --test-all")
    variables = os.environ | {"LD_PRELOAD": str(build(folder, STEADY_NETWORK))}
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=CHROMIUM, env=variables) as running,
    ):
        yield running
