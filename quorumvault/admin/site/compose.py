"""A machine that has only Docker (docs/operate/site.md).

This code runs in a container that has the site's folder, but not Docker's socket. So the script
deploy/site/quorumvault carries out the steps. The Compose file comes from this image. `.env`,
node.toml and an override file belong to the operator.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.membership import cluster_file
from node.console import manual
from quorumvault.admin.create import OPS_PORT
from quorumvault.admin.site.changes import refusal
from quorumvault.admin.site.host import NODE_HOME, RunningHost, hsm_table
from quorumvault.admin.site.layout import Layout, content, put
from quorumvault.admin.site.site_file import SERVICES
from quorumvault_engines.inputs.files import decode_text, read_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quorumvault.admin.site.site_file import SiteFile

TEMPLATES: Final = Path(__file__).parents[3] / "deploy"
"""The image has these files beside the packages, as the repository does."""
CONTAINER_USER: Final = (10001, 10001)
PROBE_PORT: Final = 9091
_COMPOSE_FILE_OF_0_4: Final = "70c66ee87b1bb8a5d45de1442175d7493de5ff033133614bc1d511a37bd0cf52"
_HEAD: Final = (
    "# Written by 'quorumvault site apply'. Put changes into docker-compose.override.yml."
)
_NODE_TOML: Final = f"""\
# docs/reference/configuration.md describes every key. docker-compose.yml sets node_id and [listen].
cluster_file = "{NODE_HOME}/cluster.json"
data_dir = "{NODE_HOME}/data"

[tls]
ca_file = "{NODE_HOME}/ca.pem"
cert_file = "{NODE_HOME}/cert.pem"
key_file = "{NODE_HOME}/key.pem"

