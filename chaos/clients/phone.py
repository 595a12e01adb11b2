"""A client that does everything a phone can do to its record.

In addition to `Client` it sends the same attempt to all nodes at once, sends a proof for an earlier
era, uses its last guess, proves an earlier guess within the grace, waits for the lock, deletes, and
undoes that or registers again. In each case it knows the right answer of the vault.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from chaos.clients.client import Client, Guess, OutOfPatienceError, RefusedError
from cluster.types import EPOCH_SPAN

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from chaos.history import Op, Reply

TWINS_FROM: Final = 10_000
"""The first of the extra client numbers under which a phone sends simultaneous requests.

They are needed because the history allows each client only one open operation.
"""
MAJORITY: Final = 3
LOCK_PATIENCE_S: Final = 120.0
"""How long a lock may take after the grace has ended."""
LOCK_POLL_S: Final = 0.5
SHUN_S: Final = 10.0
"""For this long after a request has timed out, the phone rarely chooses that node."""
SHUN_CHANCE: Final = 0.9
TOKEN_AGE_S: Final = 11 * 3600
"""Tokens were issued this long ago and are valid for this much longer, so that a node accepts them
although its wall clock is wrong. (At most 24 h: docs/reference/client-api.md.)
"""
UNDO_PATH: Final = "/v1/record/undo"
SHUT: Final = frozenset({"exhausted", "locked"})
TOO_LATE: Final = SHUT | {"superseded", "not-registered", "stale"}


@dataclass
class Phone(Client):
    """One account and its client, which can also send to all nodes at once."""

    waits_for_lock: bool = True
    """Whether the phone waits for its account to be locked when it has no guesses left.

    Otherwise it registers again at once.
    """
    grace_s: float = 0.0
    calm_since: Callable[[], float] = float
    """The monotonic time at which a fault last began or ended. A fault can pause the grace, or
    make it start again."""
    seen_in_grace_at: float = field(init=False, default=0.0)
    """The monotonic time at which the vault last showed the account as exhausted but not yet
    locked."""
    shut_era: int | None = field(init=False, default=None)
    """The era in which the account's guesses ran out.

    It is None again after a proof or a new registration.
    """
    done: int = field(init=False, default=0)
    """Finished operations."""
    _shunned: dict[int, float] = field(init=False, default_factory=dict)

    def any_node(self) -> int:
        """The node for the next request; a node that timed out recently is chosen rarely."""
        node = super().any_node()
        if self._shunned.get(node, 0.0) > time.monotonic() and self.random.random() < SHUN_CHANCE:
            return super().any_node()
        return node

    async def send(
        self, node: int, op: Op, method: str, path: str,
        body: Mapping[str, Any] | None = None, **facts: Any,
    ) -> Reply:  # fmt: skip
        """Send once, and remember a node that does not answer."""
        reply = await super().send(node, op, method, path, body, **facts)
        if reply.status == 0:
            self._shunned[node] = time.monotonic() + SHUN_S
        return reply

    async def _may_go_on(self, op: Op, reply: Reply, began: float) -> None:
        if reply.status == 401 and not self.vault.overdue(began):
            return  # The token is valid, so the node's clock is wrong.
        await super()._may_go_on(op, reply, began)

    async def one(self) -> None:
        """Do one random operation."""
        draw = self.random.random()
        if self.number == self.done == 0:  # so that even a short run has the rare operations
            await self.overtaken()
            await self.everywhere()
            await self.to_the_end(prove=False)
            await self.guess_wrong()
            await self.delete(undo=True)
            await self.delete(undo=False)
        elif draw < 0.08:
            await self.register(b"right %d" % self.random.getrandbits(32))
        elif draw < 0.32 and self.may_guess:
            await self.guess_wrong()
        elif draw < 0.44:
            await self.observe()
        elif draw < 0.54 and self.may_guess:
            await self.everywhere()
        elif draw < 0.58:
            await self.to_the_end(prove=self.random.random() < 0.5)
        elif draw < 0.62:
            await self.delete(undo=self.random.random() < 0.5)
        elif draw < 0.70 and self.may_guess:
            await self.overtaken()
        else:
            await self.login()
        self.done += 1

    async def guess_wrong(self) -> None:
        """Make one wrong guess; a node with a wrong clock may refuse the token."""
        guess = self.guess(b"wrong %d" % self.random.getrandbits(64))
        reply = await self.attempt(self.any_node(), guess)
        if reply.ok and guess.opens(reply.body) is not None:
            self.expect.refused("a wrong password opened the record")

    async def everywhere(self) -> None:
        """Send one attempt to all nodes at once, and check that it is charged at most once (I5)."""
        guess = self.guess(self.expect.password)
        nodes = list(self.vault.urls)
        replies = await asyncio.gather(
            *(
                self._twin(place).attempt(node, guess, alone=False)
                for place, node in enumerate(nodes)
            )
        )
        told = [reply.charged for reply in replies if not reply.ok]
        answers = [reply for reply in replies if reply.ok]
        fresh = [reply for reply in answers if not reply.body["replayed"]]
        if len(fresh) + told.count("yes") > 1:
            self.expect.broken.append(
                f"account {self.account}: I5: attempt {guess.attempt_id[:12]} was charged "
                f"{len(fresh) + told.count('yes')} times by simultaneous requests"
            )
        charged = next((word for word in ("yes", "unknown") if word in told), "no")
        self.expect.attempted(guess.attempt_id, "yes" if answers else charged)
        for reply in answers:
            self.expect.shown(
                reply.body["guesses_remaining"], reply.body["era"], f"node {reply.node}"
            )
        if answers:
            export_key = guess.opens(answers[0].body)
            if export_key is None:
                self.expect.refused(f"the right password does not open {guess.attempt_id[:12]}")
            elif self.random.random() < 0.5:
                await self.prove(guess, answers[0].body, export_key)

    def _twin(self, place: int) -> Client:
        number = TWINS_FROM + 10 * self.number + place
        twin = Client(self.vault, number, self.history, self.random, self.account)
        twin.record_id = self.record_id
        return twin

    async def _store(
        self, path: str, upload: dict[str, Any], signature: dict[str, str], facts: dict[str, Any]
    ) -> None:
        """Upload a registration and activate it.

        An account's first registration goes to three nodes at once, together with its activation.
        Two of these nodes are asked only to confirm it.
        """
        if facts["era"] % EPOCH_SPAN == 0:
            puts = []
            for place, node in enumerate(self.random.sample(list(self.vault.urls), MAJORITY)):
                body, send = upload | signature | {"confirm": place > 0}, self._twin(place).send
                puts.append(send(node, "register", "PUT", path, body, **facts, activates=True))
            if any(each.body.get("state") == "active" for each in await asyncio.gather(*puts)):
                return
        await super()._store(path, upload, signature, facts)

    async def overtaken(self) -> None:
        """Send a proof for an earlier era: it gets the key, and a newer guess stays counted."""
        guess = self.guess(self.expect.password)
        answer = await self.answered(guess)
        await self.login()
        await self.guess_wrong()
        if not await self._proved_in_time(guess, answer):
            self.expect.refused(f"the late proof of {guess.attempt_id[:12]} was refused")
        await self.observe()

    async def to_the_end(self, *, prove: bool) -> None:
        """Use up all guesses, until the vault refuses the next one.

        With `prove`, then send the proof of an earlier, right guess. Without it, or if that proof
        fails, register again, after waiting for the lock if `waits_for_lock` is set.
        """
        kept: tuple[Guess, Mapping[str, Any]] | None = None
        if prove:
            guess = self.guess(self.expect.password)
            kept = (guess, await self.answered(guess))
        while await self._refused() is None:
            pass
        self.shut_era = self.expect.attempts.era
        if kept is not None and await self._proved_in_time(*kept):
            self.shut_era = None
            return
        if self.waits_for_lock:
            await self._until_locked()
            code = await self._refused()
            if code != "locked":
                self.expect.refused(f"after the lock a new attempt got {code or 'an evaluation'}")
        await self.register(b"right %d" % self.random.getrandbits(32))

    async def _refused(self) -> str | None:
        """Send one wrong guess, with retries, and return None if the vault answers it.

        If the vault refuses the guess because the account is exhausted or locked, return the error
        code.
        """
        guess = self.guess(b"wrong %d" % self.random.getrandbits(64))
        began = time.monotonic()
        while True:
            reply = await self.attempt(self.any_node(), guess)
            if reply.ok:
                return None
            if reply.code in SHUT:
                return reply.code
            await self._may_go_on("attempt", reply, began)

    async def _proved_in_time(self, guess: Guess, answer: Mapping[str, Any]) -> bool:
        """Send a proof until the answer is final; returns whether it has recovered the key."""
        export_key = guess.opens(answer)
        if export_key is None:
            raise RefusedError("the right password does not open the vault's answer")
        path, proof, facts = self.proof(guess, answer, export_key)
        began = time.monotonic()
        while True:
            reply = await self.send(self.any_node(), "prove", "POST", path, proof, **facts)
            if reply.ok:
                self.take(answer, export_key, reply)
                return True
            if reply.code in TOO_LATE:
                return False
            await self._may_go_on("prove", reply, began)

    async def _until_locked(self) -> None:
        began, limit_s = time.monotonic(), self.grace_s + LOCK_PATIENCE_S
        while (await self.observe())["state"] != "locked":
            self.seen_in_grace_at = time.monotonic()
            if self.vault.overdue(max(began, self.calm_since()), limit_s):
                raise OutOfPatienceError(
                    f"{self.account} is not locked {limit_s:g} s after its last guess or fault"
                )
            await asyncio.sleep(LOCK_POLL_S)

    async def observe(self, node: int | None = None) -> Mapping[str, Any]:
        """Read the record, and check it against what this phone knows.

        After the last guess the record must be exhausted or locked, and after a deletion it must be
        absent.
        """
        if self.shut_era is None and self.expect.now is not None:
            return await super().observe(node)
        reply = await self.look(node)
        body = reply.body
        if self.shut_era is not None:
            allowed = {("exhausted", self.shut_era), ("locked", self.shut_era + 1)}
            if (body["state"], body["era"]) not in allowed:
                self.expect.refused(
                    f"node {reply.node}: {body['state']} in era {body['era']}, "
                    f"exhausted in era {self.shut_era}"
                )
        elif body["state"] != "none":
            self.expect.refused(f"node {reply.node}: {body['state']} after it was deleted")
        return body

    async def delete(self, *, undo: bool) -> None:
        """Delete the key, and check that it is gone. Then undo that if possible, or register."""
        await self.delete_era((await self.observe())["era"])
        record = await self.observe()
        if undo and "deleted" in record and await self._undone(record):
            await self.observe()
        else:
            await self.register(b"right %d" % self.random.getrandbits(32))

    async def _undone(self, record: Mapping[str, Any]) -> bool:
        """Undo the deletion, with retries. Return False if the key was already purged."""
        body = {"era": record["era"], "registration_id": record["deleted"]["registration_id"]}
        began = time.monotonic()
        while True:
            reply = await self.send(self.any_node(), "undo", "POST", UNDO_PATH, body, **body)
            if reply.ok:
                self.awaits_purge = False
                self.expect.undone(record["era"] + 1)
                return True
            if reply.code == "not-registered":
                return False
            # During a roll, some nodes may not have the tenant's `allow_undo` yet.
            if reply.status != 403 or self.vault.overdue(began):
                await self._may_go_on("undo", reply, began)

    async def register(self, password: bytes, *, key_bytes: int = 32) -> None:
        """Register a new key, which also ends an exhausted or locked state."""
        await super().register(password, key_bytes=key_bytes)
        self.shut_era = None
