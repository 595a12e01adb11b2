"""Five sites and a sixth machine as Compose projects, run by the commands of the manual.

The containers use the host's network, so each machine has its own address on loopback.
"""

from __future__ import annotations

import contextlib
import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from stackctl.docker import compose_program
from tests.support import ROOT
from tests.support.deploy.compose_stack import (
    ENVIRONMENT,
    READY_S,
    SEATS,
    docker,
    need_docker,
    wheel,
)
from tests.support.docs.pages import blocks
from tests.support.machine import claim
from tests.support.waiting import wait_until

PAGE = blocks("docs/operate/site.md")
CREATE = blocks("docs/operate/create.md")
NET = "127.0.41"
NAME = "quorumvault-test-site"
IMAGE, SECOND_IMAGE = "quorumvault:test-site", "quorumvault:test-site-2"
SERVICES = 6
"""The number of the machine with the probe and the backup service."""
HSM = f"{NAME}-hsm"
"""A container that stands for a host's `p11-kit server`."""

# The test has no terminal, and its Compose may be the program docker-compose.
_SHELL = """set -e
shopt -s expand_aliases
docker() {{
  case "$1 $2" in
    "compose run" | "compose exec") {compose} $2 -T "${{@:3}}" ;;
    compose*) {compose} "${{@:2}}" ;;
    *) command docker "$@" ;;
  esac
}}
"""


def answers(url: str) -> str:
    """The page; empty if there is no answer, or an error."""
    try:
        with build_opener(ProxyHandler({})).open(url, timeout=10) as answer:
            return answer.read().decode()
    except OSError:
        return ""


