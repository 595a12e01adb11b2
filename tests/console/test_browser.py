"""The browser that the tests use is not disturbed by the tests that run beside it."""

import socket
from contextlib import suppress
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


def open_files(pid):
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # The process has closed it meanwhile.
            yield str(descriptor.readlink())


def test_the_browser_does_not_subscribe_to_changes_of_the_machines_networks(browser):
    with browser.new_page():
        processes = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")
        (main,) = (each["id"] for each in processes["processInfo"] if each["type"] == "browser")
        files = set(open_files(main))
        header, *rows = map(str.split, Path("/proc/net/netlink").read_text().splitlines())
    groups = {
        int(each["Groups"], 16)
        for each in (dict(zip(header, row, strict=True)) for row in rows)
        if int(each["Eth"]) == socket.NETLINK_ROUTE and f"socket:[{each['Inode']}]" in files
    }
    assert groups == {0}
