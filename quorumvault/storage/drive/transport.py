"""Single HTTP requests over connections that are kept open.

No redirect is followed, so a token goes only where it was addressed. No error quotes a URL: that of
an upload is a secret.
"""

from __future__ import annotations

import http.client
import io
import ssl
import threading
import time
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final, TypeVar
from urllib.parse import urlsplit

import msgspec

from quorumvault.storage.time_limits import limit_unsent

if TYPE_CHECKING:
    from collections.abc import Mapping

T = TypeVar("T")

MAX_JSON_BYTES: Final = 4 << 20  # a page of 1,000 files has about 0.4 MiB
MAX_IDLE_S: Final = 30.0  # routers forget an idle connection without telling either end
SEND_BYTES: Final = 64 << 10  # the time limit applies to each such piece


class HttpError(Exception):
    """An error response; `errors.classify` reads its status and text."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


@dataclass(frozen=True, slots=True, repr=False)
class Response:
    """A response of any status."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def parse(self, shape: type[T]) -> T:
        """The body as JSON; ConnectionError if it has another shape."""
        try:
            return msgspec.json.decode(self.body, type=shape)
        except (ValueError, msgspec.DecodeError, RecursionError):
            raise ConnectionError("its response is not one of Google's API") from None


class Transport:
    """Sends requests; safe to use from several threads."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._lock = threading.Lock()
        self._idle: dict[tuple[str, str], list[tuple[float, http.client.HTTPConnection]]] = {}

    def send(
        self,
        method: str,
        url: str,
        headers: Mapping[str, str],
        body: bytes = b"",
        limit: int = MAX_JSON_BYTES,
    ) -> Response:
        """Make one request, and read at most `limit` bytes of a successful response.

        Raises:
            OSError: the connection failed.

        """
        scheme, host, path, query, _ = urlsplit(url)
        connection = self._take(scheme, host)
        reusable = False
        try:
            if connection.sock is None:
                connection.connect()
            limit_unsent(connection.sock)
            connection.request(
                method,
                f"{path}?{query}" if query else path,
                io.BytesIO(body) if body else None,
                {**headers, "Content-Length": str(len(body))} if body else headers,
            )
            with connection.getresponse() as response:
                limit = limit if response.status < 300 else MAX_JSON_BYTES
                data = response.read(limit)
                if response.length and len(data) < limit:
                    raise ConnectionError("its response was cut off")
                reusable = response.isclosed()
                return Response(response.status, response.headers, data)
        except ssl.SSLError as error:
            raise ConnectionError from error
        except http.client.HTTPException as error:
            raise ConnectionError(f"the connection failed ({type(error).__name__})") from None
        finally:
            if reusable:
                with self._lock:
                    self._idle.setdefault((scheme, host), []).append((time.monotonic(), connection))
            else:
                connection.close()
                self.close()  # the others have probably failed too

    def close(self) -> None:
        """Close the connections that are not in use."""
        with self._lock:
            idle, self._idle = self._idle, {}
        for connections in idle.values():
            for _, connection in connections:
                connection.close()

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return ssl.create_default_context()

    def _take(self, scheme: str, host: str) -> http.client.HTTPConnection:
        with self._lock:
            while idle := self._idle.get((scheme, host)):
                since, connection = idle.pop()
                if time.monotonic() - since < MAX_IDLE_S:
                    return connection
                connection.close()
        if scheme == "http":
            return http.client.HTTPConnection(host, timeout=self._timeout_s, blocksize=SEND_BYTES)
        return http.client.HTTPSConnection(
            host, timeout=self._timeout_s, blocksize=SEND_BYTES, context=self._tls
        )
