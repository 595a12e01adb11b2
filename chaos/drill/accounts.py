"""The accounts of a drill: owners, who must keep their keys, and guessers, who must be stopped.

Each account's client repeats a request until a node has answered it, so it knows its exact count of
guesses. No client waits for its account to be locked, relies on the grace period, or touches a key
that it did not register.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from chaos.checkers.model import ModelState
from chaos.clients.client import Client, Guess, RefusedError
from chaos.clients.phone import SHUT

if TYPE_CHECKING:
    from collections.abc import Mapping

    from chaos.drill.vault import RunningVault
    from chaos.history import Op, Reply

PASSWORD_BYTES: Final = 32
MIN_PAUSE_S: Final = 0.1
MAX_PAUSE_S: Final = 1.0
ABOUT_THE_TOKEN: Final = frozenset({"token", "forbidden", "sign-in-required"})
"""The error codes with which a node refuses a token.

A wrong clock or a sign-in limit causes them, so another node or a newer token may succeed.
"""


class ForeignKeyError(Exception):
    """The account has a key that this drill did not register."""


@dataclass
class Account(Client, ABC):
    """One account and its only client."""

    vault: RunningVault
    first: ModelState = field(init=False, default_factory=ModelState)
    """The empty record at the start. Its era is above 0 after an earlier drill or a restore."""
    registrations: set[str] = field(init=False, default_factory=set)
    """The registrations that this client has sent."""
    foreign: bool = field(init=False, default=False)
    gained_guess: bool = field(init=False, default=False)
    checked: bool = field(init=False, default=False)
    """Whether `check` has reached a result."""
    deleted: bool = field(init=False, default=False)
    completed: int = field(init=False, default=0)
    waiting_since: float | None = field(init=False, default=None)
    _tried: set[int] = field(init=False, default_factory=set)

    @abstractmethod
    async def step(self, progress: float) -> None:
        """Perform the account's next action. `progress` rises from 0 to 1 during the drill."""

    @abstractmethod
    async def check(self) -> None:
        """Check at the end of the drill that the vault has kept this account's key or limit."""

    def any_node(self) -> int:
        """Cycle through all nodes, even those that refuse, which must not answer a guess."""
        states = self.vault.states
        nodes = {node for node in states if states[node] != "no answer"} or set(states)
        if nodes <= self._tried:
            self._tried.clear()
        node = self.random.choice(sorted(nodes - self._tried))
        self._tried.add(node)
        return node

    async def send(
        self, node: int, op: Op, method: str, path: str,
        body: Mapping[str, Any] | None = None, **facts: Any,
    ) -> Reply:  # fmt: skip
        """Send once; raises ForeignKeyError if the answer shows somebody else's key."""
        if method == "PUT":
            self.registrations.add(facts["registration_id"])
        self.waiting_since = self.waiting_since or time.monotonic()
        reply = await super().send(node, op, method, path, body, **facts)
        if self.vault.states[node] == "serving":
            self.completed += 1
            self.waiting_since = None
        if reply.ok and op in {"attempt", "observe"}:
            self._inspect(reply.body)
        elif reply.ok and (op, method) == ("register", "POST"):
            # The registration is valid only in this era, so it replaces what this read sees.
            await self.look(None)
        return reply

    def _inspect(self, record: Mapping[str, Any]) -> None:
        named = {each.get("registration_id") for each in (record, record.get("pending") or {})}
        if named - self.registrations - {None}:
            self.foreign = True
            raise ForeignKeyError(self.account)
        now, left = self.expect.now, record.get("guesses_remaining")
        if now is not None and left is not None:
            counted = (now.counted | {record.get("attempt_id")}) - {None}
            if len(counted) + left > self.vault.limit:
                self.gained_guess = True
                self.expect.broken.append(
                    f"account {self.account}: I1: {len(counted)} guesses were answered and {left} "
                    f"are left, but the limit is {self.vault.limit}"
                )

    async def _may_go_on(self, op: Op, reply: Reply, began: float) -> None:
        if reply.code not in ABOUT_THE_TOKEN:
            await super()._may_go_on(op, reply, began)
        await asyncio.sleep(min(MAX_PAUSE_S, MIN_PAUSE_S + time.monotonic() - began))

    async def claim(self) -> None:
        """Check that the account is empty, and learn the vault's limit; changes nothing."""
        record = (await self.look(None)).body
        if record["state"] != "none":
            raise ForeignKeyError(self.account)
        self.vault.limit = self.expect.limit = record["limit"]
        # The answer does not tell whether an earlier key is hidden, and so awaits its purge.
        self.first = ModelState(record["receipt"]["version"], record["era"], hidden=ModelState())
        self.awaits_purge = True

    async def new_key(self) -> None:
        """Register a random key under a random password."""
        await self.register(secrets.token_bytes(PASSWORD_BYTES))

    def wrong_guess(self) -> Guess:
        """An attempt with a random password."""
        return self.guess(secrets.token_bytes(PASSWORD_BYTES))

    async def delete(self) -> None:
        """Delete the record finally. Its era is read for each try, because a lock changes it."""
        self.expect.ended()
        while not self.deleted:
            self.deleted = await self.erase()
            await asyncio.sleep(0 if self.deleted else MAX_PAUSE_S)


