"""The simulated cluster for scenario tests, with steps such as "kill this node when it sends".

`Stage` records the answers to clients and the nodes that gave shares. At every step it checks that
a node votes once in a term, a term has one leader, and an index has one entry. `final_checks` has
the checks at the end of a scenario.
"""

from dataclasses import dataclass, field

from chaos.sim import Account, Killed, World
from cluster.api import Applied, Give, NotAppended, Unknown, Wait
from cluster.ports import Batch
from cluster.raft.messages import HostFrame, RaftMessages, decode_frame, encode_frame
from cluster.state_machine.commands import Barrier, encode_command
from tests.support.engines.raft_cluster import APPEND, HEARTBEAT, SNAPSHOT, VOTE, VOTE_RESPONSE

LOST, THERE = "lost", "there"
"""What happens to the batch in flight when a process ends."""
REJECT_FIELD = 10


@dataclass
class Call:
    """A command of a client at one node, and its result."""

    node: int
    command: object
    shard: int
    results: list = field(default_factory=list)

    @property
    def result(self):
        return self.results[0] if self.results else None

    @property
    def status(self):
        """The outcome, such as "done", "unknown" or "not appended", or None while it is open."""
        match self.result:
            case Applied(outcome=outcome):
                return str(getattr(outcome, "status", "done"))
            case Unknown():
                return "unknown"
            case NotAppended():
                return "not appended"
        return None


