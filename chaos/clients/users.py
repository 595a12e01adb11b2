"""The users of a chaos run, whose calls the progress check judges (I14).

Each user has an account and a new device, and makes one call with the Python SDK and its default
time limit. Calls begin at a fixed rate, however many are under way, so they can overload the vault.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from chaos.checkers.progress import Call
from quorumvault import AsyncVault, Unavailable, VaultError, WrongPassword, connection

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from chaos.checkers.progress import Demand

PASSWORD: Final = b"right"
KEY: Final = b"\x5a" * 32
AT_ONCE: Final = 8
"""Accounts that are prepared or read at the same time."""
REGISTERS_EVERY: Final = 8
"""One user in this many registers a key. All others recover theirs."""
RETRY_S: Final = 1.0


@dataclass
class _User:
    number: int
    at_s: float
    registers: bool = False
    last_guess: bool = False
    """The user has one guess left, and repeats the call until the faults are over."""
    guesses: int = 0
    call: Call | None = None

    @property
    def account(self) -> str:
        return f"user-{self.number}"


class Users:
    """The users of one run. Use `prepare`, then `play` during the faults, then `count_guesses`.

    Args:
        connection_file: of the vault. The devices keep their state files beside it.
        demand: the rate of the calls.
        seconds: how long the faults last.
    """

    def __init__(self, connection_file: Path, demand: Demand, seconds: float) -> None:
        self._file = cache(partial(connection.load, connection_file))
        self._states = connection_file.with_name("devices")
        self._seconds = seconds
        count = int(demand.per_second * seconds)
        self._users = [
            _User(number, number / demand.per_second, registers=number % REGISTERS_EVERY == 2)
            for number in range(count)
        ]
        self._users += [
            _User(count + place, seconds / 3 + place, last_guess=True)
            for place in range(demand.last_guesses)
        ]
        self.registrations: set[str] = set()
        """The ids, in hex, of the registrations whose attempts are not in the run's history."""
        self.late_s = 0.0
        """The longest time by which a call began late, because this process got no CPU."""

    def _device(self, user: _User, *, new: bool = True) -> AsyncVault:
        """Return a client for the user, which has a state file only if `new` is true.

        The order of the nodes is rotated, so that different users ask different nodes first.
        """
        arguments = self._file().client(user.account)
        nodes = list(arguments["endpoints"])
        near = user.number % len(nodes)
        arguments["endpoints"] = (*nodes[near:], *nodes[:near])
        state = self._states / user.account if new else None
        return AsyncVault(**arguments, state_file=state, hazmat_identity_ksf=True)

    async def _for_all(self, do: Callable[[_User, AsyncVault], Awaitable[None]]) -> None:
        """Call `do` for each user who recovers a key, with a client for that user's account."""
        users = [each for each in self._users if not each.registers]
        if not users:
            return
        async with self._device(users[0], new=False) as shared:
            for first in range(0, len(users), AT_ONCE):
                some = users[first : first + AT_ONCE]
                await asyncio.gather(
                    *(do(each, shared.for_account(each.account, state_file=None)) for each in some)
                )

    async def prepare(self) -> None:
        """Register the keys that will be recovered; raises VaultError."""
        self._states.mkdir(exist_ok=True)
        await self._for_all(self._prepare)

    async def _prepare(self, user: _User, vault: AsyncVault) -> None:
        await vault.register(PASSWORD, KEY, replace=True)
        status = await vault.status()
        self.registrations.add((status.registration_id or b"").hex())
        user.guesses = status.limit
        while user.last_guess and user.guesses > 1:
            try:
                await vault.recover(b"wrong %d" % user.guesses)
            except WrongPassword as wrong:
                user.guesses = wrong.remaining

    async def play(self) -> None:
        """Make every call at its time, and wait until all have ended."""
        start = time.monotonic()
        await asyncio.gather(*(self._play(each, start) for each in self._users))

    async def _play(self, user: _User, start: float) -> None:
        await asyncio.sleep(user.at_s)
        self.late_s = max(self.late_s, time.monotonic() - start - user.at_s)
        while True:
            during_faults = time.monotonic() - start < self._seconds
            error = await self._call(user)
            if not (user.last_guess and during_faults and isinstance(error, Unavailable)):
                break
            await asyncio.sleep(RETRY_S)
        user.call = Call(
            user.account,
            began_ms=int(user.at_s * 1000),
            ended_ms=int((time.monotonic() - start) * 1000),
            error="" if error is None else f"{type(error).__name__}: {error}",
            temporary=isinstance(error, Unavailable) and not user.last_guess,
            charged="" if error is None or user.last_guess else error.charged,
        )

    async def _call(self, user: _User) -> VaultError | None:
        try:
            async with self._device(user) as vault:
                if user.registers:
                    await vault.register(PASSWORD, KEY)
                elif await vault.recover(PASSWORD) != KEY:
                    return VaultError("the vault returned another key")
        except VaultError as error:
            return error
        return None

    async def count_guesses(self) -> None:
        """After the faults, ask the vault which calls have cost a guess; raises VaultError."""
        await self._for_all(self._count_guesses)

    async def _count_guesses(self, user: _User, vault: AsyncVault) -> None:
        left = (await vault.status()).guesses_remaining or 0
        if user.call is not None:
            user.call = replace(user.call, cost_guess=left < user.guesses)

    @property
    def calls(self) -> list[Call]:
        """The calls that have ended."""
        return [each.call for each in self._users if each.call is not None]
