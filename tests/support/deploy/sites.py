"""Five sites and a sixth machine as Compose projects, run by the commands of the manual.

The containers use the host's network, so each machine has its own address on loopback.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pty
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from quorumvault._constants import VERSION
from quorumvault_admin.site import site_file
from tests.support import ROOT
from tests.support.deploy import builds, coordinator
from tests.support.deploy.compose_stack import READY_S, SEATS, docker, need_docker
from tests.support.deploy.operator import Operator
from tests.support.docs.pages import blocks
from tests.support.machine import claim
from tests.support.waiting import wait_until
from tools.runs.leftovers import SITES_CLAIM

PAGE = blocks("docs/operate/site.md")
CREATE = blocks("docs/operate/create.md")
NET = "127.0.41"
NAME = "quorumvault-test-site"
IMAGE, SECOND_IMAGE = "quorumvault:test-site", "quorumvault:test-site-2"
MONITORING_IMAGE = "quorumvault-monitoring:test-site"
SERVICES = 6
"""The number of the machine with the probe and the backup service."""
HSM = f"{NAME}-hsm"
"""A container that stands for a host's `p11-kit server`."""
P11_KIT = "/usr/lib/p11-kit-client.so"
BESIDE_NODE, INSTEAD_OF_NODE, LOG, START = re.findall(
    r"`([^`]*docker compose[^`]*)`", (ROOT / "docs/reference/local.md").read_text()
)

_PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


def answers(url: str) -> str:
    """Fetch a page. The result is empty if the server fails or does not answer."""
    try:
        with build_opener(ProxyHandler({})).open(url, timeout=10) as answer:
            return answer.read().decode()
    except OSError:
        return ""