class Sites:
    """The coordinator's folder `files`, which the sites read directly, and the six machines."""

    def __init__(self, root: Path) -> None:
        self.root, self.files = root, root / "files"
        self.files.mkdir()
        self.ids = {seat: seat for seat in SEATS}
        self._shell = _SHELL.format(compose=f"command {shlex.join(compose_program())}")

    def folder(self, number: int) -> Path:
        return self.root / f"{NAME}-{number}"

    def _run(
        self, script: str, folder: Path, typed: str, *, succeeds: bool | None, **variables: object
    ) -> str:
        given = {"IMAGE": IMAGE, "CLONE": ROOT, "FILES": self.files} | variables
        given["QUORUMVAULT_CONNECTION"] = "vault/operator/connection.json"
        script = re.sub(r"vault(\d)\.example\.com", rf"{NET}.\1", script)
        done = subprocess.run(
            ["/bin/bash", "-c", self._shell + script],
            cwd=folder,
            env=ENVIRONMENT | {name: str(value) for name, value in given.items()},
            input=typed,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=900,
            check=False,
        )
        assert succeeds in (None, done.returncode == 0), f"{script}\n{done.stdout}"
        return done.stdout

    def at(
        self, seat: int, script: str, typed: str = "", *, succeeds: bool | None = True, **variables
    ) -> str:
        """What the commands print on a machine."""
        folder = self.folder(seat)
        folder.mkdir(exist_ok=True)
        script = script.replace("/srv/quorumvault-site", str(folder))
        variables |= {"N": seat, "ID": self.ids.get(seat)}
        return self._run(script, folder, typed, succeeds=succeeds, **variables)

    def coordinator(self, script: str, *, succeeds: bool | None = True) -> str:
        _build, aliases = CREATE["1. Get the command"]
        return self._run(aliases + script, self.files, "", succeeds=succeeds)

    def issue(self, script: str) -> str:
        """Run a command of the coordinator with the CA's key, and hand out the changed files."""
        (hand_out,) = CREATE["Hand out changed files"]
        handing = "".join(f"N={seat} ID={node}\n{hand_out}" for seat, node in self.ids.items())
        return self.coordinator(f"mv offline vault\n{script}mv vault/offline .\n{handing}")

    def prepare(self, number: int) -> None:
        self.at(number, f"{PAGE['2. Prepare the machine'][0]}echo ADDRESS={NET}.$N >> .env")

    def words(self, seat: int) -> str:
        lists = sorted(self.files.glob(f"words/seat-{seat}-custodian-[123].words"))
        return "".join(each.read_text() for each in lists)

    def local(self, seat: int, command: str, *, succeeds: bool | None = True) -> str:
        """Run `quorumvault-local` beside a running node."""
        script = f"docker compose exec node quorumvault-local {command}"
        return self.at(seat, script, succeeds=succeeds)

    def container(self, seat: int) -> str:
        return self.at(seat, "docker compose ps -q node").strip()

    def logs(self, seat: int, service: str = "node") -> str:
        return self.at(seat, f"docker compose logs {service}")

    def wait_until_healthy(self) -> None:
        status = "quorumvault cluster status"
        pages = [f"http://{NET}.{seat}:9090/readyz" for seat in SEATS]
        wait_until(lambda: all(map(answers, pages)), "all five are ready", READY_S)
        wait_until(
            lambda: "2 more nodes may fail" in self.coordinator(status, succeeds=None),
            "two nodes may fail",
            READY_S,
        )

    def serve_token(self, seat: int) -> None:
        """Give a site a new token that only a p11-kit server outside its container can open."""
        docker("rm", "--force", HSM, check=False)
        sockets, pin = self.root / "p11-kit", "a-PIN-of-the-vendor"
        shutil.rmtree(sockets, ignore_errors=True)
        sockets.mkdir()
        shutil.chown(sockets, 10001)
        server = (
            "mkdir /var/lib/quorumvault-token/tokens && "
            f"softhsm2-util --init-token --free --label vault --pin {pin} --so-pin 12345678 && "
            "exec p11-kit server --foreground --name /run/p11-kit/socket "
            "--provider /usr/lib/softhsm/libsofthsm2.so pkcs11:token=vault"
        )
        options = ["--name", HSM, "--network=none", "--no-healthcheck", "--entrypoint=sh"]
        docker("run", "--detach", *options, f"--volume={sockets}:/run/p11-kit", IMAGE, "-c", server)
        wait_until((sockets / "socket").exists, "p11-kit listens", READY_S)
        (override,) = PAGE["Connect an HSM"]
        override = override.replace("source: /run/p11-kit", f"source: {sockets}")
        (self.folder(seat) / "docker-compose.override.yml").write_text(override)
        self.configure(seat, "module", "/usr/lib/p11-kit-client.so")
        self.write_secret(seat, "pin", pin)

    def configure(self, seat: int, key: str, value: str) -> None:
        path = self.folder(seat) / "config/node.toml"
        path.write_text(re.sub(rf"(?m)^{key} = .*", f'{key} = "{value}"', path.read_text()))

    def write_secret(self, seat: int, name: str, value: str) -> None:
        self.at(seat, f"install -o 10001 -m 600 /dev/stdin seat/secrets/{name}", value)


def _remove_containers() -> None:
    if found := docker("ps", "--all", "--quiet", "--filter", f"name={NAME}-").split():
        docker("rm", "--force", *found)


def _build_images() -> None:
    """The second image differs from the first as two builds do: it names another commit."""
    build = [ROOT / "deploy/image/build.sh", IMAGE]
    subprocess.run(build, env=ENVIRONMENT | {"WHEEL": wheel()}, check=True)
    commit = "/opt/quorumvault/lib/*/site-packages/quorumvault_engines/COMMIT"
    second = f"FROM {IMAGE}\nUSER root\nRUN echo {'2' * 40} | tee {commit}\nUSER vault\n"
    build = ["docker", "build", "--quiet", "--network=none", "--tag", SECOND_IMAGE, "-"]
    subprocess.run(build, input=second, text=True, check=True)


@contextlib.contextmanager
def own_sites() -> Iterator[Sites]:
    """Empty machines, on a disk, because `doctor` refuses data in memory."""
    need_docker()
    with claim("addresses of the sites"), tempfile.TemporaryDirectory(dir="/var/tmp") as root:
        _remove_containers()
        _build_images()
        try:
            yield Sites(Path(root))
        finally:
            _remove_containers()
