"""Reads an inventory, and the configuration files that it names for each machine."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec import Struct

from quorumvault_admin import directory as cluster_directory
from quorumvault_admin.site import changes, installed
from quorumvault_admin.site.debian import ETC, generated_settings
from quorumvault_admin.site.host import Host
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_bytes, read_text, read_toml
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry

MAX_FILES: Final = 100
_DESTINATION: Final = re.compile(r"\w[\w.@:/\[\]%-]*", re.ASCII)
_FILE_NAME: Final = re.compile(r"\w[\w.+-]*", re.ASCII)
_SECRET_NAME: Final = re.compile(r"(so-)?pin([.-].*)?|.*\.(pin|words|package)|ca\.key|secrets")
_PACKAGE_NAME: Final = re.compile(r"quorumvault_([0-9][a-z0-9.+]*)_([a-z0-9]+)\.deb")
_PUBLIC_KEY: Final = re.compile(r"(ssh|ecdsa|sk)-[\w@.-]+ AAAA[\w+/=]+", re.ASCII)


class _Machine(Struct, frozen=True, forbid_unknown_fields=True):
    seat: int
    ssh: str
    config: str | None = None
    nat: bool = False


class _File(Struct, frozen=True, forbid_unknown_fields=True):
    cluster: str
    package: str
    config: str
    machines: list[_Machine]
    probe_key: str | None = None
    ssh_config: str | None = None
    signer: str | None = None


class Package(NamedTuple):
    """A Debian package that `make package` has built."""

    path: Path
    version: str
    architecture: str
    signature: Mapping[str, bytes]
    """The files with which a machine verifies the package; none if there is no signer."""


@dataclass(frozen=True)
class Machine:
    """The machine of one node."""

    entry: NodeEntry
    destination: str
    ssh_config: Path | None
    nat: bool
    config_source: Path
    """The path of the node.toml that the operator wrote, from which the machine's is built."""
    files: Mapping[str, bytes] = field(repr=False)
    """The contents of the configuration files, by their paths on the machine relative to `/`."""

    def __str__(self) -> str:
        return f"seat {self.entry.seat} (node {self.entry.id}, {self.destination})"

    def without_ipv6(self, listeners: Collection[str]) -> Machine:
        """Return a copy in which these listeners bind only to IPv4 addresses by default."""
        text = _node_toml(self.config_source, self.entry, listeners)
        return replace(self, files={**self.files, f"{ETC}/node.toml": text.encode()})


@dataclass(frozen=True)
class Inventory:
    """The cluster, the package and the machines that `cluster deploy` is to install."""

    directory: Path
    cluster: ClusterFile
    package: Package
    probe_key: Path | None
    machines: list[Machine]

    @property
    def _is_unpacked(self) -> bool:
        """Whether the directory was written by `site unpack`.

        Such a directory has the files of one node, and not the subfolders that the ceremony
        creates.
        """
        return (self.directory / "site.json").exists()

    def pair_folder(self, entry: NodeEntry) -> Path:
        """The folder with a node's certificate and key."""
        return self.directory / ("" if self._is_unpacked else f"nodes/{entry.id}")

    def seat_package(self, entry: NodeEntry) -> Path:
        """The package of a node's seat."""
        name = "seat.package" if self._is_unpacked else f"seats/seat-{entry.seat}.package"
        return self.directory / name


def load(path: Path) -> Inventory:
    """Read and check the inventory, and the configuration files that it names."""
    try:
        file = msgspec.convert(read_toml(path, "inventory"), _File)
    except msgspec.ValidationError as error:
        raise InputError(f"inventory {path}: {printable(str(error))}; correct that key") from None
    base = path.parent
    cluster = cluster_directory.load(base / file.cluster)
    entries = {int(entry.seat): entry for entry in cluster.nodes}
    if problem := _problem(file.machines, sorted(entries)):
        raise InputError(f"inventory {path}: {problem}")
    shared = _config_files(base / file.config, shared=True)
    ssh_config = base / file.ssh_config if file.ssh_config else None
    machines = []
    for each in file.machines:
        paths = shared | (_config_files(base / each.config, shared=False) if each.config else {})
        entry, source = entries[each.seat], paths.get("node.toml", base / file.config / "node.toml")
        files = {f"{ETC}/{name}": _content(found) for name, found in paths.items()}
        files[f"{ETC}/node.toml"] = _node_toml(source, entry).encode()
        _require_shared_tenants(base, file, each)
        machines.append(Machine(entry, each.ssh, ssh_config, each.nat, source, files))
    package = _package(base / file.package, None if file.signer is None else base / file.signer)
    probe_key = None if file.probe_key is None else base / file.probe_key
    return Inventory(base / file.cluster, cluster, package, probe_key, machines)


