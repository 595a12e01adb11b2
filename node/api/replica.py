"""The replicated records, for requests: propose a command, read after a Barrier (I7, I12).

The host's callbacks become awaitables, and its failures problems. A cancelled request stops
waiting; what it charged stays charged.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from cluster.api import Applied, NotAppended, ProposalResult, Unknown
from cluster.levels import UNDO_LEVEL
from cluster.state_machine.commands import (
    Activate,
    Attributable,
    Attributed,
    Barrier,
    BarrierOutcome,
    ChargeOutcome,
    Command,
    Delete,
    Hide,
    OutcomeStatus,
    Owner,
    SignIn,
    unwrapped,
)
from cluster.state_machine.outbox import Asker
from cluster.state_machine.record import HiddenRecord, Rules
from cluster.types import AttemptId, Index, NodeId, RecordId, ShardId
from node.admission.queue import waited_for_log
from node.problems import Charged, Code, Problem
from quorumvault_engines.api import Receipt
from quorumvault_engines.identifiers import account_hash, account_key, is_test_account, shard_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.api import ShareServer
    from cluster.host.host import Host
    from cluster.membership.cluster_file import ClusterFile
    from cluster.state_machine.record import Record
    from cluster.types import NodeId
    from node.api.tokens import Caller

PROPOSE_S: Final = 8.0
"""The proposer's deadline (`cluster.limits.PROPOSER_DEADLINE_S`); an election takes less."""
BUSY: Final = "busy"
"""The `reason` in a NotAppended result when too many proposals are running."""
DRAINING: Final = "draining"
"""The `reason` in a NotAppended result when this node is shutting down."""
DISK_FULL: Final = "disk-full"
"""The `reason` in a NotAppended result when this node has no room for log entries."""


class Replica:
    """One node's view of the replicated records."""

    def __init__(
        self,
        host: Host,
        cluster: ClusterFile,
        count: Callable[[ProposalResult], None],
        record_key: bytes,
        clock: Callable[[], float],
    ) -> None:
        """`count` is called with the result of every command; `clock` returns Unix time."""
        self.clock = clock
        self._account_key = cache(partial(account_key, record_key, cluster.cluster_id))
        self.rules = Rules(
            cluster.cluster_id, cluster.limit, cluster.epoch, cluster.undo_s, cluster.restored_at
        )
        self._absent = self.rules.absent()
        self._host = host
        self._cluster_id = cluster.cluster_id
        self._epoch = cluster.epoch
        self._shards = cluster.shards
        self._count = count

    def shard(self, record_id: bytes) -> ShardId:
        """The Raft group of the record."""
        return ShardId(shard_of(record_id, self._shards))

    def view(self, record_id: bytes) -> tuple[Record, Index]:
        """The record as this node has applied it; other nodes may be ahead.

        An account without a record gets an empty one in the first era.
        """
        record, index = self._host.view(RecordId(record_id))
        return record or self._absent, index

    def vouch(self, record_id: bytes) -> tuple[NodeId, ...] | None:
        """Return the shard's voters if this node can confirm that the account never had a key.

        Otherwise return None.
        """
        return self._host.vouch(RecordId(record_id))

    def may_be_late(self, record_id: bytes, attempt_id: bytes, sent_after_ns: int) -> bool:
        """Whether the request may be a delayed copy of an attempt that a past era has counted."""
        return self._host.may_be_late(RecordId(record_id), AttemptId(attempt_id), sent_after_ns)

    def attributed(
        self, caller: Caller, command: Attributable, sign_in: SignIn | None = None
    ) -> Command:
        """Return the command together with its account and the current time.

        The details of the token are not replicated. Only this node's Raft host gets them, for the
        audit trail.
        """
        owner = Owner(caller.tenant, account_hash(self._account_key(caller.tenant), caller.sub))
        attributed = Attributed(command, int(self.clock() * 1000), owner, sign_in)
        token = caller.issuer, caller.token_digest, caller.auth_time
        is_test = is_test_account(caller.tenant, caller.sub)
        self._host.expect(attributed, Asker(*token, caller.request_id, is_test))
        return attributed

    async def ordinary_deletion(self, record_id: bytes, era: int) -> Hide | Delete:
        """The command for a deletion that need not be final (deletion.md, Serving a deletion)."""
        if self._host.level() < UNDO_LEVEL:
            # Other nodes may be finalized already, and a Delete would erase a key that they hid.
            record, _ = self.view(record_id)
            if record.era < era:
                record, _ = await self.linearizable(record_id)
            if not isinstance(record, HiddenRecord):
                return Delete(record_id, era)
        return Hide(record_id, era, self._host.median_time_ms() or int(self.clock() * 1000))

    def share_servers(self, record_id: bytes) -> list[ShareServer]:
        """The nodes that can give shares for the record: one for each seat, the best first."""
        return self._host.share_servers(self.shard(record_id))

    def add_waiting(self, record_id: bytes, peer: NodeId) -> None:
        """Record that a peer waits for the record's latest command to be committed.

        The leader then sends that peer the entry and its commit at once.
        """
        self._host.add_waiting(RecordId(record_id), peer)

    def watch(self, record_id: bytes, callback: Callable[[], None]) -> Callable[[], None]:
        """Call `callback` whenever the record changes or its ledger row becomes durable.

        Returns a function that removes the callback. An exception in the callback ends the node.
        """
        return self._host.watch(RecordId(record_id), callback)

    def nodes_heard(self) -> int:
        """The number of nodes that this one hears, itself included."""
        return self._host.nodes_heard()

    async def propose(self, command: Command, shard: ShardId | None = None) -> ProposalResult:
        """Propose a command and wait for its result."""
        return (await self.propose_together([command], shard))[0]

    async def propose_together(
        self, commands: Sequence[Command], shard: ShardId | None = None
    ) -> list[ProposalResult]:
        """Propose commands in one turn of the Raft host, and wait for all their results.

        They usually share a commit. But each may fail alone, and their order is not guaranteed.
        """
        loop = asyncio.get_running_loop()
        began = loop.time()
        results: list[asyncio.Future[ProposalResult]] = [loop.create_future() for _ in commands]

        def done(result: asyncio.Future[ProposalResult], each: ProposalResult) -> None:
            self._count(each)
            if not result.done():
                result.set_result(each)

        proposals = [
            self._host.propose(each, timeout_s=PROPOSE_S, done=partial(done, result), shard=shard)
            for each, result in zip(commands, results, strict=True)
        ]
        try:
            return [await each for each in results]
        except asyncio.CancelledError:
            for proposal in proposals:
                proposal.cancel()
            raise
        finally:
            waited_for_log(loop.time() - began)

    async def wait_for_end_of_era(self, record_id: bytes, era: int, most_s: float) -> None:
        """Wait until this node has applied a later era of the record, but at most `most_s`."""
        loop, changed = asyncio.get_running_loop(), asyncio.Event()
        began = loop.time()
        unwatch = self.watch(record_id, changed.set)
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(most_s):
                    while self.view(record_id)[0].era <= era:
                        await changed.wait()
                        changed.clear()
        finally:
            unwatch()
            waited_for_log(loop.time() - began)

    async def applied(self, command: Command, shard: ShardId | None = None) -> Applied:
        """Propose a command and return its result. It must charge no guess and be safe to repeat.

        Raises:
            Problem: 503 or 429, with `charged: no`. After a 503 the command may take effect.

        """
        return require_applied(command, await self.propose(command, shard))

    async def linearizable(self, record_id: bytes) -> tuple[Record, Index]:
        """The record with all commands that were committed before this call.

        Raises:
            Problem: as `applied`.

        """
        await self.applied(Barrier(), self.shard(record_id))
        return self.view(record_id)

    def receipt(self, shard: ShardId, index: Index, version: int) -> Receipt:
        """Return the receipt for an answer, by which the client can detect a rollback."""
        return Receipt(
            cluster_id=self._cluster_id,
            shard=shard,
            index=index,
            version=version,
            restore_epoch=self._epoch,
        )


