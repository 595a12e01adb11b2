"""A machine with the Debian package (docs/operate/install.md).

The files are where `cluster deploy` puts them, so either command can follow the other.
"""

from __future__ import annotations

import pwd
import re
import shlex
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cluster.membership.cluster_file import NodeEntry, split_address
from cluster.transport.listening import ALL_ADDRESSES, ALL_IPV4
from quorumvault.storage.urls import folder_path
from quorumvault_admin import local_node
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.site.host import (
    NODE,
    NODE_LISTENERS,
    Listener,
    RunningHost,
    hsm_table,
    may_use_ipv6,
)
from quorumvault_admin.site.layout import Layout, content, put
from quorumvault_admin.site.site_file import SERVICES
from quorumvault_admin.vault_backup import ONCE_VARIABLE
from quorumvault_engines.inputs.files import decode_text, read_text, read_toml
from quorumvault_engines.inputs.values import join_address, parse_address

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from quorumvault_admin.site.host import Step
    from quorumvault_admin.site.site_file import SiteFile

ETC: Final = "etc/quorumvault"
HOME: Final = "var/lib/quorumvault"
PIN_FILE: Final = "/run/credentials/quorumvault.service/pin"
RELEASE: Final = "opt/quorumvault/current"
_LOCAL: Final = "/usr/sbin/quorumvault-local"
_NODE: Final = "quorumvault.service"
_SERVICES: Final = ("quorumvault-backup.service", "quorumvault-probe.service")
COMMANDS: Final[dict[str, list[tuple[str, ...]]]] = {
    "stop_node": [("systemctl", "disable", "--quiet", "--now", _NODE)],
    "start_node": [("systemctl", "enable", "--quiet", _NODE), ("systemctl", "restart", _NODE)],
    "beside_node": [(_LOCAL,)],
    "instead_of_node": [(_LOCAL,)],
    "in_node": [(_LOCAL,)],
    "start_services": [("systemctl", "enable", "--quiet", "--now", *_SERVICES)],
    "stop_services": [("systemctl", "disable", "--quiet", "--now", *_SERVICES)],
}
"""The commands that carry out each step of `apply`. They get the step's arguments."""


def generated_settings(
    entry: NodeEntry, *, listen: bool, ipv4_only: Collection[str] = ()
) -> list[str]:
    """The lines of node.toml that follow from the package's folders and the cluster file.

    Each listener binds to the wildcard address, because the machine's own address may change. The
    listeners in `ipv4_only` use IPv6 only if the cluster file gives them an IPv6 address.
    """
    lines = [
        f"node_id = {entry.id}",
        f'cluster_file = "/{HOME}/cluster.json"',
        f'data_dir = "/{HOME}/data"',
        *(f'tls.{name}_file = "/{HOME}/tls/{name}.pem"' for name in ("ca", "cert", "key")),
    ]
    if listen:
        for name in ("client", "peer", "admin", "ops"):
            host, port = split_address(getattr(entry, name))
            has_ipv6 = ":" in host or (may_use_ipv6(entry) and name not in ipv4_only)
            address = join_address(ALL_ADDRESSES if has_ipv6 else ALL_IPV4, port)
            lines.append(f'listen.{name} = "{address}"')
    return lines


def backup_trial() -> list[str]:
    """The command that runs the backup service once, with the settings and sandbox of its unit."""
    unit = subprocess.check_output(("systemctl", "cat", _SERVICES[0]), text=True)  # noqa: S607 - as in COMMANDS
    options, command, section = [f"--setenv={ONCE_VARIABLE}=1"], "", ""
    for line in map(str.strip, unit.replace("\\\n", " ").splitlines()):
        key, _, value = map(str.strip, line.partition("="))
        if line.startswith("["):
            section = line
        elif key == "ExecStart":
            command = value
        elif section == "[Service]" and re.match(r"(?!Type$|Restart|Exec)\w", key):
            options.append(f"--property={key}={value}")
    return [
        "systemd-run",
        "--quiet",
        "--wait",
        "--collect",
        "--pipe",
        *options,
        *shlex.split(command),
    ]


def _user(name: str) -> tuple[int, int]:
    found = pwd.getpwnam(name)
    return found.pw_uid, found.pw_gid


