"""The parsers of booleans, hosts and addresses."""

from __future__ import annotations

import ipaddress
import re
from typing import Final

from quorumvault_engines.inputs import InputError

MAX_PORT: Final = 65535
MAX_HOST_CHARS: Final = 253

_LABEL: Final = re.compile(r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)")


def parse_bool(value: object, what: str) -> bool:
    """A bool, or true/false, yes/no, on/off, 1/0 in any case."""
    word = str(value).strip().lower()
    if word in {"true", "yes", "on", "1"}:
        return True
    if word in {"false", "no", "off", "0"}:
        return False
    raise InputError(f"{what} must be true or false (or yes/no, on/off, 1/0)")


def parse_host(text: str, what: str, *, keep_dot: bool = False) -> str:
    """A DNS name in lower case, or an IP address in its usual form, without brackets.

    A final dot tells the resolver not to try its search domains. Pass `keep_dot` for a name that
    will be looked up. `localhost` never keeps the dot, because /etc/hosts would not match it.
    An IPv6 address needs brackets only if a port follows. A URL is refused, and so is a mistyped
    IPv4 address such as `10.1.0.256` or `010.1.0.1`.
    """
    host = text.strip()
    if "/" in host:
        raise InputError(f"{what}: write the host without a scheme or a path")
    if host.count(":") == 1 or "]:" in host:
        raise InputError(f"{what}: write the host without a port")
    if ":" in host or host.startswith("["):
        bare = host[1:-1] if host.startswith("[") and host.endswith("]") else host
        try:
            return str(ipaddress.IPv6Address(bare))
        except ValueError:
            raise InputError(f"{what}: the host is not an IPv6 address; correct it") from None
    dot = "." if keep_dot and host.endswith(".") and host.lower() != "localhost." else ""
    host = host.removesuffix(".")
    labels = host.split(".")
    if labels[-1].isdigit():  # no top-level domain is a number (RFC 1123, 2.1)
        try:
            return str(ipaddress.IPv4Address(host))
        except ValueError:
            raise InputError(
                f"{what}: an IPv4 address has four numbers from 0 to 255, without leading zeros"
            ) from None
    if len(host) > MAX_HOST_CHARS or not all(map(_LABEL.fullmatch, labels)):
        raise InputError(
            f"{what}: the host must be an IP address, or a name of ASCII letters, digits and"
            " hyphens with single dots between its parts"
        )
    return host.lower() + dot


def parse_address(text: str, what: str, *, keep_dot: bool = False) -> tuple[str, int]:
    """The host, as `parse_host` returns it, and the port of "host:port"."""
    host, colon, port = text.strip().rpartition(":")
    if not colon or "/" in text or port.endswith("]"):
        raise InputError(f"{what} must be host:port")
    if not (re.fullmatch(r"[0-9]{1,5}", port) and 1 <= int(port) <= MAX_PORT):
        raise InputError(f"{what}: the port must be a number from 1 to {MAX_PORT}")
    if ":" in host and not host.startswith("["):
        raise InputError(f"{what} must be host:port; IPv6 in brackets")
    return parse_host(host, what, keep_dot=keep_dot), int(port)


def parse_url(text: str, what: str) -> str:
    """The https URL of a listener, without a slash at its end.

    The host is left to the resolver: one bad host must not keep a client from the other nodes.
    """
    pattern = r"(?i)https://((?:\[[^]\s]+]|[^][/:@?#,\s]+)(?::([0-9]{1,5}))?(?:/[^?#,\s]*)?)"
    match = re.fullmatch(pattern, text.strip())
    if match is None or not 1 <= int(match[2] or 1) <= MAX_PORT:
        raise InputError(f"{what} must be one URL https://HOST:PORT, with IPv6 in brackets")
    return f"https://{match[1]}".rstrip("/")


def join_address(host: str, port: int) -> str:
    """The inverse of `parse_address`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(host: str) -> bool:
    """Whether the host is `localhost` or a loopback address. Names are not resolved."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def check_destination(host: str, what: str) -> None:
    """Refuse a node's new host if other sites cannot connect to it. Names are not resolved."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return
    address = getattr(address, "ipv4_mapped", None) or address
    if address.is_unspecified:
        reason = "stands for all addresses of a listener"
    elif address.is_multicast:
        reason = "is a multicast address, which TCP cannot use"
    elif str(address) == "255.255.255.255":
        reason = "is the broadcast address, which TCP cannot use"
    elif address.is_link_local:
        reason = "is a link-local address, which no router forwards"
    elif "%" in host:
        reason = "names an interface, which exists on only one machine"
    else:
        return
    raise InputError(f"{what}: {host} {reason}, so give the address at which others reach the node")
