"""Wraps the system's name lookup, so that a test decides how slow it is and what it answers."""

from __future__ import annotations

import contextlib
import socket
import threading

from cluster.transport import names


class NameServer:
    """Knows every host name. No lookup of a name reaches the system's name servers."""

    def __init__(self) -> None:
        self.answer: str | int = "127.0.0.1"
        """An address, or an error number of getaddrinfo."""
        self.delay_s: float | None = 0
        """None lets a lookup hang until `released` is set."""
        self.released = threading.Event()
        self.lookups = 0
        self._real = socket.getaddrinfo

    def getaddrinfo(self, host, *arguments, **options):
        if names.is_address(host):
            return self._real(host, *arguments, **options)
        self.lookups += 1
        self.released.wait(self.delay_s)
        if isinstance(self.answer, int):
            raise socket.gaierror(self.answer, "Lookup error")
        return self._real(self.answer, *arguments, **options)


@contextlib.contextmanager
def name_server(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    monkeypatch.setattr(names, "_names", {})
    try:
        yield server
    finally:
        server.released.set()
