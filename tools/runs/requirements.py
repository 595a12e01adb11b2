"""What the long runs need on a machine and cannot install themselves."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tools import ROOT

FREE_GIB = {"checkout": 10, "docker": 10, "temporary": 5}
"""The space that a run needs in each place. The needs of places on one file system add up."""
ANSWER_S = 30


def output(*argv: str) -> str | None:
    """Return what a command prints, or None if it is missing, fails or hangs."""
    try:
        done = subprocess.run(
            argv, cwd=ROOT, capture_output=True, text=True, check=True, timeout=ANSWER_S
        )
    except (OSError, subprocess.SubprocessError):
        return None
    return done.stdout.strip()


def missing() -> Iterator[str]:
    """Yield a sentence with the remedy for each requirement that this machine does not meet."""
    if os.geteuid() or output("unshare", "--mount", "--net", "true") is None:
        yield (
            "The tests mount file systems and create networks. Run them as root and outside a "
            'container: sudo --preserve-env env "PATH=$PATH" make …'
        )
    docker_folder = output("docker", "info", "--format={{.DockerRootDir}}")
    if not shutil.which("docker"):
        yield "Docker is missing. Install it: apt-get install docker.io"
    elif not docker_folder:
        yield "The Docker daemon does not answer. Start it, and check it with: docker info"
    if not shutil.which("micromamba"):
        yield "micromamba is missing. Install it from https://mamba.readthedocs.io"
    released = (ROOT / "deploy/release/commits.txt").read_text().split()[1::2]
    if output("git", "log", "--no-walk", "--format=%h", *released) is None:
        yield "The commits of the earlier releases are missing. Run: git fetch --unshallow"
    places = {"checkout": ROOT, "docker": docker_folder, "temporary": "/var/tmp"}
    yield from _missing_space({name: Path(path) for name, path in places.items() if path})


def _missing_space(places: dict[str, Path]) -> Iterator[str]:
    devices = {name: path.stat().st_dev for name, path in places.items() if os.path.exists(path)}  # noqa: PTH110 - it may be inaccessible
    for device in set(devices.values()):
        names = [name for name in devices if devices[name] == device]
        folder, needed = places[names[0]], sum(FREE_GIB[name] for name in names)
        if (free := shutil.disk_usage(folder).free >> 30) < needed:
            yield (
                f"The disk of {folder} has {free} GiB free, and the tests need {needed} GiB. "
                "'make clean' and 'docker image prune' may free enough."
            )


def require() -> None:
    """Exit with all remedies if the machine lacks something."""
    if problems := list(missing()):
        sys.exit("\n".join(["Nothing was tested.", *problems]))


if __name__ == "__main__":
    require()