class Stage(World):
    """Five nodes with one shard, which are checked at every step.

    A frame can still arrive after its sender has ended.
    """

    def __init__(self, seed=1, *, shards=1, limit=3, **world):
        super().__init__(seed, shards=shards, limit=limit, **world)
        self.orphan_frames = True
        self.calls = []
        self.asked = []
        """Each (account, attempt, era) for which the nodes are asked for shares."""
        self.shares = {}
        """The nodes that gave a share for each (record, registration, era, attempt)."""
        self.log = {}
        """The entry that was applied at each (shard, index)."""
        self.votes = {}
        self.leaders = {}
        self.wires = []
        """Functions of (sender, receiver, frame). A frame is lost if any returns true."""
        self.edits = []
        """Functions of (sender, receiver, header). A Raft message is lost if any is true."""
        self._hosts = {}
        self._given = {}
        self.moments.append(self._watch)
        for node in self.nodes.values():
            node.start()
        self._elect_somebody(seed)

    def _elect_somebody(self, seed):
        """Elect a first leader, chosen by the seed, without waiting for a timeout."""
        self.until(lambda: all(node.running.status().stepping for node in self.alive))
        first = self.node_ids[seed % len(self.node_ids)]
        for shard in range(self.shards):
            self.host(first)._core.raft.campaign(shard)
        self.until(self.led, what="a leader")

    @property
    def followers(self):
        leader = self.leader()
        return [node.id for node in self.alive if node.id != leader]

    def others(self, *nodes):
        return [node for node in self.node_ids if node not in nodes]

    def host(self, node):
        return self.machines[node].running

    def group(self, node, shard=0):
        return self.host(node).status().groups[shard]

    def terms(self, shard=0):
        return [self.group(node.id, shard).term for node in self.alive]

    def user(self, name, *, node=None, shard=0):
        """An account with an active registration."""
        account = Account(name, shard, self.shards)
        for command in (account.register(), account.activate()):
            call = self.send(node or self.leader(shard), command)
            self.answered(call)
            assert call.status == "done", call
        return account

    def send(self, node, command, *, shard=0, timeout_s=8.0):
        """Send a command to a node."""
        call = Call(node, command, shard)
        self.calls.append(call)
        target = shard if isinstance(command, Barrier) else None
        self.host(node).propose(
            command, timeout_s=timeout_s, shard=target, done=call.results.append
        )
        return call

    def guess(self, node, account, number, era=1, **kwargs):
        """Charge an attempt, and ask every node for its share."""
        ask = (account, account.attempt(number), era)
        if ask not in self.asked:
            self.asked.append(ask)
        return self.send(node, account.charge(number, era), **kwargs)

    def answered(self, *calls, seconds=12.0):
        """Advance the time until every call has its result."""
        self.until(lambda: all(call.results for call in calls), seconds, "an answer")
        return [call.status for call in calls]

    def guess_everywhere(self, account, number, era=1):
        """Send the same attempt to every running node, as a client without an answer does."""
        calls = [self.guess(node.id, account, number, era) for node in self.alive]
        return self.answered(*calls)

    def record(self, node, account):
        return self.host(node).view(account.record_id)[0]

    def gave(self, account, number, era=1):
        """The nodes that gave a share for the attempt."""
        return set().union(
            *(
                nodes
                for (record, _, its_era, attempt), nodes in self.shares.items()
                if (record, its_era, attempt) == (account.record_id, era, account.attempt(number))
            )
        )

    def kill(self, node, batch=LOST):
        """Kill the node. `batch` says whether the batch in flight reaches the disk."""
        machine = self.nodes[node]
        if machine.pending is not None and batch == THERE:
            machine.store.apply(machine.pending)
        machine.pending = None
        machine.crash()

    def power_cut(self, batch=LOST):
        """Kill all nodes."""
        for node in self.node_ids:
            if self.nodes[node].up:
                self.kill(node, batch)

    def bring_back(self, *nodes):
        """Start these nodes, or all, if they are down."""
        for node in nodes or self.node_ids:
            if not self.nodes[node].up:
                self.nodes[node].start()

    def when(self, node, moment, about=lambda _what: True, *, then):
        """Call `then` once, when `node` is at this step and `about(what)` is true."""

        def watch(machine, seen, what):
            if machine.id == node and seen == moment and about(what):
                self.moments.remove(watch)
                then()

        self.moments.append(watch)

    def die_here(self, node, batch=LOST):
        """Return an action for `when` that kills the node in the middle of a step."""

        def die():
            machine = self.nodes[node]
            if machine.pending is not None and batch == THERE:
                machine.store.apply(machine.pending)
            machine.pending = None
            raise Killed

        return die

    def carry(self, a, b, frame):
        if any(rule(a, b, frame) for rule in self.wires):
            return self.connected(a, b)
        if self.edits:
            frame = self._edited(a, b, frame)
        return super().carry(a, b, frame)

    def isolate(self, *nodes):
        """Connect these nodes only to each other; clients still reach all."""
        self.partition(nodes, self.others(*nodes))

    def mesh(self, *edges):
        """Connect only these pairs."""
        open_pairs = {pair for a, b in edges for pair in ((a, b), (b, a))}
        pairs = {(a, b) for a in self.node_ids for b in self.node_ids if a != b}
        self.cut_pairs = pairs - open_pairs
        self.links_changed()

    def deaf(self, node):
        """Lose every frame to the node; its links stay up."""
        self.wires.append(lambda _a, b, _frame: b == node)

    def mute(self, node):
        """Lose every frame from the node."""
        self.wires.append(lambda a, _b, _frame: a == node)

    def withhold(self, rule):
        """Lose Raft messages for which `rule(sender, receiver, peeked)` is true."""
        self.edits.append(rule)

    def calm(self):
        """End all network faults."""
        self.wires.clear()
        self.edits.clear()
        self.loss = self.double = self.reorder = 0.0
        self.heal()

    def _edited(self, a, b, payload):
        frame = decode_frame(payload)
        items = []
        for item in frame.items:
            if isinstance(item, RaftMessages):
                kept = [
                    (shard, message)
                    for shard, message in item.messages
                    if not any(rule(a, b, self.peek(a, message)) for rule in self.edits)
                ]
                items.append(RaftMessages(kept))
            else:
                items.append(item)
        return encode_frame(HostFrame(frame.incarnation, items))

    def peek(self, node, message):
        """Return a Raft message's header: (kind, from, to, term, index, log term, commit)."""
        return self.host(node)._core.raft.peek(message)

    def _watch(self, node, moment, what):
        host = node.running
        if self._hosts.get(node.id) is not host:
            self._hosts[node.id] = host
            self._given[node.id] = set()
            host._parts.machine.apply_entry = self._compared(host._parts.machine.apply_entry)
        if moment == "sent":
            self._watch_votes(node.id, what)
        elif moment in ("turned", "durable"):
            self.ask_shares(node)

    def _compared(self, apply_entry):
        def compared(shard, index, data):
            known = self.log.setdefault((shard, index), data)
            assert known == data, f"I8: two entries at index {index} of shard {shard}"
            return apply_entry(shard, index, data)

        return compared

    def ask_shares(self, node, *, again=False):
        """Ask a node for the share of every attempt in `asked`."""
        answered = set() if again else self._given[node.id]
        for number, (account, attempt, era) in enumerate(self.asked):
            if number in answered:
                continue
            verdict = node.running.share_verdict(account.record_id, era, attempt)
            if isinstance(verdict, Wait):
                node.running.sync_ledger_row(account.record_id)
            elif isinstance(verdict, Give):
                answered.add(number)
                row = node.running.ledger_row(account.record_id)
                assert attempt in row.ids, "I1: a share before this node's ledger is durable"
                key = (account.record_id, verdict.registration_id, verdict.era, attempt)
                self.shares.setdefault(key, set()).add(node.id)

    def _watch_votes(self, sender, payload):
        for item in decode_frame(payload).items:
            if not isinstance(item, RaftMessages):
                continue
            for shard, message in item.messages:
                kind, _, to, term, *_ = self.peek(sender, message)
                if kind == VOTE:
                    self._voted(shard, term, sender, sender)
                elif kind == VOTE_RESPONSE and not rejects(message):
                    self._voted(shard, term, sender, to)
                elif kind in (APPEND, HEARTBEAT, SNAPSHOT):
                    known = self.leaders.setdefault((shard, term), sender)
                    assert known == sender, f"I8: {known} and {sender} both lead term {term}"

    def _voted(self, shard, term, voter, candidate):
        known = self.votes.setdefault((shard, term, voter), candidate)
        assert known == candidate, (
            f"I8: in term {term} node {voter} voted for {known} and {candidate}"
        )


def rejects(message):
    """Whether a Raft message is a refusal: field 10 of eraftpb.Message."""
    at = 0
    while at < len(message):
        tag, at = _varint(message, at)
        if tag & 7 == 0:
            value, at = _varint(message, at)
            if tag >> 3 == REJECT_FIELD:
                return value != 0
        else:
            size, at = _varint(message, at)
            at += size
    return False


def _varint(data, at):
    value = shift = 0
    while True:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if byte < 0x80:
            return value, at


def mentions(needle, *tables):
    """Return a condition for `when`: a frame, or a write to these tables, contains these bytes."""

    def about(what):
        if isinstance(what, Batch):
            return any(op[1] in tables and (needle in op[2] or needle in op[3]) for op in what.ops)
        return needle in what

    return about


def same(command):
    """Return a command's encoding, by which two commands are compared."""
    return encode_command(command)
