"""Compares a site file with a machine's files, refuses a wrong one, and writes the difference.

`compare` only reads. `write` may be interrupted anywhere, because `compare` then finds the rest.

What happens depends on what the machine has:

- Nothing: the node or the services are installed.
- Another vault or seat: the file is refused.
- A newer site file, cluster file or restore: the file is refused. But if the file has a new key and
  only its cluster file is outdated, everything except the cluster file is applied.
- An earlier node of the seat, or a node from before the file's restore: that node is stopped, and
  its files move to the folder `old`. If it still serves, this needs --force.
- The same node, whose folder or data is gone: the file is refused, because three nodes without data
  would create an empty vault (backups.md, Two histories).
- The same node: the changed files are written. A new certificate must name this node. Its key must
  be in the file, or be the node's present key or the key of its pending request.

Each file updates the tenants' keys that the coordinator has changed since the machine's previous
file. If the file has `[[tenants]]`, they replace those in node.toml, and the other settings stay.
Tables or keys that were edited on the machine are refused, even without a new file. If the file has
no tables, the machine keeps its own, and warns if their keys differ from the file's. If neither has
tables, a founding node's first installation gives each key a table without sign-in limits, and no
other node is started.

A new node on a machine without node.toml needs the operator's choice of an HSM.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

from cryptography.hazmat.primitives.serialization import (
    Encoding,
    load_pem_private_key,
    load_pem_public_key,
)
from msgspec.structs import replace

from cluster.membership import cluster_file
from cluster.transport import certificates
from cluster.transport.certificates import CertificateError, Issued, NodeIdentity
from hsm.provisioning import check_package
from node import withdrawals
from node.config.tls_files import try_handshake
from quorumvault_admin import connection_file
from quorumvault_admin.certs import key_pair
from quorumvault_admin.clock import GUIDE, invalid_dates
from quorumvault_admin.create import BACKUP_SERVICE
from quorumvault_admin.directory import FILE_ERRORS
from quorumvault_admin.errors import ConflictError, InvalidInputError, translating
from quorumvault_admin.seats import HSM_ERRORS, seat_of
from quorumvault_admin.site import installed, tenant_tables
from quorumvault_admin.site.host import HSM_STEP, RunningHost
from quorumvault_admin.site.installed import Identity, Record
from quorumvault_admin.site.layout import content
from quorumvault_admin.site.site_file import SERVICES, machine_name
from quorumvault_engines.durable_file import remove_file, sync_directory
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_bytes
from quorumvault_engines.inputs.keys import (
    certificate_file,
    parse_certificates,
    private_pem,
    read_certificates,
    read_private_key,
    read_public_key,
)

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from quorumvault_admin.site.host import Host
    from quorumvault_admin.site.layout import Layout
    from quorumvault_admin.site.site_file import SiteFile
    from quorumvault_admin.site.tenant_tables import Table

Kind = Literal["install", "replace", "restore", "update"]


@dataclass(frozen=True)
class Changes:
    """What a site file changes on a machine."""

    file: SiteFile
    kind: Kind
    before: Record | None
    layout: Layout
    public: dict[Path, bytes]
    secret: dict[Path, bytes] = field(repr=False)
    pair: Issued | None
    tables: list[Table]
    """The `[[tenants]]` tables to write into node.toml. The list is empty if node.toml keeps its
    present tables."""
    needs_hsm: bool
    """Whether the machine gets its first node.toml, and with it an `[hsm]` table."""

    @property
    def identity(self) -> Identity:
        """The vault, seat and node that the machine belongs to once the site file is applied."""
        return Identity.of(self.file.cluster, self.file.seat)

    @property
    def needs_fingerprint(self) -> bool:
        """Whether the operator must confirm the site file's fingerprint.

        That is unnecessary only if the operator has confirmed it before, and the files that it
        covers are already on the machine.
        """
        before, file = self.before, self.file
        if before is None or self.public or self.tables:
            return True
        if before.fingerprint:
            return before.fingerprint != file.fingerprint
        # Release 0.5.0 recorded no fingerprint, but the keys that were confirmed. It had no tables.
        return bool(file.tables) or before.tenants != file.tenants

    @property
    def kept_keys(self) -> list[Path]:
        """The paths of the tenants' keys that differ from the site file's, but are not replaced."""
        keys = self.file.tenants if self.file.entry else {}
        return [path for path in _other_keys(keys, self.layout.config) if path not in self.public]

    @property
    def needs_restart(self) -> bool:
        """Whether the changes take effect only after a restart.

        A node can reload certificates and tenants, but not its cluster file.
        """
        if self.file.seat == SERVICES:
            return bool(self.public or self.secret or self.pair)
        return self.layout.cluster in self.public


def refusal(reason: str, step: str) -> ConflictError:
    """Return the error that says why nothing was changed, and what `step` to take next."""
    return ConflictError(f"{reason}. Nothing was changed: {step}")


def require_seat(layout: Layout, identity: Identity) -> None:
    """Refuse to continue if this machine had a node, but the node's cluster file is gone.

    The node must not be installed again, because three nodes without data would create an empty
    vault.
    """
    if identity.seat != SERVICES and not layout.cluster.exists():
        raise refusal(
            f"this machine has {identity}, but {layout.cluster} is gone",
            "mount its disk, or repeat the 'site apply' that was interrupted. If the disk is lost, "
            "replace the node (docs/operate/replace.md)",
        )


def require_shared_tenants(layout: Layout, record: Record) -> None:
    """Refuse to continue if the coordinator manages the tenants, but they were edited here."""
    if what := tenants_difference(record, layout.config):
        raise _own_tenants(what)


def tenants_difference(record: Record, *folders: Path) -> str:
    """Describe how the machine's tenants differ from the coordinator's, or return "".

    node.toml and the keys are looked for in `folders`. A file in an earlier folder takes
    precedence.
    """
    if not record.tables or record.identity.seat == SERVICES:
        return ""
    settings = _find("node.toml", folders)
    if not tenant_tables.are_equal(tenant_tables.read(settings), record.tables):
        return f"the [[tenants]] in {settings}"
    return next((f"the key {path}" for path in _other_keys(record.tenants, *folders)), "")


def _find(name: str, folders: Sequence[Path]) -> Path:
    return next((each for each in folders if (each / name).exists()), folders[-1]) / name


def _own_tenants(what: str) -> ConflictError:
    return refusal(
        f"this machine differs from the coordinator in {what}, and a new machine would get only "
        "what the coordinator has",
        f"have the coordinator make the change in {tenant_tables.SOURCE} or beside it. To take "
        f"what the coordinator has, delete {what} and apply the newest site file",
    )


@translating({**FILE_ERRORS, **HSM_ERRORS})
def compare(host: Host, file: SiteFile, name: Path, package: Path | None) -> Changes:
    """Work out the changes. `name` is the file's path, and `package` a spare seat package."""
    before, layout = installed.read(host), host.layout(file.seat)
    kind = _kind(before, file, name, layout)
    is_new = kind != "update"
    pair = _pair(
        file, name, layout, None if is_new else before, "" if before else host.other_folder
    )
    secret = {layout.probe_key: file.probe_key.encode()} if file.probe_key else {}
    if file.entry and (is_new or package or file.package):
        data = read_bytes(package, "--package") if package else _package(file, name, layout)
        check_package(data, file.cluster.cluster_id, seat_of(file.cluster, file.entry.id))
        if is_new or package:  # Nothing vouches for the file's, and a repack may have outdated it.
            secret[layout.home / host.package_name(file.seat)] = data
    public, secret = (
        {path: data for path, data in files.items() if is_new or content(path) != data}
        for files in (_public_files(file, name, layout, before), secret)
    )
    tables = _tables(host, file, layout, before) if file.entry else []
    is_new_node = is_new and file.entry is not None and isinstance(host, RunningHost)
    needs_hsm = is_new_node and not layout.settings.exists()
    found = Changes(file, kind, before, layout, public, secret, pair, tables, needs_hsm)
    if file.tables and found.kept_keys:
        raise _own_tenants(f"the key {found.kept_keys[0]}")
    return found


