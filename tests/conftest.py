"""Shared fixtures, and the way in which pytest's workers divide the tests among them.

Three groups of tests use real vaults: those of containers, of node processes and of the clients.
The tests of a group share their vaults, so they run in order on one worker. These groups start
first, because they wait much of the time. Any free worker takes the other files.
"""

from __future__ import annotations

import asyncio
import gc
import os
import re
import signal
import tempfile
from contextlib import ExitStack

import pytest
from hypothesis import HealthCheck, settings, strategies
from xdist.scheduler import LoadScopeScheduling

from chaos.conformance.vault import HonestVault
from tests.support import forked_nodes, long_tests
from tests.support.abilities import TMPFS, memory_folder
from tests.support.admin import lost_vault
from tests.support.sdk.served_vault import Served
from tests.support.system.failed_duties import FailedDuties

REAL_VAULTS = {
    "containers": (
        "tests/deploy/test_alerts_fire.py",
        "tests/deploy/test_compose",
        "tests/chaos/test_driver_docker.py",
    ),
    "processes": ("tests/system/", "tests/console/", "tests/deploy/test_health.py"),
    "clients": ("clients/tests/",),
}
TMPFS_BYTES = 8 << 30
_failed_duties = FailedDuties()

# No test may fail because the machine is busy.
settings.register_profile("busy", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("busy")


def real_vault(nodeid: str) -> str | None:
    return next((kind for kind, paths in REAL_VAULTS.items() if nodeid.startswith(paths)), None)


class ByVault(LoadScopeScheduling):
    """Gives all tests that share a real vault to one worker, and schedules the rest by file."""

    def _split_scope(self, nodeid: str) -> str:
        return real_vault(nodeid) or nodeid.partition("::")[0]


def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> ByVault:
    return ByVault(config, log)


def pytest_exception_interact(node: pytest.Item | pytest.Collector, call: pytest.CallInfo) -> None:
    """Stop after Ctrl-C, even if a long test's cleanup has raised another error since."""
    if not node.get_closest_marker("release"):
        return  # Some other tests raise KeyboardInterrupt on purpose.
    error = call.excinfo.value
    while error := error.__context__:
        if isinstance(error, KeyboardInterrupt):
            node.session.shouldstop = "Ctrl-C"


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Exempt the collected tests from garbage collection, which would scan them again and again."""
    strategies.text().validate()  # builds a Unicode table once, which would slow the first test
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.hookimpl(tryfirst=True)  # this hook must run before pytest selects tests by their marks
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(key=lambda item: real_vault(item.nodeid) is None)
    long_tests.add_marks(items)
    for item in items:
        takes_long = item.get_closest_marker("slow") or item.get_closest_marker("release")
        if real_vault(item.nodeid) is None and not takes_long:
            item.add_marker("fast")


def is_system_test(item: pytest.Item) -> bool:
    return real_vault(item.nodeid) == "processes" or bool(item.get_closest_marker("system"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item):
    if is_system_test(item):
        _failed_duties.start()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item):
    """Fail a system test if a duty has failed during the test or its fixtures."""
    try:
        yield
    finally:
        failures = _failed_duties.stop() if is_system_test(item) else []
    caused = [each for mark in item.iter_markers("fails_duties") for each in mark.args]
    if others := [line for line in failures if not any(re.search(x, line) for x in caused)]:
        advice = "Fix the bug. If the test causes this failure, give it the mark `fails_duties`."
        pytest.fail("\n".join([*others, advice]), pytrace=False)


@pytest.fixture(scope="session", autouse=True)
def _fork_nodes():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio, "create_subprocess_exec", forked_nodes.create_subprocess_exec)
        yield


@pytest.fixture
def unstarted(tmp_path):
    """The honest vault behind five TLS listeners, which the test starts."""
    served = Served(HonestVault(), tmp_path)
    yield served
    if served.urls:
        served.stop()


@pytest.fixture
def served(unstarted):
    unstarted.start()
    return unstarted


@pytest.fixture(scope="session")
def created_vault(tmp_path_factory):
    with ExitStack() as stack:
        yield lost_vault.create(tmp_path_factory.mktemp("created"), stack)


@pytest.fixture
def lost(created_vault, tmp_path, monkeypatch):
    """A vault that has lost its nodes, but still has its directory, key words and backups."""
    return lost_vault.LostVault(created_vault, tmp_path / "lost", monkeypatch)


def tmpfs_is_usable() -> bool:
    """Whether the tmpfs has enough room, and allows shared libraries and extended attributes."""
    if memory_folder(TMPFS_BYTES) is None or os.statvfs(TMPFS).f_flag & os.ST_NOEXEC:
        return False
    try:
        with tempfile.TemporaryFile(dir=TMPFS) as file:
            os.setxattr(file.fileno(), "user.test", b"")
    except OSError:
        return False
    return True


def pytest_configure() -> None:
    # An S3 client without credentials would ask the metadata address of a cloud machine for them.
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    for kind in ("RELATIVE", "FULL"):
        os.environ.pop(f"AWS_CONTAINER_CREDENTIALS_{kind}_URI", None)
    # Thousands of tests sync and delete files, which takes minutes on a disk.
    if "TMPDIR" not in os.environ and tmpfs_is_usable():
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(TMPFS))
    # A shell starts background jobs with SIGINT ignored, and every child inherits that: tests that
    # interrupt a command would wait for ever.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
