"""Three sites and the services run on Podman, as docs/operate/site.md describes.

The tests share one machine. Those that need no site come first, because they need a Podman whose
socket is still off.
"""

from __future__ import annotations

import re
import subprocess

import pytest

from quorumvault._constants import VERSION
from quorumvault_admin.site import site_file
from tests.support import ROOT
from tests.support.deploy import coordinator
from tests.support.deploy.builds import build_image
from tests.support.deploy.podman import RESTART_UNIT, Podman, own_podman
from tests.support.docs.pages import blocks

pytestmark = [pytest.mark.gate, pytest.mark.timeout(2700)]

SITE, CREATE = blocks("docs/operate/site.md"), blocks("docs/operate/create.md")
ENABLE_UNITS, KEEP_STOPPED = SITE["Podman"]
NODES = {"seat1-node-1", "seat2-node-1", "seat3-node-1"}
CONTAINERS = NODES | {"services-backup-1", "services-probe-1"}


def apply(podman: Podman, name: str, arguments: str = "", typed: str = "") -> str:
    command = f"sudo QUORUMVAULT_SITE=/srv/{name} quorumvault site apply {arguments}"
    return podman.engine.run(command, typed=typed)


def install(podman: Podman, name: str, seat: int) -> str:
    """All sites are on one machine, so each listens on an address of its own."""
    podman.engine.run(f"mkdir /srv/{name}; echo ADDRESS=127.0.41.{seat} >/srv/{name}/.env")
    file = podman.folder / f"sites/prod-{name}-v1.site"
    arguments = f"{file} --fingerprint {site_file.read(file).fingerprint} --hsm softhsm"
    return apply(podman, name, arguments, coordinator.words(podman.folder, seat))


def running(podman: Podman) -> dict[str, str]:
    """The id of each running container, by its name."""
    lines = podman.engine.run("podman ps --format '{{.Names}} {{.ID}}'").splitlines()
    return dict(map(str.split, lines))


def record(podman: Podman, verb: str) -> str:
    said = podman.engine.run(f"{coordinator.record_command(podman.folder, verb)} --output json")
    return re.search(r'"backup_key": *"(.*?)"', said)[1]


@pytest.fixture(scope="module")
def podman():
    """A machine that has the command, and the files of a new vault."""
    build_image("quorumvault:test")
    (get_the_command,), (create,) = CREATE["1. Get the command"], CREATE["2. Create the keys"]
    load, install_script = get_the_command.splitlines()
    with own_podman() as podman:
        saved = podman.folder / load.split()[-1]
        subprocess.run(["docker", "save", "--output", saved, "quorumvault:test"], check=True)  # noqa: S607
        podman.engine.run(f"{load}; docker tag quorumvault:test quorumvault:{VERSION}")
        podman.engine.run(install_script)
        podman.engine.run(re.sub(r"vault(\d)\.example\.com", r"127.0.41.\1", create))
        yield podman


@pytest.fixture(scope="module")
def key(podman):
    podman.listen()
    for seat in (1, 2, 3):
        assert f"has the keys of seat {seat}" in install(podman, f"seat{seat}", seat)
    install(podman, "services", 6)
    assert set(running(podman)) == CONTAINERS
    return record(podman, "register")


@pytest.fixture
def enabled(podman):
    (enable,) = (line for line in ENABLE_UNITS.splitlines() if RESTART_UNIT in line)
    podman.engine.run(enable)
    yield
    podman.engine.run(f"systemctl disable {RESTART_UNIT}")


@pytest.mark.parametrize(
    ("provider", "refusal"),
    [
        ("podman-compose", r"podman-compose version 1\.\d+\.\d+ does not work"),
        ("", r"Docker Compose version 2\.\S+ cannot reach Podman 5\.\d+\.\d+, .*podman\.socket"),
    ],
)
def test_a_compose_that_cannot_work_is_named_before_anything_is_changed(podman, provider, refusal):
    variables = f"PODMAN_COMPOSE_PROVIDER={provider} QUORUMVAULT_SITE=/srv/refused"
    script = f"{variables} quorumvault site apply sites/prod-seat1-v1.site || echo exit $?"
    assert re.search(rf"{refusal}.*\nexit 2\n$", podman.engine.run(script))
    podman.engine.run("[ ! -e /srv/refused ]")


def test_podman_names_the_processor_as_make_package_image_asks(podman):
    question = re.search(r"\$\$\((docker .*?)\)\.tar", (ROOT / "Makefile").read_text())[1]
    said = podman.engine.run(f"{question.replace('$(VERSION)', VERSION)} 2>/dev/null")
    assert said == podman.engine.run("dpkg --print-architecture")


@pytest.mark.usefixtures("key")
def test_apply_says_how_to_enable_the_restart_unit_only_while_it_is_off(podman, request):
    before, advice = running(podman), f"sudo systemctl enable {RESTART_UNIT}"
    assert advice in apply(podman, "seat1")
    request.getfixturevalue("enabled")
    assert advice not in apply(podman, "seat1")
    assert running(podman) == before


@pytest.mark.usefixtures("enabled")
def test_all_containers_return_after_a_boot(podman, key):
    before = running(podman)
    podman.boot()
    podman.listen()
    assert running(podman) == before
    assert record(podman, "recover") == key


@pytest.mark.usefixtures("enabled")
def test_a_node_stays_stopped_as_the_manual_says_until_the_next_apply(podman, key):
    podman.engine.run(f"cd /srv/seat3; {KEEP_STOPPED}")
    podman.boot()
    podman.listen()
    assert set(running(podman)) == CONTAINERS - {"seat3-node-1"}
    apply(podman, "seat3")
    assert record(podman, "recover") == key
