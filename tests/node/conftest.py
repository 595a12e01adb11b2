"""The World of node_world, closed after each test."""

from __future__ import annotations

import pytest

from tests.support.node.audited import Audited
from tests.support.node.node_world import World
from tests.support.node.phone import Phone


@pytest.fixture
async def world(tmp_path):
    made = World(tmp_path)
    yield made
    made.close()


@pytest.fixture
def phone(world):
    return Phone(world)


@pytest.fixture
def audited(tmp_path_factory):
    """The recorder of an idle node."""
    with Audited(tmp_path_factory.mktemp("data")) as made:
        yield made
