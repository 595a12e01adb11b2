"""`make example`: starts a demo vault and the web app, and removes both at Ctrl-C."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import signal
import ssl
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import aiohttp
from aiohttp import web

from chaos.local import pages
from chaos.local.cluster import ClusterError, ProcessCluster
from clients.example.server import site
from clients.example.server.back_end import BackEnd, User
from clients.example.server.data_centers import DataCenters
from clients.example.server.tokens import TokenSigner
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    import socket

DEFAULT_PORT: Final = 8600
SHARDS: Final = 2
"""One account needs no more, and idle shards use CPU."""


def main() -> None:
    """Exits with a message if the example cannot start."""
    parser = argparse.ArgumentParser(prog="make example ARGS=", description=__doc__)
    parser.add_argument("--port", type=int, default=DEFAULT_PORT, help="0 chooses a free port")
    port = parser.parse_args().port
    if not (site.SDK / "browser.js").exists():
        sys.exit("error: the TypeScript SDK is not built; start the example with 'make example'")
    try:
        listener = pages.listen(port)
    except InputError as error:
        sys.exit(f"error: {error}")
    with listener, tempfile.TemporaryDirectory(prefix="quorumvault-example-") as folder:
        try:
            asyncio.run(_serve(listener, Path(folder)))
        except ClusterError as error:
            sys.exit(f"error: {error}")
        except asyncio.CancelledError:
            _say("Stopped. The demo vault and its backups are deleted.")


async def _serve(listener: socket.socket, folder: Path) -> None:
    """Runs until a signal cancels it."""
    _cancel_at_first_signal()
    origin = pages.origin_of(listener)
    _say("Starting a vault in five data centers on this machine.")
    async with contextlib.AsyncExitStack() as stack:
        cluster = await ProcessCluster.create(folder, shards=SHARDS)
        stack.push_async_callback(cluster.stop)
        pages.allow_origins(cluster, [origin])
        await cluster.start()
        app = await _application(cluster, origin, stack)
        await stack.enter_async_context(pages.serving(app, listener))
        _say(f"Open {origin} in a browser. Press Ctrl-C to stop.")
        await asyncio.Event().wait()


async def _application(
    cluster: ProcessCluster, origin: str, stack: contextlib.AsyncExitStack
) -> web.Application:
    connection = cluster.connection()
    tls = ssl.create_default_context(cafile=connection["ca_file"])
    session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls))
    stack.push_async_callback(session.close)
    shipped = await stack.enter_async_context(pages.page_connection(cluster))

    async def public_connection(_: web.Request) -> web.Response:
        return web.json_response(shipped)

    tenant = connection["tenant"]
    private_key = await asyncio.to_thread(Path(tenant["private_key_file"]).read_text)
    signer = TokenSigner(tenant["iss"], cluster.name, private_key)
    user = User("alice", signed_in_at=int(time.time()))
    token = partial(signer.sign, user.account, "restore", signed_in_at=user.signed_in_at)
    app = site.create(origin, [endpoint["url"] for endpoint in shipped["endpoints"]])
    app.router.add_get("/connection.json", public_connection)
    app.add_routes(BackEnd(signer, user).routes())
    app.add_routes(DataCenters(cluster, session, token).routes())
    return app


def _cancel_at_first_signal() -> None:
    """A second Ctrl-C must not interrupt the clean-up, or nodes would be left running."""
    task = asyncio.current_task()

    def cancel() -> None:
        if task is not None and not task.cancelling():
            task.cancel()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, cancel)


def _say(text: str) -> None:
    print(text, flush=True)  # noqa: T201 - this program talks to its user


if __name__ == "__main__":
    main()
