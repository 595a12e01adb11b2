"""Writes the site files of a cluster directory into the folder `sites` beside it.

A machine's private key is moved from the directory into that machine's site file, so the
coordinator keeps no other copy. For that reason no site file is ever overwritten: each new one has
the next version number in its name. sites.json in the cluster directory records what each machine
was sent, and has no secret.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import msgspec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from msgspec import Meta, Struct
from msgspec.structs import replace

from cluster.membership.cluster_file import NAME, NAME_RULE, encode
from cluster.transport.certificates import SERVICES_OPERATOR
from node import withdrawals
from node.config.files import ConfigError
from node.config.tenants import TenantTable, resolve_tenants
from quorumvault_admin import connection_file
from quorumvault_admin.certs import key_pair
from quorumvault_admin.create import BACKUP_SERVICE, issue_for_operator, write_pair, write_private
from quorumvault_admin.directory import exclusive, load
from quorumvault_admin.errors import ConflictError, InvalidInputError
from quorumvault_admin.probe import ISSUER
from quorumvault_admin.site import site_file, tenant_tables
from quorumvault_admin.site.site_file import MAX_TENANTS, SERVICES, SiteFile
from quorumvault_admin.site.tenant_tables import PROBE, Table
from quorumvault_engines.durable_file import replace_file, sync_directory
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_bytes, read_json, read_toml
from quorumvault_engines.inputs.keys import (
    private_pem,
    public_pem,
    read_certificates_pem,
    read_private_key,
    read_public_key,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


RECORD_NAME: Final = "sites.json"
SIGNING_KEY_NAME: Final = "sites.key"
_TABLES_HEAD: Final = """\
# The tenants of all nodes (docs/apps/tokens.md). Never change a name: it is part of each account.
# The sign-in limits need the claim auth_time in the tenant's tokens.
# After a change, run 'quorumvault site files' and hand out the files.

