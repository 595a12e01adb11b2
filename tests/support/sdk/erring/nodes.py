"""Sends one request after the other to the nodes of one vault."""

from __future__ import annotations

import http.client
import json
import ssl
import time
from collections import Counter
from contextlib import closing
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from cluster.transport.certificates import node_uri
from quorumvault_engines.encoding import b64u_encode

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from chaos.conformance.contract import Access, Endpoint

Json = dict[str, Any]
PATIENCE_S = 12
MAX_ANSWER_BYTES = 65_536
OUTCOMES = {"stale": "conflict"}
"""The refusals whose outcome has another name than their code."""


class Stop(Exception):  # noqa: N818 - most outcomes are no errors of the client
    """Ends a task with this outcome."""

    def __init__(self, outcome: str, remaining: int | None = None) -> None:
        super().__init__(outcome)
        self.outcome, self.remaining = outcome, remaining


class Nodes:
    """The five nodes, which are always asked in the same order."""

    def __init__(
        self, access: Access, fresh_token: str | None, errs: Callable[[str], bool]
    ) -> None:
        self.access, self.errs = access, errs
        self._token = access.token
        self._fresh_token = None if errs("never renews its token") else fresh_token
        self._tls = ssl.create_default_context(cafile=access.ca_file)
        self._tls.check_hostname = not (errs("accepts any host") or errs("accepts any authority"))
        if errs("accepts any authority"):
            self._tls.verify_mode = ssl.CERT_NONE

    def answers(
        self,
        method: str,
        path: str,
        body: Json | None = None,
        *,
        besides: Collection[int] = (),
        confirmed_by: int = 2,
    ) -> Iterator[tuple[int, Json]]:
        """Yield each node that answers, with its answer. Stop when a refusal is confirmed."""
        refusals: Counter[str] = Counter()
        for endpoint in self.access.endpoints:
            if endpoint.node in besides:
                continue
            status, text = self._exchange(endpoint, method, path, body)
            if b'"token"' in text and self._fresh_token:
                self._token, self._fresh_token = self._fresh_token, None
                status, text = self._exchange(endpoint, method, path, body)
            if status == http.HTTPStatus.OK:
                answer = json.loads(text)
                if "newer" in answer and self.errs("refuses unknown fields"):
                    raise Stop("unavailable")
                yield endpoint.node, answer
            elif not status or status == http.HTTPStatus.TOO_MANY_REQUESTS or status >= 500:
                if self.errs("gives up after an error page" if status else "gives up at silence"):
                    raise Stop("unavailable")
            else:
                code = json.loads(text)["code"]
                refusals[code] += 1
                if refusals[code] >= confirmed_by or self.errs(f"believes one `{code}`"):
                    is_misread = self.errs(f"misreads `{code}`") or code == "malformed"
                    raise Stop("error" if is_misread else OUTCOMES.get(code, code))

    def _exchange(
        self, endpoint: Endpoint, method: str, path: str, body: Json | None
    ) -> tuple[int, bytes]:
        """The status and the body of the answer; the status is 0 if there is none."""
        errs, url = self.errs, urlsplit(endpoint.url)
        patience_s = 1 if errs("waits for one second") else PATIENCE_S
        deadline = time.monotonic() + patience_s
        most = MAX_ANSWER_BYTES + errs("reads a byte too many") - errs("reads a byte too few")
        headers = {
            "Authorization": self._token if errs("omits `Bearer`") else f"Bearer {self._token}",
            "Content-Type": "application/json",
        }
        connection = http.client.HTTPSConnection(
            url.hostname, url.port, timeout=patience_s, context=self._tls
        )
        try:
            with closing(connection):
                connection.connect()
                if not self._is_node(endpoint, connection.sock.getpeercert()):
                    return 0, b""
                connection.request(
                    method, path, body and json.dumps(body, default=b64u_encode), headers
                )
                with connection.getresponse() as response:
                    text = b""
                    while part := response.read1():
                        text += part
                        if len(text) > most or time.monotonic() > deadline:
                            return 0, b""
                    return response.status, text
        except OSError:
            return 0, b""

    def _is_node(self, endpoint: Endpoint, certificate: Json) -> bool:
        errs = self.errs
        if errs("accepts any authority"):  # Python shows no fields of an unverified certificate
            return True
        [uri] = (value for kind, value in certificate["subjectAltName"] if kind == "URI")
        node = int(uri.rpartition("/")[2])
        if uri != node_uri(self.access.cluster_id, node) and not errs("accepts any vault"):
            return False
        if node == endpoint.node or errs("accepts any node"):
            return True
        has_seat = (("organizationalUnitName", f"seat {endpoint.seat}"),) in certificate["subject"]
        is_successor = node > endpoint.node and (has_seat or errs("accepts any seat"))
        return is_successor and not errs("refuses a successor")
