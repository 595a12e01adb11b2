"""A machine with the Debian package (docs/operate/install.md).

The files are where `cluster deploy` puts them, so either command can follow the other.
"""

from __future__ import annotations

import pwd
import re
from typing import TYPE_CHECKING, Final

from quorumvault.admin import local_node
from quorumvault.admin.deploy.inventory import ETC, HOME, generated_settings
from quorumvault.admin.deploy.plan import PIN_FILE
from quorumvault.admin.site.host import RunningHost, hsm_table
from quorumvault.admin.site.layout import Layout, content, put
from quorumvault_engines.inputs.files import read_text

if TYPE_CHECKING:
    from pathlib import Path

    from quorumvault.admin.site.site_file import SiteFile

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


def _user(name: str) -> tuple[int, int]:
    found = pwd.getpwnam(name)
    return found.pw_uid, found.pw_gid


class DebianHost(RunningHost):
    """The package's folders below `root`."""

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
        names = ("cluster.json", "data", "tokens", "tls", "seat.package")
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
        """The folders of the two services. The probe's user reads the connection file too."""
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

    def configure(self, file: SiteFile) -> None:
        """Write a node.toml, or set the node's id in the one that exists."""
        if file.entry is None:
            return
        path = self.folder / "node.toml"
        if path.exists():
            rest = re.sub(r"(?m)^[ \t]*node_id *=.*\n?", "", read_text(path, "configuration"))
            lines = [f"node_id = {file.entry.id}", rest]
        else:
            lines = [*generated_settings(file.entry, listen=True), ""]
            lines.append(hsm_table(PIN_FILE))
        put(path, "\n".join(lines).encode())

    def ops_address(self) -> tuple[str, int]:
        """The address in node.toml."""
        return local_node.ops_address(self.folder / "node.toml")

    def start_settings(self) -> list[bytes]:
        """The installed release, and the units' environment."""
        return [bytes((self._root / RELEASE).readlink()), content(self.folder / "environment")]
