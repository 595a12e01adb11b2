"""Plays a plan on real nodes with commands and the SDK, and shows each record to the judge."""

from __future__ import annotations

import asyncio
import itertools
import secrets
import sys
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from quorumvault import AsyncVault, Locked, NotRegistered, WrongPassword
from quorumvault._values.record import was_used
from tests.support.life.judge import DELETED, LOCKED, UNUSED, Judge, Record, Restore, Secret, active
from tests.support.life.operations import (
    LOOK_S,
    PATIENCE_S,
    Operator,
    empty_vault,
    vault_of_release,
)
from tests.support.life.plan import ACCOUNTS, SEATS, Plan, Step, UserAction
from tests.support.releases import COMMITS
from tests.support.system.released_vault import facts_of

NAMES = ("untouched", "three-wrong", "proven", "locked", "deleted", "newcomer")
"""The accounts of a plan. The saved vault of every release has the first five."""
assert len(NAMES) == ACCOUNTS


async def play(plan: Plan, root: Path) -> None:
    """Play a plan, and raise an error at the first broken rule or failed command."""
    began = time.monotonic()

    def say(what: str) -> None:
        sys.stdout.write(f"[{time.monotonic() - began:4.0f} s] {what}\n")
        sys.stdout.flush()

    async with AsyncExitStack() as stack:
        drill = Drill(root, stack)
        await drill.begin(plan.start)
        for number, step in enumerate(plan.steps, start=1):
            say(f"step {number}: {step.kind}")
            await drill.take(step)
        say("last checks")
        await drill.finish()
    kills = drill.kills
    say(f"no rule was broken; {kills['command']} commands and {kills['start']} starts were killed")


def released_records(release: str) -> dict[str, Record]:
    facts, records = facts_of(release), {}
    for name in NAMES[:-1]:
        fact = facts["accounts"][name]
        with_key = active(Secret(facts["password"], bytes.fromhex(fact["key"])), fact["guesses"])
        records[name] = {"active": with_key, "locked": LOCKED, "none": DELETED}[fact["state"]]
    return records


