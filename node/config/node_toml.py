"""The configuration of one node: a TOML file, overridden by `QUORUMVAULT_<SECTION>_<KEY>`.

An unknown key is an error: a misspelt limit that is silently ignored is worse than a node that does
not start (I9). The only secret, the PIN of the HSM token, is in a file of its own. Paths are
relative to the folder of the TOML file. Every error is one line with file, key and next step.
"""

from __future__ import annotations

import os
import re
import socket
from typing import TYPE_CHECKING, Any, Final

import msgspec

from cluster.membership import cluster_file
from cluster.membership.cluster_file import split_address
from node.config import delivery, files
from node.config.environment import keys_of, overridden
from node.config.files import ConfigError, read_file
from node.config.schema import NodeConfig, NodeFile, Settings
from node.config.tenants import resolve_tenants
from quorumvault_engines.inputs.files import read_toml
from quorumvault_engines.inputs.values import parse_address
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

__all__ = ["ConfigError", "NodeConfig", "load", "read_table", "resolve"]

MAX_ID_DIGITS: Final = 16
"""The most digits of a node id, which is below 2^53."""
MAX_LABEL_BYTES: Final = 32
"""The size of a token's label in PKCS #11."""
_ORIGIN: Final = re.compile(
    r"([a-z][a-z0-9+.-]*)://(?:[a-z0-9._-]+|\[[0-9a-f:]+\])(:[1-9][0-9]{0,4})?"
)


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
    raw = overridden(raw, environment, NodeFile, _check)
    parsed = _parsed(path, raw)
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
    if config.workers > 1:
        _check_workers(path, config)
    return config


def _check_workers(path: Path, config: NodeConfig) -> None:
    setting = f"configuration {path}: workers = {config.workers}"
    try:
        cluster = cluster_file.load(config.cluster_file)
    except cluster_file.ClusterFileError as error:
        raise ConfigError(f"{setting} cannot be checked: {error}") from None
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


def _parsed(path: Path, raw: dict[str, Any]) -> NodeFile:
    def absolute(_type: type, text: object) -> Path:
        if not isinstance(text, str):  # msgspec adds the key to this error
            raise TypeError(f"Expected `str`, got `{type(text).__name__}`")
        return files.absolute(path, text)

    for section, field in keys_of(NodeFile).values():
        table = raw.get(section)
        if field.default is None and isinstance(table, dict) and table.get(field.name) == "":
            raw = raw | {section: table | {field.name: None}}  # switches an optional file off
    try:
        return msgspec.convert(raw, NodeFile, dec_hook=absolute)
    except msgspec.ValidationError as error:
        cause = printable(str(error))
        raise ConfigError(f"configuration {path}: {cause}; correct that key") from None


def _resolved(path: Path, parsed: NodeFile) -> NodeConfig:
    tenants = resolve_tenants(path, parsed.tenants)
    return NodeConfig(
        **{name: getattr(parsed, name) for name in Settings.__struct_fields__},
        tenants=tenants,
        sinks=delivery.resolve_sinks(path, parsed.sinks),
        subscriptions=delivery.resolve_subscriptions(path, parsed.subscriptions, tenants),
    )
