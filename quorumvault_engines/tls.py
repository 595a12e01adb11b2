"""A TLS client context that accepts the same certificates on every version of Python."""

from __future__ import annotations

import ssl


def trusting(authorities: str | None) -> ssl.SSLContext:
    """Verify servers by these authorities in PEM, or by the system's if there are none.

    Python 3.13 added two flags to its default. One refuses an authority without key usage, as
    `openssl req -x509` makes it, so an upgrade of Python would cut off a working vault. The other
    accepts a chain that ends at an intermediate, which the nodes' listeners refuse.
    """
    context = ssl.create_default_context(cadata=authorities)
    context.verify_flags &= ~(ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN)
    return context
