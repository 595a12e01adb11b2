"""The ops listener: plain HTTP for the internal network. It only reads, and shows no secret.

`/livez`: the process runs. `/readyz`: the node can serve; `?verbose` lists every check, and
`?exclude=NAME` ignores one, `?exclude=few-shards` a missing leader in up to half of the shards.
`/metrics`: Prometheus; with `?label=node`, every sample has this node's id. `/console/`: the
console, with names and addresses of nodes, states, counts and reasons, but never an account, a
record or a key (I11).

A foreign web page must not read the console through an operator's browser by letting its own name
resolve to this node (DNS rebinding). So the console answers only to names that no public DNS can
hold, and to those in the cluster file.
"""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Final

import msgspec
from aiohttp import web

from node.console import files, manual
from node.console.files import HEADERS
from node.monitoring.metrics import CONTENT_TYPE
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Container

    from msgspec import Struct

    from node.console.state import ClusterSurvey
    from node.console.stream import Streams
    from node.monitoring.health import Health
    from node.monitoring.status_report import NodeView

NOT_FOUND: Final = "no such page: / (the console), /livez, /readyz?verbose, /metrics\n"
CONSOLE: Final = "/console/"
MISDIRECTED: Final = (
    "the console answers to an address, localhost, a name without dots and the names in the "
    "cluster file: open it by one of them\n"
)


class OpsListener:
    """Answers the requests of the ops listener."""

    def __init__(
        self,
        health: Health,
        metrics: Callable[[bool], Awaitable[bytes]],
        survey: ClusterSurvey,
        own_view: Callable[[], Awaitable[NodeView]],
        streams: Streams,
        host_names: Callable[[], Container[str]],
    ) -> None:
        self._health = health
        self._metrics = metrics
        self._survey = survey
        self._own_view = own_view
        self._streams = streams
        self._host_names = host_names
        self._files = files.load()

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer one request."""
        path = request.path
        if path in ("/", CONSOLE.rstrip("/")):
            return web.Response(status=302, headers=HEADERS | {"Location": CONSOLE})
        if path.startswith(CONSOLE):
            return await self._console(path.removeprefix(CONSOLE), request)
        if request.method not in ("GET", "HEAD"):
            return web.Response(status=405, text="GET only\n")
        match path:
            case "/livez":
                return web.Response(text="ok\n")
            case "/readyz":
                excluded = request.query.getall("exclude", ())
                return self._ready(excluded, verbose="verbose" in request.query)
            case "/metrics":
                body = await self._metrics(request.query.get("label") == "node")
                return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE})
            case _:
                return web.Response(status=404, text=NOT_FOUND)

    def _ready(self, excluded: Container[str], *, verbose: bool) -> web.Response:
        checks = [
            check
            for check in self._health.current()[1]
            if check.name not in excluded and not (check.few_shards and "few-shards" in excluded)
        ]
        ready = all(check.ok for check in checks)
        lines = [
            f"[{'+' if check.ok else '-'}] {check.name}: {printable(check.detail)}"
            for check in checks
            if verbose or not check.ok
        ]
        text = "\n".join([*lines, "ready" if ready else "not ready", ""])
        return web.Response(status=200 if ready else 503, text=text)

    async def _console(self, name: str, request: web.BaseRequest) -> web.StreamResponse:
        if not _is_own_name(request.headers.get("Host", ""), self._host_names()):
            return web.Response(status=421, text=MISDIRECTED, headers=HEADERS)
        is_stream = name == "events"
        if request.method != "GET" and (is_stream or request.method != "HEAD"):
            return web.Response(status=405, text="GET only\n", headers=HEADERS | {"Allow": "GET"})
        match name:
            case "events":
                return await self._streams.serve(request)
            case "node.json":
                return _json(await self._own_view())
            case "state.json":
                return _json(await self._survey.state())
            case _ if name.startswith(manual.PREFIX):
                return await manual.answer(name.removeprefix(manual.PREFIX))
            case _:
                return files.answer(self._files, name, request)


def _is_own_name(host: str, names: Container[str]) -> bool:
    """Whether a Host header is safe from DNS rebinding.

    It is safe if it has an IP address, a name without dots, a name directly under `.localhost`, or
    one of `names`.
    """
    name, _, port = host.rpartition(":")
    name = (name if name and port.isdecimal() else host).lower()
    if name.removesuffix(".") in names or "." not in name.removesuffix(".localhost"):
        return True
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def _json(document: Struct) -> web.Response:
    body = msgspec.json.encode(document)
    return web.Response(body=body, content_type="application/json", headers=HEADERS)
