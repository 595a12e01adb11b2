"""Opens the socket of a listener.

`[::]` means all addresses of both IP versions, whatever the system's default is, and all IPv4
addresses on a machine without IPv6. `0.0.0.0` keeps meaning only IPv4, because the firewall of an
installation that has this setting may not cover IPv6.
"""

from __future__ import annotations

import errno
import socket
from typing import Final

from cluster.transport.tcp import limit_segments

ALL_ADDRESSES: Final = "::"
ALL_IPV4: Final = "0.0.0.0"  # noqa: S104 - the operator's settings choose the address
BACKLOG: Final = 1024
NO_SUCH_ADDRESS: Final = frozenset({errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT, errno.EADDRNOTAVAIL})
"""The errors with which a machine says that it lacks an address, or its whole IP version."""
_FORBIDDEN: Final = frozenset({errno.EPERM, errno.EACCES})
"""A sandbox may forbid IPv6 with these errors."""
_LOOPBACK: Final = {ALL_IPV4: ("127.0.0.1",), ALL_ADDRESSES: ("127.0.0.1", "::1")}


def listen(host: str, port: int) -> socket.socket:
    """Return a listening socket that does not block; raises OSError."""
    try:
        bound = bind(host, port)
    except OSError as error:
        if host != ALL_ADDRESSES or error.errno != errno.EADDRINUSE:
            raise
        # With `bindv6only=1`, an installation from before 0.7.0 may have a proxy on the IPv4 port.
        try:
            bound = _bind(host, port)
        except OSError:
            raise error from None
    try:
        bound.listen(BACKLOG)
    except OSError:
        bound.close()
        raise
    bound.setblocking(False)
    return bound


def bind(host: str, port: int) -> socket.socket:
    """Return a socket that is bound to the host's first address; raises OSError."""
    try:
        return _bind(host, port, add_ipv4=host == ALL_ADDRESSES)
    except OSError as error:
        if host != ALL_ADDRESSES or error.errno not in NO_SUCH_ADDRESS | _FORBIDDEN:
            raise
    return _bind(ALL_IPV4, port)


def _bind(host: str, port: int, *, add_ipv4: bool = False) -> socket.socket:
    family, kind, protocol, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
    made = socket.socket(family, kind, protocol)
    try:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if add_ipv4:
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        limit_segments(made)
        made.bind(address)
    except OSError:
        made.close()
        raise
    return made


def local_hosts(host: str) -> tuple[str, ...]:
    """Return the hosts to try, in this order, to reach a listener from its own machine.

    A machine may lack `::1`.
    """
    return _LOOPBACK.get(host, (host,))


def caller_address(remote: str | None) -> str:
    """Return a caller's address without the `::ffff:` that a listener on `[::]` adds to IPv4."""
    return remote.removeprefix("::ffff:") if remote and "." in remote else remote or ""
