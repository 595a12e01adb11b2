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
from cluster.transport.listening import local_hosts
from node.console import manual
from quorumvault.storage.urls import FOLDER_SCHEMES, folder_path
from quorumvault_admin.create import OPS_PORT
from quorumvault_admin.site.changes import refusal
from quorumvault_admin.site.env_file import EnvFile
from quorumvault_admin.site.host import NODE, NODE_HOME, RunningHost, hsm_table, may_use_ipv6
from quorumvault_admin.site.layout import Layout, content, put
from quorumvault_admin.site.site_file import SERVICES
from quorumvault_engines.inputs.files import decode_text, read_text
from quorumvault_engines.inputs.values import join_address

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault_admin.site.compose_view import ComposeView
    from quorumvault_admin.site.host import Listener, Step
    from quorumvault_admin.site.site_file import SiteFile

TEMPLATES: Final = Path(__file__).parents[2] / "deploy"
"""The folder with the templates for Compose and Prometheus. It lies next to the Python packages,
both in the image and in the repository."""
CONTAINER_USER: Final = (10001, 10001)
MONITORING_GROUP: Final = 10002
PROBE_PORT: Final = 9091
_BACKUP_MOUNTS: Final = ("/var/lib/quorumvault-operator", "/var/lib/quorumvault-backups")
"""Where deploy/site/services.yml mounts the folders of the backup service."""
_CHECK_RECEIVERS: Final = """amtool check-config /run/alerting/alertmanager.yml && for file; do
    [ -f "$file" ] && [ -r "$file" ] || {
        echo "Alertmanager cannot read $file. Put it beside alertmanager.yml, and give its name."
        exit 1
    }
done"""
_BARE_IPV6: Final = re.compile(r"""(?i)=\s*(["']?)((?:[\da-f]*:){2}[\da-f:.]*)\1(\s+#.*)?\s*""")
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

    def __init__(
        self, folder: Path, images: Images, view: ComposeView, *, is_podman: bool = False
    ) -> None:
        super().__init__(folder)
        self.other_folder = (
            f"if this machine has its files elsewhere than in {folder}, write "
            "QUORUMVAULT_SITE=FOLDER after sudo. Otherwise, "
        )
        self._images = images
        self._view = view
        self._is_podman = is_podman
        self._env = EnvFile(folder / ".env")
        self._compose_file = folder / "docker-compose.yml"
        self._receivers = folder / "alertmanager/alertmanager.yml"

    def _path(self, setting: str, default: str) -> Path:
        value = self._env.get(setting, default)
        if ":" in value or not value.startswith((".", "/")):
            step = "give a path that begins with ./ or /, and has no colon"
            raise self._env.refusal(setting, "is not a folder for Compose", step)
        return Path(os.path.normpath(self.folder / value))

    def _folder_in_backup_url(self) -> str:
        """Return the host's folder that BACKUP_URL names, to be set as BACKUP_FOLDER instead.

        The result is empty if the storage is not a folder, or if the path is already mounted in the
        container.
        """
        written = (self._env.written("BACKUP_URL") or "").lower()
        schemes = written.split("://")[:-1]  # a quote or a variable may precede a scheme
        if "::" in written or not all(each.endswith(FOLDER_SCHEMES) for each in schemes):
            return ""
        value = folder_path(self._env.get("BACKUP_URL"))
        files = b"\n".join(map(content, self._overrides()))
        targets = re.findall(rb"""(?:[^\s:]:|target: *["']?)(/[\w.-][^\s:"'},]*)""", files)
        mounts = (*_BACKUP_MOUNTS, *map(os.fsdecode, targets))
        if not value or any(map(Path(value).is_relative_to, mounts)):
            return ""
        path = Path(os.path.normpath(self.folder / value))
        if ":" in value:
            problem = "is neither a URL nor a folder", "see docs/backup/storage.md"
        elif not (path.is_dir() or (path.is_relative_to(self.folder) and not path.exists())):
            problem = f"names {path}, which is no folder", "mount or create that folder"
        elif path.exists() and path.stat().st_uid != CONTAINER_USER[0] and _has_others(path):
            problem = f"names {path}, which has other files", "give the backups their own folder"
        else:
            return value if value.startswith((".", "/")) else f"./{value}"
        raise self._env.refusal("BACKUP_URL", *problem)

    def _backup_folder(self) -> Path:
        if named := self._folder_in_backup_url():
            return Path(os.path.normpath(self.folder / named))
        return self._path("BACKUP_FOLDER", "./backups")

    @property
    def secrets(self) -> Path:
        """The folder with the HSM's PIN."""
        return self._path("SEAT_FOLDER", "./seat") / "secrets"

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
            owned=dict.fromkeys((backup, probe, self._backup_folder()), 0o700),
        )

    def package_name(self, seat: int) -> str:
        """Return the seat package's name, which `quorumvault-local provision` tries first."""
        return f"seat-{seat}.package"

    def configure(self, file: SiteFile, hsm: str) -> None:
        """Set the node's id in `.env`, and write a node.toml if there is none.

        IPv6 is turned on only for a new machine, because an existing machine's firewall may not
        cover IPv6.
        """
        is_new = not (self.record.exists() or self._compose_file.exists())
        nodes = [file.entry] if file.entry else file.cluster.nodes
        if is_new and self._env.written("ADDRESS") is None and may_use_ipv6(*nodes):
            put(self._env.path, self._env.with_values({"ADDRESS": "[::]"}), 0o600)
        if file.entry:
            node = {"QUORUMVAULT_NODE_ID": str(file.entry.id)}
            put(self._env.path, self._env.with_values(node), 0o600)
            if not (path := self.folder / "config/node.toml").exists():
                put(path, (_NODE_TOML + hsm_table(hsm, "/run/secrets/pin")).encode())

    def repair(self, seat: int) -> None:
        """Repair folders and permissions, and write the Compose file if it is missing.

        Nothing can be validated without a Compose file.
        """
        super().repair(seat)
        for path in (self.folder / "backup" if seat == SERVICES else self.secrets).iterdir():
            if path.lstat().st_uid != CONTAINER_USER[0]:
                os.lchown(path, *CONTAINER_USER)
                if path.is_file():
                    with self.layout(seat).writing(path):
                        path.chmod(0o600)
        self._let_alertmanager_read()
        self._bracket_address()
        if not self._compose_file.exists():
            for path, data in self.program_files(seat).items():
                put(path, data)

    def _bracket_address(self) -> None:
        """Put brackets around an IPv6 address in ADDRESS, as the Compose file appends a port."""
        if bare := _BARE_IPV6.fullmatch(self._env.written("ADDRESS") or ""):
            put(self._env.path, self._env.with_values({"ADDRESS": f"[{bare[2]}]"}))

    def _let_alertmanager_read(self) -> None:
        for path in (self._receivers.parent, *self._receivers.parent.rglob("*")):
            needed = 0o005 if path.is_dir() else 0o004
            if path.exists() and not path.is_symlink() and ~path.stat().st_mode & needed:
                os.chown(path, -1, MONITORING_GROUP)
                path.chmod(path.stat().st_mode | needed << 3)

    def _address(self, program: str, name: str, port: int) -> tuple[str, int]:
        """Return a listener's address.

        If there is no Compose file yet, return the address that the listener will have once it is
        written.
        """
        found = (
            x.address for x in self._view.listeners() if (x.program, x.name) == (program, name)
        )
        return next(found, None) or (self._env.get("ADDRESS", "127.0.0.1").strip("[]"), port)

    def ops_address(self) -> tuple[str, int]:
        """Return the address of the node's ops listener, which an override file can change."""
        return self._address(NODE, "ops", OPS_PORT)

    def _has_monitoring(self) -> bool:
        if self._env.written("COMPOSE_PROFILES") is None:
            return bool(self._images.monitoring)
        return bool({"monitoring", "*"} & {*re.split(" *, *", self._env.get("COMPOSE_PROFILES"))})

    def listeners(self, seat: int) -> list[Listener]:
        """Return the listeners of the programs that this machine runs.

        The list is filtered, because Compose 1.29 also reports the services of a profile that is
        switched off.
        """
        monitors = ("prometheus", "alertmanager") if self._has_monitoring() else ()
        programs = ("probe", *monitors) if seat == SERVICES else (NODE,)
        return [each for each in self._view.listeners() if each.program in programs]

    def runs(self, service: str) -> bool:
        """Whether the service was running when Compose was asked, before this process began."""
        return service in self._view.running.split()

    def service_checks(self) -> list[Step]:
        """Return the steps that check the configurations of Alertmanager and Prometheus.

        The files with the receivers' secrets are checked too. amtool does not read them, because
        Alertmanager reads them only when it sends a notification.
        """
        if not self._has_monitoring():
            return []
        text = decode_text(content(self._receivers), str(self._receivers))
        lines = re.sub(r"(?m)(^|\s)#.*", "", text)
        secrets = re.findall(r"""_file["']?: +(?:"([^"]+)"|'([^']+)'|([^\s,}*&]+))""", lines)
        amtool = ("sh", "-c", _CHECK_RECEIVERS, "sh", *map("".join, secrets))
        promtool = ("promtool", "check", "config", "/etc/prometheus/prometheus.yml")
        return [
            ("check_service", "alertmanager", str(self._receivers), *amtool),
            ("check_service", "prometheus", f"your rules in {self.folder}/prometheus", *promtool),
        ]

    def _overrides(self) -> list[Path]:
        return sorted(self.folder.glob("*compose.override.y*ml"))

    def start_settings(self) -> list[bytes]:
        """Return the settings whose change requires a restart.

        They include the image's id, because a new image may have the same name as the old one.
        """
        files = [self._env.path, self._compose_file, self._receivers, *self._overrides()]
        files += sorted(self.folder.glob("prometheus/*rules.yml"))
        return [self._images.id.encode(), os.fsencode(self._view.config), *map(content, files)]

    def program_files(self, seat: int) -> dict[Path, bytes]:
        """Return the new content of each file that must change for the wanted release.

        The candidates are `.env`, which names the image, the Compose file, and the files of
        Prometheus.
        """
        self._require_unedited()
        values: dict[str, str | None] = {"QUORUMVAULT_IMAGE": self._images.name}
        files = {}
        if seat == SERVICES:
            files = self._monitoring_files()
            if named := self._folder_in_backup_url():
                values |= {"BACKUP_URL": None, "BACKUP_FOLDER": named}
            if self._images.monitoring:
                values["MONITORING_IMAGE"] = self._images.monitoring
                if self._env.written("COMPOSE_PROFILES") is None:
                    values["COMPOSE_PROFILES"] = "monitoring"
        name = "services.yml" if seat == SERVICES else "docker-compose.yml"
        text = (TEMPLATES / "site" / name).read_text()
        if self._is_podman:  # After a boot, podman-restart.service starts only this policy.
            text = text.replace("restart: unless-stopped", "restart: always")
        files[self._env.path] = self._env.with_values(values)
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
        host, port = self._address("probe", "", PROBE_PORT)
        probe = join_address(local_hosts(host)[0], port)
        targets = {
            "nodes.json": [{"targets": [each.ops], "labels": {"dc": each.dc}} for each in nodes],
            "probe.json": [{"targets": [probe]}],
        }
        sources = {
            folder / "prometheus.yml": TEMPLATES / "site/prometheus.yml",
            folder / "rules.yml": TEMPLATES / "prometheus/rules.yml",
        }
        for page in manual.FOLDER.rglob("*.md"):
            sources[folder / "manual" / page.relative_to(manual.FOLDER)] = page
        if not self._receivers.exists():
            sources[self._receivers] = TEMPLATES / "alertmanager/alertmanager.yml"
        files = {path: source.read_bytes() for path, source in sources.items()}
        return files | {folder / name: json.dumps(each).encode() for name, each in targets.items()}

    def remarks(self, seat: int) -> list[str]:
        """Return notes for the operator about this installation.

        They say what it will change, such as the Docker image, and warn about settings that will
        not work as expected.
        """
        lines, present = [], self._env.get("QUORUMVAULT_IMAGE")
        if present != self._images.name:
            lines.append(f"use the image {self._images.name}" + (present and f", not {present}"))
        if not self._compose_file.exists():
            lines.append(f"keep everything in {self.folder}")
        if seat == SERVICES:
            lines += self._services_remarks()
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

    def _services_remarks(self) -> Iterator[str]:
        if not (self._images.monitoring or self._env.written("MONITORING_IMAGE")):
            yield "leave out Prometheus, because this machine lacks the monitoring image"
        folder = self._backup_folder()
        if self._folder_in_backup_url():
            yield f"store the backups in {folder}, and name it in .env as BACKUP_FOLDER"
        for other in {each.parent for each in self.folder.glob("backup/**/vault-*")} - {folder}:
            yield (
                f"warning: {other} has backups, which release 0.5.0 may have stored there by "
                "mistake. Delete them when you no longer need to restore from them"
            )


def _has_others(folder: Path) -> bool:
    """Whether a folder contains anything other than backups.

    Such a folder is refused, because the container's user would become its owner.
    """
    return any(not each.name.startswith(("vault-", "lost+found")) for each in folder.iterdir())


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