@dataclass
class Owner(Account):
    """A user who recovers the key, mistypes the password, and sometimes registers a new key.

    This user never spends the last guess.
    """

    lost_key: bool = field(init=False, default=False)

    async def step(self, progress: float) -> None:  # noqa: ARG002 - an owner has no plan
        """Make a wrong guess, or recover the key and sometimes replace it afterwards.

        The key is recovered before it is replaced, so that the new key cannot hide a loss.
        """
        draw = self.random.random()
        if draw < 0.25 and self.may_guess:
            await self.answered(self.wrong_guess())
            return
        await self.login()
        if draw > 0.85 and not self.expect.broken:
            await self.new_key()

    async def check(self) -> None:
        """Recover the last key that the vault acknowledged."""
        try:
            await self.login()
        except (RefusedError, ValueError) as error:  # ValueError: a sealed box does not open.
            self.lost_key = True
            self.expect.refused(f"the acknowledged key was not recovered: {error}")
        self.checked = True


@dataclass
class Guesser(Account):
    """Spreads its guesses over a part of the drill, and then keeps asking for one more."""

    exhausted_at: float = 1.0
    """The fraction of the drill's duration after which this account makes its last guess."""
    guesses: list[Guess] = field(init=False, default_factory=list)
    """The attempts that were answered."""

    async def step(self, progress: float) -> None:
        """Make a guess if one is due."""
        due = (self.vault.limit - 1) * progress / self.exhausted_at
        if progress >= self.exhausted_at or len(self.guesses) <= due:
            await self._guess()
        else:
            await self._repeat()

    async def check(self) -> None:
        """Guess until the vault refuses, or has answered one guess too many."""
        while len(self.guesses) <= self.vault.limit and await self._guess():
            await self._repeat()
            await asyncio.sleep(MIN_PAUSE_S)
        self.checked = True

    async def _repeat(self) -> None:
        """Send the first guess again, which must be free (I5)."""
        if len(self.guesses) < self.vault.limit:
            await self.answered(self.guesses[0])

    async def _guess(self) -> bool:
        """Make a new guess, and return whether the vault answered it."""
        guess, began = self.wrong_guess(), time.monotonic()
        while not (reply := await self.attempt(self.any_node(), guess)).ok:
            # `superseded`: the last guess was counted, but the record was locked before the answer.
            if reply.code in SHUT | {"superseded"}:
                return False
            await self._may_go_on("attempt", reply, began)
        self.guesses.append(guess)
        if guess.opens(reply.body) is not None:
            self.expect.refused("a wrong password opened the record")
        return True