"""


class Images(NamedTuple):
    """The images that the machine is to run."""

    name: str
    id: str
    monitoring: str = ""


class ComposeHost(RunningHost):
    """The folder of a Compose project."""

    def __init__(self, folder: Path, images: Images) -> None:
        super().__init__(folder)
        self._images = images
        self._env = folder / ".env"
        self._compose_file = folder / "docker-compose.yml"

    def _env_text(self) -> str:
        return decode_text(content(self._env), str(self._env))

    def _setting(self, name: str, default: str = "") -> str:
        values = re.findall(_assignment(name), self._env_text()) or [""]
        return re.sub(r"\s+#.*", "", values[-1]).strip().strip("\"'") or default

    def _env_with(self, values: Mapping[str, str]) -> bytes:
        text = self._env_text()
        for name, value in values.items():
            if self._setting(name) != value:
                lines = re.sub(_assignment(name), "", text).splitlines()
                text = "\n".join([*lines, f"{name}={value}", ""])
        return text.encode()

    def _path(self, setting: str, default: str) -> Path:
        return Path(os.path.normpath(self.folder / self._setting(setting, default)))

    @property
    def secrets(self) -> Path:
        """The folder with the HSM's PIN."""
        return self._path("SEAT_FOLDER", "seat") / "secrets"

    def node_layout(self) -> Layout:
        """The folders that deploy/site/docker-compose.yml mounts."""
        seat = self.secrets.parent
        home, tokens = seat / "node", seat / "tokens"
        return Layout(
            home=home,
            tls=home,
            ca=home / "ca.pem",
            config=self.folder / "config",
            probe_key=home / "probe.key",
            seat=(home, tokens),
            owner=CONTAINER_USER,
            owned=dict.fromkeys((seat, home, tokens, self.secrets, self.folder / "logs"), 0o700),
        )

    def services_layout(self) -> Layout:
        """The folders that deploy/site/services.yml mounts."""
        backup, probe = self.folder / "backup", self.folder / "probe"
        return Layout(
            home=backup,
            tls=backup / "operator",
            ca=backup / "ca.pem",
            config=self.folder / "config",
            probe_key=probe / "probe.key",
            clients=(backup, probe),
            seat=(backup / "cluster.json", backup / "operator", probe / "probe.key"),
            owner=CONTAINER_USER,
            owned=dict.fromkeys((backup, probe, self._path("BACKUP_FOLDER", "backups")), 0o700),
        )

    def package_name(self, seat: int) -> str:
        """The name that `quorumvault-local provision` tries first."""
        return f"seat-{seat}.package"

    def configure(self, file: SiteFile) -> None:
        """Set the node's id, and write a node.toml if there is none."""
        if file.entry:
            put(self._env, self._env_with({"QUORUMVAULT_NODE_ID": str(file.entry.id)}), 0o600)
            if not (path := self.folder / "config/node.toml").exists():
                put(path, (_NODE_TOML + hsm_table("/run/secrets/pin")).encode())

    def repair(self, seat: int) -> None:
        """Also write a missing Compose file, without which nothing can be validated."""
        super().repair(seat)
        for path in (self.folder / "backup" if seat == SERVICES else self.secrets).iterdir():
            if path.lstat().st_uid != CONTAINER_USER[0]:
                os.lchown(path, *CONTAINER_USER)
                if path.is_file():
                    with self.layout(seat).writing(path):
                        path.chmod(0o600)
        if not self._compose_file.exists():
            for path, data in self.program_files(seat).items():
                put(path, data)

    def ops_address(self) -> tuple[str, int]:
        """The Compose file fixes the port."""
        return self._setting("ADDRESS", "127.0.0.1"), OPS_PORT

    def _overrides(self) -> list[Path]:
        return sorted(self.folder.glob("*compose.override.y*ml"))

    def start_settings(self) -> list[bytes]:
        """The image's id counts too, because a new image may have the old one's name."""
        files = (self._env, self._compose_file, self.folder / "alertmanager/alertmanager.yml")
        return [self._images.id.encode(), *map(content, (*files, *self._overrides()))]

    def program_files(self, seat: int) -> dict[Path, bytes]:
        """The image's name in `.env`, the Compose file, and the files of Prometheus."""
        self._require_unedited()
        values, files = {"QUORUMVAULT_IMAGE": self._images.name}, {}
        if seat == SERVICES:
            files = self._monitoring_files()
            if self._images.monitoring:
                values["MONITORING_IMAGE"] = self._images.monitoring
                if not re.search(_assignment("COMPOSE_PROFILES"), self._env_text()):
                    values["COMPOSE_PROFILES"] = "monitoring"
        name = "services.yml" if seat == SERVICES else "docker-compose.yml"
        text = (TEMPLATES / "site" / name).read_text()
        files[self._env] = self._env_with(values)
        files[self._compose_file] = f"{_HEAD} {_digest(text)}\n{text}".encode()
        return {path: data for path, data in files.items() if content(path) != data}

    def _require_unedited(self) -> None:
        if not self._compose_file.exists():
            return
        text = read_text(self._compose_file, "Compose file")
        head, _, rest = text.partition("\n")
        if not head.endswith(_digest(rest)) and _digest(text) != _COMPOSE_FILE_OF_0_4:
            raise refusal(
                f"{self._compose_file} was edited, and this command would overwrite it",
                "move your changes to docker-compose.override.yml, and delete the file",
            )

    def _monitoring_files(self) -> dict[Path, bytes]:
        folder, cluster = self.folder / "prometheus", self.services_layout().cluster
        nodes = cluster_file.load(cluster).nodes if cluster.exists() else ()
        targets = {
            "nodes.json": [{"targets": [each.ops], "labels": {"dc": each.dc}} for each in nodes],
            "probe.json": [{"targets": [f"{self.ops_address()[0]}:{PROBE_PORT}"]}],
        }
        sources = {
            folder / "prometheus.yml": TEMPLATES / "site/prometheus.yml",
            folder / "rules.yml": TEMPLATES / "prometheus/rules.yml",
        }
        for page in manual.FOLDER.rglob("*.md"):
            sources[folder / "manual" / page.relative_to(manual.FOLDER)] = page
        if not (receivers := self.folder / "alertmanager/alertmanager.yml").exists():
            sources[receivers] = TEMPLATES / "alertmanager/alertmanager.yml"
        files = {path: source.read_bytes() for path, source in sources.items()}
        return files | {folder / name: json.dumps(each).encode() for name, each in targets.items()}

    def remarks(self, seat: int) -> list[str]:
        """Name a change of the image, and settings that will not do what the operator expects."""
        lines, present = [], self._setting("QUORUMVAULT_IMAGE")
        if present != self._images.name:
            lines.append(f"use the image {self._images.name}" + (present and f", not {present}"))
        if seat == SERVICES and not (self._images.monitoring or self._setting("MONITORING_IMAGE")):
            lines.append("leave out Prometheus, because this machine lacks the monitoring image")
        if seat != SERVICES and self.services_layout().tls.exists():
            lines.append(
                "warning: a node's Compose file has no backup service and no probe. Install them "
                "on their own machine (docs/operate/backups.md), and delete the folder backup here"
            )
        return lines + [
            f"warning: {path.name} has a mount with 'type: bind'. If that folder is missing at "
            "boot, Docker gives up on the container, so write the mount as SOURCE:TARGET"
            for path in self._overrides()
            if b"type: bind" in content(path)
        ]


def _assignment(name: str) -> str:
    return rf"(?m)^[ \t]*(?:export +)?{name} *=(.*)\n?"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
