"""The parts of the gate and of the platforms. Each part is one command."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import PurePosixPath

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
    needs: tuple[str, ...] = ()
    """The builds that must have passed before this part begins."""
    summary: str = ""
    """What the part runs, as `--help` lists it."""
    mark: str = ""
    """The mark of the part's tests. Those of `make test-all` have none."""
    paths: tuple[str, ...] = ()
    ignored: tuple[str, ...] = ()
    """The paths below `paths` that belong to other parts."""
    reads: tuple[str, ...] = ()
    """Patterns for the pages whose blocks the tests run, and helpers that no other part uses."""

    def collects(self, path: str) -> bool:
        is_below = PurePosixPath(path).is_relative_to
        return any(map(is_below, self.paths)) and not any(map(is_below, self.ignored))


def by_path(mark: str, table: dict[str, tuple[str, str]]) -> Iterator[Part]:
    """Make parts from their paths and summaries.

    A test belongs to the part with its longest matching path.
    """
    all_paths = [path for paths, _ in table.values() for path in paths.split()]
    for name, (listed, summary) in table.items():
        paths = tuple(listed.split())
        folders = tuple(f"{path}/" for path in paths)
        ignored = tuple(path for path in all_paths if path.startswith(folders))
        command = (*PYTEST, "-m", SELECTIONS[mark], *paths, *(f"--ignore={x}" for x in ignored))
        yield Part(name, command, summary=summary, mark=mark, paths=paths, ignored=ignored)


def _pages(folder: str, names: str) -> tuple[str, ...]:
    return tuple(f"docs/{folder}/{name}.md" for name in names.split())


