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

_LASTING: Final = ("replace", "disk-restored", "byte-flipped")
"""Healing does not undo these faults: a node gets another id, or keeps a changed byte."""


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
    config.stash[_SHARED] = shared = _Shared()
    config.add_cleanup(shared.close)


@pytest.hookimpl(hookwrapper=True)  # The newer kind of wrapper needs pytest 8.
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the faults and logs to the report of a failed test."""
    report, shared = (yield).get_result(), item.config.stash[_SHARED]
    if report.failed and shared.is_in_use and shared.vault is not None:
        shared.has_failed = True
        report.sections.append(("Faults of the local vault", _evidence(shared.vault)))


def _evidence(vault: LocalVault) -> str:
    """Save the logs of the nodes, and return the faults in order."""
    folder = Path(tempfile.mkdtemp(prefix="quorumvault-logs-"))
    for log in vault.logs:
        shutil.copyfile(log, folder / f"{log.parent.name}.log")
    return "\n".join([*vault.played, f"The logs of the nodes are in {folder}"])


@pytest.fixture
def local_vault_options() -> dict[str, Any]:
    """The arguments of `LocalVault`. Override this fixture, or parametrize it."""
    return {}


@pytest.fixture
def local_vault(
    pytestconfig: pytest.Config, local_vault_options: dict[str, Any]
) -> Iterator[LocalVault]:
    """A healthy vault with the nodes 1 to 5, which the test may break."""
    __tracebackhide__ = True
    shared = pytestconfig.stash[_SHARED]
    if shared.vault is None or local_vault_options != shared.options:
        shared.close()
        shared.vault, shared.options = LocalVault(**local_vault_options), dict(local_vault_options)
    vault, shared.is_in_use, shared.has_failed = shared.vault, True, False
    yield vault
    shared.is_in_use = False
    if shared.has_failed or any(line.split()[1] in _LASTING for line in vault.played):
        shared.close()
        return
    try:
        vault.reset()
    except BaseException as error:
        error.add_note(_evidence(vault))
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
