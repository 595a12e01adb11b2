"""The load generator: clients that register accounts and log in to them.

A login is what a phone does after a restore: attempt, KE2, proof, wrapped key, with a new token and
real OPAQUE messages and signatures. It leaves out Argon2id (`hazmat_identity_ksf`), which costs the
phone, not the vault. Each client cycles through its own accounts and through the nodes. Failed
logins are counted and not retried.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import secrets
import signal
import time
from asyncio.sslproto import SSLProtocol
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import jwt

from chaos.local.python_process import spawn_context
from chaos.plain_phone import PlainPhone, session_for
from chaos.plain_session import RequestFailedError
from node.hardening import TLS_BUFFER_BYTES, raise_file_limit
from quorumvault import connection
from quorumvault._jwk import private_jwk
from quorumvault.vault import AsyncVault

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Sequence
    from multiprocessing.connection import Connection
    from pathlib import Path

PASSWORD: Final = b"correct horse battery staple"
KEY: Final = b"\x5a" * 32
TLS_GROUP: Final = "prime256v1"
"""The key exchange of new devices is P-256. A machine's OpenSSL configuration may prefer P-384,
which phones do not choose, and which makes a handshake several times as expensive."""
REGISTRATIONS_AT_ONCE: Final = 64


class BenchError(Exception):
    """A benchmark could not run."""


@dataclass(frozen=True)
class Load:
    """The number of clients and client processes of one run, and its duration."""

    clients: int = 64
    seconds: float = 10.0
    processes: int = 1

    @property
    def warm_up_s(self) -> float:
        """How long the clients warm up before the measurement begins."""
        return min(2.0, self.seconds / 5)


@dataclass
class Accounts:
    """The benchmark's accounts, whose names are `prefix` followed by a number.

    All of them have the password `PASSWORD` and the backup key `KEY`.
    """

    count: int
    prefix: str = field(default_factory=lambda: f"bench-{secrets.token_urlsafe(6)}-")
    login_number: int = 0
    """The login number at which the next run continues.

    So that run begins with other accounts, and does not find the last run's records in caches.
    """

    def of_client(self, client: int, clients: int, login_number: int) -> str:
        """Return the account for a client's login with this number. No other client uses it."""
        own = range(client, self.count, clients)
        return f"{self.prefix}{own[login_number % len(own)]}"


@dataclass
class Tally:
    """The latencies, successes and failures that the load's clients have counted."""

    latencies_s: list[float] = field(default_factory=list)
    """The duration of each call that succeeded before the end of the run."""
    completed: int = 0
    """The number of successful calls.

    It includes those that were still running at the end, because their costs are measured too.
    """
    failures: Counter[str] = field(default_factory=Counter)


async def repeat(clients: Sequence[Callable[[], Awaitable[object]]], seconds: float) -> Tally:
    """Let each client make one call after the other until the time is over."""
    tally, until = Tally(), time.monotonic() + seconds

    async def run(call: Callable[[], Awaitable[object]]) -> None:
        while (began := time.monotonic()) < until:
            try:
                await call()
            except RequestFailedError as error:
                tally.failures[str(error)] += 1
            else:
                tally.completed += 1
                if (now := time.monotonic()) <= until:
                    tally.latencies_s.append(now - began)

    await asyncio.gather(*map(run, clients))
    return tally


class Phones:
    """Creates simulated phones, each with a new token that no node can have cached."""

    def __init__(self, connection_file: Path) -> None:
        self._file = connection.load(connection_file)
        self.session = session_for(self._file)
        sample = jwt.decode_complete(self._file.token("-"), options={"verify_signature": False})
        self._header, self._claims = sample["header"], sample["payload"]
        # Parsing the key for each token would cost more than signing.
        self._key = jwt.PyJWK(private_jwk(self._file._private_key, self._header["alg"]))  # noqa: SLF001

    def url(self, login_number: int) -> str:
        """Return the URL of the node for this login. Consecutive numbers get different nodes."""
        return self._file.endpoints[login_number % len(self._file.endpoints)].url

    async def connect(self, clients: int) -> None:
        """Open as many connections to each node as there are clients.

        So many are needed because all clients may wait for the same node at once.
        """
        urls = [each.url for each in self._file.endpoints] * clients
        calls = (self.session.request("GET", url, "/v1/vault", "-", b"") for url in urls)
        await asyncio.gather(*calls, return_exceptions=True)  # the logins report a failed node

    def new(self, account: str) -> PlainPhone:
        """A phone whose user has just signed in."""
        now = int(time.time())
        times = {"iat": now, "auth_time": now, "exp": now + connection.TOKEN_LIFETIME_S}
        claims = self._claims | times | {"sub": account, "jti": secrets.token_hex(8)}
        token = jwt.encode(claims, self._key, self._header["alg"], self._header)
        return PlainPhone(self.session, self._file, account, PASSWORD, KEY, token=token)


