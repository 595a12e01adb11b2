"""The long trials of the containers: this release starts on volumes of 0.1.0 and 0.2.0."""

from __future__ import annotations

import shutil

import pytest

from quorumvault import VaultError
from tests.support.deploy.compose_stack import (
    KEEPERS_KEY,
    KEEPERS_PASSWORD,
    ROOT,
    SEATS,
    Stack,
    docker,
    kept,
    own_stack,
    vault,
)
from tests.support.releases import COMMITS

pytestmark = [pytest.mark.platform, pytest.mark.timeout(7200)]


@pytest.fixture
def stack(tmp_path):
    with own_stack(tmp_path) as stack:
        yield stack


def up_as_released(stack: Stack, commit: str) -> str:
    """`make up` with the scripts, compose file and image of a release; returns the image."""
    image = f"{stack.image}-{commit}"
    stack.build_image()
    # Its dependencies are compiled already, and optimising its own crate would take longest.
    quick = "--config profile.release.package.quorumvault-engines.opt-level=0"
    stack.must(ROOT / "deploy/image/former.sh", commit, image, MATURIN_PEP517_ARGS=quick)
    clone = stack.deploy.parent
    small = shutil.move(stack.deploy / "docker-compose.override.yml", clone / "small.yml")
    stack.unpack(commit)
    (stack.deploy / "image/build.sh").write_text("#!/bin/sh\n")  # former.sh has built the image
    stack.must(
        stack.deploy / "up.sh",
        QUORUMVAULT_IMAGE=image,
        PREBUILT=image,
        QUORUMVAULT_PORTS=stack.ports,
        QUORUMVAULT_NET=stack.net,
        QUORUMVAULT_OVERRIDES=str(small),
        MONITORING="no",
    )
    with vault(stack) as everywhere:
        everywhere.register(KEEPERS_PASSWORD, KEEPERS_KEY)
    return image


def test_a_stack_of_0_1_keeps_its_keys_and_a_pin_that_only_its_node_has(stack):
    up_as_released(stack, COMMITS["0.1.0"])
    stack.check_out()
    (stack.run_dir / "secrets/pin-2").unlink()
    assert "recovered pin-2" in stack.must("stop")
    stack.must("up")
    kept(stack)
    assert "still at level 1. 'make finalize'" in stack.must("roll", SEATS="1")
    assert "The vault is at level 6" in stack.must("finalize")
    kept(stack)


def test_a_stack_of_0_2_keeps_its_keys_its_lock_and_its_replaced_seat(stack):
    def lock() -> object:
        with vault(stack, account="guessed") as client:
            status = client.status()
            return status.guesses_remaining

    image = up_as_released(stack, COMMITS["0.2.0"])
    with vault(stack, account="guessed") as client:
        client.register(KEEPERS_PASSWORD, KEEPERS_KEY)
        for _ in range(10):
            with pytest.raises(VaultError):
                client.recover(b"wrong")
    assert lock() == 0
    stack.must("replace", SEAT="4", CONFIRM="yes", PREBUILT=image)
    connection = stack.connection
    stack.check_out()

    assert "run 'make up' once" in stack.up_refused()
    pins = [f"--volume={stack.project}_pin-{seat}:/seats/pin-{seat}" for seat in SEATS]
    find = ("--entrypoint=find", stack.image, "/seats", "-type", "f")
    assert docker("run", "--rm", *pins, *find) == ""

    stack.must("stop")  # a running node would still have its PIN
    pin = stack.run_dir / "secrets/pin-2"
    aside = pin.rename(stack.run_dir / "elsewhere")
    assert "secrets/pin-2 is gone, but its token is still there" in stack.refused("up")
    aside.rename(pin)

    stack.must("up")
    assert stack.connection == connection
    stack.compose("down")
    shutil.rmtree(stack.run_dir / "secrets")
    stack.compose("up", "-d")
    kept(stack)
    assert lock() == 0
