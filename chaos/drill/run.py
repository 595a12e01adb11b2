"""Runs a drill, from the registration of its accounts to their deletion.

In between, the accounts make calls while the operator injects faults, and are then checked.

A drill sends only the requests of ordinary clients, for a fixed number of accounts.
"""

from __future__ import annotations

import asyncio
import random
import re
import secrets
import time
from contextlib import contextmanager, suppress
from itertools import cycle
from typing import TYPE_CHECKING, Any, Final, Protocol

from chaos.clients.client import Client, RefusedError
from chaos.drill.accounts import Account, ForeignKeyError, Guesser, Owner
from chaos.drill.vault import RunningVault
from chaos.drill.verdict import DrillReport, report_of
from chaos.history import OperationHistory
from chaos.timeline import QUORUM, timeline_of
from quorumvault_admin import errors

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterable, Iterator

    from chaos.timeline import Timeline
    from quorumvault.connection import ConnectionFile

PREFIX: Final = "drill-"
OWNERS: Final = 7
GUESSERS: Final = 3
"""Only these accounts use all their guesses. The alert LockoutSpike needs more than 20."""
READERS: Final = range(1_000, 2_000)
"""The numbers of the readers in the history."""
STEP_S: Final = 4.0
"""The mean pause of an account between two steps."""
READ_EVERY_S: Final = 1.0
TICK_S: Final = 0.25
CLEANUP_S: Final = 15.0


class Watcher(Protocol):
    """Shows a drill while it runs."""

    def say(self, text: str) -> None:
        """Show a message that announces the drill's next phase."""

    def tick(self, drill: Drill) -> None:
        """Update the display of the drill's progress.

        It is called a few times a second, from the end of the registrations to the final checks.
        """


def account_prefix(name: str | None) -> str:
    """The beginning of the accounts' names; raises InvalidInputError."""
    if name is not None and not re.fullmatch(r"[A-Za-z0-9_.-]{1,64}", name):
        raise errors.InvalidInputError(
            f"--name {name!r}: use 1 to 64 letters, digits, dots, hyphens and underscores"
        )
    return f"{PREFIX}{name or secrets.token_hex(4)}-"


