"""Serves the page and the SDK at `http://localhost`, and keeps other web sites out."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec
from aiohttp import web

from chaos.local import pages

if TYPE_CHECKING:
    from collections.abc import Iterable

    from aiohttp.typedefs import Handler

STATIC: Final = Path(__file__).parents[1] / "static"
SDK: Final = Path(__file__).parents[2] / "typescript" / "dist"
MAX_BODY_BYTES: Final = 1 << 20

T = TypeVar("T")


def create(origin: str, node_urls: Iterable[str]) -> web.Application:
    """The application without the routes of its API; the page may call only it and the nodes."""
    policy = (
        "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self';"
        f" img-src 'self'; connect-src 'self' {' '.join(node_urls)};"
        " base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )

    @web.middleware
    async def only_own_page(request: web.Request, handler: Handler) -> web.StreamResponse:
        pages.check_host(request, origin)
        if request.path != "/":  # Any site may link to the page.
            pages.check_sender(request, origin, [origin])
        return await handler(request)

    async def add_headers(_: web.Request, response: web.StreamResponse) -> None:
        response.headers["Content-Security-Policy"] = policy
        response.headers["X-Content-Type-Options"] = "nosniff"
        response.headers["Cache-Control"] = "no-store"

    async def page(_: web.Request) -> web.FileResponse:
        return web.FileResponse(STATIC / "index.html")

    app = web.Application(middlewares=[only_own_page], client_max_size=MAX_BODY_BYTES)
    app.on_response_prepare.append(add_headers)
    app.add_routes(
        [web.get("/", page), web.static("/static", STATIC), web.static("/typescript/dist", SDK)]
    )
    return app


async def read_json(request: web.Request, kind: type[T]) -> T:
    """The body of a request; a malformed one gets 400 with the name of the field."""
    try:
        return msgspec.json.decode(await request.read(), type=kind)
    except ValueError as error:
        raise web.HTTPBadRequest(text=f"The request is malformed: {error}.\n") from error
