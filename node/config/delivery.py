"""The `[[sinks]]` and `[[subscriptions]]` of a configuration (audit.md, events.md).

Secrets are in files of their own, and appear in no message and no `repr` (I11).
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import urlsplit

from msgspec import Meta, Struct

from node.config.files import ConfigError, absolute
from quorumvault_engines.events import parse_secret
from quorumvault_engines.inputs.files import read_text
from quorumvault_engines.inputs.keys import (
    private_pem,
    read_certificates,
    read_certificates_pem,
    read_private_key,
)
from quorumvault_engines.inputs.values import is_loopback, parse_address, parse_host

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from pathlib import Path

    from node.config.tenants import Tenant

MAX_SECRETS: Final = 2
"""The most tokens or secrets in one file: the old and the new one, during a rotation."""
_TOKEN: Final = re.compile(r"[A-Za-z0-9_+/=-]{32,256}")
_Text = Annotated[str, Meta(min_length=1, max_length=2048)]


class SinkTable(Struct, frozen=True, forbid_unknown_fields=True):
    """One `[[sinks]]` as it is written."""

    name: Annotated[str, Meta(pattern=r"^[A-Za-z0-9_-]{1,32}\Z")]
    """A unique name of up to 32 letters, digits, `_` and `-`."""
    file: _Text | None = None
    """A file to which JSON lines are appended."""
    syslog: _Text | None = None
    """`unix:///dev/log`, `tcp://host:port` or `tls://host:port`."""
    url: _Text | None = None
    """An HTTP or HTTPS endpoint."""
    authorization_file: _Text | None = None
    """A file with the value of the `Authorization` header. If you set it, `url` must use HTTPS or
    point to this machine."""
    ca_file: _Text | None = None
    """The CAs to trust instead of the system's."""
    cert_file: _Text | None = None
    """A client certificate for the sink."""
    key_file: _Text | None = None
    """The private key of that certificate."""


class SubscriptionTable(Struct, frozen=True, forbid_unknown_fields=True):
    """One `[[subscriptions]]` as it is written."""

    tenant: _Text
    """The tenant's name."""
    token_file: _Text
    """A file with the token for reading events. During a rotation, it has the old and the new
    token, one per line."""
    url: _Text | None = None
    """The webhook's URL, which must use HTTPS or point to this machine. Also set `secret_file`."""
    secret_file: _Text | None = None
    """A file with the secret that signs webhooks. During a rotation, it has both secrets, one per
    line."""
    ca_file: _Text | None = None
    """The CAs to trust for `url` instead of the system's."""


@dataclass(frozen=True, slots=True)
class Tls:
    """Authorities to trust instead of the system's, and a client certificate; all PEM."""

    authorities: str | None = None
    cert: bytes = b""
    key: bytes = field(default=b"", repr=False)


@dataclass(frozen=True, slots=True)
class LogFile:
    """A file of JSON lines."""

    address: Path


@dataclass(frozen=True, slots=True)
class Syslog:
    """The path of a local socket, or host and port."""

    address: str | tuple[str, int]
    tls: Tls | None = None


@dataclass(frozen=True, slots=True)
class Http:
    """An HTTP endpoint."""

    address: str
    tls: Tls | None = None
    authorization: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class Sink:
    """Receives every line of this node's audit trail."""

    name: str
    target: LogFile | Syslog | Http


@dataclass(frozen=True, slots=True)
class Subscription:
    """How a tenant gets the events of its accounts."""

    tenant: str
    tokens: tuple[str, ...] = field(repr=False)
    webhook: Http | None = None
    secrets: tuple[bytes, ...] = field(default=(), repr=False)


def resolve_sinks(path: Path, tables: Sequence[SinkTable]) -> tuple[Sink, ...]:
    """Validate the tables and read their files, without connecting; raises ConfigError."""
    sinks: list[Sink] = []
    for number, table in enumerate(tables):
        try:
            sinks.append(_sink(path, table, sinks))
        except ValueError as error:
            raise table_error(path, f"sinks[{number}]", table.name, error) from None
    return tuple(sinks)


def resolve_subscriptions(
    path: Path, tables: Sequence[SubscriptionTable], tenants: Sequence[Tenant]
) -> tuple[Subscription, ...]:
    """Validate the tables and read their files, without connecting; raises ConfigError."""
    found: list[Subscription] = []
    for number, table in enumerate(tables):
        try:
            found.append(_subscription(path, table, {each.name for each in tenants}, found))
        except ValueError as error:
            raise table_error(path, f"subscriptions[{number}]", table.tenant, error) from None
    return tuple(found)


def table_error(path: Path, table: str, name: str, cause: object) -> ConfigError:
    """An error that names the file and the table."""
    return ConfigError(f"configuration {path}: {table} ({name!r}): {cause}")


