"""Plays a compromised data center that becomes the Raft leader with a forged log.

Raft does not tolerate Byzantine nodes. An attacker with one node's certificate can claim a longer
log and a later term, win an election, and send the others a snapshot of records that never existed,
then entries. The ledgers keep this from giving more guesses (crypto.md, Ledger). This file makes
the attack with the real Raft core.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from cluster import limits, state_hash
from cluster.raft.messages import RaftMessages, SnapshotProgress
from cluster.snapshots import snapshot_file
from cluster.state_machine.commands import Command, encode_command
from cluster.state_machine.log_entry import encode_entry
from cluster.transport.framing import HOST_CHANNEL
from quorumvault_engines._engines import MultiRaft
from quorumvault_engines.encoding import u32
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.support.system.intruder import Intruder

LEADER = 2
NAME = "out-0-forged"
TICK_S = limits.TICK_MS / 1000


def varint(value: int) -> bytes:
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def raft_message(
    kind: int, to: int, sender: int, term: int, *, index: int = 0, commit: int = 0
) -> bytes:
    """A raft-rs message in protobuf."""
    fields = {1: kind, 2: to, 3: sender, 4: term, 6: index, 8: commit}
    return b"".join(varint(field << 3) + varint(value) for field, value in fields.items())


TIMEOUT_NOW = 14


class ForgedLeader:
    """Leads shard 0 with `records` as its state, from log position (term, index) on."""

    def __init__(
        self, intruder: Intruder, term: int, index: int, records: Mapping[bytes, bytes]
    ) -> None:
        self._intruder = intruder
        self._term, self._index = term, index
        self._voters = sorted([intruder.node_id, *intruder.peers])
        self._manifest = self._write_snapshot(records)
        self._sequence = 0
        self._ended = False
        self.leads = False
        self.installed: set[int] = set()
        self.applied = index
        intruder.call(self._begin())
        wait_until(lambda: self.leads, "the lie is elected")
        wait_until(lambda: self.installed == set(intruder.peers), "the lie is installed by all")

    def _write_snapshot(self, records: Mapping[bytes, bytes]) -> snapshot_file.SnapshotManifest:
        state, data = state_hash.EMPTY_HASH, b""
        for record_id, value in sorted(records.items()):
            state = state_hash.add(state, record_id, value)
            data += record_id + u32(len(value)) + value
        with self._intruder.files.create(NAME) as file:
            file.write(data)
        return snapshot_file.SnapshotManifest(
            NAME, 0, self._index, self._term, len(data), hashlib.sha256(data).digest(),
            len(records), state_hash.encode_hash(state),
        )  # fmt: skip

    async def _begin(self) -> None:
        intruder = self._intruder
        self._raft = MultiRaft(
            intruder.node_id,
            heartbeat_tick=limits.HEARTBEAT_TICKS,
            election_tick=limits.ELECTION_TICKS,
            min_election_tick=limits.MIN_ELECTION_TICKS,
            max_election_tick=limits.MAX_ELECTION_TICKS,
            max_size_per_msg=limits.MAX_MESSAGE_BYTES,
            max_inflight=limits.MAX_INFLIGHT_MESSAGES,
            max_uncommitted=limits.MAX_UNCOMMITTED_BYTES,
            max_committed_per_ready=limits.MAX_COMMITTED_BYTES,
        )
        self._raft.add_group(
            0, term=self._term, vote=0, commit=self._index, applied=self._index,
            truncated_index=self._index, truncated_term=self._term, voters=self._voters,
            learners=[], entries=[],
        )  # fmt: skip
        intruder.on_raft = self._on_raft
        # Campaign as if leadership had been transferred, so that the other nodes vote although they
        # still hear their leader.
        accomplice = intruder.peers[0]
        now = raft_message(TIMEOUT_NOW, intruder.node_id, accomplice, self._term)
        self._raft.step_frame(accomplice, [(0, now)])
        self._pump()
        intruder._loop.call_later(TICK_S, self._tick)

    def _tick(self) -> None:
        if self._ended:
            return
        for peer in self._intruder.peers:
            for said in self._intruder.heard(peer, SnapshotProgress):
                if said.state == "done" and peer not in self.installed:
                    self.installed.add(peer)
                    self._raft.report_snapshot(0, peer, True)
        self._raft.tick_all()
        self._pump()
        self._intruder._loop.call_later(TICK_S, self._tick)

    def _on_raft(self, peer: int, item: RaftMessages) -> None:
        if not self._ended:
            self._raft.step_frame(peer, item.messages)
            self._pump()

    def _pump(self) -> None:
        raft = self._raft
        while raft.has_ready():
            ready = raft.ready(0)
            raft.advance_append_async(0)
            raft.on_persist_ready(0, ready.number)
            if ready.committed:
                self.applied = ready.committed[-1][0]
                raft.advance_apply_to(0, self.applied)
            for to, message in [*ready.messages, *ready.persisted_messages]:
                frame = self._intruder.frame(RaftMessages([(0, message)]))
                self._intruder.links.send(to, HOST_CHANNEL, frame)
        self.leads = raft.status(0).role == LEADER
        if raft.snapshots_wanted():
            raft.set_snapshot(
                0, snapshot_file.encode_manifest(self._manifest), self._index, self._term,
                self._voters, [],
            )  # fmt: skip

    def commit(self, *commands: Command) -> None:
        """Append commands to the log; returns when a majority has them."""

        async def propose() -> int:
            sent = []
            for command in commands:
                self._sequence += 1
                sent.append((1, 1, self._sequence, encode_command(command)))
            _, index = self._raft.propose(0, encode_entry(sent))
            self._pump()
            return index

        index = self._intruder.call(propose())
        wait_until(lambda: self.applied >= index, "the forged entry is committed")

    def end(self) -> None:
        """Stop sending."""

        async def stop() -> None:
            self._ended = True
            self._intruder.on_raft = None
            del self._raft

        self._intruder.call(stop())