async def register(connection_file: Path, accounts: Accounts) -> None:
    """Register the accounts; raises VaultError."""
    phones = Phones(connection_file)

    async def register_each(numbers: Iterator[int]) -> None:
        url = phones.url(next(nodes))
        for number in numbers:
            account = f"{accounts.prefix}{number}"
            try:
                await phones.new(account).register(url)
            except RequestFailedError:  # the SDK retries, or explains what is wrong
                url = phones.url(next(nodes))
                async with AsyncVault.from_connection(
                    connection_file, account, state_file=None, hazmat_identity_ksf=True
                ) as vault:
                    await vault.register(PASSWORD, KEY, replace=True)

    nodes, waiting = itertools.count(), iter(range(accounts.count))
    async with phones.session:
        await register_each(itertools.islice(waiting, 1))  # a wrong file fails only once
        await asyncio.gather(*(register_each(waiting) for _ in range(REGISTRATIONS_AT_ONCE)))


@contextlib.contextmanager
def warm_clients(
    connection_file: Path, accounts: Accounts, load: Load
) -> Iterator[Callable[[], Tally]]:
    """Start the client processes and let them warm up; yields a function that makes the run."""
    pipes: list[Connection] = []

    def run() -> Tally:
        for pipe in pipes:
            pipe.send(None)
        total = Tally()
        for tally, login_number in _receive(pipes):
            total.latencies_s += tally.latencies_s
            total.completed += tally.completed
            total.failures += tally.failures
            accounts.login_number = max(accounts.login_number, login_number)
        return total

    with spawn_context() as context, contextlib.ExitStack() as stack:
        for number in range(min(load.processes, load.clients)):
            ours, theirs = context.Pipe()
            pipes.append(stack.enter_context(ours))
            arguments = (theirs, connection_file, accounts, load, number)
            process = context.Process(target=_client_process, args=arguments)
            with theirs:
                process.start()
            stack.callback(process.join)
            stack.callback(process.kill)
        _receive(pipes)
        yield run


def _receive(pipes: Sequence[Connection]) -> list[Any]:
    try:
        return [pipe.recv() for pipe in pipes]
    except EOFError as error:
        raise BenchError("a client process ended; see its message above") from error


def _client_process(
    pipe: Connection, connection_file: Path, accounts: Accounts, load: Load, number: int
) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends this process
    SSLProtocol.max_size = TLS_BUFFER_BYTES
    raise_file_limit()  # each client has a connection to each node
    phones = Phones(connection_file)
    login_numbers = dict.fromkeys(
        range(number, load.clients, load.processes), accounts.login_number
    )

    async def log_in(client: int) -> None:
        login_number = login_numbers[client] = login_numbers[client] + 1
        phone = phones.new(accounts.of_client(client, load.clients, login_number))
        await phone.log_in(phones.url(client + login_number))

    clients = [partial(log_in, client) for client in login_numbers]
    with asyncio.Runner() as runner, contextlib.suppress(EOFError, BrokenPipeError):
        runner.run(phones.connect(len(clients)))
        runner.run(repeat(clients, load.warm_up_s))
        gc.freeze()
        pipe.send(None)
        pipe.recv()
        pipe.send((runner.run(repeat(clients, load.seconds)), max(login_numbers.values())))
        pipe.recv()  # stay until the parent has read this process's CPU time
