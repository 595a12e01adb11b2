"""The drill's users: the SDK without Argon2id, which costs the phone and not the vault."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import secrets
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, Self, TypeVar

from chaos.plain_phone import PlainPhone, session_for
from chaos.plain_session import RequestFailedError
from quorumvault import AsyncVault, connection
from quorumvault.errors import (
    Exhausted,
    Locked,
    NotRegistered,
    Superseded,
    Unavailable,
    WrongPassword,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence
    from pathlib import Path

T = TypeVar("T")

SDK_AT_ONCE: Final = 16
PLAIN_AT_ONCE: Final = 192
"""A call costs the nodes less when many share a turn."""
PATIENCE_S: Final = 60.0
POLL_S: Final = 0.05


def key_of(account: str) -> bytes:
    """The backup key that an account registers."""
    return hashlib.sha256(account.encode()).digest()


def password_of(account: str) -> str:
    """Its password."""
    return f"password of {account}"


class Users:
    """Accounts by name, each call from a phone without state."""

    def __init__(self, connection_file: Path, timeout_s: float = PATIENCE_S) -> None:
        self._connection = connection.load(connection_file)
        self.vault = AsyncVault.from_connection(
            connection_file, "-", state_file=None, timeout_s=timeout_s, hazmat_identity_ksf=True
        )

    def phone(self, account: str, state_file: Path | None = None) -> AsyncVault:
        """A phone of this account."""
        return self.vault.for_account(account, state_file=state_file)

    async def register(self, account: str) -> None:
        """Register its key."""
        await self.phone(account).register(password_of(account), key_of(account), replace=True)

    async def recovers(self, account: str) -> bool:
        """Whether its password returns its key."""
        try:
            return await self.phone(account).recover(password_of(account)) == key_of(account)
        except (NotRegistered, Locked, WrongPassword):
            return False

    async def recovers_after_loss(self, account: str) -> bool:
        """As `recovers`, for a user whose call the loss of the vault may have interrupted.

        The SDK has kept that call's proof. A restored vault refuses it, and the user types again.
        """
        with suppress(Superseded):
            return await self.recovers(account)
        return await self.recovers(account)

    async def register_many(self, accounts: Sequence[str]) -> None:
        """As `register`, with less CPU."""
        await for_all(self.register, await self._plainly(PlainPhone.register, accounts))

    async def recover_many(self, accounts: Sequence[str]) -> int:
        """The number of accounts whose password returns their key."""
        failed = await self._plainly(PlainPhone.log_in, accounts)
        return len(accounts) - len(failed) + sum(await for_all(self.recovers, failed))

    async def _plainly(
        self, call: Callable[[PlainPhone, str], Awaitable[None]], accounts: Sequence[str]
    ) -> list[str]:
        """Try each account once, at the nodes in turn; returns those that failed."""
        urls, failed = itertools.cycle(each.url for each in self._connection.endpoints), list[str]()

        async def one(account: str) -> None:
            password, key = password_of(account).encode(), key_of(account)
            try:
                await call(
                    PlainPhone(session, self._connection, account, password, key), next(urls)
                )
            except RequestFailedError:
                failed.append(account)

        async with session_for(self._connection) as session:
            await for_all(one, accounts, PLAIN_AT_ONCE)
        return failed

    async def guess(self, account: str, times: int, state_file: Path | None = None) -> None:
        """Try wrong passwords, until the vault refuses."""
        with suppress(Exhausted, Locked, Unavailable):
            for _ in range(times):
                with suppress(WrongPassword):
                    await self.phone(account, state_file).recover(secrets.token_hex(8))

    async def left(self, account: str) -> int | str | None:
        """The guesses of an active account, or the state of another."""
        status = await self.phone(account).status()
        return status.guesses_remaining if status.state == "active" else status.state

    async def undo(self, account: str) -> int | str | None:
        """Try to undo the deletion of its key, and return what is `left` then."""
        with suppress(NotRegistered):
            await self.phone(account).undo_deletion()
        return await self.left(account)

    async def until_locked(self, account: str) -> None:
        """Wait for the end of its grace period."""
        async with asyncio.timeout(PATIENCE_S):
            while await self.left(account) != "locked":  # noqa: ASYNC110 - only the vault knows
                await asyncio.sleep(POLL_S)


async def for_all(
    call: Callable[[str], Awaitable[T]], accounts: Iterable[str], at_once: int = SDK_AT_ONCE
) -> list[T]:
    """The results for all accounts, in no order."""
    waiting, results = iter(accounts), list[T]()

    async def work() -> None:
        results.extend([await call(account) for account in waiting])

    async with asyncio.TaskGroup() as group:
        for _ in range(at_once):
            group.create_task(work())
    return results


class Call(NamedTuple):
    """An acknowledged call, by `time.monotonic`."""

    began: float
    ended: float


class Load:
    """Clients that in turn register a new account and log in with it, while the block runs."""

    def __init__(self, users: Users, clients: int) -> None:
        self.registered: list[str] = []
        self.calls: list[Call] = []
        self._users, self._clients = users, clients
        self._tasks: Sequence[asyncio.Task[None]] = ()
        self._progress = asyncio.Event()

    async def __aenter__(self) -> Self:
        self._tasks = [asyncio.create_task(self._client()) for _ in range(self._clients)]
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self._tasks:
            task.cancel()
        for result in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    async def until_more(self, count: int) -> None:
        """Wait for this many more registrations."""
        wanted = len(self.registered) + count
        while len(self.registered) < wanted:
            self._progress.clear()
            await asyncio.wait_for(self._progress.wait(), PATIENCE_S)

    async def _client(self) -> None:
        name = secrets.token_hex(6)
        for account in (f"load-{name}-{number}" for number in itertools.count()):
            began = time.monotonic()
            await self._users.register(account)
            between = time.monotonic()
            self.registered.append(account)
            self._progress.set()
            await self._users.recovers(account)
            self.calls += [Call(began, between), Call(between, time.monotonic())]
