"""Three trials on one vault: everything lost, a majority lost, and old nodes switched on again."""

from __future__ import annotations

import asyncio
import sys
import time
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final

import aiohttp

from chaos import witness
from chaos.local.cluster import ProcessCluster, answers
from cluster.types import EPOCH_SPAN
from tools.restore_drill import restore
from tools.restore_drill.users import PATIENCE_S, POLL_S, Load, Users, for_all, key_of, password_of

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Sequence
    from pathlib import Path

    from chaos.local.cluster import ProcessNode

LIMIT: Final = 10
AFTER_RESTORE: Final = 3
GRACE_S: Final = 4
SAMPLE: Final = 200
"""Accounts whose count of guesses is read; the keys of all are recovered."""
STOLEN: Final = "stolen token"
STOLEN_GUESSES: Final = 4
"""What its thief uses up between the backup and the loss."""
EXPECTED: Final = {
    "one guess left": 1,
    "locked before the backup": "locked",
    "deleted before the backup": "none",
    "locked after the backup": "locked",
    "deleted after the backup": "none",
    "erased after the backup": "none",
    "new password after the backup": AFTER_RESTORE,
    STOLEN: AFTER_RESTORE,
}
"""Accounts, and what `Users.left` says after the restore."""
AFTER_UNDO: Final = {
    "deleted before the backup": AFTER_RESTORE,
    "deleted after the backup": AFTER_RESTORE,
    "erased after the backup": "none",
}
STOPPED_ITSELF: Final = 70