# The longest parts come first, so that no long part runs alone at the end.
_GATE_TESTS = {
    "nodes": ("tests/system tests/console", "the long tests of real nodes, and the console"),
    "engines": (
        "tests/deploy/test_engines.py",
        "a build from source and the manual's commands, on a current Docker and on Docker 20.10",
    ),
    "incidents": (
        "tests/deploy/test_incidents.py",
        "six incidents with their alerts and repairs, and maintenance without a page",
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
    "compose-chaos": (
        "tests/chaos/test_compose_vault.py tests/chaos/test_same_faults.py",
        "the manual's chaos test on a Compose stack, and the effect of each fault on every driver",
    ),
    "debian": (
        "tests/deploy/test_five_machines.py",
        "five machines with systemd: the manual's tasks, and an upgrade",
    ),
    "compose-upgrade": ("tests/deploy/test_compose_upgrade.py", "an upgrade with 'make roll'"),
    "kubernetes": (
        "tests/deploy/test_kubernetes.py",
        "five sites under a real kubelet: the manual's tasks, and an upgrade",
    ),
    "releases": (
        "tests/system/test_released_data.py tests/system/test_released_sdk.py",
        "the data of all releases, and the last release's Python SDK and nodes",
    ),
    "python-hosts": (
        "tests/system/test_python_hosts.py tests/deploy/test_client_package.py",
        "the Python client's packages in web servers and other processes",
    ),
    "podman": ("tests/deploy/test_podman.py", "sites on Podman, and their return after a boot"),
    "ios-link": (
        "clients/tests/test_apple_link.py",
        "iPhone apps link with the static and the dynamic library under Apple's ld64",
    ),
    "backups": ("tests/backup", "file backups with real servers and disks"),
    "other": ("tests", "all other tests that are marked 'gate'"),
}
_SHARING = {
    "compose-chaos": ("compose",),
    "compose-upgrade": ("compose", "compose-chaos"),
    "python-hosts": ("debian",),
}
"""Only two Compose stacks can run at once, and builds of a wheel share Cargo's output."""

_CLIENT_DRIVERS = ("clients/kotlin/src/test/*", "clients/typescript/test/*")
TESTS_IN_OTHER_LANGUAGES = (
    *_CLIENT_DRIVERS,
    "clients/core/src/tests/*",
    "clients/ffi/tests/*",
    "deploy/prometheus/tests/*",
    "quorumvault_engines/tests/*",
)
_EXAMPLE_CLIENT = "docs/examples/conformance_client.py"
_ENGINE = "tests/support/deploy/engine.*"
_APPS_PAGES = _pages(
    "apps", "chaos-tests events file-backups identity-providers integrate python tokens undo"
)
_READS = {
    "engines": (
        "README.md",
        *_pages("operate", "containers create site"),
        _ENGINE,
    ),
    "incidents": ("tests/support/deploy/on_call.py",),
    "sites": (
        *_pages("operate", "backups certificates create disaster-recovery replace site upgrade"),
        "docs/operate/configure.md",
        "docs/reference/local.md",
        "tests/support/deploy/sites.py",
    ),
    "clients": (
        *_pages("apps", "chaos-tests integrate kotlin typescript"),
        _EXAMPLE_CLIENT,
        *_CLIENT_DRIVERS,
        "clients/tests/java/*",
    ),
    "compose-chaos": _pages("apps", "chaos-tests"),
    "debian": _pages("operate", "certificates configure create install replace upgrade"),
    "nodes": (
        "README.md",
        *_APPS_PAGES,
        "docs/runbooks/*.md",
        "docs/start/quickstart.md",
        "docs/operate/accounts.md",
    ),
    "kubernetes": (
        *_pages("operate", "kubernetes upgrade"),
        "tests/support/deploy/kubernetes*",
    ),
    "python-hosts": (_EXAMPLE_CLIENT,),
    "podman": (*_pages("operate", "create site"), "tests/support/deploy/podman.py", _ENGINE),
    "ios-link": ("clients/tests/native_code.py",),
    "other": (
        *_pages("apps", "identity-providers tokens"),
        "docs/operate/configure.md",
        _EXAMPLE_CLIENT,
    ),
}

BUILDS = (
    Part(
        "setup",
        ("make", "setup-release"),
        summary="installs the environment and the programs that the tests need",
    ),
    Part(
        "images",
        (PYTHON, "-m", "tests.support.deploy.builds"),
        needs=("setup",),
        summary="builds this commit's images, and the last release's images and Debian package",
    ),
    Part(
        "sdk-builds",
        ("make", "setup-clients"),
        needs=("setup",),
        summary="builds the TypeScript and Kotlin packages as apps ship them",
    ),
)
"""These prepare a clone for the tests, so they run each time and are not recorded."""
TEST_ALL = Part(
    "test-all",
    ("make", "test-all", "ARGS=-v"),
    # It comes last, because it replaces the packages for apps with builds that are not optimised.
    after=("images", "sdk-builds", *_GATE_TESTS),
    needs=("setup",),
    summary="the checks of CI",
    paths=("tests", "clients/tests"),
    reads=(
        *TESTS_IN_OTHER_LANGUAGES,
        "tests/deploy/alert_cases.yml",
        "docs/examples/*",
        "docs/vectors.json",
        "docs/runbooks/FilesGone.md",
        *_APPS_PAGES,
        *_pages("apps", "kotlin sdks typescript"),
        "clients/tests/screens/*",
        *_pages("operate", "accounts install kubernetes"),
        *_pages("protocol", "backup-format client"),
    ),
)
GATE = (
    *(
        replace(
            part,
            needs=("setup", "sdk-builds"),  # A test builds a missing image itself.
            after=("images", *_SHARING.get(part.name, ())),
            reads=_READS.get(part.name, ()),
        )
        for part in by_path("gate", _GATE_TESTS)
    ),
    TEST_ALL,
)

_PLATFORM_TESTS = {
    "swift-and-browsers": ("clients/tests", "the packages for apps in Swift, Firefox and WebKit"),
    "phones": (
        "clients/tests/test_phone_libraries.py clients/tests/test_apple_link.py",
        "the builds for phones",
    ),
    "desktops": ("tests/deploy/test_client_package.py", "the Python client on other platforms"),
    "reproducible": ("tests/deploy/test_release.py", "the build of a release, and its repetition"),
    "older-deployments": ("tests/deploy", "deployments on the data of older releases, and others"),
    "other": ("tests", "all other tests that are marked 'platform'"),
}
PLATFORMS = tuple(by_path("platform", _PLATFORM_TESTS))
