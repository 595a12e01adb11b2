"""The requests that `Transport` sends, and its replies. This module does not import aiohttp."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from quorumvault.errors import Obstacle


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request that any node can answer.

    Attributes:
        path: with its query.
        connect_only: open a connection and keep it, in place of sending this request.
        once: send no second copy if the connection breaks, so that the reply is that of the only
            copy. A POST is never repeated.

    """

    method: str
    path: str
    body: bytes | None = field(default=None, repr=False)
    connect_only: bool = False
    once: bool = False


@dataclass(slots=True, eq=False)
class Race:
    """Limits a group of simultaneous requests to the first `places` that connect.

    The others stop before their TLS handshake.
    """

    places: int

    def take_place(self) -> bool:
        """Whether a request that has just connected may go on."""
        self.places -= 1
        return self.places >= 0


@dataclass(frozen=True, slots=True)
class Answer:
    """An HTTP response.

    Attributes:
        node, certificate: who is at the other end of the connection, and its certificate in DER.
        request_ids: the values of `X-Request-Id`, joined by commas.

    """

    node: int
    certificate: bytes = field(repr=False)
    status: int
    body: bytes = field(repr=False)
    retry_after: int | None
    request_ids: str


@dataclass(frozen=True, slots=True)
class NoAnswer:
    """The result of a request that got neither an answer nor a refusal from the node.

    Attributes:
        sent: the request may have reached the node.
        cannot_connect: the last try got no connection. An earlier try may have been `sent`.
        timeout: the time limit has passed. Otherwise the connection was refused or lost.
        obstacle: set if we refused the certificate, or if the proxy refused the request.
        outrun: other requests of its `Race` connected first, so it sent nothing.
        connected: the request was only meant to open a connection, and has done so.
        cached: a cache has answered in place of the node.

    """

    detail: str
    sent: bool = False
    timeout: bool = False
    obstacle: Obstacle | None = None
    outrun: bool = False
    connected: bool = False
    cached: bool = False
    cannot_connect: bool = False

    @property
    def cause(self) -> str:
        """The name by which the core knows this kind of result, such as "timeout"."""
        if self.connected or self.outrun:
            return "connected" if self.connected else "outrun"
        if self.timeout:
            return "timeout" if self.sent else "connect-timeout"
        if self.sent:
            return "network" if self.cannot_connect else "lost"
        return self.obstacle or "not-connected"


Reply: TypeAlias = Answer | NoAnswer
