"""The configuration of one node: a TOML file, overridden by `QUORUMVAULT_<SECTION>_<KEY>`.

An unknown key is an error: a misspelt limit that is silently ignored is worse than a node that does
not start (I9). The only secret, the PIN of the HSM token, is in a file of its own. Paths are
relative to the folder of the TOML file. Every error is one line with file, key and next step.
"""

from __future__ import annotations

import os
import re
import socket
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta, Struct

from cluster.levels import WORKERS_LEVEL
from cluster.membership import cluster_file
from cluster.membership.cluster_file import split_address
from cluster.workers import MAX_WORKERS
from hsm.settings import KeyTypeName, StampStorage  # noqa: TC001 - msgspec reads them
from node.config import delivery, files
from node.config.environment import overridden
from node.config.files import ConfigError, read_file
from node.config.tenants import Tenant, TenantTable, check_level, resolve_tenants
from node.hardening import MIN_CLIENTS
from quorumvault_engines.inputs.files import read_toml
from quorumvault_engines.inputs.values import parse_address
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

__all__ = ["ConfigError", "Limits", "Listen", "NodeConfig", "load", "read_table", "resolve"]

MAX_ID_DIGITS: Final = 16
"""Node ids are below 2^53."""
MIN_BODY_BYTES: Final = 4096
"""The largest request, PUT of a registration, has about 2,000 bytes; twice that must pass."""
DEFAULT_MAP_BYTES: Final = 64 << 30
"""LMDB's address space, fixed and large: unused space costs 48 KiB (measured)."""
MAX_LABEL_BYTES: Final = 32
"""The size of a token's label in PKCS #11."""
_ORIGIN: Final = re.compile(
    r"([a-z][a-z0-9+.-]*)://(?:[a-z0-9._-]+|\[[0-9a-f:]+\])(:[1-9][0-9]{0,4})?"
)


