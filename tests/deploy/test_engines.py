"""The manual's commands for Docker run on a current engine, and on the oldest one that it names.

Each engine begins without images, so the vault's image is built from source. The tests of one
engine share a stack and run in this order. Each leaves it healthy, and can also run alone.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from quorumvault._constants import VERSION
from quorumvault_admin.site import site_file
from tests.support import ROOT
from tests.support.deploy import coordinator
from tests.support.deploy.builds import ENVIRONMENT
from tests.support.deploy.compose_stack import READY_S, SEATS
from tests.support.deploy.engine import VERSIONS, Engine, own_engine
from tests.support.docs.pages import blocks
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.timeout(5400)]

(README,) = blocks("README.md")["With only Docker"]
UP, DRILL, KILL, SAVE_REPORT = README.splitlines()
_, BREAK, LOSE = blocks("docs/operate/containers.md")["Break it"]
SITE, CREATE = blocks("docs/operate/site.md"), blocks("docs/operate/create.md")


class Clone:
    """A clone of this tree, with a project name of its own: all engines share a project's lock."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.root = engine.folder / "clone"
        self.project = f"quorumvault-test-{engine.version.suite}"
        self.root.mkdir()
        files = "git ls-files -z --cached --others --exclude-standard"
        engine.run(f"{files} | tar -c --null --ignore-failed-read -T- | tar -xC {self.root}", ROOT)
        (self.root / "deploy/.env").write_text(f"COMPOSE_PROJECT_NAME={self.project}\n")
        self.make("git init -q; git add -A; git -c user.name=- -c user.email=- commit -qm tree")

    def make(self, script: str) -> str:
        return self.engine.run(f"export QUORUMVAULT_READY_S={READY_S}\n{script}", self.root)

    def compose(self, script: str, typed: str = "") -> str:
        script = re.sub(r"\bquorumvault(?=_|-node)", self.project, script)
        return self.engine.run(script, self.root / "deploy", typed)

    def record(self, verb: str) -> str:
        options = "--account alice --password-file - --output json --timeout 120"
        script = f"docker compose run --rm -T cli record {verb} {options}"
        return re.search(r'"backup_key": *"(.*?)"', self.compose(script, coordinator.PASSWORD))[1]

    def wait_until_ready(self) -> None:
        script = "".join(f"curl -sfm 5 http://127.0.0.1:1{seat}090/readyz && " for seat in SEATS)
        check = f"{script} echo all five || true"
        wait_until(lambda: "all five" in self.engine.run(check), "all five are ready", READY_S)

    def processes(self) -> list[str]:
        """One text for each node, which changes when that node restarts."""
        names = " ".join(f"{self.project}-node-{seat}" for seat in SEATS)
        state = "{{.Id}} {{.State.StartedAt}}"
        return self.engine.run(f"docker inspect --format '{state}' {names}").splitlines()

    def restarted_by(self, script: str) -> list[int]:
        before = self.processes()
        self.make(script)
        after = self.processes()
        return [seat for seat, old, new in zip(SEATS, before, after, strict=True) if old != new]

    def built(self, step: str = "") -> list[str]:
        """The build steps with these words that have ever run on this engine."""
        cache = self.engine.run(self.engine.version.list_cache)
        return sorted(each for each in cache.splitlines() if step in each)


@pytest.fixture(scope="module", params=VERSIONS)
def clone(request):
    """A clone after the README's `docker compose up`."""
    with own_engine(request.param) as engine:
        clone = Clone(engine)
        clone.make("deploy/image/base.sh")
        # This bundle is too large for EXTRA_CA.
        shutil.copy("/etc/ssl/certs/ca-certificates.crt", clone.root / "deploy/image/extra-ca")
        clone.make(UP)
        yield clone


@pytest.fixture(scope="module")
def key(clone):
    clone.wait_until_ready()
    return clone.record("register")


@pytest.fixture(scope="module")
def managed(clone, key):
    """The first `make up` records the commit in the image, so it restarts each node."""
    clone.make("make up MONITORING=yes")


def test_the_engine_is_of_the_promised_kind(clone):
    said = clone.engine.run("docker info; docker compose version")
    if clone.engine.version == VERSIONS["current"]:
        assert "io.containerd.snapshotter" in said
        assert "buildx" in said
    else:
        assert "Server Version: 20.10." in said
        assert "docker-compose version 1.29." in said
        assert "buildx" not in said


def test_the_drill_of_the_readme_passes_while_two_nodes_are_killed(clone, key):
    shorter = DRILL.replace("drill ", "drill --duration 30 --wait 300 ", 1)
    with clone.engine.start(shorter, clone.root / "deploy") as drill:
        said = ""
        while "Inject your faults" not in said and (line := drill.stdout.readline()):
            said += line
        clone.compose(KILL)
        said += drill.stdout.read()
    assert drill.returncode == 0, said
    clone.compose(SAVE_REPORT)
    assert "passed" in (clone.root / "deploy/drill.html").read_text().lower()
    (clone.root / "deploy/drill.html").unlink()
    assert clone.record("recover") == key
    clone.compose("docker compose start node-4 node-5")
    clone.wait_until_ready()


