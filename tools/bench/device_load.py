"""Makes the calls of new devices: each has its own SDK client, and so its own connections.

`tools.bench.devices` runs this file with the SDK of any build, so it needs only released names. It
reads one order on each line, and answers with one line; both are JSON. It leaves out Argon2id,
which costs the device and not the vault.

With `--crowd`, each device has its own distances to the nodes, and a call costs this process far
less. With `--proxied` too, every TCP handshake ends at once, as it does behind a proxy.
"""

import asyncio
import gc
import importlib
import itertools
import json
import logging
import random
import socket
import ssl
import sys
import time
from asyncio.sslproto import SSLProtocol
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any
from urllib.parse import urlsplit

from quorumvault import AsyncVault, VaultError, connection

PASSWORD = b"correct horse battery staple"
KEY = b"\x5a" * 32
TLS_GROUP = "prime256v1"
"""All three are those of `chaos.bench.load`, which registers the accounts that are recovered."""
IS_CROWD = "--crowd" in sys.argv
FURTHER_S = 0 if "--proxied" in sys.argv else 0.02
"""For a device of a crowd, each node is this much further away than the one before."""
HANDSHAKES_S: ContextVar[dict[int | None, float]] = ContextVar("by the port of each node")
USED_BEFORE: ContextVar[list[int]] = ContextVar("used_before")
"""For the running call: the guesses that had been used before its own."""


def offer_only_the_tls_group() -> None:
    """Make every connection of this process use TLS_GROUP. No SDK has a setting for that."""
    connections: Any = ssl.SSLObject
    create = connections._create.__func__  # noqa: SLF001 - the SDKs of all releases call it

    def create_with_the_group(*args: object, context: ssl.SSLContext, **options: object) -> object:
        context.set_ecdh_curve(TLS_GROUP)
        return create(*args, context=context, **options)

    connections._create = classmethod(create_with_the_group)  # noqa: SLF001


def prepare_crowd() -> None:
    """Share the TLS settings among the devices, save them threads, and watch their guesses.

    The SDK offers none of that, so this replaces private functions.
    """
    SSLProtocol.max_size = 16_384
    gc.set_threshold(10_000, 10, 1_000_000)  # a full collection would stall all devices
    logging.disable()
    transport: Any = importlib.import_module("quorumvault._io.transport")
    storage: Any = importlib.import_module("quorumvault._io.storage")
    make_context = transport.tls_context
    contexts: dict[int, ssl.SSLContext] = {}

    def shared_context(authority: str, identity: Any) -> ssl.SSLContext:
        if identity.node not in contexts:
            contexts[identity.node] = make_context(authority, identity)
        return contexts[identity.node]

    def without_a_thread(work: Callable[[], object], _name: str) -> Future[object]:
        done: Future[object] = Future()
        done.set_result(work())
        return done

    class WithoutWorker:
        def __init__(self, name: str) -> None:
            self.name = name

        def submit(self, work: Callable[[], object], **_: object) -> asyncio.Future[object]:
            return asyncio.wrap_future(without_a_thread(work, self.name))

    transport.tls_context, storage.Worker = shared_context, WithoutWorker
    watch_guesses(transport.Transport)


def watch_guesses(transport: Any) -> None:
    """Fill USED_BEFORE from the answers to attempts."""
    send = transport.send

    async def watched(self: object, endpoint: int, request: Any, *others: object) -> object:
        reply = await send(self, endpoint, request, *others)
        if request.path.partition("?")[0] == "/v1/attempts" and getattr(reply, "status", 0) == 200:
            answer = json.loads(reply.body)
            USED_BEFORE.get().append(answer["limit"] - answer["guesses_remaining"] - 1)
        return reply

    transport.send = watched


class DistantLoop(asyncio.SelectorEventLoop):
    """Delays TCP handshakes. If all ended together, the SDK would take loopback for a proxy."""

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """Connect after the delay that the calling device has to this node."""
        if delay_s := HANDSHAKES_S.get({}).get(address[1]):
            await asyncio.sleep(delay_s)
        await super().sock_connect(sock, address)


