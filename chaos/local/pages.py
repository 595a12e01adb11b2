"""Lets web pages on this machine use a process cluster, and keeps all other pages out.

`quorumvault demo --origin` and the example app use it.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import tomllib
from typing import TYPE_CHECKING, Any, Final

from aiohttp import web

from chaos.local.forwarder import forward
from quorumvault_admin import app_file
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from chaos.local.cluster import ProcessCluster, ProcessNode

_MARK: Final = "# for this run"
_OWN_LINES: Final = re.compile(rf"^(?:\[clients\]|origins = .*) {_MARK}\n", re.MULTILINE)
_OWN_TABLE: Final = re.compile(rf"^\[clients\] {_MARK}$", re.MULTILINE)
_TABLE: Final = re.compile(r"^[ \t]*\[[ \t]*clients[ \t]*\].*\n", re.MULTILINE)


def allow_origins(cluster: ProcessCluster, origins: Sequence[str]) -> None:
    """Configure the nodes for these origins, in place of those of an earlier run.

    Raises:
        InputError: the user's own settings in a node.toml do not allow them. No file was changed.
    """
    configs = [(node.config, _with_origins(node, origins)) for node in cluster.nodes.values()]
    for path, text in configs:
        if text != path.read_text():
            replace_file(path, text.encode(), 0o644)


def _with_origins(node: ProcessNode, origins: Sequence[str]) -> str:
    text = node.config.read_text()
    if _clients(text).keys() - {"origins"}:  # The user has added settings to our table.
        text = _OWN_TABLE.sub("[clients]", text)
    text = _OWN_LINES.sub("", text)
    if origins and "origins" not in _clients(text):
        line = f"origins = {json.dumps(list(origins))} {_MARK}\n"
        if table := _TABLE.search(text):
            return text[: table.end()] + line + text[table.end() :]
        if not _clients(text):
            return f"{text.rstrip()}\n[clients] {_MARK}\n{line}"
    for origin in origins:
        if origin not in _clients(text).get("origins", ()):
            raise InputError(
                f"{node.config} has its own settings for clients, which do not allow {origin}:"
                " add it to clients.origins there"
            )
    return text


def _clients(config: str) -> dict[str, Any]:
    return dict(tomllib.loads(config).get("clients", {}))


@contextlib.asynccontextmanager
async def page_connection(cluster: ProcessCluster) -> AsyncIterator[dict[str, Any]]:
    """Yield the connection file for a web page.

    Its URLs lead to forwarders, which run until the `with` block ends.
    """
    content = app_file.content(cluster.connection_file, allow_missing_pins=True)
    tls = trusting(content.pop("ca_pem"))
    async with contextlib.AsyncExitStack() as stack:
        for endpoint in content["endpoints"]:
            address = endpoint["url"].removeprefix("https://")
            endpoint["url"] = await stack.enter_async_context(forward(address, tls))
        yield content


def listen(port: int) -> socket.socket:
    """Listen on loopback, at a free port if `port` is 0; raises InputError."""
    try:
        return socket.create_server(("127.0.0.1", port))
    except (OSError, OverflowError) as error:
        number = getattr(error, "errno", None)
        cause = os.strerror(number) if number else "there is no such port"
        raise InputError(
            f"cannot listen at port {port} ({cause}); choose another with --port, or a free one"
            " with --port 0"
        ) from error


def origin_of(listener: socket.socket) -> str:
    """The origin of a server. It has a host name, because WebAuthn refuses 127.0.0.1."""
    return f"http://localhost:{listener.getsockname()[1]}".removesuffix(":80")


@contextlib.asynccontextmanager
async def serving(app: web.Application, listener: socket.socket) -> AsyncIterator[None]:
    """Serve the application until the `with` block ends."""
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1)
    await runner.setup()
    try:
        await web.SockSite(runner, listener).start()
        yield
    finally:
        await runner.cleanup()


def check_host(request: web.Request, own_origin: str) -> None:
    """Refuse a request whose Host header names another server.

    This prevents DNS rebinding, since any site can point its own name at 127.0.0.1.
    """
    if f"http://{request.headers.get('Host')}" != own_origin:
        raise web.HTTPMisdirectedRequest(text=f"Use {own_origin} instead.\n")


def check_sender(request: web.Request, own_origin: str, origins: Sequence[str]) -> None:
    """Refuse a request unless a page of these origins has sent it.

    This relies on the headers Origin and Sec-Fetch-Site, which browsers set and no page can change.
    Browsers leave out Origin when a page reads from its own server, and when it only embeds or
    links to another one.
    """
    is_own = request.headers.get("Sec-Fetch-Site", "none") in {"same-origin", "none"}
    if request.headers.get("Origin", own_origin if is_own else None) not in origins:
        raise web.HTTPForbidden(
            text=f"Only a page at {' or '.join(origins)} may make this request.\n"
        )