def _require_shared_tenants(base: Path, file: _File, machine: _Machine) -> None:
    """Refuse a machine whose tenants would differ from those that the coordinator sent.

    This can happen because `site unpack` updates only its own folder, while an inventory may take
    the configuration from other folders.
    """
    site = Host(base / file.cluster)
    record = installed.read(site) if site.record.exists() else None
    own = [base / machine.config] if machine.config else []
    if record and (what := changes.tenants_difference(record, *own, base / file.config)):
        raise InputError(
            f"seat {machine.seat} would differ from the coordinator in {what}; use the tenants "
            f"that 'quorumvault site unpack' writes to {site.node_layout().config}, or have the "
            "coordinator change them (docs/operate/configure.md)"
        )


def _problem(machines: list[_Machine], seats: list[int]) -> str | None:
    given = sorted(each.seat for each in machines)
    if not given or given != [seat for seat in seats if seat in given]:
        return f"it has the seats {given}; list one or more of {seats} in machines, each once"
    seen: dict[str, int] = {}
    for each in machines:
        if not _DESTINATION.fullmatch(each.ssh):
            return f"seat {each.seat} has ssh = {each.ssh!r}; write USER@HOST"
        host = each.ssh.rpartition("@")[2].lower()
        if seen.setdefault(host, each.seat) != each.seat:
            return f"seats {seen[host]} and {each.seat} are both on {host}; each needs a machine"
    return None


def _package(path: Path, signer: Path | None) -> Package:
    real = path.resolve()
    name = _PACKAGE_NAME.fullmatch(real.name)
    if name is None or not real.is_file():
        raise InputError(
            f"package {path}: there is no such quorumvault_VERSION_ARCHITECTURE.deb; "
            "name a file of 'make package', or a link to it"
        )
    return Package(real, name[1], name[2], _signature(real.parent, signer) if signer else {})


def _signature(release: Path, signer: Path) -> dict[str, bytes]:
    """Read the signed checksums in a release's folder, and the keys that may have signed them."""
    lines = [line.strip() for line in read_text(signer, "signer").splitlines()]
    keys = [_PUBLIC_KEY.match(line) for line in lines if line and not line.startswith("#")]
    if not keys or not all(keys):
        raise InputError(f"signer {signer}: write one public SSH key on each line, as in KEY.pub")
    files = {"signers": "".join(f"release {key[0]}\n" for key in keys if key).encode()}
    for name in ("SHA256SUMS", "SHA256SUMS.sig"):
        if not (release / name).exists():
            raise InputError(
                f"the inventory has a signer, but {release} has no {name}; "
                "name a package in the folder of a release (docs/operate/release.md)"
            )
        files[name] = read_bytes(release / name, "the release's file")
    return files


def _config_files(folder: Path, *, shared: bool) -> dict[str, Path]:
    """List the files to copy from a folder, leaving out hidden files and editors' backups.

    A `shared` folder is copied to every machine, so it must not contain a private key.
    """
    try:
        paths = sorted(each for each in folder.iterdir() if not re.search(r"^\.|~$", each.name))
    except OSError as error:
        raise InputError(f"config {folder}: {error.strerror}; name a folder") from None
    if len(paths) > MAX_FILES:
        raise InputError(f"config {folder} has over {MAX_FILES} files; is it the right folder?")
    for path in paths:
        if _SECRET_NAME.fullmatch(path.name):
            raise InputError(f"{path}: this secret must not be copied to machines; move it away")
        if not (path.is_file() and _FILE_NAME.fullmatch(path.name)):
            raise InputError(
                f"{path}: only files with names of letters, digits and ._+- are copied; "
                "rename it, or move it away"
            )
        if shared and b"PRIVATE KEY" in _content(path).replace(b"\0", b""):
            raise InputError(
                f"{path} is a private key, and every machine would get it; "
                "move it away, or to the config folder of one machine"
            )
    return {path.name: path for path in paths}


def _content(path: Path) -> bytes:
    if path.name == "environment":  # systemd reads only plain UTF-8
        return read_text(path, "config").encode()
    return read_bytes(path, "config")


def _node_toml(source: Path, entry: NodeEntry, ipv4_only: Collection[str] = ()) -> str:
    """Build a machine's node.toml: the generated settings, followed by the operator's file."""
    table = read_toml(source, "configuration")
    if fixed := sorted(table.keys() & {"node_id", "cluster_file", "data_dir", "tls"}):
        raise InputError(f"configuration {source}: remove {', '.join(fixed)}; deploy sets that")
    head = "# Written by 'quorumvault cluster deploy', which overwrites changes."
    lines = generated_settings(entry, listen="listen" not in table, ipv4_only=ipv4_only)
    return "\n".join([head, *lines, "", read_text(source, "configuration")])
