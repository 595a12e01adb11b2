"""Aborts a connection, even one that is closing already.

In Python 3.11.2 (Debian 12), a TLS transport loses its socket if it is closed while it is closing,
and `abort` then raises AttributeError. The connection ends by the shutdown that has already begun.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio


def abort_transport(transport: asyncio.Transport | None) -> None:
    """Close the connection at once, without flushing."""
    if transport is not None:
        with suppress(AttributeError):
            transport.abort()