class NewState:
    """The `StateStore` of a new device. Without one, the SDK would read the record once more."""

    def __init__(self) -> None:
        self._state: bytes | None = None

    def acquire(self) -> bool:
        """No other call uses this state."""
        return True

    def load(self) -> bytes | None:
        """The last saved value."""
        return self._state

    def save(self, state: bytes, /) -> None:
        """Keep the value in memory, so that the devices do not share the nodes' disk."""
        self._state = state

    def release(self) -> None:
        """There is no lock to give up."""


class Devices:
    """The calls of one order, which takes its accounts in turn."""

    def __init__(self, file: str, call: str, accounts: list[str], seconds: float) -> None:
        self._file, self._call, self._accounts = file, call, itertools.cycle(accounts)
        self._began = time.monotonic()
        self._until = self._began + seconds
        self.started = 0
        self.ended_s: list[float] = []
        """When each call succeeded, from the start of the order."""
        self.failures: Counter[str] = Counter()
        self.late_s = 0.0
        """The longest time by which this process was behind its rate."""
        self.waits_s: list[float] = []
        """How long each call in `ended_s` took."""
        self.guesses_given_back = 0
        """Guesses that failed calls had used, until a later call proved the password."""
        self._connection = connection.load(file)

    def _new_device(self) -> AsyncVault:
        account, state = next(self._accounts), NewState()
        if not IS_CROWD:
            return AsyncVault.from_connection(
                self._file, account, state_file=state, hazmat_identity_ksf=True
            )
        given = self._connection.client(account)
        given["endpoints"] = random.sample(list(given["endpoints"]), len(given["endpoints"]))
        ports = (urlsplit(each.url).port for each in given["endpoints"])
        HANDSHAKES_S.set({port: rank * FURTHER_S for rank, port in enumerate(ports)})
        return AsyncVault(**given, state_file=state, hazmat_identity_ksf=True)

    async def _one_call(self) -> bool:
        """Returns whether the call succeeded."""
        self.started += 1
        USED_BEFORE.set([])
        began = time.monotonic()
        try:
            async with self._new_device() as vault:
                if self._call == "register":
                    await vault.register(PASSWORD, KEY)
                elif await vault.recover(PASSWORD) != KEY:
                    raise VaultError("the account has another key")  # noqa: TRY301
        except VaultError as error:
            self.failures[type(error).__name__] += 1
            return False
        self.ended_s.append(time.monotonic() - self._began)
        self.waits_s.append(time.monotonic() - began)
        self.guesses_given_back += max(USED_BEFORE.get(), default=0)
        return True

    async def in_turn(self, at_once: int) -> None:
        """Begin `at_once` calls, and another one whenever a call succeeds within the time."""

        async def repeat(number: int) -> None:
            if IS_CROWD:  # a burst would overload a build that could keep up with these devices
                await asyncio.sleep((self._until - self._began) / 6 * number / at_once)
            has_succeeded = await self._one_call()
            while has_succeeded and time.monotonic() < self._until:
                has_succeeded = await self._one_call()

        await asyncio.gather(*map(repeat, range(at_once)))

    async def at_rate(self, per_second: float) -> None:
        """Begin calls on time, however many are under way; those may finish at the end."""
        calls: list[asyncio.Task[bool]] = []
        while (now := time.monotonic()) < self._until:
            self.late_s = max(self.late_s, now - self._began - len(calls) / per_second)
            due = int((now - self._began) * per_second) + 1
            calls += [asyncio.create_task(self._one_call()) for _ in range(due - len(calls))]
            await asyncio.sleep(self._began + due / per_second - now)
        await asyncio.gather(*calls)


if __name__ == "__main__":
    offer_only_the_tls_group()
    if IS_CROWD:
        prepare_crowd()
    for order in map(json.loads, sys.stdin):
        devices = Devices(order["file"], order["call"], order["accounts"], order["seconds"])
        rate = order["per_second"]
        with asyncio.Runner(loop_factory=DistantLoop) as runner:
            runner.run(devices.at_rate(rate) if rate else devices.in_turn(order["at_once"]))
        result = {name: value for name, value in vars(devices).items() if name[0] != "_"}
        print(json.dumps(result), flush=True)  # noqa: T201
