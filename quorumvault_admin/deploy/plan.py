"""Compares what the machines have with the inventory, and refuses mistakes before any change."""

from __future__ import annotations

import hashlib
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec import Struct
from msgspec.structs import replace

from cluster.membership import cluster_file
from cluster.transport.certificates import CertificateError, NodeIdentity, peer_identity
from node import withdrawals
from node.config import node_toml, preflight
from node.config.files import ConfigError
from node.config.schema import ClientsTable, TlsTable
from quorumvault_admin.certs import key_pair
from quorumvault_admin.errors import AdminError, ConflictError, InvalidInputError
from quorumvault_admin.probe import ISSUER
from quorumvault_admin.site.debian import ETC, HOME, PIN_FILE
from quorumvault_engines.inputs.files import read_bytes
from quorumvault_engines.inputs.keys import read_private_key

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from quorumvault_admin.deploy.inventory import Inventory, Machine, Package

LOGS: Final = "/var/log/quorumvault"
TLS: Final = f"{HOME}/tls"
Action = Literal["none", "provision", "start", "restart", "reload"]
"""What to do with the node once its files are in place. Only custodians can do "provision"."""


class Facts(Struct, frozen=True):
    """What a machine has, as reported by the step `inspect` of remote.sh.

    A list is one string with spaces between its items. A field is empty if what it describes is not
    installed or running yet.
    """

    machine_id: str
    addresses: str
    resolved: str
    """The IP addresses to which the machine resolves the node's host name from the cluster file."""
    architecture: str
    installed: str
    running: str
    """The package version that the running node was started from."""
    enabled: bool
    """Whether the systemd unit is enabled, which shows that the HSM has been provisioned."""
    cluster: bytes
    certificate: bytes
    certificate_written: int
    """When the certificate file was last written, in Unix time."""
    digests: str
    """A list with PATH:SHA256 for each file that deploy manages."""
    ipv6_listeners: str = ""
    """The names of the listeners that the machine's node.toml binds to `[::]`, separated by
    spaces."""


@dataclass(frozen=True)
class Change:
    """The package to install on one machine, the files to copy to it, and the final action."""

    machine: Machine
    package: Package | None
    files: Mapping[str, bytes] = field(repr=False)
    action: Action

    def __str__(self) -> str:
        steps = [f"install {self.package.version}"] if self.package else []
        if self.files:
            steps.append(f"copy {', '.join(Path(name).name for name in self.files)}")
        words = {"none": "up to date", "provision": "wait for custodians"}
        return "; ".join([*steps, words.get(self.action, self.action)])


def changes(wanted: Inventory, machines: Sequence[Machine], facts: Sequence[Facts]) -> list[Change]:
    """Work out what each machine needs. `facts` has the same order as `machines`."""
    seen: dict[tuple[str, str], Machine] = {}
    for machine, has in zip(machines, facts, strict=True):
        # Compare the addresses too, because clones of one disk image may share a machine id.
        if (first := seen.setdefault((has.machine_id, has.addresses), machine)) is not machine:
            raise _refusal(machine, f"it is the same machine as {first}; correct the inventory")
    return [_change(wanted, *each) for each in zip(machines, facts, strict=True)]


def _refusal(machine: Machine, reason: str, kind: type[AdminError] = ConflictError) -> AdminError:
    return kind(f"{machine}: {reason}. Nothing was changed")


def _change(wanted: Inventory, machine: Machine, has: Facts) -> Change:
    package = wanted.package
    if has.architecture != package.architecture:
        reason = f"it is {has.architecture!r}; build the package on that architecture"
        raise _refusal(machine, reason, InvalidInputError)
    try:
        problem = _identity_problem(wanted, machine, has)
    except (ValueError, CertificateError, cluster_file.ClusterFileError) as error:
        problem = f"{error}; see cluster.json and tls/cert.pem in its /{HOME}"
    if problem:
        raise _refusal(machine, problem)
    if f"{ETC}/node.toml:" in has.digests:  # An installed node's firewall may not cover IPv6.
        machine = machine.without_ipv6({*machine.entry.addresses} - {*has.ipv6_listeners.split()})
    files = {**machine.files, **_cluster_files(wanted, machine, has)}
    if problem := _config_problem(wanted, machine, with_certificate=f"{TLS}/cert.pem" in files):
        raise _refusal(machine, problem, InvalidInputError)
    files = {
        name: data
        for name, data in files.items()
        if f"{name}:{hashlib.sha256(data).hexdigest()}" not in has.digests.split()
    }
    action: Action = "reload" if files else "none"
    if not has.running:
        action = "start" if has.enabled else "provision"
    elif {has.running, has.installed} != {package.version} or any(
        not name.startswith(TLS) for name in files
    ):
        action = "restart"
    return Change(machine, None if has.installed == package.version else package, files, action)


