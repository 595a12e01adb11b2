"""The Compose stack is upgraded from the releases since 0.3.0."""

from __future__ import annotations

import pytest

from tests.support.deploy.builds import released_image
from tests.support.deploy.compose_stack import (
    KEEPERS_KEY,
    KEEPERS_PASSWORD,
    assert_signing_keys,
    docker,
    kept,
    own_stack,
    vault,
)
from tests.support.long_tests import releases_since
from tests.support.releases import COMMITS

pytestmark = [pytest.mark.gate, pytest.mark.timeout(7200)]


@pytest.fixture
def stack(tmp_path):
    with own_stack(tmp_path) as stack:
        yield stack


@pytest.mark.parametrize("release", releases_since("0.3.0"))
def test_a_released_stack_is_upgraded_goes_back_and_has_signing_keys(stack, release):
    def images() -> list[str]:
        return docker("inspect", "--format", "{{.Config.Image}}", *stack.containers).split()

    released = released_image(release)
    stack.build_image()
    stack.check_out(COMMITS[release])
    stack.must("up", QUORUMVAULT_IMAGE=released, PREBUILT=released, MONITORING="no")
    with vault(stack) as everywhere:
        everywhere.register(KEEPERS_PASSWORD, KEEPERS_KEY)
    connection = stack.connection

    stack.check_out()
    stack.must("roll", QUORUMVAULT_IMAGE=stack.image)
    assert images() == [stack.image] * 5
    kept(stack)
    stack.must("roll", SEATS="1", IMAGE=released)
    assert images() == [released, *[stack.image] * 4]
    if release == "0.3.0":
        assert "node-1 runs a release that cannot sign" in stack.refused("signing-keys")
    assert stack.connection == connection
    kept(stack)

    stack.must("roll", SEATS="1")
    if release == "0.3.0":
        stack.must("signing-keys")
    assert len(stack.connection["signing_keys"]) == 5
    assert_signing_keys(stack)
