"""Runs the steps of remote.sh on a machine. Files travel on standard input, not as arguments."""

from __future__ import annotations

import io
import shlex
import subprocess
import tarfile
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.membership.cluster_file import split_address
from cluster.transport.listening import local_hosts
from node.monitoring.untrusted import cut
from quorumvault_admin import quorum
from quorumvault_admin.deploy.plan import Facts
from quorumvault_admin.errors import AdminError, InvalidInputError, TimedOutError, UnreachableError
from quorumvault_admin.site.debian import ETC, HOME

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault_admin.deploy.inventory import Machine
    from quorumvault_admin.deploy.plan import Change

OPTIONS: Final = (
    *("-T", "-a", "-x"),  # no terminal, no agent forwarding, no X11 forwarding
    *("-o", "BatchMode=yes", "-o", "ConnectTimeout=15", "-o", "ServerAliveInterval=15"),
)
TIMEOUTS_S: Final = {
    "inspect": 120,
    "survey": 120,
    "reload": 120,
    "prepare": 1800,
    "activate": None,
}
"""The time limit of each step, in seconds. "activate" has none here, because systemd applies a
limit that depends on the size of the stores."""
STEP_REFUSED: Final = 2
"""The exit status of `fail` in remote.sh."""
SSH_FAILED: Final = 255
MAX_LINES: Final = 20
MAX_LINE_CHARS: Final = 500


def inspect_all(machines: Sequence[Machine]) -> list[Facts]:
    """Ask all machines at the same time what they have. This changes nothing on them."""
    with ThreadPoolExecutor(len(machines)) as pool:
        return list(pool.map(_inspect, machines))


def _inspect(machine: Machine) -> Facts:
    host = split_address(machine.entry.peer, keep_dot=True)[0]
    lines = _run(machine, ["inspect", host, *machine.files], "nothing was changed").splitlines()
    try:
        return msgspec.convert(
            dict(line.split("=", 1) for line in lines if "=" in line), Facts, strict=False
        )
    except msgspec.ValidationError as error:
        raise AdminError(
            f"{machine} gave an incomplete answer ({error}); check the user's shell"
        ) from None


def survey(machine: Machine) -> quorum.Survey | None:
    """Ask the machine's own node for the state of all nodes; None if it does not answer."""
    settings = tomllib.loads(machine.files[f"{ETC}/node.toml"].decode())
    host, port = split_address(settings["listen"]["ops"])
    step = ["survey", str(port), *local_hosts(host)]
    answer = _run(machine, step, "no further machine was changed")
    return quorum.parse(answer[answer.find('{"') :].encode())  # A login script may print, too.


def reload(machine: Machine) -> None:
    """Reload the node, and fail if it refuses its files."""
    _run(machine, ["reload"], "no further machine was changed")


def prepare(change: Change) -> None:
    """Install the package and let the new release check the new files; the node keeps running."""
    package, files = change.package, dict(change.files)
    if package is not None:
        files |= {"package.deb": package.path.read_bytes(), **package.signature}
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), 0o600 if name.startswith(HOME) else 0o640
            tar.addfile(member, io.BytesIO(data))
    step = ["prepare", change.action, package.version if package else ""]
    _run(change.machine, step, "its node was not changed", archive.getvalue())


def activate(change: Change) -> None:
    """Put the prepared files in place, and start, restart or reload the node."""
    step = ["activate", change.action, *change.files]
    _run(change.machine, step, "no further machine was changed")


def _run(machine: Machine, step: list[str], outcome: str, data: bytes = b"") -> str:
    config = ["-F", str(machine.ssh_config)] if machine.ssh_config else []
    remote = f'$([ "$(id -u)" = 0 ] || echo sudo -n) bash -s {shlex.join(step)}'
    command = ["ssh", *config, *OPTIONS, machine.destination, remote]
    script = Path(__file__).with_name("remote.sh").read_bytes()
    timeout_s = TIMEOUTS_S[step[0]]
    try:
        done = subprocess.run(
            command, input=script + data, capture_output=True, timeout=timeout_s, check=False
        )
    except FileNotFoundError:
        raise InvalidInputError("ssh is missing: install openssh-client") from None
    except subprocess.TimeoutExpired:
        raise TimedOutError(
            f"{machine} did not finish within {timeout_s} s; {outcome}. See its journal"
        ) from None
    lines = done.stderr.decode(errors="replace").splitlines()[-MAX_LINES:]
    reason = " ".join(cut(line.strip(), MAX_LINE_CHARS) for line in lines)
    if done.returncode == SSH_FAILED:
        login = shlex.join(["ssh", *config, machine.destination])
        raise UnreachableError(
            f"{machine} is unreachable ({reason}); {outcome}. Make '{login}' work without a "
            "prompt, or name the other machines with --seat"
        )
    if done.returncode:
        kind = InvalidInputError if done.returncode == STEP_REFUSED else AdminError
        raise kind(f"{machine} failed, and {outcome}: {reason}")
    return done.stdout.decode(errors="replace")
