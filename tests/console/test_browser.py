"""The browser that the tests use is not disturbed by the tests that run beside it."""

import socket
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def open_files(pid):
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # The process has closed it meanwhile.
            yield str(descriptor.readlink())


def routing_groups(pid):
    """The multicast groups of each routing socket of the process, as bit masks."""
    files = set(open_files(pid))
    header, *rows = map(str.split, Path("/proc/net/netlink").read_text().splitlines())
    return {
        int(each["Groups"], 16)
        for each in (dict(zip(header, row, strict=True)) for row in rows)
        if int(each["Eth"]) == socket.NETLINK_ROUTE and f"socket:[{each['Inode']}]" in files
    }


def test_the_browser_does_not_subscribe_to_changes_of_the_machines_networks(browser):
    processes = browser.new_browser_cdp_session().send("SystemInfo.getProcessInfo")
    (main,) = (each["id"] for each in processes["processInfo"] if each["type"] == "browser")
    assert wait_until(lambda: routing_groups(main), "the browser has a routing socket") == {0}
