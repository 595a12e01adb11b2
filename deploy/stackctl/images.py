"""The stack's images: built from this tree, or pulled."""

from __future__ import annotations

import os
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from stackctl import DEPLOY, StackError, env_file, say
from stackctl.docker import docker, image_id, must, run

if TYPE_CHECKING:
    from subprocess import CompletedProcess

    from stackctl.settings import Settings

MIRRORS: Final = frozenset({"DEBIAN_MIRROR", "PIP_INDEX_URL", "CARGO_MIRROR"})
HIGHEST_LEVEL: Final = "from cluster.levels import HIGHEST_LEVEL; print(HIGHEST_LEVEL)"


def provide(wanted: Settings) -> None:
    """Build or pull the images that the settings name."""
    if wanted.prebuilt != "none":
        docker("tag", pull(wanted.prebuilt), wanted.image)
        if wanted.monitors:
            name = "-monitoring:".join(wanted.prebuilt.rsplit(":", 1))
            docker("tag", pull(name), wanted.monitoring_image)
        return
    saved = env_file.read(DEPLOY / ".env")
    mirrors = {name: saved[name] for name in saved.keys() & MIRRORS}
    build = partial(run, variables=mirrors | os.environ, capture=False)
    must(build(DEPLOY / "image/build.sh", wanted.image))
    if wanted.monitors:
        must(
            build(DEPLOY / "image/monitoring.sh", wanted.monitoring_image),
            "'make up MONITORING=no' starts without that image",
        )


def pull(name: str) -> str:
    """Pull an image unless it is here; returns its name."""
    if not image_id(name):
        if "/" not in name:
            raise StackError(f"there is no image {name}: 'docker images' lists all")
        say(f"  pulling {name}")
        must(
            run("docker", "pull", "--quiet", name),
            f"{name} was not pulled, and nothing was changed: check the name, or 'docker login'",
        )
    return name


def highest_level(name: str) -> int:
    """The highest level of a vault that the image can run."""
    done = _ask_level(image_id(name) or image_id(pull(name)))
    return int(must(done, f"{name} is not an image of the vault, so nothing was restarted"))


def running_level(container: str) -> int:
    """Return the highest vault level that a running container supports.

    It asks the container itself, because a later build may have deleted its image.
    """
    return int(docker("exec", container, "python", "-Pc", HIGHEST_LEVEL))


@cache
def _ask_level(image: str) -> CompletedProcess[str]:
    options = ("--rm", "--network=none", "--entrypoint=python")
    return run("docker", "run", *options, image, "-Pc", HIGHEST_LEVEL)


def drop_untagged() -> None:
    """Remove the vault's untagged images, unless a container uses them."""
    ours = "label=org.opencontainers.image.title=Quorumvault"
    run("docker", "image", "prune", "--force", "--filter", ours)
