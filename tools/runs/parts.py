"""The parts of the gate and of the platforms. Each part is one command."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

PYTHON = ".venv/bin/python"
PYTEST = (PYTHON, "-m", "pytest", "-v", "--durations=20")
SELECTIONS = {
    "gate": "gate and not platform and not search",
    "platform": "platform and not search",
    "search": "search",
}
"""The value of pytest's `-m` for each mark. A case with several marks belongs to the last one."""


@dataclass(frozen=True)
class Part:
    name: str
    command: tuple[str, ...]
    after: tuple[str, ...] = ()
    """The parts that must have ended before this one begins, whether or not they passed."""
    is_essential: bool = False
    """No further part can run if this one fails."""
    summary: str = ""
    """What the part runs, as `--help` lists it."""


def by_path(mark: str, table: dict[str, tuple[str, str]]) -> Iterator[Part]:
    """Make parts from their paths and summaries.

    A test belongs to the part with its longest matching path.
    """
    all_paths = [path for paths, _ in table.values() for path in paths.split()]
    for name, (paths, summary) in table.items():
        folders = tuple(f"{path}/" for path in paths.split())
        ignored = [f"--ignore={path}" for path in all_paths if path.startswith(folders)]
        command = (*PYTEST, "-m", SELECTIONS[mark], *paths.split(), *ignored)
        yield Part(name, command, summary=summary)


# The longest parts come first, so that no long part runs alone at the end.
_GATE_TESTS = {
    "engines": (
        "tests/deploy/test_engines.py",
        "a build from source and the manual's commands, on a current Docker and on Docker 20.10",
    ),
    "incidents": (
        "tests/deploy/test_incidents.py",
        "every incident with its alert and its repair, with a quarter of the alerts' delays",
    ),
    "sites": (
        "tests/deploy/test_site.py",
        "five sites with Compose: the manual's tasks, and an upgrade",
    ),
    "clients": (
        "clients/tests",
        "the packages for apps in Node, Chromium and Java, also over IPv6",
    ),
    "compose": (
        "tests/deploy/test_compose.py tests/chaos/test_driver_docker.py",
        "the make commands for containers, and a chaos run in containers",
    ),
    "debian": (
        "tests/deploy/test_five_machines.py",
        "five machines with systemd: the manual's tasks, and an upgrade",
    ),
    "compose-upgrade": ("tests/deploy/test_compose_upgrade.py", "an upgrade with 'make roll'"),
    "nodes": ("tests/system tests/console", "the long tests of real nodes, and the console"),
    "kubernetes": (
        "tests/deploy/test_kubernetes.py",
        "five sites under a real kubelet: the manual's tasks, and an upgrade",
    ),
    "releases": (
        "tests/system/test_released_data.py tests/system/test_released_sdk.py",
        "the data of all releases, their Python SDKs since 0.2.0, and the last release's nodes",
    ),
    "python-hosts": (
        "tests/system/test_python_hosts.py tests/deploy/test_client_package.py",
        "the Python client's packages in web servers and other processes",
    ),
    "backups": ("tests/backup", "file backups with real servers and disks"),
    "other": ("tests", "all other tests that are marked 'gate'"),
}
_SHARING = {"compose-upgrade": ("compose",), "python-hosts": ("debian",)}
"""Only two Compose stacks can run at once, and builds of a wheel share Cargo's output."""

BUILDS = ("setup", "images", "sdk-builds")
GATE = (
    Part(
        "setup",
        ("make", "setup-release"),
        is_essential=True,
        summary="installs the environment and the programs that the tests need",
    ),
    Part("test-all", ("make", "test-all", "ARGS=-v"), after=("setup",), summary="the checks of CI"),
    Part(
        "images",
        (PYTHON, "-m", "tests.support.deploy.builds"),
        after=("setup", "test-all"),
        summary="builds this commit's images, and the last release's images and Debian package",
    ),
    Part(
        "sdk-builds",
        ("make", "setup-clients"),
        after=("setup", "test-all"),
        summary="builds the TypeScript and Kotlin packages as apps ship them",
    ),
    *(
        replace(part, after=(*BUILDS, *_SHARING.get(part.name, ())))
        for part in by_path("gate", _GATE_TESTS)
    ),
)

_PLATFORM_TESTS = {
    "swift-and-browsers": ("clients/tests", "the packages for apps in Swift, Firefox and WebKit"),
    "phones": ("clients/tests/test_phone_libraries.py", "the builds for phones"),
    "desktops": ("tests/deploy/test_client_package.py", "the Python client on other platforms"),
    "reproducible": ("tests/deploy/test_release.py", "the build of a release, and its repetition"),
    "older-deployments": ("tests/deploy", "upgrades from older releases, and other deployments"),
    "other": ("tests", "all other tests that are marked 'platform'"),
}
PLATFORMS = tuple(by_path("platform", _PLATFORM_TESTS))
