"""An HTTP server on loopback that keeps what it is sent."""

from __future__ import annotations

import asyncio
import base64
import time
from contextlib import asynccontextmanager

from aiohttp import web

from quorumvault.events import Event, verify_webhook

SECRET = "whsec_" + base64.b64encode(bytes(range(32))).decode()


class Receiver:
    def __init__(self) -> None:
        self.url = ""
        self.status = 204
        self.delay_s = 0
        self.refused = 0
        self.max_bytes = 1 << 20
        self.unwanted_versions: set[int] = set()
        self.accepted: list[tuple[dict[str, str], bytes]] = []
        self.targets: list[str] = []
        self.timed_events: list[tuple[float, Event]] = []

    @property
    def events(self) -> list[Event]:
        return [event for _, event in self.timed_events if event.type != "webhook.test"]

    async def serve(self, request: web.BaseRequest) -> web.Response:
        body = await request.read()
        self.targets.append(request.raw_path)
        await asyncio.sleep(self.delay_s)
        if len(body) > self.max_bytes:
            self.refused += 1
            return web.Response(status=413)
        if any(b'"version":%d}' % each in body for each in self.unwanted_versions):
            self.refused += 1
            return web.Response(status=500)
        if self.status != 204 and request.path != "/moved":
            self.refused += 1
            return web.Response(status=self.status, headers={"Location": "/moved"})
        self.accepted.append((dict(request.headers), body))
        if "webhook-id" in request.headers:
            self.timed_events.append((time.time(), verify_webhook(SECRET, request.headers, body)))
        return web.Response(status=204)


@asynccontextmanager
async def receiving(tls=None):
    receiver = Receiver()
    runner = web.ServerRunner(web.Server(receiver.serve))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    receiver.url = f"http{'s' if tls else ''}://127.0.0.1:{runner.addresses[0][1]}/in"
    try:
        yield receiver
    finally:
        await runner.cleanup()
