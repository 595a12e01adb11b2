"""A host of the Rust core that sends its requests over real TLS connections, one at a time."""

from __future__ import annotations

import contextlib
import http.client
from urllib.parse import urlsplit

from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.tls import trusting
from tests.support.sdk.core_library import CoreError, invoke
from tests.support.sdk.rust_core import RustCore


class CoreOverTls(RustCore, contextlib.ExitStack):
    """Calls the client's nodes at the addresses of `listeners`. Use it in a `with` statement."""

    def __init__(self, client, listeners) -> None:
        RustCore.__init__(self, client)
        contextlib.ExitStack.__init__(self)
        self.urls, self.ca_pem = listeners.urls, listeners.ca.read_text()
        self.context = trusting(self.ca_pem)
        self.connections: dict[int, http.client.HTTPSConnection] = {}

    def _describe(self, vault) -> dict:
        endpoints = [{"url": self.urls[n], "node": n, "seat": n} for n in self.client.nodes]
        return super()._describe(vault) | {"endpoints": endpoints, "ca_pem": self.ca_pem}

    def _send(self, running) -> dict:
        effect, url = running.effect, urlsplit(running.effect["url"])
        if url.port not in self.connections:
            made = http.client.HTTPSConnection(url.hostname, url.port, context=self.context)
            self.connections[url.port] = self.enter_context(contextlib.closing(made))
            made.connect()
        connection = self.connections[url.port]
        certificate = b64u_encode(connection.sock.getpeercert(binary_form=True))
        try:
            invoke("check_certificate", check={"peer": effect["peer"], "certificate": certificate})
        except CoreError:
            return {"type": "no-answer", "cause": "certificate"}
        target = f"{url.path}?{url.query}".removesuffix("?")
        connection.request(effect["method"], target, effect["body"], effect["headers"])
        response = connection.getresponse()
        return {
            "type": "answer",
            "status": response.status,
            "body": response.read().decode(),
            "retry_after": response.getheader("Retry-After"),
            "request_id": response.getheader("X-Request-Id", ""),
            "certificate": certificate,
        }
