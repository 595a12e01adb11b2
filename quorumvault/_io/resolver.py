"""Looks up the names of nodes so that a lookup that hangs delays nothing else.

aiohttp's resolver uses the few threads of the event loop, which hanging lookups would fill. Its
cache also makes every later connection to a name wait for the lookup that hangs.
"""

from __future__ import annotations

import asyncio
import socket
import time
from asyncio import Future
from functools import partial
from typing import Final

from aiohttp.abc import AbstractResolver, ResolveResult

from quorumvault._io.threads import in_own_thread

JOIN_S: Final = 1.0
"""Connections share a running lookup for so long, so a name takes one thread a second at most."""
KEEP_S: Final = 10.0
"""How long the addresses of a name are cached, unless a connection fails.

aiohttp's cache uses the same time.
"""


class Resolver(AbstractResolver):
    """The system's resolver, with a thread for each lookup."""

    def __init__(self) -> None:
        self._newest: dict[tuple[str, int, int], tuple[float, Future[list[ResolveResult]]]] = {}

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        """The addresses of a name; raises OSError."""
        key, now = (host, port, family), time.monotonic()
        began, lookup = self._newest.get(key, (now, None))
        if lookup is None or now - began >= _lifetime_s(lookup):
            lookup = in_own_thread(partial(_look_up, *key), "quorumvault-lookup")
            self._newest[key] = now, lookup
        await asyncio.wait([lookup])  # `shield` would log a later failure, from Python 3.14 on
        return lookup.result()

    def forget(self, host: str) -> None:
        """Let the next connection look this name up again, or share a lookup that is running."""
        for key, (_, lookup) in list(self._newest.items()):
            if key[0] == host and lookup.done():
                del self._newest[key]

    async def close(self) -> None:
        """Forget the lookups; a running one cannot be interrupted."""
        self._newest.clear()


def _lifetime_s(lookup: Future[list[ResolveResult]]) -> float:
    if not lookup.done():
        return JOIN_S
    return 0.0 if lookup.exception() else KEEP_S


def _look_up(host: str, port: int, family: int) -> list[ResolveResult]:
    numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
    return [
        ResolveResult(
            hostname=host,
            # Only this form has the scope of a link-local address.
            host=socket.getnameinfo(address, numeric)[0],
            port=port,
            family=kind,
            proto=protocol,
            flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
        )
        for kind, _, protocol, _, address in socket.getaddrinfo(
            host, port, family, socket.SOCK_STREAM
        )
    ]