def _tables(host: Host, file: SiteFile, layout: Layout, before: Record | None) -> list[Table]:
    """Return the `[[tenants]]` tables to write into node.toml, or [] to leave it unchanged.

    If the site file has no tables, default ones are generated, but only at the first installation
    of one of the vault's original nodes.
    """
    if not file.tables:
        is_first_day = before is None and file.is_for_founder
        needs_some = isinstance(host, RunningHost) and not tenant_tables.read(layout.settings)
        return tenant_tables.implied(file.tenants) if is_first_day and needs_some else []
    own = tenant_tables.read(layout.settings)
    if tenant_tables.are_equal(own, file.tables):
        return []
    if own and not (before and tenant_tables.are_equal(own, before.tables)):
        raise _own_tenants(f"the [[tenants]] in {layout.settings}")
    # If node.toml cannot be edited, this refuses the file before anything is written.
    tenant_tables.replaced(layout.settings, file.tables, are_shared=True)
    return file.tables


def _kind(before: Record | None, file: SiteFile, name: Path, layout: Layout) -> Kind:
    if before is None:
        if (layout.home / "data").exists():
            raise refusal(
                f"{layout.home} has a node's data, but lacks its cluster.json or its certificate",
                "put those files back, or move the folder away",
            )
        return "install"
    has, wanted = before.identity, Identity.of(file.cluster, file.seat)
    step = "ask the coordinator for this machine's newest file"
    if has.vault != wanted.vault:
        other = f"another vault ({wanted.name}, {wanted.vault})"
        raise refusal(f"{name} is for {other}, but this machine has {has} ({has.vault})", step)
    if has.seat != wanted.seat:
        raise refusal(f"{name} is for {machine_name(file.seat)}, but this machine has {has}", step)
    ours = cluster_file.load(layout.cluster) if layout.cluster.exists() else None
    if file.cluster.epoch > (ours.epoch if ours else has.epoch):
        return "update" if file.seat == SERVICES else "restore"
    is_behind = file.written < before.written or has.life != wanted.life or wanted.node < has.node
    if ours and not cluster_file.extends(file.cluster, ours):
        is_behind |= not _is_overtaken_key(file, layout, before)
    if is_behind:
        raise refusal(f"{name} is outdated, because this machine knows of a later change", step)
    if wanted.node != has.node:
        return "replace"
    require_seat(layout, has)
    return "update"