class AuditSettings(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[audit]`. Only size limits the trail, so that a wrong clock cannot erase it."""

    max_mib: Annotated[int, Meta(ge=1, le=1 << 20)] = 1024


class _Hsm(Struct, frozen=True, forbid_unknown_fields=True):
    module: str
    token_label: Annotated[str, Meta(min_length=1, max_length=32)]
    pin_file: str
    init_args: Annotated[str, Meta(max_length=4096)] = ""
    key_type: KeyTypeName = "auto"
    stamp_storage: StampStorage = "auto"


class _Tls(Struct, frozen=True, forbid_unknown_fields=True):
    ca_file: str
    cert_file: str
    key_file: str


class _Listen(Struct, frozen=True, forbid_unknown_fields=True):
    client: str
    peer: str
    admin: str
    ops: str


class _Clients(Struct, frozen=True, forbid_unknown_fields=True):
    origins: tuple[str, ...] = ()
    cert_file: str | None = None
    key_file: str | None = None


class Limits(Struct, frozen=True, forbid_unknown_fields=True):
    """Limits of one node; `account_per_minute` 0: no limit."""

    concurrent_requests: Annotated[int, Meta(ge=1, le=100_000)] = 1024
    account_per_minute: Annotated[int, Meta(ge=0, le=1_000_000)] = 600
    body_bytes: Annotated[int, Meta(ge=MIN_BODY_BYTES, le=1 << 20)] = 8192
    client_connections: Annotated[int, Meta(ge=MIN_CLIENTS, le=60_000)] = 3072


class _Log(Struct, frozen=True, forbid_unknown_fields=True):
    level: Literal["debug", "info", "warning", "error"] = "info"
    file: str | None = None


class _Witness(Struct, frozen=True, forbid_unknown_fields=True):
    file: str | None = None


class _Store(Struct, frozen=True, forbid_unknown_fields=True):
    map_bytes: Annotated[int, Meta(ge=1 << 24, le=1 << 44)] = DEFAULT_MAP_BYTES


class _File(Struct, frozen=True, forbid_unknown_fields=True):
    node_id: Annotated[int, Meta(ge=1, lt=2**53)]
    cluster_file: str
    data_dir: str
    hsm: _Hsm
    tls: _Tls
    listen: _Listen
    tenants: Annotated[tuple[TenantTable, ...], Meta(min_length=1)]
    workers: Annotated[int, Meta(ge=1, le=MAX_WORKERS)] = 1
    drain_s: Annotated[float, Meta(ge=0, le=600)] = 10.0
    self_check_address: str | None = None
    peers: dict[str, str] = {}
    clients: _Clients = _Clients()
    limits: Limits = Limits()
    log: _Log = _Log()
    witness: _Witness = _Witness()
    store: _Store = _Store()
    audit: AuditSettings = AuditSettings()
    sinks: Annotated[tuple[delivery.SinkTable, ...], Meta(max_length=8)] = ()
    subscriptions: tuple[delivery.SubscriptionTable, ...] = ()


@dataclass(frozen=True, slots=True)
class Listen:
    """The four listeners, each (host, port)."""

    client: tuple[str, int]
    peer: tuple[str, int]
    admin: tuple[str, int]
    ops: tuple[str, int]


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The validated configuration, with absolute paths and parsed keys."""

    node_id: int
    cluster_file: Path
    data_dir: Path
    drain_s: float
    hsm_module: Path
    hsm_token_label: str
    hsm_pin_file: Path
    hsm_init_args: str
    hsm_key_type: KeyTypeName
    hsm_stamp_storage: StampStorage
    tls_ca: Path
    tls_cert: Path
    tls_key: Path
    listen: Listen
    peer_addresses: Mapping[int, str]
    """Addresses by node id, used instead of those in the cluster file."""
    tenants: tuple[Tenant, ...]
    limits: Limits
    log_level: str
    log_file: Path | None
    witness_file: Path | None
    map_bytes: int
    workers: int = 1
    origins: tuple[str, ...] = ()
    """Origins whose pages may call the API."""
    public_cert: Path | None = None
    public_key: Path | None = None
    audit: AuditSettings = field(default_factory=AuditSettings)
    self_check_address: str = ""
    """Where the node dials its own client listener; empty: at its address in the cluster file."""
    sinks: tuple[delivery.Sink, ...] = ()
    subscriptions: tuple[delivery.Subscription, ...] = ()


def load(path: Path, environment: Mapping[str, str] | None = None) -> NodeConfig:
    """Read the file, apply the overrides, and validate.

    Args:
        path: the TOML file.
        environment: variables that override the file; by default those of the process.

    Raises:
        ConfigError: one line.

    """
    return resolve(path, read_table(path), os.environ if environment is None else environment)


def resolve(path: Path, raw: dict[str, Any], environment: Mapping[str, str]) -> NodeConfig:
    """Validate what was read from `path`, with the overrides.

    Raises:
        ConfigError: one line.

    """
    raw = overridden(raw, environment, _File, _check)
    try:
        parsed = msgspec.convert(raw, _File)
    except msgspec.ValidationError as error:
        cause = printable(str(error))
        raise ConfigError(f"configuration {path}: {cause}; correct that key") from None
    for section in ("", "hsm", "listen", "peers", "clients"):
        for key, value in (raw.get(section, {}) if section else raw).items():
            try:
                _check(section, key, value)
            except ValueError as error:
                raise ConfigError(f"configuration {path}: {error}") from None
    if bool(parsed.clients.cert_file) != bool(parsed.clients.key_file):
        raise ConfigError(
            f"configuration {path}: set both clients.cert_file and clients.key_file, or neither"
        )
    config = _resolved(path, parsed)
    check_level(path, config.tenants, config.cluster_file)
    if config.workers > 1:
        _check_workers(path, config)
    return config


def _check_workers(path: Path, config: NodeConfig) -> None:
    setting = f"configuration {path}: workers = {config.workers}"
    try:
        cluster = cluster_file.load(config.cluster_file)
    except cluster_file.ClusterFileError as error:
        raise ConfigError(f"{setting} cannot be checked: {error}") from None
    if cluster.level < WORKERS_LEVEL:
        raise ConfigError(
            f"{setting} needs level {WORKERS_LEVEL}, but {config.cluster_file} has level "
            f"{cluster.level}; use 1 until 'quorumvault cluster finalize' has reached this node"
        )
    if config.workers > cluster.shards:
        raise ConfigError(
            f"{setting}, but each worker needs a shard and the vault has {cluster.shards}; "
            f"use at most {cluster.shards}"
        )


def read_table(path: Path) -> dict[str, Any]:
    """The parsed TOML file, not validated.

    Raises:
        ConfigError: it cannot be read, or is not TOML.

    """
    return read_file(read_toml, path, "configuration")


def _check_address(key: str, text: str) -> None:
    try:
        host, _ = split_address(text)
    except ValueError as error:
        raise ValueError(f"{key} {error}") from None
    try:
        socket.inet_aton(host)  # short forms such as 0:8443 work, so they stay valid
    except OSError:
        parse_address(text, key)


def _check(section: str, key: str, value: Any) -> None:
    """Raise ValueError for a value that has the right type but cannot be used."""
    if section == "peers":
        digits = key.isascii() and key.isdigit() and len(key) <= MAX_ID_DIGITS
        if not (digits and str(int(key)) == key):
            raise ValueError(f"peers.{printable(key[:40])} must be a node id")
    if section in ("listen", "peers"):
        _check_address(f"{section}.{key}", value)
    elif key == "self_check_address" and value:
        _check_address(key, value)
    elif key == "token_label" and len(value.encode()) > MAX_LABEL_BYTES:
        raise ValueError(f"hsm.token_label must have at most {MAX_LABEL_BYTES} bytes in UTF-8")
    elif key == "origins":
        for origin in value:
            found = _ORIGIN.fullmatch(origin)
            if found is None or found.groups() in (("https", ":443"), ("http", ":80")):
                raise ValueError(
                    f"clients.origins has {origin[:100]!r}, which no browser sends: write it like "
                    "https://app.example.com, in lower case, without *, default port or final /"
                )


def _resolved(path: Path, parsed: _File) -> NodeConfig:
    def absolute(text: str) -> Path:
        return files.absolute(path, text)

    clients = parsed.clients
    tenants = resolve_tenants(path, parsed.tenants)
    return NodeConfig(
        node_id=parsed.node_id,
        cluster_file=absolute(parsed.cluster_file),
        data_dir=absolute(parsed.data_dir),
        workers=parsed.workers,
        drain_s=parsed.drain_s,
        hsm_module=absolute(parsed.hsm.module),
        hsm_token_label=parsed.hsm.token_label,
        hsm_pin_file=absolute(parsed.hsm.pin_file),
        hsm_init_args=parsed.hsm.init_args,
        hsm_key_type=parsed.hsm.key_type,
        hsm_stamp_storage=parsed.hsm.stamp_storage,
        tls_ca=absolute(parsed.tls.ca_file),
        tls_cert=absolute(parsed.tls.cert_file),
        tls_key=absolute(parsed.tls.key_file),
        listen=Listen(*map(split_address, msgspec.structs.astuple(parsed.listen))),
        peer_addresses={int(node): address for node, address in parsed.peers.items()},
        tenants=tenants,
        sinks=delivery.resolve_sinks(path, parsed.sinks),
        subscriptions=delivery.resolve_subscriptions(path, parsed.subscriptions, tenants),
        limits=parsed.limits,
        log_level=parsed.log.level,
        log_file=absolute(parsed.log.file) if parsed.log.file else None,
        witness_file=absolute(parsed.witness.file) if parsed.witness.file else None,
        map_bytes=parsed.store.map_bytes,
        audit=parsed.audit,
        self_check_address=parsed.self_check_address or "",
        origins=clients.origins,
        public_cert=absolute(clients.cert_file) if clients.cert_file else None,
        public_key=absolute(clients.key_file) if clients.key_file else None,
    )
