"""A compromised data center in the simulated world, which sends forged frames in its node's name.

`Forger` replaces the node's host by one that only receives. It sends forged frames to one honest
host at a time: entries after the end of that host's log, committed at once, or a snapshot of
records that never existed. Each victim may get different ones, and cannot detect that.
"""

from __future__ import annotations

import hashlib

from chaos.sim import CLUSTER
from cluster.api import Give
from cluster.raft.messages import (
    Hello,
    HostFrame,
    RaftMessages,
    Welcome,
    decode_frame,
    encode_frame,
)
from cluster.snapshots.snapshot_file import SnapshotManifest, encode_manifest
from cluster.state_hash import EMPTY_HASH, add, encode_hash
from cluster.state_machine.commands import encode_command
from cluster.state_machine.log_entry import encode_entry
from cluster.state_machine.record import encode_record
from quorumvault_engines.encoding import u32
from tests.support.engines.raft_cluster import (
    APPEND,
    HEARTBEAT,
    SNAPSHOT,
    wire_entry,
    wire_message,
    wire_snapshot,
)

INCARNATION = 1_000_000
"""This exceeds every incarnation of the real node, so the other nodes accept the forged frames."""


class Puppet:
    """Replaces the host of the compromised node: it receives everything and does nothing."""

    def __init__(self):
        self.heard = []

    def on_frame(self, sender, payload):
        self.heard.extend((sender, item) for item in decode_frame(payload).items)

    def __getattr__(self, name):
        return lambda *_arguments, **_named: None


class Forger:
    """An attacker who controls the node with the id `owned`."""

    def __init__(self, world, owned):
        self.world, self.owned = world, owned
        self.nodes = world.nodes
        node = self.nodes[owned]
        node.crash()
        node.host = self.puppet = Puppet()
        world.links_changed()
        world.run(0.1)
        self.files = 0

    def say(self, victim, *items):
        frame = encode_frame(HostFrame(INCARNATION, list(items)))
        hello = encode_frame(HostFrame(INCARNATION, [Hello(CLUSTER.bytes, INCARNATION, bytes(16))]))
        for payload in (hello, frame):
            node = self.nodes[victim]
            if node.up:
                node.guard(node.host.on_frame, self.owned, payload)
                self.world.run(0.02)

    def raft(self, victim, kind, **fields):
        self.say(
            victim, RaftMessages([(0, wire_message(kind, sender=self.owned, to=victim, **fields))])
        )

    def group(self, victim):
        return self.nodes[victim].host.status().groups[0]

    def end(self, victim):
        """Return a term for forged messages, and the index and term of the victim's last entry.

        The forged term is the next one, so that no other node leads in it.
        """
        group = self.group(victim)
        raft = self.nodes[victim].host._core.raft
        return group.term + 1, group.last_index, raft.term_at(0, group.last_index)

    def log(self, victim, *entries, wait=0.3):
        """Append raw entries to the victim's log as committed; returns once they are durable."""
        term, last, last_term = self.end(victim)
        wired = [wire_entry(last + 1 + n, term, data) for n, data in enumerate(entries)]
        self.raft(
            victim, APPEND, term=term, index=last, log_term=last_term, commit=last + len(entries),
            entries=wired,
        )  # fmt: skip
        self.world.run(wait / 2)
        if self.nodes[victim].up:  # as a request for a share would, once the entries are applied
            self.nodes[victim].host._parts.durability.require_sync()
        self.world.run(wait / 2)

    def commit(self, victim, *commands):
        """Have the victim apply these commands."""
        sent = [(self.owned, 1, n, encode_command(command)) for n, command in enumerate(commands)]
        before = self.group(victim).applied
        self.log(victim, encode_entry(sent))
        if self.nodes[victim].up:
            assert self.group(victim).applied > before

    def install(self, victim, records, *, voters=None, learners=(), revision=0):
        """Have the victim replace the shard by `records`; returns whether it did."""
        term, last, _ = self.end(victim)
        index, state, data = last + 100, EMPTY_HASH, b""
        for record_id, record in sorted(records.items()):
            value = encode_record(record)
            state = add(state, record_id, value)
            data += record_id + u32(len(value)) + value
        self.files += 1
        name = f"out-0-{self.files}"
        self.nodes[self.owned].files[name] = data
        said = SnapshotManifest(
            name, 0, index, term, len(data), hashlib.sha256(data).digest(), len(records),
            encode_hash(state), revision,
        )  # fmt: skip
        voters = list(self.world.node_ids if voters is None else voters)
        self.raft(
            victim, SNAPSHOT, term=term,
            snapshot=wire_snapshot(index, term, voters, encode_manifest(said), learners),
        )  # fmt: skip
        self.world.run(1)
        return self.nodes[victim].up and self.group(victim).applied >= index

    def heartbeat(self, victim, commit):
        term, _, _ = self.end(victim)
        self.raft(victim, HEARTBEAT, term=term, commit=commit)

    def welcome(self, victim, marks):
        """Send forged log positions in answer to the Hello of a victim that has just started."""
        self.world.until(lambda: self._greeted(victim), what="its Hello")
        hello = self._greeted(victim)
        answer = Welcome(hello.nonce, True, hello.incarnation - 1, marks)
        frame = encode_frame(HostFrame(INCARNATION, [answer]))
        node = self.nodes[victim]
        node.guard(node.host.on_frame, self.owned, frame)
        self.world.run(1)

    def refuse(self, victim):
        """Tell a running victim that the attacker has seen a later incarnation of it."""
        host = self.nodes[victim].host
        later = host.status().incarnation + 1
        self.say(victim, Welcome(host._parts.nonce, False, later, []))

    def _greeted(self, victim):
        """The Hello of the victim's present process, if it was received."""
        incarnation = self.nodes[victim].host.status().incarnation
        for sender, item in self.puppet.heard:
            if sender == victim and isinstance(item, Hello) and item.incarnation == incarnation:
                return item
        return None

    def record(self, victim, record_id):
        return self.nodes[victim].host.view(record_id)[0]

    def gives(self, victim, record_id, attempt_id):
        """Whether the victim would give its share, in the present era of its record."""
        record = self.record(victim, record_id)
        era = 0 if record is None else record.era
        host = self.nodes[victim].host
        assert record_id not in host._core.overlay.ledger_changed, "its row is not written yet"
        return isinstance(host.share_verdict(record_id, era, attempt_id), Give)

    def alarms(self, victim):
        return "\n".join(self.nodes[victim].host.status().alarms)