"""


class _Tables(Struct, forbid_unknown_fields=True):
    tenants: Annotated[list[TenantTable], Meta(min_length=1)]


class _Sent(Struct, frozen=True):
    """What the last site file that was written for a machine contained."""

    fingerprint: str = ""
    node: int = 0
    certificate: str = ""
    certified: int = 0


class _Record(Struct, frozen=True):
    version: int = 0
    written: int = 0
    seats: dict[int, _Sent] = {}
    tenants: list[str] = []
    """The names of the tenants in the last site files. The list is empty if those files had no
    tenant tables, or if release 0.10.0 wrote them."""


class Written(NamedTuple):
    """A new site file."""

    path: Path
    file: SiteFile


def uses_site_files(directory: Path) -> bool:
    """Whether site files were ever written from this directory."""
    return (directory / RECORD_NAME).exists()


def last_certificate(directory: Path, seat: int) -> str:
    """The newest certificate that a machine was sent; empty if there is none."""
    return _read_record(directory).seats.get(seat, _Sent()).certificate


def beside(directory: Path, name: str) -> Path:
    """Return the path of `name` in the parent folder of the cluster directory."""
    return Path(os.path.normpath(directory / os.pardir / name))


def check_ceremony(directory: Path, tenants: Sequence[str]) -> None:
    """Refuse tenant names and existing files that would make `finish_ceremony` fail.

    Call this before the ceremony creates any key.
    """
    for name in tenants:
        if not NAME.fullmatch(name) or name in (PROBE, ISSUER) or tenants.count(name) > 1:
            raise InvalidInputError(
                f"--tenant {name!r}: give each name once, and not the probe's; use {NAME_RULE}"
            )
    if len(tenants) >= MAX_TENANTS:
        raise InvalidInputError(f"give --tenant at most {MAX_TENANTS - 1} times")
    for name in ("sites", "spare", "offline", *(f"{each}.key" for each in (*tenants, PROBE))):
        if (path := beside(directory, name)).exists() or path.resolve() == directory.resolve():
            raise ConflictError(f"{path} is taken, so no vault was created: use an empty folder")


def finish_ceremony(directory: Path, tenants: Sequence[str]) -> list[Written]:
    """Create the tenants' keys and the first site files for a new cluster directory.

    The seat packages and the CA's key are then moved out of the directory, so that it has only what
    the coordinator may keep.
    """
    cluster = load(directory)
    (directory / "tenants").mkdir()
    for name in (*tenants, PROBE):
        key = Ed25519PrivateKey.generate()
        write_private(beside(directory, f"{name}.key"), private_pem(key))
        replace_file(directory / f"tenants/{name}.pem", public_pem(key.public_key()), None)
    tables = _TABLES_HEAD + tenant_tables.as_toml(tenant_tables.first((*tenants, PROBE)))
    replace_file(directory / tenant_tables.SOURCE, tables.encode(), None)
    pair = issue_for_operator(key_pair.authority(directory), cluster.cluster_id, BACKUP_SERVICE)
    write_pair(directory / SERVICES_OPERATOR, pair)
    written = write(directory)
    shutil.move(directory / "seats", beside(directory, "spare"))
    shutil.move(directory / "offline", beside(directory, "offline"))
    for folder in (directory, beside(directory, "")):
        sync_directory(folder)
    return written


def new_tenants_without_limits(directory: Path) -> list[str]:
    """Return the tenants that lack a sign-in limit and were not in the last site files.

    If the tenants of those files are unknown, no tenant counts as new, because the nodes may
    already be serving all of them.
    """
    record = _read_record(directory)
    known = record.tenants
    for path in beside(directory, "sites").glob(f"*-v{record.version}.site"):
        with suppress(InputError):
            known = known or tenant_tables.names(site_file.read(path).tables)
    lacking = tenant_tables.without_limits(_tables(directory))
    return [name for name in lacking if known and name not in known]


def write(directory: Path, *, every: bool = False) -> list[Written]:
    """Write a site file for each machine whose content has changed, or for `every` machine."""
    with exclusive(directory):
        return write_locked(directory, {}, every=every)


def write_locked(directory: Path, signed: Mapping[int, str], *, every: bool) -> list[Written]:
    """Write the site files as `write` does, for a caller that has locked the cluster directory.

    `signed` has newly signed certificates to put into the files, by seat.
    """
    record, cluster = _read_record(directory), load(directory)
    own, tables = connection_file.own_fields(directory), _tables(directory)
    key = _signing_key(directory) if tables else None
    shared = SiteFile(
        seat=SERVICES,
        written=max(int(time.time()), record.written + 1),
        cluster_json=encode(cluster).decode(),
        ca=read_certificates_pem(directory / "ca.pem", "CA certificate"),
        tenants=_tenants(directory / "tenants", tenant_tables.key_files(tables)),
        tables=tables,
        connection=site_file.ConnectionFields(own.nfd_guess, own.signing_keys),
    )
    files, sent = [], dict(record.seats)
    for seat in (*sorted(each.seat for each in cluster.nodes), SERVICES):
        last = sent.get(seat, _Sent())
        file = _for_machine(directory, replace(shared, seat=seat), last, signed.get(seat, ""))
        file = file.signed_with(key) if key else file
        node = file.entry.id if file.entry else 0
        sent[seat] = _Sent(file.fingerprint, node, file.certificate, file.certified)
        if every or sent[seat] != last:
            files.append(file)
    if not files:
        return []
    folder = beside(directory, "sites")
    folder.mkdir(mode=0o700, exist_ok=True)
    sync_directory(folder.parent)
    names = (re.search(r"-v([0-9]{1,9})\.site$", each.name) for each in folder.iterdir())
    version = 1 + max([record.version, *(int(each[1]) for each in names if each)])
    written = [
        Written(folder / f"{site_file.file_stem(cluster.name, each.seat)}-v{version}.site", each)
        for each in files
    ]
    for path, file in written:
        replace_file(path, site_file.encode(file))
    _write_probe_connection(directory, shared)
    data = msgspec.json.encode(_Record(version, shared.written, sent, tenant_tables.names(tables)))
    replace_file(directory / RECORD_NAME, msgspec.json.format(data), None)
    for file in files:  # Only now are the keys safe in another place.
        if (pair := _pair_folder(directory, file)).exists():
            shutil.rmtree(pair)
            sync_directory(pair.parent)
    return written


def _for_machine(directory: Path, file: SiteFile, last: _Sent, signed: str) -> SiteFile:
    if signed:
        return replace(file, certificate=signed, certified=file.written)
    cert, key = key_pair.files(_pair_folder(directory, file))
    key_pair.complete(cert, key)
    if not key_pair.match(cert, key):
        return replace(file, certificate=last.certificate, certified=last.certified)
    file = replace(
        file,
        certificate=read_certificates_pem(cert, "certificate"),
        certified=file.written,
        key=private_pem(read_private_key(key, "key")).decode(),
    )
    if file.entry is None:
        probe_key = read_private_key(beside(directory, f"{PROBE}.key"), "the probe's key")
        return replace(file, probe_key=private_pem(probe_key).decode())
    is_new_node = file.entry.id != last.node
    if (is_new_node or file.cluster.epoch) and (withdrawn := withdrawals.read(directory)):
        file = replace(file, withdrawn=withdrawn)
    package = directory / "seats" / f"seat-{file.seat}.package"
    if is_new_node and package.exists():
        return replace(file, package=read_bytes(package, "seat package"))
    return file


def _pair_folder(directory: Path, file: SiteFile) -> Path:
    return directory / (f"nodes/{file.entry.id}" if file.entry else SERVICES_OPERATOR)


def _read_record(directory: Path) -> _Record:
    path = directory / RECORD_NAME
    if not path.exists():
        return _Record()
    try:
        return msgspec.convert(read_json(path, "the record of site files"), _Record, str_keys=True)
    except msgspec.ValidationError as error:
        raise InvalidInputError(f"{path} is damaged ({error}): put a spare copy back") from None


def _signing_key(directory: Path) -> Ed25519PrivateKey:
    """Load the key that signs site files, or create it if it is missing.

    A new key changes the files' fingerprint, so each site's operator must confirm it again.
    """
    if not (path := directory / SIGNING_KEY_NAME).exists():
        replace_file(path, private_pem(Ed25519PrivateKey.generate()), 0o600)
    key = read_private_key(path, "the key that signs site files")
    if not isinstance(key, Ed25519PrivateKey):
        raise InvalidInputError(f"{path} is not an Ed25519 key: delete it, and repeat the command")
    return key


def _tables(directory: Path) -> list[Table]:
    """Read the tenants' tables, and check them as a node will."""
    if not (path := directory / tenant_tables.SOURCE).exists():
        return []
    written = read_toml(path, "configuration")
    try:
        parsed = msgspec.convert(written, _Tables).tenants
    except msgspec.ValidationError as error:
        raise InvalidInputError(
            f"{path} must have valid [[tenants]] and nothing else ({error}): correct it"
        ) from None
    tables: list[Table] = written["tenants"]
    for name, setting in tenant_tables.key_files(tables).items():
        if setting == "jwks_file":
            raise InvalidInputError(
                f"{path}: a site file carries no jwks_file. Use jwks_url, or one table with "
                "public_key_file and kid for each key"
            )
        if not (name.endswith(".pem") and NAME.fullmatch(name.removesuffix(".pem"))):
            raise InvalidInputError(
                f"{path}: a site file carries no path, so put {name!r} beside this file, and set "
                f"{setting} to NAME.pem; use {NAME_RULE}"
            )
    try:
        resolve_tenants(path, parsed)
    except ConfigError as error:
        raise InvalidInputError(str(error)) from None
    return tables


