"""POST requests to sinks and webhooks: no redirect, no proxy, no cookies; no body is read."""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import aiohttp

from cluster.transport import http_client, names
from cluster.transport.dial import failure_reason
from node.config.trust import tls_context
from node.delivery.loop import BusyError, DeliveryError, TooLargeError
from node.delivery.retry_after import retry_after_s
from node.monitoring.untrusted import cut

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from node.config.delivery import Http

SEND_S: Final = 15.0
"""Time limit for one batch."""
MAX_CONNECTIONS: Final = 16
_ERRORS: Final[Mapping[int, type[DeliveryError]]] = {
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE: TooLargeError,
    HTTPStatus.TOO_MANY_REQUESTS: BusyError,
    HTTPStatus.SERVICE_UNAVAILABLE: BusyError,
}


class HttpClient:
    """Keeps the connections to one endpoint."""

    def __init__(self, target: Http) -> None:
        self._target = target
        self._host = urlsplit(target.address).netloc
        self._session = http_client.new_session(pool_size=MAX_CONNECTIONS)
        self._session.headers["User-Agent"] = "quorumvault"
        if target.authorization:
            self._session.headers["Authorization"] = target.authorization

    async def post(
        self, body: bytes, headers: Mapping[str, str], *, accept: Container[int] = ()
    ) -> None:
        """Send a request; raises DeliveryError unless the status is 2xx or in `accept`."""
        try:
            tls = self._target.tls
            context = await asyncio.to_thread(tls_context, tls) if tls else None
            async with (
                names.timeout_after_lookup(self._target.address, SEND_S),
                self._session.post(
                    http_client.as_written(self._target.address),
                    data=body,
                    headers=headers,
                    ssl=context or True,
                    allow_redirects=False,
                ) as answer,
            ):
                status, pause_s = answer.status, retry_after_s(answer.headers)
        except TimeoutError:
            raise DeliveryError(f"{self._host} does not answer within {SEND_S:.0f} s") from None
        except OSError as error:
            raise DeliveryError(f"{self._host}: {cut(failure_reason(error))}") from None
        except (aiohttp.ClientError, aiohttp.http.HttpProcessingError):
            # The library's text quotes the answer, which may echo the Authorization header.
            raise DeliveryError(f"{self._host} sends no valid HTTP answer") from None
        if not (HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES or status in accept):
            kind = _ERRORS.get(status, DeliveryError)
            raise kind(f"{self._host} answers with HTTP status {status}", pause_s)

    async def aclose(self) -> None:
        """Close the connections."""
        await self._session.close()
