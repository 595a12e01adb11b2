"""The TLS contexts with which a node calls token issuers, webhooks and sinks.

Reading the system's authorities takes up to 55 ms and 1 MB, and a vault may have hundreds of
tenants. So callers with equal settings share one context until the system's files change.
"""

from __future__ import annotations

import ssl
import threading
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cluster.transport.certificates import files_in_memory
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    from node.config.delivery import Tls

MAX_CONTEXTS: Final = 1024
"""The most TLS contexts that are cached. This is enough for 500 tenants whose issuers and webhooks
all have their own CAs."""

_loading: Final = threading.Lock()


def tls_context(tls: Tls) -> ssl.SSLContext:
    """Return a context that verifies the server's name. It blocks, and may raise OSError."""
    with _loading:
        return _context(tls, _system_version() if tls.authorities is None else None)


def _system_version() -> object:
    paths = ssl.get_default_verify_paths()
    found = (Path(each).stat() for each in (paths.cafile, paths.capath) if each)
    return tuple((each.st_ino, each.st_size, each.st_ctime_ns) for each in found)


@lru_cache(maxsize=MAX_CONTEXTS)
def _context(tls: Tls, _version: object) -> ssl.SSLContext:
    context = trusting(tls.authorities)
    bundle = ssl.get_default_verify_paths().cafile
    if tls.authorities is None and bundle and not context.cert_store_stats()["x509"]:
        # OpenSSL hides a failure to read the default file, as when no descriptor is free. This call
        # raises it, so that the empty context is not kept. A file that is empty or forbidden stays
        # so until it changes, and the system's directory of authorities may be enough.
        with suppress(ssl.SSLError, PermissionError):
            context.load_verify_locations(bundle)
    if tls.cert:
        with files_in_memory(b"", tls.cert, tls.key) as files:
            context.load_cert_chain(files.cert, files.key)
    return context
