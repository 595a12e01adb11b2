"""The parts of the gate and of the platforms. Each part is one command."""

from __future__ import annotations

from dataclasses import dataclass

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


def by_path(mark: str, paths: dict[str, str]) -> dict[str, tuple[str, ...]]:
    """Return each part's command. A test belongs to the part with its longest matching path."""
    all_paths = " ".join(paths.values()).split()

    def command(own: list[str]) -> tuple[str, ...]:
        folders = tuple(f"{path}/" for path in own)
        ignored = [f"--ignore={path}" for path in all_paths if path.startswith(folders)]
        return (*PYTEST, "-m", SELECTIONS[mark], *own, *ignored)

    return {name: command(own.split()) for name, own in paths.items()}


# The longest parts come first, so that no long part runs alone at the end.
_GATE_PATHS = {
    "incidents": "tests/deploy/test_incidents.py",
    "sites": "tests/deploy/test_site.py",
    "clients": "clients/tests",
    "compose": "tests/deploy/test_compose.py tests/chaos/test_driver_docker.py",
    "debian": "tests/deploy/test_five_machines.py",
    "compose-upgrade": "tests/deploy/test_compose_build.py",
    "nodes": "tests/system tests/console",
    "kubernetes": "tests/deploy/test_kubernetes.py",
    "releases": "tests/system/test_released_data.py tests/system/test_released_sdk.py",
    "python-hosts": "tests/system/test_python_hosts.py tests/deploy/test_client_package.py",
    "backups": "tests/backup",
    "other": "tests",
}
_SHARING = {"compose-upgrade": ("incidents", "compose"), "python-hosts": ("debian",)}
"""Compose stacks share the monitoring's ports, and builds of a wheel share Cargo's output."""

BUILDS = ("setup", "images", "sdk-builds")
GATE = (
    Part("setup", ("make", "setup-release"), is_essential=True),
    Part("test-all", ("make", "test-all", "ARGS=-v"), after=("setup",)),
    Part("images", (PYTHON, "-m", "tests.support.deploy.builds"), after=("setup", "test-all")),
    Part("sdk-builds", ("make", "setup-clients"), after=("setup", "test-all")),
    *(
        Part(name, command, after=(*BUILDS, *_SHARING.get(name, ())))
        for name, command in by_path("gate", _GATE_PATHS).items()
    ),
)

_PLATFORM_PATHS = {
    "swift-and-browsers": "clients/tests",
    "phones": "clients/tests/test_phone_libraries.py",
    "desktops": "tests/deploy/test_client_package.py",
    "reproducible": "tests/deploy/test_release.py",
    "older-deployments": "tests/deploy",
    "other": "tests",
}
PLATFORMS = tuple(Part(*each) for each in by_path("platform", _PLATFORM_PATHS).items())
