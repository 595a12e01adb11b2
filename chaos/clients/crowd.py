"""The clients of a chaos run: phones, which register and log in, and probes, which only read.

Each phone does one operation after the other (`chaos.clients.phone`). A probe reads the same record
at the same node again and again, which shows when a shard has no service. New accounts are added
throughout the run, because a first registration has its own steps.

If a phone gives up, that is a violation only if a quorum could have served it. So a phone's time
limit starts again while the probes find most nodes down, or while the faults leave no quorum. The
run has its own limit for how long the nodes may take to come back.
"""

from __future__ import annotations

import asyncio
import random
import time
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Self

from chaos.active_faults import ActiveFaults
from chaos.clients.client import Client, Endpoints, OutOfPatienceError, RefusedError
from chaos.clients.phone import TOKEN_AGE_S, Phone
from chaos.history import OperationHistory
from quorumvault.connection import TOKEN_LIFETIME_S
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from chaos.clients.expectation import Expectation

PHONE_REQUEST_S: Final = 8.0
PROBE_REQUEST_S: Final = 2.0
PROBE_EVERY_S: Final = 0.4
THINK_S: Final = 0.1
QUIET_S: Final = 10.0
"""The pause between the requests of a phone or probe during `Crowd.stand_back`.

It leaves the capacity of a slow vault to the users whose calls are measured.
"""
NEWCOMER_EVERY_S: Final = 2.0
NEWCOMERS: Final = 200
"""The most accounts that are added during a run.

The number is limited because every account is read through every node at the end.
"""
DELETE_S: Final = 20.0
PROBES_FROM: Final = 1_000
FINAL_FROM: Final = 5_000
CANDIDATES: Final = 400
"""The most account names to try in order to find one for every shard.

With 16 shards, 60 are enough on average.
"""


