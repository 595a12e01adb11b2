"""TLS contexts that trust only what we load, whatever the program around us has done to `ssl`.

truststore, pip-system-certs, gevent and eventlet replace the class `ssl.SSLContext`, and some apps
patch its methods. A context of truststore's class also trusts every authority of the system. And
aiohttp verifies nothing if it is given a context whose class has since been replaced. So all our
contexts are made here, from the compiled class under `ssl.SSLContext`, which cannot be patched.
"""

from __future__ import annotations

import _ssl
import os
import ssl
import sys
from typing import TYPE_CHECKING, Any, cast

if TYPE_CHECKING:
    import socket


class _Context(_ssl._SSLContext):  # noqa: SLF001
    """Has the settings of `ssl.SSLContext`, and its two methods that begin a connection."""

    sslobject_class: Any = ssl.SSLObject

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Makes `isinstance(context, ssl.SSLContext)` true, whichever class has that name now."""
        return ssl.SSLContext

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_hostname: str | None = None,
        **options: object,
    ) -> Any:
        return self.sslobject_class._create(  # noqa: SLF001
            incoming,
            outgoing,
            server_hostname=self._encode_hostname(server_hostname),
            context=self,
            **options,
        )

    def wrap_socket(self, sock: socket.socket, **options: object) -> Any:
        return cast("Any", ssl.SSLSocket)._create(sock, context=self, **options)  # noqa: SLF001

    def _encode_hostname(self, name: str | None) -> str | None:
        return name and name.encode("idna").decode("ascii")


def new_context(*, server: bool = False) -> ssl.SSLContext:
    """Return a TLS context that trusts no authority yet.

    A client's context verifies the server's certificate and its name.
    """
    protocol = ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT
    return cast("ssl.SSLContext", _Context(protocol))


def trusting(authorities: str | None) -> ssl.SSLContext:
    """Verify servers by these authorities in PEM, or by OpenSSL's default ones if there are none.

    It lacks two flags that Python 3.13 added to its default. One refuses an authority without key
    usage, as `openssl req -x509` makes it, so an upgrade of Python would cut off a working vault.
    The other accepts a chain that ends at an intermediate, which the nodes' listeners refuse.
    """
    context = new_context()
    if authorities is None:
        context.set_default_verify_paths()
    else:
        context.load_verify_locations(cadata=authorities)
    if (key_log := os.environ.get("SSLKEYLOGFILE")) and not sys.flags.ignore_environment:
        context.keylog_filename = key_log  # as in Python's default context
    return context
