"""botocore's connections, adapted to slow links and to many connections at once.

botocore has no setting for any of this, so `Pools` replaces the classes in a private table.
"""

from __future__ import annotations

import sys
import threading
import time
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from botocore.awsrequest import (
    AWSHTTPConnection,
    AWSHTTPConnectionPool,
    AWSHTTPSConnection,
    AWSHTTPSConnectionPool,
)

from quorumvault.storage.time_limits import UNSENT_BYTES, limit_unsent

if TYPE_CHECKING:
    from ssl import SSLContext

    from botocore.client import BaseClient
    from urllib3 import HTTPConnectionPool

KEEP_ALIVE_S: Final = 12.0
"""A connection is not used again after this pause. AWS closes it after 20 seconds, and a router may
have forgotten it, so that the next request would wait for its whole time limit."""


class Pools:
    """The connections of one client. Each fails if it moves no bytes for `idle_s`."""

    def __init__(self, client: BaseClient, idle_s: float) -> None:
        self.idle_s = idle_s
        self._client = client
        self._pools: list[HTTPConnectionPool] = []
        self._lock = threading.Lock()
        self._loaded: set[SSLContext] = set()
        classes = client._endpoint.http_session._pool_classes_by_scheme  # noqa: SLF001
        classes.update({scheme: partial(self._new_pool, scheme) for scheme in _CLASSES})

    def close(self) -> None:
        """Close the connections, which botocore leaves to the garbage collector.

        A later request opens a new one.
        """
        pools, self._pools = self._pools, []
        self._client.close()
        for pool in pools:
            pool.close()

    def load_authorities(self, context: SSLContext, file: str) -> None:
        """Load the CAs once. urllib3 would parse all of them again for each connection."""
        with self._lock:
            if context not in self._loaded:
                try:
                    context.load_verify_locations(file)
                except OSError as error:
                    raise ConnectionError(f"can't read the CA file {file}: {error}") from None
                self._loaded.add(context)

    def _new_pool(self, scheme: str, host: str, port: int, **options: Any) -> HTTPConnectionPool:
        pool = _CLASSES[scheme](host, port, pools=self, **options)
        self._pools.append(pool)
        return pool


class _Connection(AWSHTTPConnection):
    def __init__(self, *arguments: Any, pools: Pools, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._pools = pools
        self._sent_s = 0.0
        self.blocksize = UNSENT_BYTES  # the time limit applies to each block of an upload

    @property
    def is_connected(self) -> bool:
        """Whether this thread can reuse the connection; if not, the pool connects again.

        A socket of gevent works only in the thread that created it.
        """
        if time.monotonic() - self._sent_s >= KEEP_ALIVE_S:
            return False
        hub = getattr(self.sock, "hub", None)
        return (hub is None or hub is sys.modules["gevent"].get_hub()) and super().is_connected

    def connect(self) -> None:
        super().connect()
        limit_unsent(self.sock)

    def request(self, *arguments: Any, **options: Any) -> None:
        """Send a request under the idle timeout, where urllib3 would use the connect timeout."""
        if self.sock is None:
            self.connect()
        self.timeout = self._pools.idle_s
        self.sock.settimeout(self.timeout)
        super().request(*arguments, **options)
        self._sent_s = time.monotonic()


class _TlsConnection(_Connection, AWSHTTPSConnection):
    def connect(self) -> None:
        # The certificate of an HTTPS proxy is checked with `ca_certs` too, in another context.
        if self.ca_certs and not (self.proxy and self.proxy.scheme == "https"):
            self._pools.load_authorities(self.ssl_context, self.ca_certs)
            self.ca_certs = None
        super().connect()
        # All that this prevents is a warning at each request if the user has turned `verify` off.
        self.is_verified = True


class _Pool(AWSHTTPConnectionPool):
    ConnectionCls = _Connection

    def _put_conn(self, conn: Any) -> None:
        """Keep only open connections.

        urllib3 would give the place of a failed connection to the next request, which would then
        connect again while others are idle. A server at its limit would refuse it every time.
        """
        if conn is not None and conn.sock is not None:
            super()._put_conn(conn)


class _TlsPool(_Pool, AWSHTTPSConnectionPool):
    ConnectionCls = _TlsConnection


_CLASSES: Final[dict[str, type[HTTPConnectionPool]]] = {"http": _Pool, "https": _TlsPool}