class Drill:
    """One drill against a running vault.

    Args:
        connection: the vault's connection file, with a tenant's key.
        prefix: the prefix of the accounts' names, from `account_prefix`.
        watcher: shows the progress.
        seconds: how long the clients work.
        wait_s: how long the registrations before that may take, and the final checks after it.
    """

    def __init__(
        self,
        connection: ConnectionFile,
        prefix: str,
        watcher: Watcher,
        *,
        seconds: float,
        wait_s: float,
    ) -> None:
        self._watcher, self._seconds, self._wait_s = watcher, seconds, wait_s
        self._tenant = connection.issuer
        self._interrupted = False
        self._finishing = asyncio.Event()
        self._began_ns = 0
        self.vault = RunningVault(connection)
        self.history = OperationHistory()
        self.accounts = [self._account(prefix, n) for n in range(1, OWNERS + GUESSERS + 1)]

    def _account(self, prefix: str, number: int) -> Account:
        client = (self.vault, number, self.history, random.SystemRandom(), f"{prefix}{number}")
        if number <= OWNERS:
            return Owner(*client)
        return Guesser(*client, exhausted_at=(number - OWNERS) / GUESSERS)

    @property
    def elapsed_s(self) -> float:
        """The time since the registrations ended."""
        return (self.history.now_ns() - self._began_ns) / 1e9

    def interrupt(self) -> None:
        """End the current phase early, as Ctrl-C does."""
        self._interrupted = True

    async def run(self) -> DrillReport:
        """Run the drill, and delete its keys however it ends.

        Raises:
            AdminError: the drill could not begin.
        """
        try:
            await self._register()
            began_at = time.time()
            timeline, calls = await self._observe()
            events = list(self.history.events)
        finally:
            await self._clean_up()
            await self.vault.close()
        return report_of(
            self.accounts, events, timeline, calls=calls, tenant=self._tenant, began_at=began_at
        )

    async def _register(self) -> None:
        first, last = self.accounts[0].account, self.accounts[-1].account
        self._watcher.say(f"Registering keys for the accounts {first} to {last}.")
        try:
            await self._prepare(each.claim() for each in self.accounts)
            if self.vault.limit < 2:
                raise errors.InvalidInputError(
                    "this vault allows only one guess, so every login would exhaust an account; "
                    "run the drill on a vault with a higher limit"
                )
            await self._prepare(each.new_key() for each in self.accounts)
        except ForeignKeyError as error:
            raise errors.ConflictError(
                f"the account {error} has a key that this drill did not create, and the key was "
                "not touched; choose another --name, or leave that option out"
            ) from error
        except RefusedError as error:
            raise errors.AdminError(f"the vault refused the drill's request: {error}") from error

    async def _prepare(self, work: Iterable[Coroutine[Any, Any, None]]) -> None:
        """Run the drill's preparations concurrently, and raise an error unless they end in time."""
        tasks = [asyncio.create_task(each) for each in work]
        try:
            if await self._wait(tasks, self._wait_s, preparing=True):
                return
        finally:
            await _cancel(tasks)
        problems = self.vault.describe_problems() or "no answer"
        if len(self.vault.denying) >= QUORUM:
            raise errors.DeniedError(
                f"the vault refuses the tokens of the tenant {self._tenant!r} ({problems}); "
                "check --key, or the tenant in the connection file"
            )
        answers = "refusing" in self.vault.states.values()
        raise (errors.NoQuorumError if answers else errors.UnreachableError)(
            f"the vault did not serve the drill within {self._wait_s:g} s ({problems}); "
            "start the drill while the vault works, and inject the faults afterwards"
        )

    async def _observe(self) -> tuple[Timeline, int]:
        """Let the accounts make calls for the drill's duration, and then check them.

        Return the timeline, and the number of calls that were completed before the checks.
        """
        self._watcher.say(f"Inject your faults now. The drill runs for {self._seconds:g} s.")
        self._began_ns = self.history.now_ns()
        for each in self.accounts:
            each.completed = 0
        readers = [asyncio.create_task(self._read(*x)) for x in enumerate(self.vault.urls)]
        workers = [asyncio.create_task(self._work(each)) for each in self.accounts]
        try:
            await self._wait([*readers, *workers], self._seconds, shown=True)
            calls = sum(each.completed for each in self.accounts)
            self._finishing.set()
            self._watcher.say(
                f"Checking every key and count. This waits up to {self._wait_s:g} s for the vault."
            )
            await self._wait(workers, self._wait_s, shown=True)
        finally:
            await _cancel([*readers, *workers])
        timeline = timeline_of(
            self.history.events,
            readers=READERS,
            names=self.vault.names,
            begin_ns=self._began_ns,
            end_ns=self.history.now_ns(),
        )
        return timeline, calls

    async def _read(self, place: int, node: int) -> None:
        """Read the drill's accounts at this node in an endless cycle, to see whether it serves."""
        for each in cycle([*self.accounts[place:], *self.accounts[:place]]):
            reader = Client(self.vault, READERS[place], self.history, each.random, each.account)
            with _recording_failure(each):
                await reader.send(node, "observe", "GET", "/v1/record")
            await asyncio.sleep(READ_EVERY_S)

    async def _work(self, account: Account) -> None:
        """Run one account's steps until the drill ends, and then make its final check.

        The account stops after a wrong answer from the vault, so that the final check sees the
        damage.
        """
        pause_s = STEP_S * (account.number - 1) / len(self.accounts)
        with _recording_failure(account):
            while not account.expect.broken and await self._pause(pause_s):
                await account.look(None)  # so that no guess is made at somebody else's key
                await account.step(self.elapsed_s / self._seconds)
                pause_s = STEP_S * account.random.uniform(0.5, 1.5)
        await self._finishing.wait()
        if not account.foreign:
            with _recording_failure(account):
                await account.look(None)
                await account.check()

    async def _pause(self, seconds: float) -> bool:
        """Sleep for `seconds` or until the drill ends, and return whether it is still running."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._finishing.wait()
        return not self._finishing.is_set()

    async def _clean_up(self) -> None:
        async def delete(account: Account) -> None:
            with _recording_failure(account):
                await account.delete()

        used = [each for each in self.accounts if each.registrations and not each.foreign]
        tasks = [asyncio.create_task(delete(each)) for each in used]
        await self._wait(tasks, min(CLEANUP_S, self._wait_s))
        await _cancel(tasks)
        if left := [each.account for each in used if not each.deleted]:
            self._watcher.say(f"The keys of these accounts were not deleted: {', '.join(left)}.")

    async def _wait(
        self,
        tasks: Iterable[asyncio.Task[None]],
        seconds: float,
        *,
        preparing: bool = False,
        shown: bool = False,
    ) -> bool:
        """Return whether all tasks ended in time and before an interrupt; raises their errors."""
        deadline, pending = time.monotonic() + seconds, set(tasks)
        while pending and time.monotonic() < deadline:
            done, pending = await asyncio.wait(pending, timeout=TICK_S)
            for task in done:
                task.result()
            if shown:
                self._watcher.tick(self)
            interrupted, self._interrupted = self._interrupted, False
            if preparing and interrupted:
                raise errors.CancelledError("interrupted before the drill began")
            if interrupted or (preparing and len(self.vault.denying) >= QUORUM):
                break
        return not pending


@contextmanager
def _recording_failure(account: Account) -> Iterator[None]:
    """Record a refusal or an unusable answer as the account's failure, and do not raise it.

    So only this account stops, and the drill still reaches its verdict.
    """
    try:
        with suppress(RefusedError, ForeignKeyError):  # The account has recorded these.
            yield
    except (KeyError, TypeError, ValueError) as error:
        account.expect.refused(f"an answer could not be used ({type(error).__name__}: {error})")


async def _cancel(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
