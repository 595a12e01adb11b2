"""The honest vault behind five real TLS listeners, for tests of transport and command line."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path

from aiohttp import web
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.conformance.listeners import Listeners
from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import problem
from cluster.transport.certificates import create_authority
from quorumvault import Vault
from quorumvault._io.runner import Runner

KEY = b"k" * 32
LOCK_POLL_S = 0.03
"""The longest pause between two tries to lock the state."""


def open_vault(served, *, kind=Vault, **arguments):
    """A client without Argon2 and state file, unless the arguments say otherwise."""
    usual = {"ca_file": served.ca, "token": "t", "state_file": None, "hazmat_identity_ksf": True}
    return kind(**{"endpoints": list(served.urls.values())} | usual | arguments)


def lose_attempts(call, answer):
    """Count a guess, but tell the client to retry at a time after its deadline."""
    reply = answer()
    return problem(503, "busy", "yes", retry_after=600) if call.path == "/v1/attempts" else reply


def skip_argon2(monkeypatch) -> None:
    """Give every client in this process `hazmat_identity_ksf`; commands have no such option."""
    init = Runner.__init__

    def without(*arguments, **options):
        init(*arguments, **options | {"skips_argon2": True})

    monkeypatch.setattr(Runner, "__init__", without)


def skip_pauses(monkeypatch) -> None:
    """Clients in this process retry at once, and give up when the pauses would exceed their time.

    So a test of a call that fails needs no short deadline, which a busy machine would miss.
    """
    wait = Runner._wait

    def now(runner):
        return time.monotonic() + getattr(runner._storage._file, "skipped_s", 0)

    async def wait_only_for_work(runner, seconds):
        if not runner._running and seconds > LOCK_POLL_S:
            runner._storage._file.skipped_s = now(runner) + seconds - time.monotonic()
            seconds = 0
        await wait(runner, seconds)

    monkeypatch.setattr(Runner, "_now", now)
    monkeypatch.setattr(Runner, "_wait", wait_only_for_work)


def set_patience(monkeypatch, seconds: float) -> None:
    """Clients in this process wait this long for a node before they also ask another one."""
    _set_timers(monkeypatch, seconds, lambda kind, ms: kind == "send" and ms <= 12_000)


def set_storage_time(monkeypatch, seconds: float) -> None:
    """Clients in this process give a storage this long in place of 5 s."""
    _set_timers(monkeypatch, seconds, lambda kind, ms: kind in {"load", "save"} and ms == 5_000)
    monkeypatch.setattr("quorumvault._io.storage.UNLOCK_S", seconds)


def _set_timers(monkeypatch, seconds: float, is_meant) -> None:
    start = Runner._start

    def start_otherwise(runner, effect, now):
        kinds = (each["type"] for each, _ in runner._running.values())
        if effect["type"] == "sleep" and any(is_meant(kind, effect["ms"]) for kind in kinds):
            effect["ms"] = 1000 * seconds
        start(runner, effect, now)

    monkeypatch.setattr(Runner, "_start", start_otherwise)


class Served(Listeners):
    """TLS listeners that record the tokens of requests, and can hang or send any body."""

    def __init__(self, vault: HonestVault, folder: Path) -> None:
        super().__init__(vault, folder, create_authority("test"))
        self.tokens: list[str | None] = []
        self.bodies: dict[int, bytes] = {}
        self.hanging_path: str | None = None

    async def handle(self, node, request):
        self.tokens.append(request.headers.get("Authorization"))
        if request.path == self.hanging_path:
            await asyncio.Event().wait()
        if node in self.bodies:
            return web.Response(body=self.bodies[node])
        return await super().handle(node, request)

    def connection_file(self) -> Path:
        key = Ed25519PrivateKey.generate().private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        (self.folder / "tenant.pem").write_bytes(key)
        endpoints = [
            {"node": n, "seat": n, "dc": f"dc-{n}", "url": url, "ops_url": None}
            for n, url in self.urls.items()
        ]
        text = {
            "cluster_id": str(self.vault.cluster_id),
            "name": "test",
            "endpoints": endpoints,
            "ca_file": str(self.ca),
            "tenant": {
                "iss": "demo",
                "kid": "k1",
                "alg": "EdDSA",
                "private_key_file": str(self.folder / "tenant.pem"),
            },
            "nodes": [],
            "admin": {"urls": []},
        }
        path = self.folder / "connection.json"
        path.write_text(json.dumps(text))
        return path