class Crowd:
    """The clients of one run. Use `async with`, then `start`, then `stop`.

    Args:
        connection_file: the vault's connection file.
        count: number of phones.
        seed: the seed of all random choices.
        shards: the vault's number of shards. Each shard gets probes.
        limit: guesses per registration.
        prefix: the prefix of all account names.
        faults: the driver's faults, which tell whether a quorum is left.
        waits_for_locks: whether a phone that has no guesses left waits until it is locked.
        grace_s: the vault's grace period.
    """

    def __init__(
        self,
        connection_file: Path,
        *,
        count: int,
        seed: int,
        shards: int,
        limit: int,
        prefix: str = "",
        faults: ActiveFaults | None = None,
        waits_for_locks: bool = True,
        grace_s: float = 0.0,
    ) -> None:
        self._file = connection_file
        self._count = count
        self._seed = seed
        self._shards = shards
        self._limit = limit
        self._prefix = prefix
        self._faults = faults or ActiveFaults()
        self._waits_for_locks = waits_for_locks
        self._grace_s = grace_s
        self.history = OperationHistory()
        self.phones: list[Phone] = []
        self.records: dict[str, bytes] = {}
        self.shards: dict[str, int] = {}
        """Account → its shard."""
        self.ended: list[str] = []
        """Errors with which phones gave up; each is a violation."""
        self._vaults: list[Endpoints] = []
        self._phone_tasks: list[asyncio.Task[None]] = []
        self._newcomer_tasks: list[asyncio.Task[None]] = []
        self._probe_tasks: dict[tuple[int, int], asyncio.Task[None]] = {}
        self._probed: dict[int, Client] = {}
        self._down: set[int] = set()
        """The nodes to which the last probe could not connect."""
        self._stopping = False
        self._quiet_until = 0.0

    async def __aenter__(self) -> Self:
        """Open the connections of the phones and the probes.

        The probes use short-lived tokens as an app does, so a node with a wrong clock refuses them.
        """
        connect = partial(Endpoints.connect, self._file, limit=self._limit)
        self._vaults.append(await connect(request_s=PHONE_REQUEST_S, token_age_s=TOKEN_AGE_S))
        self._vaults.append(await connect(request_s=PROBE_REQUEST_S))
        self._vaults[0].scope += " vault:undo"  # It has an effect only if the tenant may undo.
        self._vaults[1].token_s = TOKEN_LIFETIME_S
        return self

    async def __aexit__(self, *_: object) -> None:
        """Cancel the running clients."""
        tasks = [*self._phone_tasks, *self._newcomer_tasks, *self._probe_tasks.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for vault in self._vaults:
            await vault.session.close()

    @property
    def _vault(self) -> Endpoints:
        return self._vaults[0]

    @property
    def expectations(self) -> list[Expectation]:
        """For each phone, what it knows of its account and the contradictions that it has found."""
        return [phone.expect for phone in self.phones]

    async def start(self) -> None:
        """Register every account and start the clients."""
        self.phones = [
            Phone(
                self._vault,
                number,
                self.history,
                random.Random(f"{self._seed} phone {number}"),  # noqa: S311 - a seed reproduces
                f"{self._prefix}phone-{number}",
                waits_for_lock=self._waits_for_locks,
                grace_s=self._grace_s,
                calm_since=self._calm_since,
            )
            for number in range(self._count)
        ]
        await asyncio.gather(*(phone.register(b"right") for phone in self.phones))
        for phone in self.phones:
            self.records[phone.account] = phone.record_id
            self.shards[phone.account] = shard_of(phone.record_id, self._shards)
        await self._register_probed()
        self._phone_tasks = [asyncio.create_task(self._go_on(phone)) for phone in self.phones]
        self._newcomer_tasks = [asyncio.create_task(self._register_newcomers())]
        self.use_nodes(self._vault.urls)

    def _calm_since(self) -> float:
        changes_ns = (each.ended_ns or each.began_ns for each in self._faults.injected)
        return max(changes_ns, default=0) / 1e9

    async def _register_newcomers(self) -> None:
        draws = random.Random(f"{self._seed} newcomers")  # noqa: S311 - a seed reproduces
        for number in range(NEWCOMERS):
            await self._pause(NEWCOMER_EVERY_S)
            if self._stopping:
                return
            phone = Phone(
                self._vault, self._count, self.history, draws, f"{self._prefix}newcomer-{number}"
            )
            with self._noting_errors(phone):
                await phone.register(b"right")
            self.records[phone.account] = phone.record_id
            if phone.record_id:
                self.shards[phone.account] = shard_of(phone.record_id, self._shards)

    async def _register_probed(self) -> None:
        """Register one record per shard for the probes."""
        draws = random.Random(f"{self._seed} probes")  # noqa: S311 - a seed reproduces
        for number in range(CANDIDATES):
            if len(self._probed) == self._shards:
                return
            account = f"{self._prefix}probed-{number}"
            client = Client(self._vault, PROBES_FROM, self.history, draws, account)
            await client.register(b"probed")
            shard = shard_of(client.record_id, self._shards)
            self.shards[account] = shard
            self.records[account] = client.record_id
            self._probed.setdefault(shard, client)

    def use_nodes(self, urls: Mapping[int, str]) -> None:
        """Use these nodes from now on."""
        for vault in self._vaults:
            vault.urls = dict(urls)
        for node in urls:
            for shard, client in self._probed.items():
                if (shard, node) not in self._probe_tasks:
                    number = PROBES_FROM + 1 + len(self._probe_tasks)
                    probe = Client(
                        self._vaults[1], number, self.history, client.random, client.account
                    )
                    task = asyncio.create_task(self._probe(probe, node))
                    self._probe_tasks[shard, node] = task

    def trust(self, authorities: str) -> None:
        """Trust these authorities too, in PEM."""
        for context in filter(None, (vault.context for vault in self._vaults)):
            context.load_verify_locations(cadata=authorities)

    def stand_back(self, seconds: float) -> None:
        """Make the clients send few requests for this long, and never give up meanwhile.

        All answers are still checked.
        """
        self._quiet_until = self._vault.down_at = time.monotonic() + seconds

    async def _pause(self, usual_s: float) -> None:
        await asyncio.sleep(max(usual_s, min(QUIET_S, self._quiet_until - time.monotonic())))

    async def _probe(self, probe: Client, node: int) -> None:
        while not self._stopping and node in probe.vault.urls:
            if (await probe.send(node, "observe", "GET", "/v1/record")).sent:
                self._down.discard(node)
            else:
                self._down.add(node)
            if not self._faults.leaves_quorum(probe.vault.urls, self._down):
                self._vault.down_at = max(time.monotonic(), self._quiet_until)
            await self._pause(PROBE_EVERY_S)

    async def _go_on(self, phone: Phone) -> None:
        with self._noting_errors(phone):
            while not self._stopping:
                await phone.one()
                await self._pause(THINK_S)

    @contextmanager
    def _noting_errors(self, phone: Phone) -> Iterator[None]:
        try:
            yield
        except OutOfPatienceError as error:
            self.ended.append(f"liveness: {phone.account} gave up: {error}")
        except RefusedError as error:
            self.ended.append(f"I4: {phone.account} got a permanent error: {error}")

    async def everybody(self, timeout_s: float, least: int = 0) -> None:
        """Wait until each running phone has finished two more operations, and `least` in total.

        A phone's time limit starts again whenever it finds its account exhausted but not yet
        locked. That wait has a limit of its own.

        Raises:
            TimeoutError: the message names the phones that have not finished in time.

        """
        target = {phone.account: max(phone.done + 2, least) for phone in self.phones}
        began = time.monotonic()
        while True:
            waiting = [
                phone
                for phone, task in zip(self.phones, self._phone_tasks, strict=True)
                if not task.done() and phone.done < target[phone.account]
            ]
            if not waiting:
                return
            due = time.monotonic() - timeout_s
            late = [each.account for each in waiting if max(began, each.seen_in_grace_at) < due]
            if late:
                raise TimeoutError(f"{', '.join(late)} not served within {timeout_s:g} s")
            await asyncio.sleep(0.1)

    async def stop(self) -> None:
        """Finish the running operations; raises unexpected errors."""
        self._stopping = True
        await asyncio.gather(*self._phone_tasks, *self._newcomer_tasks, *self._probe_tasks.values())

    async def read_everywhere(self) -> None:
        """Read each account through each node.

        Raises:
            OutOfPatienceError: a node did not answer for an account.
        """
        await asyncio.gather(*(self._look(number) for number in range(len(self.shards))))

    async def delete_accounts(self) -> list[str]:
        """Delete all accounts of the crowd, and return those that could not be deleted.

        These requests are not recorded in the history.
        """
        left = set(self.records)

        async def delete(vault: Endpoints, account: str) -> None:
            client = Client(vault, 0, OperationHistory(), random.SystemRandom(), account)
            while not await client.erase():  # noqa: ASYNC110 - it polls the vault
                await asyncio.sleep(0.2)
            left.remove(account)

        with suppress(OSError):  # which includes TimeoutError
            async with asyncio.timeout(DELETE_S), await Endpoints.connect(self._file) as vault:
                await asyncio.gather(*(delete(vault, x) for x in left), return_exceptions=True)
        return sorted(left)

    async def _look(self, number: int) -> None:
        account = sorted(self.shards)[number]
        draws = random.Random(number)  # noqa: S311 - it draws nothing
        looker = Client(self._vault, FINAL_FROM + number, self.history, draws, account)
        for node in self._vault.urls:
            deadline = time.monotonic() + PHONE_REQUEST_S * 3
            while not (await looker.send(node, "observe", "GET", "/v1/record")).ok:
                if time.monotonic() > deadline:
                    raise OutOfPatienceError(f"node {node} does not show {account}")
                await asyncio.sleep(0.2)