class Drill:
    judge: Judge
    app: AsyncVault
    """A client that knows the vault and, once there is one, its successor. Owners use it with a
    state file, and thieves without one."""

    def __init__(self, root: Path, stack: AsyncExitStack) -> None:
        self.root, self.stack = root, stack
        self.operators: list[Operator] = []
        self.readers: list[AsyncVault] = []
        """For each vault, a client that knows only that one."""
        self.backups: dict[int, list[str]] = {}
        """Maps the judge's number of a backup to its id, or to the ids from two survivors."""
        self.passwords = (f"password {number}" for number in itertools.count())

    @property
    def kills(self) -> Counter[str]:
        return sum((operator.kills for operator in self.operators), Counter())

    async def _client(self, connection: Path) -> AsyncVault:
        client = AsyncVault.from_connection(
            connection, "-", state_file=None, timeout_s=PATIENCE_S, hazmat_identity_ksf=True
        )
        return await self.stack.enter_async_context(client)

    async def _open(self, vault) -> Operator:
        operator = await self.stack.enter_async_context(vault)
        self.operators.append(operator)
        await operator.start(SEATS)
        await operator.until_healthy()
        self.readers.append(await self._client(operator.app_connection))
        return operator

    async def begin(self, start: str) -> None:
        records, root = dict.fromkeys(NAMES, UNUSED), self.root / "first"
        if start in COMMITS:
            operator = await self._open(vault_of_release(root, start))
            records |= released_records(start)
        else:
            operator = await self._open(
                empty_vault(root, 4) if start == "level 4" else empty_vault(root)
            )
            (root / "clients").mkdir()
        self.judge = Judge(records)
        self.app = await self._client(operator.app_connection)
        await self._look(NAMES)
        await self._do(
            UserAction("register", n) for n in range(ACCOUNTS - 1) if start not in COMMITS
        )
        await operator.store()
        self._note_backup(0)

    async def take(self, step: Step) -> None:
        await self._do(step.before, healthy=True)
        self._note_restarts(step)
        kills = self.kills
        if step.kind in {"backup", "restore", "succeed"}:
            await getattr(self, f"_{step.kind}")(step)
        else:
            operation = getattr(self.operators[step.vaults[0]], step.kind.replace("-", "_"))
            await operation(step, lambda: self._do(step.during))
        assert set(self.kills - kills) >= step.sure_kills, "a kill that was drawn did not happen"
        self._note_restarts(step)
        await self._until_healthy()
        await self._look(NAMES)

    def _note_backup(self, vault: int, count: int = 1) -> None:
        self.backups[self.judge.back_up(vault)] = self.operators[vault].backups()[-count:]

    def _note_restarts(self, step: Step) -> None:
        if 0 in step.vaults:
            self.judge.models[0].restart(step.restarted)

    async def _backup(self, step: Step) -> None:
        for vault in step.vaults:
            await self.operators[vault].back_up(step)
            self._note_backup(vault)
        await self._do(step.during)

    async def _restore(self, step: Step) -> None:
        """Lose and restore the vaults. The seat `step.away` is loaded after the others serve."""
        await self._until_healthy()  # so that the survivors have applied everything
        for vault in step.vaults:
            await self.operators[vault].lose(step)
            if step.saved == "lists":
                self.judge.models[vault].store_lists()
            elif step.saved == "survivors":
                self._note_backup(vault, 2)
        chosen = self._choose(step)
        if step.first_try:
            await self._try_first(step, self._choose(step, step.first_try.differs))
        await self._serve(step, chosen, final=True)
        for vault in step.vaults:
            await self.operators[vault].load_founders(step, [step.away])

    def _choose(self, step: Step, differs: str = "") -> dict[int, Restore]:
        chosen = self.judge.choose(step.vaults, older=step.older != (differs == "older"))
        return {
            vault: replace(
                each,
                with_moved=each.with_moved != (differs == "moved"),
                revives=step.revives != (differs == "revives"),
            )
            for vault, each in chosen.items()
        }

    async def _try_first(self, step: Step, chosen: dict[int, Restore]) -> None:
        if step.first_try.reach == "prepared":
            for vault, restore in chosen.items():
                await self._prepare(step, vault, restore)
            return
        await self._serve(step, chosen, final=False)
        for vault in step.vaults:
            operator = self.operators[vault]
            await operator.store(*["--ended-only"] * (step.first_try.reach == "served"))
            self.judge.models[vault].store_lists()
            await operator.destroy(step.founders)

    async def _prepare(self, step: Step, vault: int, restore: Restore) -> Restore:
        backups = self.backups[restore.backup.number]
        return await self.operators[vault].prepare_restore(step, restore, backups)

    async def _serve(self, step: Step, chosen: dict[int, Restore], *, final: bool) -> None:
        for vault in step.vaults:
            self.judge.restore(vault, await self._prepare(step, vault, chosen[vault]), final=final)
            await self.operators[vault].load_founders(step, step.founders)
        for vault in step.vaults:
            await self.operators[vault].until_ready(step.founders)
        await self._look(NAMES)
        await self._do(step.during)

    async def _succeed(self, step: Step) -> None:
        old, new = self.operators[0], await self._open(empty_vault(self.root / "second"))
        self.judge.succeed()
        await new.store(killed_at=step.killed_at)
        self._note_backup(1)
        both = self.root / "both.json"
        vaults = "--current", new.app_connection, "--previous", old.app_connection
        await new.command("cluster", "succession", both, *vaults)
        self.app = await self._client(both)
        await self._do(step.during, healthy=True)

    async def finish(self) -> None:
        """Check that every seat gives its share for every key, by stopping two nodes at a time."""
        await self._do((UserAction("login", account) for account in range(ACCOUNTS)), healthy=True)
        for down in ((1, 2), (4, 5)):
            for operator in self.operators:
                await operator.kill(down)
            for vault, account in itertools.product(range(len(self.readers)), NAMES):
                if secret := self.judge.models[vault].record(account).secret:
                    phone = self.readers[vault].for_account(account, state_file=None)
                    assert await phone.recover(secret.password) == secret.key, "a key is lost"
                    self.judge.login_at(vault, account)
            for operator in self.operators:
                await operator.start(down)
            await self._until_healthy()
        await self._look(NAMES)
        for operator, model in zip(self.operators, self.judge.models, strict=True):
            keys = sum(bool(model.record(account).secret) for account in NAMES)
            assert await operator.check_records() >= keys, "the nodes did not record their shares"

    async def _until_healthy(self) -> None:
        for operator in self.operators:
            await operator.until_healthy()

    async def _look(self, accounts: Iterable[str]) -> None:
        for account, (vault, reader) in itertools.product(accounts, enumerate(self.readers)):
            phone = reader.for_account(account, state_file=None)
            async with asyncio.timeout(PATIENCE_S):
                while (status := await phone.status()).state == "exhausted":  # noqa: ASYNC110
                    await asyncio.sleep(LOOK_S)
            left, used = status.guesses_remaining, was_used(status.era)
            self.judge.see(vault, account, status.state, left, used=used)

    async def _do(self, actions: Iterable[UserAction], *, healthy: bool = False) -> None:
        """Perform the users' actions.

        With `healthy`, an account must have moved to the new vault after two logins.
        """
        for action in actions:
            account = NAMES[action.account]
            moves = action.kind == "login" and self.judge.is_due_to_move(account)
            try:
                await getattr(self, f"_{action.kind}")(account)
                if moves and healthy:
                    await self._look([account])
                    await self._login(account)
                    self.judge.finish_move(account)
            except BaseException as error:
                error.add_note(f"in the action {action}, of the account {account}")
                raise
            await self._look([account])

    def _owner(self, account: str) -> AsyncVault:
        state_file = self.root / "first" / "clients" / f"{account}.json"
        return self.app.for_account(account, state_file=state_file)

    async def _register(self, account: str) -> None:
        secret = Secret(next(self.passwords), secrets.token_bytes(32))
        await self._owner(account).register(secret.password, secret.key, replace=True)
        self.judge.register(account, secret)

    async def _login(self, account: str) -> None:
        record = self.judge.record(account)
        if record.secret is None:
            await self._refused(self._owner(account), record)
        else:
            key = await self._owner(account).recover(record.secret.password)
            assert key == record.secret.key, "a key is lost: the password returns another one"
            self.judge.login(account)

    async def _guess(self, account: str) -> None:
        record, thief = self.judge.record(account), self.app.for_account(account, state_file=None)
        if record.secret is None:
            await self._refused(thief, record)
        else:
            with pytest.raises((WrongPassword, Locked)) as refused:
                await thief.recover(next(self.passwords))
            # The grace period is one second, so the lock can overtake the last guess's answer.
            left = 0 if refused.type is Locked else refused.value.remaining
            assert left == record.left - 1, "a guess is not counted once"
            self.judge.guess(account)

    async def _lock(self, account: str) -> None:
        while self.judge.record(account).secret:
            await self._guess(account)

    async def _delete(self, account: str) -> None:
        await self._owner(account).delete()
        self.judge.delete(account)

    async def _refused(self, phone: AsyncVault, record: Record) -> None:
        with pytest.raises(Locked if record == LOCKED else NotRegistered):
            await phone.recover(next(self.passwords))
