"""The fixtures for pytest. Tests with the same options share one demo, one after the other."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

from quorumvault.testing._vaults import LocalVault, RunningVault

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

_FIRST_NODES: Final = [1, 2, 3, 4, 5]


class _Shared:
    """The one demo that runs at a time, and the test that is using it."""

    def __init__(self) -> None:
        self.vault: LocalVault | None = None
        self.options: dict[str, Any] = {}
        self.is_in_use = self.has_failed = False

    def close(self) -> None:
        vault, self.vault = self.vault, None
        if vault is not None:
            vault.close()


_SHARED: Final = pytest.StashKey[_Shared]()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "local_vault(**options): the arguments of LocalVault")
    config.stash[_SHARED] = shared = _Shared()
    config.add_cleanup(shared.close)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Show the faults of a failed test, and save the logs of its nodes."""
    report, shared = (yield), item.config.stash[_SHARED]
    if report.failed and shared.is_in_use and shared.vault is not None:
        shared.has_failed = True
        folder = Path(tempfile.mkdtemp(prefix="quorumvault-logs-"))
        for log in shared.vault.logs:
            shutil.copyfile(log, folder / f"{log.parent.name}.log")
        lines = [*shared.vault.played, f"The logs of the nodes are in {folder}"]
        report.sections.append(("Faults of the local vault", "\n".join(lines)))
    return report


@pytest.fixture
def local_vault(request: pytest.FixtureRequest) -> Iterator[LocalVault]:
    """A healthy vault with the nodes 1 to 5, which the test may break.

    The mark `local_vault` gives the arguments of `LocalVault`.
    """
    shared, mark = request.config.stash[_SHARED], request.node.get_closest_marker("local_vault")
    options = dict(mark.kwargs) if mark else {}
    if shared.vault is None or options != shared.options:
        shared.close()
        shared.vault, shared.options = LocalVault(**options), options
    shared.is_in_use, shared.has_failed = True, False
    yield shared.vault
    shared.is_in_use = False
    try:
        if shared.has_failed or shared.vault.nodes != _FIRST_NODES:
            shared.close()
        else:
            shared.vault.reset()
    except BaseException:
        shared.close()
        raise


@pytest.fixture
def running_vault(request: pytest.FixtureRequest) -> Iterator[RunningVault]:
    """A vault for a test without faults: that of $QUORUMVAULT_CONNECTION, or else `local_vault`."""
    if path := os.environ.get("QUORUMVAULT_CONNECTION"):
        with RunningVault(path) as vault:
            yield vault
    else:
        yield request.getfixturevalue("local_vault")
