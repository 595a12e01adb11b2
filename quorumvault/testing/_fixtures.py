"""The pytest fixtures that give a test a vault.

Tests with the same options share one local vault, one after the other.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

from quorumvault import _demo_control
from quorumvault._demo_control import DemoError
from quorumvault.testing._breakable import BreakableVault
from quorumvault.testing._running import RunningVault
from quorumvault.testing._vaults import ComposeVault, LocalVault
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator


class _Shared:
    """Holds the vault that tests share through `local_vault`. Only one runs at a time."""

    def __init__(self) -> None:
        self.vault: LocalVault | None = None
        self.options: dict[str, Any] = {}

    def close(self) -> None:
        vault, self.vault = self.vault, None
        if vault is not None:
            vault.close()


_SHARED: Final = pytest.StashKey[_Shared]()
_IN_USE: Final = pytest.StashKey[dict[str, BreakableVault]]()
"""The vaults that a test may break, by the titles of their sections in its report."""
_SESSION_VAULT: Final = pytest.StashKey[RunningVault]()
_HAS_FAILED: Final = pytest.StashKey[bool]()


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_SHARED] = shared = _Shared()
    config.add_cleanup(shared.close)


@pytest.hookimpl(hookwrapper=True)  # The newer kind of wrapper needs pytest 8.
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the faults and logs to the report of a failed test."""
    report = (yield).get_result()
    if report.failed:
        item.stash[_HAS_FAILED] = True
        for title, vault in item.stash.get(_IN_USE, {}).items():
            report.sections.append((title, _evidence(vault)))


@contextmanager
def _in_use(request: pytest.FixtureRequest, name: str, vault: BreakableVault) -> Iterator[None]:
    title, vaults = f"Faults of the {name}", request.node.stash.setdefault(_IN_USE, {})
    vaults[title] = vault
    try:
        yield
    finally:
        del vaults[title]


def _evidence(vault: BreakableVault) -> str:
    """Save the logs of the nodes, and return the faults as a schedule."""
    try:
        logs = vault.logs
    except (DemoError, InputError) as error:
        return "\n".join([*vault.played, f"# The logs of the nodes are not available: {error}"])
    folder = Path(tempfile.mkdtemp(prefix="quorumvault-logs-"))
    for log in logs:
        shutil.copyfile(log, folder / f"{log.parent.name}.log")
    return "\n".join([*vault.played, f"# The logs of the nodes are in {folder}"])


def _session_vault_of(request: pytest.FixtureRequest) -> RunningVault | None:
    """Return the vault of our fixture `session_vault` if the test uses it, or else None.

    A project's own fixture may have the same name, so the name alone does not tell.
    """
    ours = request.config.stash.get(_SESSION_VAULT, None)
    is_used = ours is not None and "session_vault" in request.fixturenames
    return ours if is_used and request.getfixturevalue("session_vault") is ours else None


def _is_reusable(vault: LocalVault) -> bool:
    try:
        return _demo_control.ask(vault.connection_file, "reuse") == "yes"
    except DemoError:
        return False


@pytest.fixture
def local_vault_options() -> dict[str, Any]:
    """The arguments of `LocalVault`. Override this fixture, or parametrize it."""
    return {}


@pytest.fixture
def local_vault(
    request: pytest.FixtureRequest, local_vault_options: dict[str, Any]
) -> Iterator[LocalVault]:
    """A healthy vault with the nodes 1 to 5, which the test may break."""
    __tracebackhide__ = True
    if _session_vault_of(request) is not None:
        pytest.fail(
            "this test uses session_vault, and would break another vault than that: inject its "
            "faults through session_vault, and leave local_vault out",
            pytrace=False,
        )
    shared = request.config.stash[_SHARED]
    if shared.vault is None or local_vault_options != shared.options:
        shared.close()
        shared.vault, shared.options = LocalVault(**local_vault_options), dict(local_vault_options)
    with _in_use(request, "local vault", vault := shared.vault):
        yield vault
    if request.node.stash.get(_HAS_FAILED, default=False) or not _is_reusable(vault):
        shared.close()
        return
    try:
        vault.reset()
    except BaseException as error:
        error.add_note(_evidence(vault))
        shared.close()
        raise


@pytest.fixture
def compose_vault(request: pytest.FixtureRequest) -> Iterator[ComposeVault]:
    """The Compose stack of $QUORUMVAULT_COMPOSE, which the test may break.

    The stack is healed after the test.
    """
    __tracebackhide__ = True
    with ComposeVault() as vault, _in_use(request, "Compose stack", vault):
        yield vault


@pytest.fixture(scope="session")
def session_vault_options() -> dict[str, Any]:
    """The arguments with which `session_vault` starts a `LocalVault`. Override this fixture."""
    return {}


@pytest.fixture(scope="session")
def session_vault(
    pytestconfig: pytest.Config, session_vault_options: dict[str, Any]
) -> Iterator[RunningVault]:
    """One vault for all tests: that of $QUORUMVAULT_CONNECTION, or else a `LocalVault`."""
    __tracebackhide__ = True
    path = os.environ.get("QUORUMVAULT_CONNECTION")
    with RunningVault(path) if path else LocalVault(**session_vault_options) as vault:
        pytestconfig.stash[_SESSION_VAULT] = vault
        yield vault


@pytest.fixture(autouse=True)
def _quorumvault_heal_session_vault(request: pytest.FixtureRequest) -> Iterator[None]:
    """After each test, end its faults in the session's vault. Clients and accounts are kept."""
    vault = _session_vault_of(request)
    if not isinstance(vault, BreakableVault):
        yield
        return
    vault._forget_faults()  # noqa: SLF001 - of this package
    with _in_use(request, "session's vault", vault):
        yield
    if vault.played:
        vault.heal()


@pytest.fixture
def running_vault(request: pytest.FixtureRequest) -> Iterator[RunningVault]:
    """A vault with new accounts, for a test that injects no faults.

    The accounts are in `session_vault` if the test uses that, or else in the vault of
    $QUORUMVAULT_CONNECTION, or else in `local_vault`.
    """
    shared = _session_vault_of(request)
    if path := shared.connection_file if shared else os.environ.get("QUORUMVAULT_CONNECTION"):
        with RunningVault(path) as vault:
            yield vault
    else:
        yield request.getfixturevalue("local_vault")
