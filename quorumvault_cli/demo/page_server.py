"""The server of `--origin`, which gives a developer's page the connection file and test tokens.

It signs a token for any account without a sign-in. It therefore listens only on loopback, and
answers only requests that have its own Host and one of the given origins.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Any, Final

from aiohttp import web
from typer import echo

from chaos.local import pages
from node.api.tokens import MAX_SUB_BYTES
from quorumvault.connection import load
from quorumvault_cli.output import print_message
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

    from aiohttp.typedefs import Handler

    from chaos.local.cluster import ProcessCluster

MAX_REPORTS: Final = 20
"""The number of different refusals that are printed, so that no site can flood the terminal."""


class PageServer:
    """The HTTP server that gives a developer's page the connection file and test tokens.

    It binds its port when it is created, so that a port in use is reported before any node starts.
    """

    def __init__(self, origins: Sequence[str], port: int) -> None:
        """Bind the port; raises InputError if it cannot be used."""
        self.origins = origins
        self._listener = pages.listen(port)
        self.url = pages.origin_of(self._listener)
        self._reported: set[str] = set()
        if self.url in origins:
            self.close()
            raise InputError(
                f"--origin names the port of the demo itself, {self.url}; give the origin of your"
                " own page, or choose another port with --port"
            )

    def close(self) -> None:
        """Free the port."""
        self._listener.close()

    def say_where(self) -> None:
        """Print the URLs at which a page can fetch the connection file and tokens."""
        echo()
        echo(f"A page at {' or '.join(self.origins)} can now fetch:")
        echo(f"   the connection file      {self.url}/connection.json")
        echo(f"   a token for any account  {self.url}/token?account=ivan")
        if any(origin.startswith("https:") for origin in self.origins):
            echo("   Safari may block these addresses in an https page; use http there.")

    @contextlib.asynccontextmanager
    async def serving(self, cluster: ProcessCluster) -> AsyncIterator[None]:
        """Serve pages for this cluster until the `with` block ends."""
        sign = load(cluster.connection_file).token
        async with pages.page_connection(cluster) as connection, self.answering(connection, sign):
            yield

    def answering(
        self, connection: dict[str, Any], sign: Callable[..., str]
    ) -> contextlib.AbstractAsyncContextManager[None]:
        """Answer with this connection file, and with the tokens that `sign` makes."""

        async def get_connection(_: web.Request) -> web.Response:
            return web.json_response(connection)

        async def get_token(request: web.Request) -> web.Response:
            account = request.query.get("account", "")
            if not 1 <= len(account.encode()) <= MAX_SUB_BYTES:
                raise web.HTTPBadRequest(
                    text=f"Name an account of 1 to {MAX_SUB_BYTES} bytes, as in"
                    " /token?account=ivan.\n"
                )
            given = request.query.get("auth_time")
            if given is not None and not re.fullmatch(r"[0-9]{1,10}", given):
                raise web.HTTPBadRequest(text="Give auth_time in whole seconds since 1970.\n")
            return web.Response(text=sign(account, auth_time=None if given is None else int(given)))

        @web.middleware
        async def only_given_pages(request: web.Request, handler: Handler) -> web.StreamResponse:
            try:
                pages.check_host(request, self.url)
                pages.check_sender(request, self.url, self.origins)
                return await handler(request)
            except web.HTTPClientError as refusal:
                self._report(request, refusal)
                raise

        app = web.Application(middlewares=[only_given_pages])
        app.on_response_prepare.append(self._add_headers)
        app.add_routes([web.get("/connection.json", get_connection), web.get("/token", get_token)])
        return pages.serving(app, self._listener)

    async def _add_headers(self, request: web.Request, response: web.StreamResponse) -> None:
        response.headers["Cache-Control"] = "no-store"
        response.headers["X-Content-Type-Options"] = "nosniff"
        if (origin := request.headers.get("Origin", "")) in self.origins:
            response.headers["Access-Control-Allow-Origin"] = origin

    def _report(self, request: web.Request, refusal: web.HTTPClientError) -> None:
        """Print why a request was refused, because the browser hides that from the calling page."""
        origin = request.headers.get("Origin")
        if origin is None or len(self._reported) >= MAX_REPORTS:
            return
        line = f"  refused a request from {origin[:100]!r}: {(refusal.text or '').strip()}"
        if line not in self._reported:
            self._reported.add(line)
            print_message(line)
