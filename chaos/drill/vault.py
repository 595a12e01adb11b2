"""A running vault, reached as the SDK reaches it: with its pins, proxy settings and size limits."""

from __future__ import annotations

import math
import secrets
import time
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec

from chaos.history import Reply
from chaos.timeline import Service, service_of
from quorumvault._internal import NoAnswer, Request, open_transport, send_single
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quorumvault.connection import ConnectionFile

REQUEST_S: Final = 10.0
"""The time limit of a request. A node without a quorum reports that within 8 s."""
SLOW_S: Final = 2.0
MAX_PROBLEM_CHARS: Final = 300


class RunningVault:
    """The nodes of a connection file, and what each of them answered last."""

    def __init__(self, connection: ConnectionFile) -> None:
        self._connection = connection
        endpoints = connection.endpoints
        authority = connection.ca_file or connection.arguments["ca_pem"] or ""
        self._transport = open_transport(endpoints, authority, connection.cluster_id)
        self._request_id = f"drill-{secrets.token_hex(8)}"
        """The id that all requests share.

        The transport then treats them as one call, and so sends a wrong proxy password only once.
        """
        self._places = {each.node or 0: place for place, each in enumerate(endpoints)}
        self.cluster_id = connection.cluster_id
        self.limit = 0
        """The guesses of a registration; 0 until a node has reported it."""
        self.urls = {each.node or 0: each.url for each in endpoints}
        self.names = {each.node or 0: printable(each.dc or "") for each in endpoints}
        self.states: dict[int, Service] = dict.fromkeys(self.urls, "serving")
        self.problems: dict[int, str] = {}
        """Why each node that is not serving failed its last request."""
        self.denying: set[int] = set()
        """The nodes whose last answer refused the token."""
        self._asked_at: dict[int, float] = {}
        """For each node, when the first request after its last reply was sent."""

    def state_now(self, node: int) -> Service | Literal["slow"]:
        """Return the state that the node's last reply showed.

        Return "slow" instead if the node was serving, but has left a request unanswered for too
        long.
        """
        is_slow = time.monotonic() - self._asked_at.get(node, math.inf) > SLOW_S
        return "slow" if is_slow and self.states[node] == "serving" else self.states[node]

    def overdue(self, began: float, limit_s: float = 0.0) -> bool:  # noqa: ARG002 - see `Nodes`
        """Return False: a drill's clients never give up, since the operator ends the faults."""
        return False

    async def request(
        self, node: int, account: str, method: str, path: str, body: Mapping[str, Any] | None
    ) -> Reply:
        """Send one request to one node, with a new token."""
        headers = {
            "Authorization": f"Bearer {self._connection.token(account)}",
            "X-Request-Id": self._request_id,
        }
        data = None if body is None else msgspec.json.encode(body)
        # The checkers must know of every copy that can change the record.
        request = Request(method, path, data, once=method != "GET")
        self._asked_at.setdefault(node, time.monotonic())
        answer = await send_single(self._transport, self._places[node], request, REQUEST_S, headers)
        if isinstance(answer, NoAnswer):
            return self._noted(Reply(node, 0, {}, sent=answer.sent), answer.detail)
        try:
            found = msgspec.json.decode(answer.body, type=dict)
        except msgspec.DecodeError:
            return self._noted(Reply(node, 0, {}, sent=True), f"HTTP {answer.status} without JSON")
        return self._noted(Reply(node, answer.status, found, sent=True), str(found.get("detail")))

    def _noted(self, reply: Reply, problem: str) -> Reply:
        node = reply.node
        self.states[node] = service_of(ok=reply.ok, code=reply.code)
        self._asked_at.pop(node, None)
        self.problems.pop(node, None)
        self.denying.discard(node)
        if self.states[node] != "serving":
            self.problems[node] = printable(problem[:MAX_PROBLEM_CHARS])
        if reply.code in {"token", "forbidden"}:
            self.denying.add(node)
        return reply

    def describe_problems(self) -> str:
        """Each distinct problem, with the data centers that have it."""
        places: dict[str, list[str]] = {}
        for node, problem in sorted(self.problems.items()):
            places.setdefault(problem, []).append(self.names[node])
        return "; ".join(f"{', '.join(names)}: {problem}" for problem, names in places.items())

    async def close(self) -> None:
        """Close the connections."""
        await self._transport.close()