def _identity_problem(wanted: Inventory, machine: Machine, has: Facts) -> str | None:
    """Return the reason why this machine must not get the node's key, if there is one."""
    entry = machine.entry
    step = "correct the inventory, or clear the machine with 'quorumvault site erase'"
    if has.cluster:
        theirs = cluster_file.parse(has.cluster)
        if theirs.life_id != wanted.cluster.life_id:
            return f"it belongs to another vault, or to another restore of this one; {step}"
        if not cluster_file.extends(wanted.cluster, theirs):
            return f"its cluster.json is newer than that in {wanted.directory}; use the newest copy"
    if has.certificate:
        der = x509.load_pem_x509_certificate(has.certificate).public_bytes(Encoding.DER)
        if peer_identity(der, wanted.cluster.cluster_id) != NodeIdentity(entry.id):
            return f"it has the files of another node; {step}"
    # Accept 127.0.1.1 too, because Debian resolves a machine's own name to that address.
    if not (machine.nat or {*has.addresses.split(), "127.0.1.1"} & {*has.resolved.split()}):
        return (
            f"cluster.json has this node at {entry.peer}, but the machine's addresses are "
            f"{has.addresses.strip()!r}; correct the inventory or DNS, run 'quorumvault member "
            "update', or set nat = true"
        )
    return None


def _cluster_files(wanted: Inventory, machine: Machine, has: Facts) -> dict[str, bytes]:
    """Read the files that this node needs from the cluster's directory.

    The certificate and its key are left out if the machine already has a newer certificate.
    """
    directory, entry = wanted.directory, machine.entry
    paths = {f"{TLS}/ca.pem": directory / "ca.pem"}
    if not has.cluster or cluster_file.parse(has.cluster) != wanted.cluster:
        paths[f"{HOME}/cluster.json"] = directory / "cluster.json"
    if not has.cluster and (withdrawn := directory / withdrawals.FILE_NAME).exists():
        paths[f"{HOME}/{withdrawals.FILE_NAME}"] = withdrawn
    pair = wanted.pair_folder(entry)
    if not has.certificate or ((pair / "key.pem").exists() and _is_current(pair / "cert.pem", has)):
        paths |= {f"{TLS}/{name}": pair / name for name in ("key.pem", "cert.pem")}
    seat_package = wanted.seat_package(entry)
    if not (has.enabled or has.running) and seat_package.exists():
        paths[f"{HOME}/seat.package"] = seat_package
    return {name: read_bytes(path, "the vault's file") for name, path in paths.items()}


def _is_current(certificate: Path, has: Facts) -> bool:
    """Whether the certificate in this file is at least as new as the one on the machine."""
    theirs = x509.load_pem_x509_certificate(has.certificate)
    return key_pair.is_current(key_pair.certificate(certificate), theirs, has.certificate_written)


def _config_problem(wanted: Inventory, machine: Machine, *, with_certificate: bool) -> str | None:
    source, pair = machine.config_source, wanted.pair_folder(machine.entry)
    environment = {"QUORUMVAULT_CLUSTER_FILE": str(wanted.directory.absolute() / "cluster.json")}
    with tempfile.TemporaryDirectory() as folder:
        for name, data in machine.files.items():
            Path(folder, Path(name).name).write_bytes(data)
        try:
            config = node_toml.load(Path(folder, "node.toml"), environment)
        except ConfigError as error:
            return str(error).replace(folder, str(source.parent))
    if config.hsm.pin_file != Path(PIN_FILE):
        return f'configuration {source}: set hsm.pin_file = "{PIN_FILE}", where systemd puts it'
    if config.log.file and config.log.file.parent != Path(LOGS):
        return f'configuration {source}: set log.file = "{LOGS}/node.log", where the node may write'
    if wanted.probe_key and not _accepts_probe(config, wanted.probe_key):
        return (
            f'configuration {source}: add [[tenants]] with iss = "{ISSUER}" and the public key of '
            f"{wanted.probe_key}"
        )
    if mismatch := next(preflight.mismatches(config, machine.entry), None):
        return f"configuration {source}: {mismatch.found}; {mismatch.next_step}"
    local = replace(
        config,
        tls=TlsTable(wanted.directory / "ca.pem", pair / "cert.pem", pair / "key.pem"),
        clients=ClientsTable(),  # its files may exist only on the machine, which checks them later
    )
    return next(preflight.problems(local), None) if with_certificate else None


def _accepts_probe(config: node_toml.NodeConfig, key_file: Path) -> bool:
    public = read_private_key(key_file, "probe_key").public_key()
    return any(
        each.key == public
        for tenant in config.tenants
        if ISSUER in tenant.issuers and isinstance(tenant.keys, tuple)
        for each in tenant.keys
    )