def _is_overtaken_key(file: SiteFile, layout: Layout, before: Record | None) -> bool:
    """Whether the site file has a new key, but an older cluster file than the machine has.

    That happens if the members changed while the file was on its way. No later site file has the
    key, so the machine accepts this one, but keeps its own cluster file.
    """
    if not (file.key and before and file.written > before.written and layout.cluster.exists()):
        return False
    ours = cluster_file.load(layout.cluster)
    is_later = ours != file.cluster and cluster_file.extends(ours, file.cluster)
    return is_later and before.identity == Identity.of(file.cluster, file.seat)


def _other_keys(keys: dict[str, str], *folders: Path) -> list[Path]:
    """Return the paths of the tenants' key files that are missing or differ from `keys`."""
    paths = {_find(f"{name}.pem", folders): key for name, key in keys.items()}
    return [path for path, key in paths.items() if not _has_key(path, key)]


def _has_key(path: Path, pem: str) -> bool:
    """Whether the file has this key or CA, in any form that a node reads."""
    with suppress(InputError, ValueError):
        if "BEGIN CERTIFICATE" in pem:
            return read_certificates(path, "CA") == parse_certificates(pem.encode(), "CA")
        return read_public_key(path, "key") == load_pem_public_key(pem.encode())
    return False


def _public_files(
    file: SiteFile, name: Path, layout: Layout, before: Record | None
) -> dict[Path, bytes]:
    files = {layout.ca: file.ca.encode()}
    for tenant, key in file.tenants.items() if file.entry else ():
        path, last = layout.config / f"{tenant}.pem", before.tenants if before else {}
        if path.exists() and before and last.get(tenant, key) == key:
            continue  # The operator may have put a newer key there.
        is_known = not path.exists() or _has_key(path, key) or _has_key(path, last.get(tenant, ""))
        if not is_known and b"PUBLIC KEY" not in content(path).replace(b"\0", b""):
            raise refusal(f"{name} has a tenant {tenant}, but {path} is no public key", "rename it")
        files[path] = key.encode()
    connection = json.dumps(file.connection_content(), indent=2)
    for folder in layout.clients:
        files[folder / "ca.pem"] = file.ca.encode()
        files[connection_file.path_in(folder)] = f"{connection}\n".encode()
    if _is_overtaken_key(file, layout, before):
        return files
    return files | {layout.cluster: cluster_file.encode(file.cluster)}


def _package(file: SiteFile, name: Path, layout: Layout) -> bytes:
    if file.package:
        return file.package
    found = [*layout.home.glob("seat*.package"), *layout.old.rglob("seat*.package")]
    if not found:
        raise InvalidInputError(
            f"neither {name} nor this machine has the seat package. Nothing was changed: give the "
            f"spare copy of seat-{file.seat}.package with --package"
        )
    return read_bytes(max(found, key=lambda each: each.stat().st_mtime_ns), "seat package")