class Sites:
    """The coordinator's folder `files`, and the six machines."""

    def __init__(self, root: Path, image: str) -> None:
        self.image = image
        """The image that stands for the one in the manual."""
        self.root, self.files = root, root / "files"
        self.files.mkdir()
        self.operator = Operator(root)
        self.operator.give(self.files)
        self.coordinator(*CREATE["1. Get the command"])

    def folder(self, number: int) -> Path:
        return self.root / f"{NAME}-{number}"

    def _process(self, script: str, folder: Path, **streams) -> subprocess.Popen:
        """Start an operator's shell. The operators of sites 1, 3 and 5 are in the group docker."""
        script = re.sub(r"vault(\d)\.example\.com", rf"{NET}.\1", script)
        script = re.sub(r"sudo docker load .*", "", script)  # Docker has the images already.
        script = script.replace(
            f"quorumvault:{VERSION} site script", f"{self.image} site script --image {self.image}"
        )
        # Six machines share one Docker daemon, so each names its own folder, as the manual says.
        site = shlex.quote(str(folder))
        script = script.replace("sudo quorumvault ", f"sudo QUORUMVAULT_SITE={site} quorumvault ")
        in_group = folder.name.endswith(("1", "3", "5"))
        return self.operator.start(script, folder, in_group=in_group, **streams)

    def _run(self, script: str, folder: Path, typed: str, *, succeeds: bool | None) -> str:
        with self._process(script, folder, **_PIPES) as process:
            said = process.communicate(typed)[0]
        print(f"{folder.name}$ {script}\n{said}")  # noqa: T201 - a failed test shows it
        assert succeeds in (None, process.returncode == 0), f"{script}\n{said}"
        return said

    def at(self, seat: int, script: str, typed: str = "", *, succeeds: bool | None = True) -> str:
        """Run commands on a machine, and return their output."""
        return self._run(script, self.folder(seat), typed, succeeds=succeeds)

    def as_root(
        self, seat: int, script: str, typed: str = "", *, succeeds: bool | None = True
    ) -> str:
        """Run a script as root, for a step that the manual describes without a command."""
        return self.at(seat, f"sudo bash -ec {shlex.quote(script)}", typed, succeeds=succeeds)

    def interrupt(self, seat: int, script: str, cue: str) -> str:
        """Press Ctrl-C when the commands print `cue`. The custodians' words are ready on stdin."""
        said = ""
        with self._process(script, self.folder(seat), **_PIPES) as process:
            process.stdin.write(self.words(seat))
            process.stdin.close()
            while cue not in said and (character := process.stdout.read(1)):
                said += character
            assert cue in said, said
            os.killpg(process.pid, signal.SIGINT)
            said += process.stdout.read()
        print(f"{self.folder(seat).name}$ {script}\n{said}")  # noqa: T201 - a failed test shows it
        assert process.returncode != 0, said
        return said

    def at_terminal(self, folder: Path, script: str, dialogue: dict[str, str]) -> str:
        """Type each answer when its question has appeared, and return the screen."""
        master, slave = pty.openpty()
        screen = ""
        with self._process(script, folder, stdin=slave, stdout=slave):
            os.close(slave)
            with contextlib.suppress(OSError):  # the command has ended
                while data := os.read(master, 65536):
                    screen += data.decode(errors="replace")
                    for question in [each for each in dialogue if each in screen]:
                        os.write(master, dialogue.pop(question).encode())
        os.close(master)
        print(screen)  # noqa: T201 - a failed test shows it
        assert not dialogue, screen
        return screen

    def coordinator(self, script: str, *, succeeds: bool | None = True) -> str:
        return self._run(script, self.files, "", succeeds=succeeds)

    def prepare(self, number: int) -> None:
        self.folder(number).mkdir()
        (self.folder(number) / ".env").write_text(f"ADDRESS={NET}.{number}\n")

    def file(self, number: int) -> Path:
        """The machine's newest site file."""
        return max(self.files.glob(f"sites/{site_file.file_stem('prod', number % SERVICES)}-v*"))

    def with_file(self, number: int, block: str) -> str:
        """The last command of a block of the manual, with this machine's newest file."""
        return re.sub(r"\S+\.site", str(self.file(number)), block.splitlines()[-1])

    def confirmed(self, number: int, block: str, options: str = "") -> str:
        """Return the command of `with_file` with the options that it needs without a terminal."""
        fingerprint = site_file.read(self.file(number)).fingerprint
        is_new = number != SERVICES and not (self.folder(number) / "config/node.toml").exists()
        # The last release does not ask for the HSM.
        if is_new and self.image == IMAGE and "site apply" in block and "--hsm" not in options:
            options += " --hsm softhsm"
        return f"{self.with_file(number, block)} --fingerprint {fingerprint} {options}"

    def apply(self, number: int, block: str, options: str = "", *, succeeds: bool = True) -> str:
        """Run the command that `confirmed` returns, with the custodians' words on stdin."""
        script = self.confirmed(number, block, options)
        return self.at(number, script, self.words(number), succeeds=succeeds)

    def words(self, seat: int) -> str:
        return coordinator.words(self.files, seat)

    def local(self, seat: int, command: str, *, succeeds: bool | None = True) -> str:
        """Run `quorumvault-local` beside a running node."""
        script = f"{BESIDE_NODE} quorumvault-local {command}"
        return self.at(seat, script, succeeds=succeeds)

    def container(self, seat: int) -> str:
        return self.at(seat, "sudo docker compose ps -q node").strip()

    def logs(self, seat: int, service: str = "node") -> str:
        return self.at(seat, f"sudo docker compose logs {service}")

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
        override = override.replace("- /run/p11-kit", f"- {sockets}")
        (self.folder(seat) / "docker-compose.override.yml").write_text(override)
        (self.folder(seat) / "seat/secrets/pin").write_text(pin)

    def configure(self, seat: int, key: str, value: str) -> None:
        path = self.folder(seat) / "config/node.toml"
        path.write_text(re.sub(rf"(?m)^{key} = .*", f'{key} = "{value}"', path.read_text()))

    def write_secret(self, seat: int, name: str, value: str) -> None:
        path = f"seat/secrets/{name}"
        self.as_root(seat, f"install -o 10001 -m 600 /dev/null {path}; cat >{path}", value)


def _remove_containers() -> None:
    if found := docker("ps", "--all", "--quiet", "--filter", f"name={NAME}-").split():
        docker("rm", "--force", *found)
    if found := docker("volume", "ls", "--quiet", "--filter", f"name={NAME}-").split():
        docker("volume", "rm", *found)


@functools.cache
def _build_images() -> None:
    """Build two images that differ only in the commit that they name."""
    builds.build_image(IMAGE)
    builds.build_monitoring_image(MONITORING_IMAGE)
    commit = "/opt/quorumvault/lib/*/site-packages/quorumvault_engines/COMMIT"
    second = f"FROM {IMAGE}\nUSER root\nRUN echo {'2' * 40} | tee {commit}\nUSER vault\n"
    builds.derive_image(SECOND_IMAGE, second)


@contextlib.contextmanager
def own_sites(image: str = IMAGE) -> Iterator[Sites]:
    """Yield empty machines. They are on a disk, because `doctor` refuses data in memory."""
    need_docker()
    with claim(SITES_CLAIM), tempfile.TemporaryDirectory(dir="/var/tmp") as root:
        _remove_containers()
        _build_images()
        try:
            yield Sites(Path(root), image)
        finally:
            _remove_containers()
