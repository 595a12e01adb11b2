"""For a tenant's server: verify webhooks, read events by a cursor, and find an event's user.

docs/apps/events.md describes the events.
"""

from __future__ import annotations

import hmac
import os
import re
import time
from collections import deque
from dataclasses import dataclass
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, Self, TypeVar
from urllib.parse import urlencode

from quorumvault import _arguments, connection
from quorumvault._io import background
from quorumvault._io.messages import Answer, Request
from quorumvault._io.single_request import send_single
from quorumvault._tracebacks import hides_secrets, methods_hide_secrets
from quorumvault._values.core import CACHE_REMEDY
from quorumvault._values.wire import decode_answer, decode_problem
from quorumvault.errors import Denied, Refused, Unavailable, VaultError
from quorumvault.vault import _connect
from quorumvault_engines import identifiers
from quorumvault_engines.events import (
    AccountKeyAnswer,
    Event,
    EventsAnswer,
    parse_secret,
    signature,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from uuid import UUID

    from quorumvault._values.nodes import Endpoint
    from quorumvault.errors import UnavailableReason

__all__ = ["Event", "EventPage", "EventReader", "InvalidWebhook", "account_hash", "verify_webhook"]

TOLERANCE_S: Final = 300
T = TypeVar("T")

_REMEDIES: Final = {
    "certificate": "Sign in to this network or use another; if that does not help, update the app",
    "certificate-dates": "Check this device's clock; if it is right, tell the vault's operator",
    "proxy": "Check the proxy's settings",
}


class _CachedError(Exception):
    """A cache has answered in place of the node, and the request did not wait for a refresh."""


class InvalidWebhook(VaultError):  # noqa: N818 - like the other errors of the SDK
    """The request is incomplete, is not signed with the secret, or is not current."""


@hides_secrets
def verify_webhook(secret: str, headers: Mapping[str, str], body: bytes | str) -> Event:
    """Verify a webhook request, and return its event. Pass `body` exactly as it was received.

    Raises:
        InvalidWebhook: the request is not authentic; answer it with status 401.
        ValueError: `secret` is malformed.

    """
    key = parse_secret(_text(secret, "secret"))
    body = body.encode() if isinstance(body, str) else _arguments.binary(body, "body")
    if not hasattr(headers, "items"):
        raise _arguments.wrong_type(headers, "headers", "a mapping")
    found = {_text(name, "headers").lower(): value for name, value in headers.items()}
    event_id, sent, signatures = (
        _header(found, f"webhook-{name}") for name in ("id", "timestamp", "signature")
    )
    if not re.fullmatch(r"[0-9]{1,12}", sent):
        raise InvalidWebhook("webhook-timestamp is not a number of seconds; pass it unchanged")
    if not body:
        raise InvalidWebhook("the body is empty; read it before your web framework consumes it")
    expected = signature(key, event_id, int(sent), body)
    if not any(hmac.compare_digest(expected, each) for each in signatures.split()):
        raise InvalidWebhook(
            "webhook-signature does not verify; pass the body exactly as it was received, without"
            " parsing it, and check the secret"
        )
    if abs(time.time() - int(sent)) > TOLERANCE_S:
        raise InvalidWebhook(f"webhook-timestamp is not within {TOLERANCE_S} s; check the clocks")
    return decode_answer(Event, body, "the webhook's sender")


def _header(headers: Mapping[str, object], name: str) -> str:
    value = _text(headers.get(name, ""), "headers")
    if not value or not value.isascii():
        raise InvalidWebhook(
            f"the header {name} is missing, empty or not ASCII; pass the request's headers under"
            " their HTTP names, and not a WSGI environ"
        )
    return value


def _text(value: object, name: str) -> str:
    """Convert an argument to text. Bytes are accepted, because files and ASGI servers give them."""
    return value.decode("latin-1") if isinstance(value, bytes) else _arguments.text(value, name)


@hides_secrets
def account_hash(account_key: bytes, account: str) -> str:
    """Return the hash that events carry in `data.account`, given the account named in a token."""
    key = _arguments.bytes32(account_key, "account_key")
    return identifiers.account_hash(key, _arguments.text(account, "account")).hex()


@dataclass(frozen=True, slots=True)
class EventPage:
    """A page of events. Handle them, then store `cursor`. If `more` is true, read again at once."""

    events: list[Event]
    cursor: str
    more: bool


@methods_hide_secrets
class EventReader:
    """Reads a tenant's events from any node that has them. Its methods block.

    `endpoints`, `ca_file`, `ca_pem` and `cluster_id` are the same as for `Vault`. `token` is the
    token of the tenant's subscription, and `timeout_s` applies to each node.
    """

    def __init__(
        self,
        endpoints: Sequence[str | Endpoint],
        *,
        ca_file: str | os.PathLike[str] | None = None,
        ca_pem: str | None = None,
        token: str,
        timeout_s: float = 5.0,
        cluster_id: UUID | None = None,
    ) -> None:
        token = _text(token, "token")
        if not re.fullmatch(r"[!-~]+", token.strip()):
            raise ValueError("the token must be one line of the subscription's token_file")
        pool = _connect(
            endpoints,
            ca_file=ca_file,
            ca_pem=ca_pem,
            cluster_id=cluster_id,
            timeout_s=timeout_s,
            hazmat_identity_ksf=False,
        )
        self._transport = pool.transport
        self._order = list(range(len(pool.endpoints)))
        self._authorization = f"Bearer {token.strip()}"
        self._timeout_s = pool.timeout_s

    @classmethod
    def from_connection(cls, path: str | os.PathLike[str], *, token: str) -> Self:
        """Create a reader from a connection file. Raises `VaultError` if the file is unusable."""
        file = connection.Located(connection.read(path), _arguments.path(path, "path"))
        found = file.arguments()
        return cls(
            found["endpoints"],
            ca_file=found["ca_file"],
            ca_pem=found["ca_pem"],
            cluster_id=found["cluster_id"],
            token=token,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections."""
        background.run_close(self._transport.close)

    def account_key(self) -> bytes:
        """Return the key that you pass to the function `account_hash`.

        The key never changes. The errors are those of `read`.
        """
        _, answer = next(self._answers(AccountKeyAnswer, "/v1/events/account-key", {}))
        return bytes(answer.account_key)

    def read(self, cursor: str = "oldest") -> EventPage:
        """Return the events after `cursor`, which is the last page's cursor, "oldest" or "now".

        Events that a node lacks are read from other nodes. If no node that answers has them, the
        page has an event of type `events.missing`.

        Raises:
            Denied: no node accepts the token.
            Refused: the cursor belongs to another vault or tenant.
            Unavailable: no node answers.

        """
        query = {"cursor": _text(cursor, "cursor"), "skip": "none"}
        events: list[Event] = []
        gaps: dict[int, dict[tuple[int, int], int]] = {}
        for node, answer in self._answers(EventsAnswer, "/v1/events", query):
            events += answer.events
            query["cursor"] = answer.cursor
            if not answer.gaps:
                return EventPage(events, answer.cursor, answer.more)
            gaps[node] = {(gap.shard, gap.after): gap.until for gap in answer.gaps}
        for start in set.intersection(*map(set, gaps.values())):
            _, node = min((each[start], node) for node, each in gaps.items())  # the shortest gap
            answer = self._get(node, EventsAnswer, "/v1/events", query | {"skip": str(start[0])})
            return EventPage(events + answer.events, answer.cursor, more=True)
        return EventPage(events, query["cursor"], more=True)

    def _answers(self, kind: type[T], path: str, query: dict[str, str]) -> Iterator[tuple[int, T]]:
        """Yield the answer of each node, asking them one after the other.

        Each call begins with a different node, because one node may lag.
        """
        self._order = order = [*self._order[1:], self._order[0]]
        errors: list[VaultError] = []
        to_ask = deque((node, False) for node in order)
        while to_ask:
            node, waits_for_cache = to_ask.popleft()
            try:
                yield node, self._get(node, kind, path, query, waits_for_cache=waits_for_cache)
            except _CachedError:
                to_ask.append((node, True))
            except VaultError as error:
                errors.append(error)
        if len(errors) == len(order):
            raise min(errors, key=lambda error: isinstance(error, Unavailable))

    def _get(
        self,
        node: int,
        kind: type[T],
        path: str,
        query: dict[str, str],
        *,
        waits_for_cache: bool = True,
    ) -> T:
        target = f"{path}?{urlencode(query)}".removesuffix("?")
        request = Request("GET", target)
        headers = {"Authorization": self._authorization, "X-Request-Id": os.urandom(8).hex()}
        sending = send_single(
            self._transport,
            node,
            request,
            self._timeout_s,
            headers,
            waits_for_cache=waits_for_cache,
        )
        reply = background.run(sending, self._timeout_s)
        if not isinstance(reply, Answer):
            if reply.cached and not waits_for_cache:
                raise _CachedError
            advice = f". {CACHE_REMEDY}" if reply.cached else "; try again"
            advice = f". {_REMEDIES[reply.obstacle]}" if reply.obstacle else advice
            text = f"events cannot be read: {reply.detail}{advice}"
            raise Unavailable(text, reason="unreachable", charged="no", obstacle=reply.obstacle)
        if reply.status == HTTPStatus.OK:
            return decode_answer(kind, reply.body, f"node {reply.node}")
        problem = decode_problem(reply.body)
        text = f"node {reply.node}: {problem.detail or reply.status}"
        if reply.status == HTTPStatus.UNAUTHORIZED:
            raise Denied(text)
        if reply.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND):
            raise Refused(text)
        reason: UnavailableReason = "no-quorum" if problem.code == "no-quorum" else "busy"
        raise Unavailable(text, reason=reason, charged="no", retry_after=reply.retry_after)