class Drill:
    """Prints its figures, and collects in `failures` what contradicts disaster-recovery.md."""

    def __init__(self, cluster: ProcessCluster, accounts: int, clients: int) -> None:
        self.cluster = cluster
        self.storage = cluster.root / "backups"
        self.users = Users(cluster.connection_file)
        self.accounts = [f"user-{number}" for number in range(accounts)]
        self.clients = clients
        self.failures: list[str] = []
        self.old: dict[int, ProcessNode] = {}
        """Copies of the nodes of the first life, which no restore reads."""
        self._stolen_id = ""
        self._phone = self.users.phone("phone", cluster.root / "phone.state")

    def say(self, what: str, value: object = None) -> None:
        """Print a figure, or without one a heading."""
        sys.stdout.write(f"{what}\n" if value is None else f"  {what:<64}{value}\n")
        sys.stdout.flush()

    def expect(self, what: str, found: object, wanted: object) -> None:
        """Print a figure that must have this value."""
        self.say(what, found if found == wanted else f"{found}  FAILED: expected {wanted}")
        if found != wanted:
            self.failures.append(f"{what}: {found}, expected {wanted}")

    @contextmanager
    def timed(self, what: str) -> Iterator[None]:
        """Print the time of a step."""
        began = time.monotonic()
        yield
        self.say(what, f"{time.monotonic() - began:.1f} s")

    async def fill(self) -> None:
        """Register the accounts."""
        users = self.users
        self.say("The vault")
        await for_all(users.register, EXPECTED)
        await users.guess("locked before the backup", LIMIT)
        await users.guess("one guess left", LIMIT - 1)
        await users.phone("deleted before the backup").delete()
        await self._phone.register(password_of("phone"), key_of("phone"))
        self._stolen_id = ((await users.phone(STOLEN).status()).registration_id or b"").hex()
        with self.timed(f"register {len(self.accounts):,} accounts"):
            await users.register_many(self.accounts)
        with self.timed("cluster backup, idle"):
            await self._back_up()
        await users.until_locked("locked before the backup")

    async def lose_everything(self) -> None:
        """Delete all disks and tokens under load; restore three data centers, then two more."""
        cluster = self.cluster
        self.say("Everything lost")
        async with Load(self.users, self.clients) as load:
            await load.until_more(self.clients)
            saved = list(load.registered)
            with self.timed("cluster backup, under load"):
                await self._back_up()
            await self._change_accounts()
            with self.timed("cluster backup --ended-only"):
                await asyncio.to_thread(restore.store_lists, cluster.connection_file, self.storage)
            await cluster.kill(*cluster.nodes)
        for number in cluster.nodes:
            self.old[number] = restore.set_aside(cluster, number, cluster.root / f"old-{number}")
        await restore.destroy(cluster, *cluster.nodes)
        with self.timed("from the decision to the first recovered key"):
            await self._restore([1, 2, 3])
        self.expect(
            "its SDK reports the restore", (await self._phone.status()).restored, wanted=True
        )
        await self._return_beside([4, 5])
        await self._bring_up([4, 5])
        await self._check_accounts(saved)
        await self._count_lost(load.registered[len(saved) :], "after the backup command began")

    async def _change_accounts(self) -> None:
        users, changed = self.users, "new password after the backup"
        await users.guess("locked after the backup", LIMIT)
        await users.guess(STOLEN, STOLEN_GUESSES)
        await users.phone("deleted after the backup").delete()
        await users.phone("erased after the backup").delete(final=True)
        await users.phone(changed).change_password(password_of(changed), "another password")
        await self._phone.recover(password_of("phone"))  # its receipt is now beyond the backup
        await users.until_locked("locked after the backup")

    async def _check_accounts(self, saved: Sequence[str]) -> None:
        users, sample = self.users, self.accounts[:SAMPLE]
        for account, wanted in EXPECTED.items():
            self.expect(f"account '{account}'", await users.left(account), wanted)
        for account, wanted in AFTER_UNDO.items():
            self.expect(f"account '{account}' after an undo", await users.undo(account), wanted)
        left = set(await for_all(users.left, sample))
        self.expect(f"guesses of {len(sample)} accounts that had ten", left, {AFTER_RESTORE})
        self.expect(
            "the last guess recovers its key", await users.recovers("one guess left"), wanted=True
        )
        everyone = [
            *self.accounts,
            *saved,
            "new password after the backup",
            "deleted after the backup",
        ]
        with self.timed(f"recover {len(everyone):,} keys"):
            back = await users.recover_many(everyone)
        self.expect("keys of the backup that came back", back, len(everyone))
        self.expect("guesses after that", set(await for_all(users.left, sample)), {LIMIT})
        await users.guess(STOLEN, LIMIT)
        self.expect("witness: thief's guesses after the restore", self._stolen()[1], AFTER_RESTORE)

    async def lose_majority(self) -> None:
        """Destroy three nodes under load; go on from the two survivors."""
        cluster, members = self.cluster, list(self.cluster.nodes)
        lost, survivors = members[:3], members[3:]
        self.say("Three of five lost")
        async with Load(self.users, self.clients) as load:
            await load.until_more(10 * self.clients)
            await restore.destroy(cluster, *lost)
        with self.timed("from the decision to the first recovered key"):
            for number in survivors:
                with self.timed(f"cluster backup --node {number}"):
                    await self._back_up(number)
            await restore.destroy(cluster, *survivors)
            await self._restore(members[2:])
        await self._count_lost(load.registered, "up to the loss")
        sample = self.accounts[:SAMPLE]
        back = sum(await for_all(self.users.recovers, sample))
        self.expect(f"earlier keys that came back, of {len(sample)}", back, len(sample))
        await self.users.guess(STOLEN, LIMIT)

    async def switch_old_nodes_on(self) -> None:
        """Nodes of the first life return: one, then three, and at last they meet a restored one."""
        cluster, old = self.cluster, self.old
        self.say("Old nodes, cut off from the restored ones")
        await cluster.kill(*cluster.nodes)  # they have the same ports
        given = self._old_shares()
        await cluster.launch(old[1])
        await _until_listening(old[1])
        hasty = Users(cluster.connection_file, timeout_s=2)
        async with hasty.vault:
            await hasty.guess(STOLEN, 1, cluster.root / "thief.state")
        self.expect("witness: shares from one alone", self._old_shares() - given, 0)
        for number in (2, 3):
            await cluster.launch(old[number])
        await _until_listening(old[2], old[3])
        thief = Users(cluster.connection_file)
        async with thief.vault:
            await thief.guess(STOLEN, LIMIT)
        before, after = self._stolen()
        had_left = LIMIT - STOLEN_GUESSES
        self.expect(
            f"witness: from three, which had {had_left} left", before - STOLEN_GUESSES, had_left
        )
        self.expect("witness: thief's guesses in all lives", before + after, LIMIT + AFTER_RESTORE)
        self.expect("witness: violations, of any account", self._testimony().violations(LIMIT), [])
        await cluster.spawn(4)
        await self._expect_ended("old nodes that end when one restored node starts", [1, 2, 3])
        await _until_listening(cluster.nodes[4])  # they must not have ended it in return

    async def _return_beside(self, numbers: Sequence[int]) -> None:
        given = self._old_shares()
        async with Load(self.users, 1):
            for number in numbers:
                await self.cluster.launch(self.old[number])
            await self._expect_ended("old nodes that end beside three restored ones", numbers)
        self.expect("witness: shares that they gave", self._old_shares() - given, 0)

    async def _expect_ended(self, what: str, numbers: Sequence[int]) -> None:
        ended = 0
        for node in (self.old[number] for number in numbers):
            async with asyncio.timeout(PATIENCE_S):
                code = await node.process.wait() if node.process else None
            ended += code == STOPPED_ITSELF and "from before the restore" in node.log.read_text()
        self.expect(what, ended, len(numbers))

    async def _back_up(self, node: int | None = None) -> None:
        await asyncio.to_thread(restore.back_up, self.cluster.connection_file, self.storage, node)

    async def _restore(self, numbers: Sequence[int]) -> None:
        with self.timed("cluster restore"):
            plan = await restore.prepare(self.cluster, self.storage)
        backups = plan.chosen.backups
        for each in backups.backups:
            self.say(
                f"backup of node {each.summary.node}, {backups.sources.count(each)} shards used",
                f"{each.summary.size:,} bytes, {each.summary.records:,} records",
            )
        await self._bring_up(numbers)
        key = await self._phone.recover(password_of("phone"))
        self.expect(
            "a phone with its state file recovers its key", key == key_of("phone"), wanted=True
        )

    async def _bring_up(self, numbers: Sequence[int]) -> None:
        with self.timed(f"hsm provision, {len(numbers)} at once"):
            await restore.provision(self.cluster, numbers)
        with self.timed(f"node restore, {len(numbers)} at once"):
            await restore.load_backup(self.cluster, self.storage, numbers)
        with self.timed(f"node run, until {len(numbers)} are ready"):
            await self.cluster.start(numbers)

    async def _count_lost(self, acknowledged: Sequence[str], when: str) -> None:
        lost = (await for_all(self.users.recovers_after_loss, acknowledged)).count(False)
        self.say(f"acknowledged registrations {when}", f"{lost} of {len(acknowledged)} lost")

    def _old_shares(self) -> int:
        return sum(map(len, witness.read(n.witness for n in self.old.values()).given.values()))

    def _testimony(self) -> witness.Testimony:
        return witness.read([*self.cluster.witnesses, *(n.witness for n in self.old.values())])

    def _stolen(self) -> tuple[int, int]:
        """The thief's guesses that got three shares: in the first life, and in later ones."""
        counts = [0, 0]
        for (registration, era), attempts in self._testimony().evaluated().items():
            if registration == self._stolen_id:
                counts[era >= EPOCH_SPAN] += len(attempts)
        return counts[0], counts[1]


async def _until_listening(*nodes: ProcessNode) -> None:
    async with asyncio.timeout(PATIENCE_S), aiohttp.ClientSession() as session:
        for node in nodes:
            while not await answers(session, f"http://{node.entry.ops}/livez"):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)


@asynccontextmanager
async def running(root: Path, *, accounts: int, shards: int, clients: int) -> AsyncIterator[Drill]:
    """A drill on a new vault in `root`; all its processes end with the block."""
    cluster = await ProcessCluster.create(
        root, wan="none", shards=shards, limit=LIMIT, grace_s=GRACE_S, witness=True
    )
    drill = Drill(cluster, accounts, clients)
    try:
        drill.storage.mkdir()
        await cluster.start()
        yield drill
    finally:
        await cluster.stop()
        for node in drill.old.values():
            await node.end()
        await drill.users.vault.close()