def _tenants(folder: Path, named: Mapping[str, str]) -> dict[str, str]:
    """Read the tenants' public keys and CA certificates from a folder, as PEM by name.

    `named` maps each file that the tenant tables mention to the setting that mentions it.
    """
    found: dict[str, str] = {}
    for path in sorted(folder.glob("[!.]*.pem")):
        if named.get(path.name) == "jwks_ca_file":
            found[path.stem] = read_certificates_pem(path, "jwks_ca_file")
            continue
        key = read_public_key(path, "tenant's key")
        if path.name in named or (isinstance(key, Ed25519PublicKey) and NAME.fullmatch(path.stem)):
            found[path.stem] = public_pem(key).decode()
        else:
            raise InvalidInputError(
                f"{path} is neither named in {tenant_tables.SOURCE}, nor an Ed25519 key whose name "
                f"has {NAME_RULE}: add its table there, or move it away"
            )
    if len(found) > MAX_TENANTS:
        raise InvalidInputError(f"{folder} has over {MAX_TENANTS} keys: move some away")
    return found


def _write_probe_connection(directory: Path, file: SiteFile) -> None:
    """Write a connection file that signs tokens with the probe's key.

    Commands such as `bench` need a tenant's key, and the probe's key gives no access to any user's
    account.
    """
    tenant = {"iss": ISSUER, "kid": None, "alg": "EdDSA", "private_key_file": f"../{PROBE}.key"}
    content = file.connection_content()
    content |= {"ca_file": "ca.pem", "tenant": tenant, "admin": None}
    replace_file(directory / f"{PROBE}.json", f"{json.dumps(content, indent=2)}\n".encode(), None)