def _pair(
    file: SiteFile, name: Path, layout: Layout, before: Record | None, hint: str
) -> Issued | None:
    """Return the certificate and key to install, or None if the machine keeps its own."""
    cert, key = key_pair.files(layout.tls)
    cert = certificate_file(cert, key)
    authorities = parse_certificates(file.ca.encode(), str(name))
    if before and cert.exists() and not _has_newer_certificate(file, before, cert):
        chain = read_certificates(cert, "certificate")
        if not any(certificates.is_issued_by(each, ca) for each in chain for ca in authorities):
            raise refusal(
                f"{name} lacks the CA of this machine's certificate",
                "first renew that, with 'quorumvault site request'",
            )
        return None
    keys = [load_pem_private_key(file.key.encode(), None)] if file.key else []
    keys += [read_private_key(each, "key") for each in (layout.pending_key, key) if each.exists()]
    chain = parse_certificates(file.certificate.encode(), str(name)) if file.certificate else []
    own = next(
        (each for each in keys if chain and each.public_key() == chain[0].public_key()), None
    )
    if own is None:
        raise refusal(
            f"{name} has no certificate whose key is in that file or on this machine",
            f"{hint}first apply the earlier file that has the key, or "
            + (
                "send the coordinator a new 'quorumvault site request'"
                if before
                else "if this machine has lost its files, follow docs/operate/replace.md"
            ),
        )
    pair, der = (
        Issued(file.certificate.encode(), private_pem(own)),
        chain[0].public_bytes(Encoding.DER),
    )
    if problem := invalid_dates(f"the certificate in {name}", chain[0]):
        raise refusal(
            problem,
            "set the clock. If it is right, have the coordinator check the clock of the machine "
            f"that issued the certificate, and send a new file ({GUIDE})",
        )
    try:
        _check_holder(file, der)
        try_handshake(pair, authorities, server=file.seat != SERVICES)
    except CertificateError as error:
        step = "check this machine's clock, or ask the coordinator for a new file"
        raise refusal(f"the certificate in {name} is unusable ({error})", step) from None
    return pair


def _check_holder(file: SiteFile, der: bytes) -> None:
    holder = NodeIdentity(file.entry.id) if file.entry else BACKUP_SERVICE
    found = certificates.peer_identity(der, file.cluster.cluster_id), certificates.restore_mark(der)
    if found != (holder, file.cluster.epoch if file.entry else 0):
        raise CertificateError("it belongs to another machine")


def _has_newer_certificate(file: SiteFile, before: Record, path: Path) -> bool:
    """Whether the site file has a new certificate that should replace the machine's.

    The dates are compared, because the machine may have renewed its certificate by itself, with an
    external CA.
    """
    if not file.certificate or file.certified <= before.written:
        return False
    offered = parse_certificates(file.certificate.encode(), "certificate")[0]
    return key_pair.is_current(offered, key_pair.certificate(path), path.stat().st_mtime)


def write(host: Host, changes: Changes, hsm: str) -> None:
    """Make the changes. For a replacement or a restore, the caller has stopped the old node.

    `hsm` is the PKCS#11 library for a new node.toml.
    """
    if changes.needs_hsm and not hsm:
        raise refusal(f"{changes.layout.settings} is missing, and no HSM is chosen", HSM_STEP)
    layout, record = changes.layout, changes.before
    if record and changes.needs_restart:
        record = replace(record, started="")
        record.save(host)
    layout.make_folders()
    if record and changes.kind != "update":
        _set_aside(layout, record.identity)
        record = None
    for path, data in changes.secret.items():
        layout.put(path, data, 0o600)
    if changes.pair:
        _put_pair(layout, changes.pair)
    if record is None:
        host.configure(changes.file, hsm)
        with layout.writing(layout.cluster):
            withdrawals.add(layout.home, changes.file.withdrawn or {})
    file, public = changes.file, dict(changes.public)
    if changes.tables:
        settings = layout.settings
        public[settings] = tenant_tables.replaced(
            settings, changes.tables, are_shared=bool(file.tables)
        )
    for path in sorted(public, key=lambda each: each == layout.cluster):
        layout.put(path, public[path])
    replace(
        record or Record(changes.identity),
        written=file.written,
        tenants=file.tenants,
        tables=file.tables,
        fingerprint=file.fingerprint,
    ).save(host)


def _put_pair(layout: Layout, pair: Issued) -> None:
    cert, key = key_pair.files(layout.tls)
    with layout.writing(cert):
        key_pair.complete(cert, key)
        if (content(cert), content(key)) != (pair.cert_pem, pair.key_pem):
            key_pair.exchange_files(cert, key, pair)
        if key_pair.match(cert, layout.pending_key):
            remove_file(layout.pending_key)


def _set_aside(layout: Layout, identity: Identity) -> None:
    folder = layout.old / f"node-{identity.node}-{identity.life}"
    with layout.writing(folder):
        folder.mkdir(0o700, parents=True, exist_ok=True)
        sync_directory(layout.old)
        for path in layout.seat:
            # If both exist, an interrupted run has moved the old one and begun the new one.
            if path.exists() and not (folder / path.name).exists():
                path.rename(folder / path.name)
                sync_directory(folder)
                sync_directory(path.parent)
    layout.make_folders()
