"""The images and packages that the tests of the deployments install.

Each is built when a test first needs it. `python -m tests.support.deploy.builds` builds them all,
so that tests which then run side by side only take them from Docker's cache and from `target`.
"""

from __future__ import annotations

import fcntl
import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support import ROOT
from tests.support.machine import claim
from tests.support.releases import COMMITS, LATEST

RELEASED = ROOT / "target/released"
BUILD_TIMEOUT_S = 3600
"""Three times as long as the build of an image from source takes on two busy cores."""
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("COMPOSE_", "QUORUMVAULT_"))
}
"""The environment, without the variables that could point a command at a developer's real vault."""


def _run(*argv: str | Path, **variables: str) -> None:
    subprocess.run(argv, env=ENVIRONMENT | variables, check=True, timeout=BUILD_TIMEOUT_S)


@functools.cache
def wheel() -> str:
    """A wheel of this tree, from which images are built without compiling the crate again."""
    _run("make", "--silent", "-C", ROOT, "dist/wheel")
    (found,) = (ROOT / "dist/wheel").glob("*.whl")
    return str(found)


def client_package(what: str, folder: Path) -> Path:
    """Build quorumvault-client in an empty folder. `what` is an argument of its build.sh."""
    _run(
        ROOT / "deploy/client/build.sh",
        what,
        folder,
        PATH=f"{sys.prefix}/bin:{ENVIRONMENT['PATH']}",
    )
    (package,) = folder.iterdir()
    return package


def build_image(name: str) -> None:
    """Build the vault's image of this tree."""
    with claim("image build"):
        _run(ROOT / "deploy/image/build.sh", name, WHEEL=wheel())


def build_monitoring_image(name: str) -> None:
    with claim("image build"):
        _run(ROOT / "deploy/image/build.sh", "--monitoring", name)


def derive_image(name: str, dockerfile: str) -> None:
    """Build an image that needs neither files nor a network."""
    argv = ["docker", "build", "--quiet", "--network=none", "--tag", name, "-"]
    subprocess.run(argv, input=dockerfile, text=True, check=True)


@functools.cache
def empty_image() -> str:
    """Build an image for containers that are created but never started, and return its name."""
    name = "quorumvault:test-empty"
    derive_image(name, "FROM scratch\nCMD never\n")
    return name


def released_checkout(release: str) -> Path:
    """A clone of a release, with a copy of the dependencies that this tree has compiled."""
    folder = RELEASED / release
    if not folder.exists():
        partial = folder.with_name(f"{release}.partial")
        shutil.rmtree(partial, ignore_errors=True)
        _run("git", "clone", "--quiet", "--shared", "--no-checkout", ROOT, partial)
        _run("git", "-C", partial, "checkout", "--quiet", COMMITS[release])
        if (compiled := ROOT / "target/release").exists():
            own_crates = shutil.ignore_patterns("*quorumvault*", "*_engines*")
            with (compiled / ".cargo-lock").open("a") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)  # Cargo holds this lock while it compiles.
                shutil.copytree(compiled, partial / "target/release", ignore=own_crates)
        partial.rename(folder)
    return folder


def released_package() -> Path:
    """The Debian package of the last release, which that release's own script has built."""
    with claim("build of a release"):
        checkout, tools = released_checkout(LATEST), ROOT / ".venv/bin"
        package = checkout / "dist/quorumvault.deb"
        if not package.exists():
            _run(
                checkout / "deploy/debian/build.sh",
                PATH=f"{tools}:{ENVIRONMENT['PATH']}",
                PYTHON=str(tools / "python"),
                CARGO_TARGET_DIR=str(checkout / "target"),
            )
    return package


def released_commands() -> Path:
    """A folder for the PATH, whose command `quorumvault` is that of the last release's package."""
    dist = released_package().parent
    (script,) = dist.glob("package-cache/*/root/opt/*/*/bin/quorumvault")
    (modules,) = script.parent.parent.glob("lib/*/site-packages")
    command = dist / "commands/quorumvault"
    with claim("build of a release"):
        if not command.exists():
            command.parent.mkdir(exist_ok=True)
            run = f'PYTHONPATH="{modules}" exec "{sys.executable}" "{script}" "$@"'
            command.write_text(f"#!/bin/sh\n{run}\n")
            command.chmod(0o755)
    return command.parent


def released_image(release: str = LATEST) -> str:
    """Build the image of a release unless Docker has it, and return its name."""
    name, variables = f"quorumvault:test-release-{release}", {}
    if release == LATEST:
        (found,) = released_package().parent.glob("wheelhouse/quorumvault-*.whl")
        variables["WHEEL"] = str(found)
    with claim("image build"):
        _run(ROOT / "deploy/image/former.sh", COMMITS[release], name, **variables)
    return name


def released_monitoring_image() -> str:
    """Build the last release's image of Prometheus and Alertmanager, and return its name."""
    name = f"quorumvault-monitoring:test-release-{LATEST}"
    with claim("image build"):
        _run(released_checkout(LATEST) / "deploy/image/build.sh", "--monitoring", name)
    return name


if __name__ == "__main__":
    build_image("quorumvault:test")
    build_monitoring_image("quorumvault-monitoring:test")
    released_image()
    released_monitoring_image()