def _sink(path: Path, table: SinkTable, earlier: Sequence[Sink]) -> Sink:
    tls = _tls(path, table.ca_file, table.cert_file, table.key_file)
    target: LogFile | Syslog | Http
    match table.file, table.syslog, table.url:
        case str(file), None, None:
            target = LogFile(absolute(path, file))
        case None, str(address), None:
            target = _syslog(address, tls)
        case None, None, str(url) if table.authorization_file:
            (authorization,) = _lines(path, table.authorization_file, "authorization_file", 1)
            target = Http(url, tls if is_https(url, private=True) else None, authorization)
        case None, None, str(url):
            target = Http(url, tls if is_https(url, private=False) else None)
        case _:
            raise ValueError("set exactly one of file, syslog and url")
    if table.authorization_file and not table.url:
        raise ValueError("authorization_file needs a url; remove it")
    if tls != Tls() and (isinstance(target, LogFile) or target.tls is None):
        raise ValueError("ca_file and cert_file need tls:// or https://; use that, or remove them")
    if any(each.name == table.name or each.target.address == target.address for each in earlier):
        raise ValueError("an earlier sink has the same name or address; change or remove one")
    return Sink(table.name, target)


def _subscription(
    path: Path, table: SubscriptionTable, tenants: Collection[str], earlier: Sequence[Subscription]
) -> Subscription:
    if table.tenant not in tenants:
        raise ValueError(f"there is no such tenant; use one of {sorted(tenants)}")
    tokens = _lines(path, table.token_file, "token_file", MAX_SECRETS)
    if not all(map(_TOKEN.fullmatch, tokens)):
        raise ValueError(
            "token_file needs 32 to 256 characters of hex or base64; "
            "make them with: openssl rand -hex 32"
        )
    if any(each.tenant == table.tenant or set(each.tokens) & set(tokens) for each in earlier):
        raise ValueError("an earlier subscription has the same tenant or token; change one")
    if not (table.url or table.secret_file or table.ca_file):
        return Subscription(table.tenant, tokens)
    if not (table.url and table.secret_file):
        raise ValueError("a webhook needs both url and secret_file")
    secrets = map(parse_secret, _lines(path, table.secret_file, "secret_file", MAX_SECRETS))
    tls = _tls(path, table.ca_file) if is_https(table.url, private=True) else None
    return Subscription(table.tenant, tokens, Http(table.url, tls), tuple(secrets))


def _lines(path: Path, name: str, key: str, most: int) -> tuple[str, ...]:
    file = absolute(path, name)
    lines = tuple(filter(None, map(str.strip, read_text(file, key).split("\n"))))
    if not 1 <= len(lines) <= most or not all(re.fullmatch(r"[ -~]{1,8000}", x) for x in lines):
        count = "one line" if most == 1 else f"1 to {most} lines"
        raise ValueError(f"{key} {file} must have {count} of printable ASCII")
    return lines


def _tls(path: Path, ca: str | None, cert: str | None = None, key: str | None = None) -> Tls:
    authorities = ca and read_certificates_pem(absolute(path, ca), "ca_file")
    if not (cert or key):
        return Tls(authorities)
    if not (cert and key):
        raise ValueError("set both cert_file and key_file, or neither")
    chain, private = absolute(path, cert), read_private_key(absolute(path, key), "key_file")
    if read_certificates(chain, "cert_file")[0].public_key() != private.public_key():
        raise ValueError("key_file is not the key of cert_file; use a matching pair")
    pem = read_certificates_pem(chain, "cert_file")
    return Tls(authorities, pem.encode(), private_pem(private))


def _syslog(text: str, tls: Tls) -> Syslog:
    scheme, _, rest = text.partition("://")
    if scheme == "unix" and rest.startswith("/") and rest.isprintable():
        return Syslog(rest)
    if scheme in ("tcp", "tls"):
        return Syslog(
            parse_address(rest, "syslog", keep_dot=True), tls if scheme == "tls" else None
        )
    raise ValueError("write syslog as unix:///dev/log, tcp://host:port or tls://host:port")


def is_https(url: str, *, private: bool) -> bool:
    """Return whether a URL uses HTTPS; raises ValueError if it is invalid.

    If `private` is set, plain HTTP is valid only for a loopback host.
    """
    try:
        parts = urlsplit(url)
        host = parse_host(parts.hostname or "", "url")
        valid = parts.port != 0 and parts.username is None and re.fullmatch(r"[!-~]+", url)
    except ValueError:
        valid = False
    if not valid or parts.scheme not in ("http", "https"):
        raise ValueError("write url as https://host/path, without a user or password")
    if parts.scheme == "http" and private and not is_loopback(host):
        raise ValueError("url must begin with https://, unless its host is this machine")
    return parts.scheme == "https"