def require_known(command: Command, result: ProposalResult) -> None:
    """Raise Problem (503) unless the result says for certain what the command has done."""
    if isinstance(result, Unknown):
        raise not_applied(result, Charged.NO)
    if isinstance(result, Applied) and _refusal_in_doubt(command, result):
        raise Problem(
            Code.NO_QUORUM,
            "this node does not know whether the request took effect; ask again, at any node",
        )


def require_applied(command: Command, result: ProposalResult) -> Applied:
    """The result of a command that charges nothing; raises Problem as `Replica.applied` does."""
    require_known(command, result)
    if not isinstance(result, Applied):
        raise not_applied(result, Charged.NO)
    return result


def _refusal_in_doubt(command: Command, result: Applied) -> bool:
    """Whether the command was refused, but a duplicate of it in the log may still take effect.

    A command can be sent to the leader more than once. An earlier duplicate may be hidden in a
    snapshot that this node has installed. A later duplicate is certain to be refused only if the
    command's era is over, and an activation names no era.
    """
    outcome = result.outcome
    if isinstance(command, Barrier) or isinstance(outcome, BarrierOutcome):
        return False
    refusals = OutcomeStatus.STALE, OutcomeStatus.CONFLICT, OutcomeStatus.SUPERSEDED
    if outcome.status not in refusals:
        return False
    change = unwrapped(command)
    era_is_over = not isinstance(change, Activate) and change.era < outcome.era
    return result.jumped or (result.sends > 1 and not era_is_over)


def charged_by(result: Applied, outcome: ChargeOutcome) -> Charged:
    """Return whether this proposal charged the attempt: yes, no or unknown.

    `node.problems` explains each case.
    """
    if outcome.status is OutcomeStatus.DONE:
        return Charged.YES
    if result.jumped:
        return Charged.UNKNOWN
    if outcome.status is OutcomeStatus.REPLAYED and result.sends > 1:
        return Charged.UNKNOWN
    return Charged.NO


def not_applied(result: NotAppended | Unknown, charged: Charged) -> Problem:
    """The problem for a command that was not applied."""
    if isinstance(result, NotAppended) and result.reason == BUSY:
        return Problem(
            Code.BUSY, "too many commands are running; ask again shortly", charged=charged
        )
    if isinstance(result, NotAppended) and result.reason == DRAINING:
        return Problem(
            Code.DRAINING, "this node is shutting down; ask another node", charged=charged
        )
    if isinstance(result, NotAppended) and result.reason == DISK_FULL:
        return Problem(
            Code.BUSY, "this node is short of disk space; ask another node", charged=charged
        )
    return Problem(
        Code.NO_QUORUM,
        f"no quorum answered ({result.reason}); ask again, at any node",
        charged=charged,
    )