def test_the_key_outlasts_the_faults_of_the_manual_and_restarts(clone, key):
    scripts = ("restart", "stop; docker compose start", "kill; docker compose start")
    for script in (BREAK, *(f"docker compose {each}" for each in scripts)):
        clone.compose(script)
        clone.wait_until_ready()
        assert clone.record("recover") == key


@pytest.mark.usefixtures("managed")
def test_make_up_takes_the_steps_of_compose_from_the_cache(clone):
    assert len(clone.built("--out /tmp/crate")) == len(clone.built("--out /wheel")) == 1


@pytest.mark.usefixtures("managed")
def test_an_unchanged_clone_builds_nothing_and_restarts_nothing(clone):
    containers = "docker ps --all --format '{{.Names}} {{.ID}}' | sort"
    before = clone.built(), clone.engine.run(containers)
    assert clone.restarted_by("make up") == []
    assert (clone.built(), clone.engine.run(containers)) == before
    assert "as a separator are deprecated" not in clone.engine.log.read_text()


@pytest.mark.usefixtures("managed")
def test_a_changed_source_file_reaches_one_node_and_then_the_others(clone, key):
    with (clone.root / "node/__init__.py").open("a") as source:
        source.write("# changed\n")
    assert clone.restarted_by("make roll SEATS=1") == [1]
    clone.make("make status")
    assert clone.restarted_by("make up") == [2, 3, 4, 5]
    assert len(clone.built("--out /tmp/crate")) == 1
    assert clone.record("recover") == key


@pytest.mark.usefixtures("managed")
def test_a_lost_node_is_replaced(clone, key):
    clone.compose(LOSE)
    assert "Node 6 has replaced node 4" in clone.make("make replace SEAT=4 CONFIRM=yes")
    assert clone.record("recover") == key


def test_a_build_uses_the_machines_network_once_containers_have_none(clone):
    """The monitoring's image is the smaller one. Another name of the mirror voids its cache."""
    image, rule = "quorumvault-monitoring:test", "FORWARD --in-interface docker0 --jump REJECT"
    label = '{{index .Config.Labels "quorumvault.build-network"}}'
    mirror = ENVIRONMENT.get("DEBIAN_MIRROR", "http://deb.debian.org")
    other = mirror.removesuffix("/debian") if mirror.endswith("/debian") else f"{mirror}/debian"
    clone.compose(f"QUORUMVAULT_MONITORING_IMAGE={image} docker compose build prometheus")
    clone.make(f"iptables --insert {rule}")
    try:
        said = clone.make(f"DEBIAN_MIRROR={other} deploy/image/build.sh --monitoring {image}")
    finally:
        clone.make(f"iptables --delete {rule}")
    assert "trying again with this machine's network" in said
    assert clone.make(f"docker image inspect --format '{label}' {image}") == "host\n"
    assert not (clone.root / "deploy/image/extra-ca/this-machine.crt").exists()


def test_a_site_is_installed_from_a_saved_image(clone):
    engine, files = clone.engine, clone.engine.folder / "coordinator"
    files.mkdir()
    (get_the_command,), (install,), (create,) = (
        CREATE["1. Get the command"], SITE["Install"], CREATE["2. Create the keys"],
    )  # fmt: skip
    image, saved = f"quorumvault:{VERSION}", re.search(r"\S+\.tar\.gz", get_the_command)[0]
    engine.run(f"docker tag quorumvault:local {image}", files)
    engine.run(f"docker save {image} | gzip -1 >{saved}; docker rmi {image}", files)
    engine.run(get_the_command, files)
    engine.run(re.sub(r"vault(\d)\.example\.com", r"127.0.41.\1", create), files)

    sites = files / "sites"
    fingerprint = site_file.read(sites / install.split()[-1]).fingerprint
    words = coordinator.words(files, 1)
    said = engine.run(f"{install.strip()} --fingerprint {fingerprint} --hsm softhsm", sites, words)
    assert "has the keys of seat 1" in said
    folder, node = Path("/srv/quorumvault-site"), "docker compose ps -q node"
    running = engine.run(node, folder)
    assert running
    engine.run(*SITE["Apply a change"])
    assert engine.run(node, folder) == running
    engine.run("docker compose down", folder)


@pytest.mark.usefixtures("managed")
def test_down_v_leaves_nothing(clone):
    clone.compose("docker compose --profile monitoring down -v")
    ours = f"--quiet --filter label=com.docker.compose.project={clone.project}"
    for kind in ("container ls --all", "volume ls", "network ls"):
        assert clone.engine.run(f"docker {kind} {ours}") == ""
