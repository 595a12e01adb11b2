from __future__ import annotations

import os
import random
import re
import sys
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from node.monitoring.removals import ALWAYS_EXPLAINED
from tests.support.system.disk_vault import SMALL_GRACE_S, SMALL_LIMIT, DiskVault
from tests.support.system.harness import vault5
from tests.support.system.membership import until_linked

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.system.harness import Vault5

HERE = Path(__file__).parent
REMOVALS = re.compile(r'(?m)^quorumvault_tenant_recent_removals{.*window="3h".*} (.*)')
_running = {"shared_vault": ExitStack(), "small_vault": ExitStack()}
"""Idle nodes use CPU, so each of these vaults ends after the last file that uses it."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Order the files by the vaults that they use: the shared one, both, the small one, neither."""
    places = [place for place, item in enumerate(items) if item.path.parent == HERE]
    shared, small = (
        {item.path for item in items if name in item.fixturenames} for name in _running
    )

    def order(item: pytest.Item) -> tuple[bool, bool]:
        return item.path not in shared, (item.path in shared) == (item.path in small)

    for place, item in zip(places, sorted((items[p] for p in places), key=order), strict=True):
        items[place] = item


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    if nextitem is not None and nextitem.path != item.path:
        later = item.session.items[item.session.items.index(item) + 1 :]
        for name, vault in _running.items():
            if not any(name in each.fixturenames for each in later):
                vault.close()


@pytest.fixture(scope="session")
def running_vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vault5]:
    with _running["shared_vault"] as running:
        vault = running.enter_context(vault5(tmp_path_factory.mktemp("shared-vault"), shards=4))
        until_linked(vault)
        yield vault


@pytest.fixture(scope="module")
def shared_vault(running_vault: Vault5) -> Vault5:
    """Five nodes for tests that keep all of them running and use accounts of their own.

    The deletions of earlier files must not add up to a mass deletion, and a restart forgets them.
    """
    vault, removals = running_vault, 0.0
    for node in vault.ids:
        with urllib.request.urlopen(f"{vault.ops_url(node)}/metrics", timeout=30) as answer:  # noqa: S310 - loopback
            removals += sum(map(float, REMOVALS.findall(answer.read().decode())))
    if removals > ALWAYS_EXPLAINED / 2:
        vault.kill(*vault.ids)
        vault.restart(*vault.ids)
        until_linked(vault)
    return vault


@pytest.fixture
def killable_vault(shared_vault: Vault5) -> Iterator[Vault5]:
    """`shared_vault` for tests that kill nodes; afterwards all five are started again."""
    yield shared_vault
    dead = [node.id for node in shared_vault.cluster.nodes.values() if not node.running]
    shared_vault.restart(*dead)
    until_linked(shared_vault)


@pytest.fixture(scope="session")
def small_vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DiskVault]:
    """Five nodes with few shards and guesses, a short grace, and disks that can be filled.

    Tests that replace nodes come last, because others expect the ids 1 to 5.
    """
    root = tmp_path_factory.mktemp("small-vault")
    vault = DiskVault(
        root,
        shims=False,
        wan="none",
        witness=True,
        shards=4,
        limit=SMALL_LIMIT,
        grace_s=SMALL_GRACE_S,
    )
    with _running["small_vault"] as running:
        running.callback(vault.close)
        until_linked(vault)
        yield vault


@pytest.fixture
def disk_vault(small_vault: DiskVault) -> Iterator[DiskVault]:
    """`small_vault` for tests that damage disks or kill nodes; afterwards all are repaired."""
    yield small_vault
    small_vault.heal()


@pytest.fixture
def seeded(request: pytest.FixtureRequest) -> random.Random:
    """A random generator with a printed seed; QUORUMVAULT_TEST_SEED sets the seed."""
    seed = int(os.environ.get("QUORUMVAULT_TEST_SEED") or random.getrandbits(32))
    sys.stdout.write(f"{request.node.name}: QUORUMVAULT_TEST_SEED={seed}\n")
    return random.Random(seed)
