"""The Compose stack is rolled from the last release, and started on the volumes of 0.3.0."""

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
from tests.support.deploy.users import delete_and_undo, users_calling
from tests.support.releases import COMMITS, LATEST

pytestmark = [pytest.mark.gate, pytest.mark.timeout(7200)]


@pytest.fixture
def stack(tmp_path):
    with own_stack(tmp_path) as stack:
        yield stack


def up_as_released(stack, release: str) -> str:
    """Start a release's stack, register a key, check out this tree, and return the old image."""
    released = released_image(release)
    stack.build_image()
    stack.check_out(COMMITS[release])
    stack.must("up", QUORUMVAULT_IMAGE=released, PREBUILT=released, MONITORING="no")
    with vault(stack) as everywhere:
        everywhere.register(KEEPERS_PASSWORD, KEEPERS_KEY)
    stack.check_out()
    return released


def images(stack) -> list[str]:
    return docker("inspect", "--format", "{{.Config.Image}}", *stack.containers).split()


def test_a_stack_of_the_last_release_is_rolled_back_and_forth_and_finalized(stack):
    released = up_as_released(stack, LATEST)
    connection = stack.connection
    with users_calling(stack.connection_file):
        stack.must("roll", QUORUMVAULT_IMAGE=stack.image)
        assert images(stack) == [stack.image] * 5
        kept(stack)
        stack.must("roll", SEATS="1", IMAGE=released)
        assert images(stack) == [released, *[stack.image] * 4]
        stack.must("roll", IMAGE=released)
        assert images(stack) == [released] * 5
        rewritten = stack.connection
        del rewritten["admin"]["alertmanager_url"]  # The last release does not write this field.
        assert rewritten == connection
        kept(stack)
        stack.must("roll")
        assert images(stack) == [stack.image] * 5
        stack.must("finalize", CONFIRM="yes")
    delete_and_undo(stack.connection_file)
    assert_signing_keys(stack)


@pytest.mark.platform
def test_a_stopped_stack_of_0_3_keeps_its_key_and_gets_signing_keys(stack):
    up_as_released(stack, "0.3.0")
    stack.must("stop")
    assert "make signing-keys" in stack.must("up", QUORUMVAULT_IMAGE=stack.image)
    assert images(stack) == [stack.image] * 5
    kept(stack)
    stack.must("signing-keys")
    assert_signing_keys(stack)