class DebianHost(RunningHost):
    """A machine that runs the Debian package, with the package's folders below `root`."""

    def __init__(self, root: Path) -> None:
        super().__init__(root / ETC)
        self._root = root

    @property
    def secrets(self) -> Path:
        """The folder with the HSM's PIN, which only root can read."""
        return self.folder / "secrets"

    def node_layout(self) -> Layout:
        """The folders of quorumvault.service."""
        home = self._root / HOME
        names = ("cluster.json", "data", "tokens", "tls", "seat.package", "withdrawn.json")
        return Layout(
            home=home,
            tls=home / "tls",
            ca=home / "tls/ca.pem",
            config=self.folder,
            probe_key=self.secrets / "probe.key",
            seat=tuple(home / name for name in names),
            owner=_user("quorumvault"),
            owned={home: 0o700},
            inner=(home / "tls", home / "tokens"),
        )

    def services_layout(self) -> Layout:
        """Return the folders of the backup service and the probe.

        The probe runs as another user, who must also be able to read the connection file.
        """
        operator, probe_key = self.folder / "operator", self.secrets / "probe.key"
        return Layout(
            home=self.folder,
            tls=operator,
            ca=self.folder / "ca.pem",
            config=self.folder,
            probe_key=probe_key,
            clients=(self.folder,),
            seat=(self.folder / "cluster.json", operator, probe_key),
            owner=_user("quorumvault-backup"),
            owned={operator: 0o755},
        )

    def configure(self, file: SiteFile, hsm: str) -> None:
        """Write a node.toml, or set the node's id in the one that exists."""
        if file.entry is None:
            self._configure_probe(file)
            return
        path = self.folder / "node.toml"
        if path.exists():
            rest = re.sub(r"(?m)^[ \t]*node_id *=.*\n?", "", read_text(path, "configuration"))
            lines = [f"node_id = {file.entry.id}", rest]
        else:
            lines = [*generated_settings(file.entry, listen=True), ""]
            lines.append(hsm_table(hsm, PIN_FILE))
        put(path, "\n".join(lines).encode())

    def _configure_probe(self, file: SiteFile) -> None:
        """Let the probe listen on IPv6 if the machine is new and the vault may use IPv6.

        An existing machine is left unchanged, because its firewall may not cover IPv6.
        """
        is_decided = self.record.exists() or "PROBE_LISTEN" in self._environment()
        if not is_decided and may_use_ipv6(*file.cluster.nodes):
            path = self.folder / "environment"
            lines = decode_text(content(path), str(path)).splitlines()
            put(path, "\n".join([*lines, "PROBE_LISTEN=[::]:9091", ""]).encode())

    def _environment(self) -> dict[str, str]:
        """The variables that the units get. They take precedence over node.toml."""
        path = self.folder / "environment"
        pairs = re.findall(r"(?m)^[ \t]*(\w+) *=(.*)", decode_text(content(path), str(path)))
        return {name: value.strip().strip("\"'") for name, value in pairs}

    def ops_address(self) -> tuple[str, int]:
        """The address in the environment, or else in node.toml."""
        found = (each.address for each in self._node_listeners() if each.name == "ops")
        return next(found, None) or local_node.ops_address(self.folder / "node.toml")

    def listeners(self, seat: int) -> list[Listener]:
        """The node's listeners, or the probe's."""
        if seat != SERVICES:
            return list(self._node_listeners())
        setting = f"PROBE_LISTEN in {self.folder}/environment"
        address = self._environment().get("PROBE_LISTEN", "0.0.0.0:9091")
        return [Listener("probe", parse_address(address, setting), setting)]

    def _node_listeners(self) -> Iterator[Listener]:
        path, environment = self.folder / "node.toml", self._environment()
        table = read_toml(path, "configuration").get("listen") if path.exists() else None
        for name, variable in NODE_LISTENERS.items():
            address, setting = environment.get(variable), f"{variable} in {self.folder}/environment"
            if not address and isinstance(table, dict):
                address, setting = table.get(name), f"listen.{name} in {path}"
            if address:
                yield Listener(NODE, parse_address(str(address), setting), setting, name)

    def runs(self, service: str) -> bool:
        """Ask systemd whether the service runs.

        A service that is still stopping, as during a package upgrade, counts as running, because it
        still has its ports.
        """
        command = ("systemctl", "is-active", f"quorumvault-{service}.service")
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
        return done.returncode == 0 or done.stdout.strip() == "deactivating"

    def service_checks(self) -> list[Step]:
        """Refuse a backup folder in /tmp or /var/tmp, where systemd would delete the backups."""
        url = Path(folder_path(self._environment().get("BACKUP_URL", "")))
        if url.is_relative_to("/tmp") or url.is_relative_to("/var/tmp"):  # noqa: S108 - refused
            raise InvalidInputError(
                f"{self.folder}/environment: BACKUP_URL is in a folder that systemd deletes when "
                "the service stops. Nothing was changed: choose another folder"
            )
        return []

    def start_settings(self) -> list[bytes]:
        """Return the settings whose change requires a restart: the release and the environment."""
        return [bytes((self._root / RELEASE).readlink()), content(self.folder / "environment")]
