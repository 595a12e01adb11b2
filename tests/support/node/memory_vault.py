"""Five nodes without Raft, disks, HSM tokens and sockets between them; they share one log in
memory.

Every node has the product's own parts around a `MemoryHost`. This applies the shared log with the
real state machine and ledger, at its own speed. The HSMs are simulated, with keys in memory. So the
logic of the node runs under the real rules, and a test can delay one node, lose messages, corrupt a
share, or choose the result of a proposal.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import time
from dataclasses import dataclass, field
from uuid import UUID

import jwt
import structlog
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.api import (
    Applied,
    Counters,
    Give,
    LaterEra,
    LedgerFull,
    NotAppended,
    NotAShareServer,
    ShareRefused,
    ShareServer,
    Wait,
)
from cluster.host.late_copies import LateCopies
from cluster.host.status import GroupReport, HostStatus, PeerReport
from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import ClusterFile, NodeEntry
from cluster.state_machine import ledger
from cluster.state_machine.commands import Barrier, BarrierOutcome, unwrapped
from cluster.state_machine.ledger import ShareRefusal
from cluster.state_machine.record import Rules
from cluster.state_machine.record import apply as apply_command
from cluster.storage.disk_space import SpaceLevel
from cluster.storage.store import Space
from cluster.types import Era, NodeId, RegistrationId, Seat
from hsm import prf, sealing
from hsm.errors import HsmUnavailable, SealBroken
from node.assembly import assemble
from node.config.public_keys import TokenKey
from node.config.schema import (
    HsmTable,
    Limits,
    Listen,
    NodeConfig,
    StoreTable,
    TlsTable,
    WitnessTable,
)
from node.config.tenants import Tenant
from quorumvault_engines import _engines
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import shard_of

CLUSTER_ID = UUID("00112233-4455-6677-8899-aabbccddeeff")
NAME = "table"
SEATS = 5
SHARDS = 4
LIMIT = 10


def _key(name: str) -> bytes:
    return hashlib.sha512(name.encode()).digest()


SUBSETS = {bytes(s): _key(f"oprf/{s}") for s in itertools.combinations(range(1, 6), 3)}
SEAL = _key("seal")
AKE_SEED = _key("ake")[:32]
RECORD_KEY = _key("record")[:32]


@dataclass
class MemoryDevice:
    """A simulated HSM, whose keys are in memory."""

    seat: int
    healthy: bool = True
    reason: str = ""
    record_key: bytes = RECORD_KEY
    ake_seed: bytes = AKE_SEED
    lie: bool = False
    calls: list[str] = field(default_factory=list)
    break_seals: bool = False

    @property
    def signing_seed(self) -> bytes:
        return _key(f"signing/{self.seat}")[:32]

    def _called(self, what: str) -> None:
        self.calls.append(what)
        if not self.healthy:
            raise HsmUnavailable("pulled out")

    async def subset_prfs(self, registration_id):
        self._called("subset_prfs")
        salt = b"lie" if self.lie else b""
        message = prf.subset_message(registration_id) + salt
        return [(s, prf.prf(k, message)) for s, k in SUBSETS.items() if self.seat in s]

    async def seal(self, record_id, registration_id, contents):
        self._called("seal")
        return sealing.seal(lambda m: prf.prf(SEAL, m), 1, record_id, registration_id, contents)

    async def unseal(self, record_id, registration_id, sealed):
        self._called("unseal")
        if self.break_seals:
            raise SealBroken("altered")
        return sealing.unseal(lambda m: prf.prf(SEAL, m), record_id, registration_id, sealed)


class Log:
    """The log of commands that all five nodes share."""

    def __init__(self) -> None:
        self.sent = []
        self.entries = []  # the same commands without their `Attributed` wrappers
        self.hosts: list[MemoryHost] = []

    def append(self, command, shard) -> int:
        self.sent.append((command, shard))
        self.entries.append((unwrapped(command), shard))
        for host in self.hosts:
            host.soon()
        return len(self.entries)


class MemoryProposal:
    def __init__(self) -> None:
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class MemoryHost:
    """Stands in for `cluster.host.host.Host`, and applies the shared log."""

    def __init__(self, vault: MemoryVault, node_id: int) -> None:
        self.vault = vault
        self.node_id = NodeId(node_id)
        self.rules = Rules(CLUSTER_ID, LIMIT)
        self.applied = 0
        self.records = {}
        self.rows = {}
        self.late_copies = LateCopies(time.monotonic_ns())
        self.watchers = {}
        self.waiting = {}
        self.held = False
        self.cut_off = False
        self.gives_shares = True
        self.scripted = []
        self.proposed = []
        self.asked = {}
        self.sends = 1
        self.jumped = False
        self.leader = 1
        self.full_ledger = False
        self.written_level = HIGHEST_LEVEL
        self.median_ms = None
        vault.log.hosts.append(self)

    def soon(self) -> None:
        asyncio.get_running_loop().call_soon(self.catch_up)

    def catch_up(self) -> None:
        while not self.held and self.applied < len(self.vault.log.entries):
            command, shard = self.vault.log.sent[self.applied]
            self.applied += 1
            outcome = BarrierOutcome()
            if not isinstance(command, Barrier):
                rid = command.record_id
                before = self.records.get(rid)
                record, outcome = apply_command(self.rules, before, command)
                if before is not None and before.era != record.era:
                    self.late_copies.unlisted(before.attempts, time.monotonic_ns())
                row, _ = ledger.apply_outcome(self.rules, rid, self.rows.get(rid), outcome)
                self.records[rid], self.rows[rid] = record, row
                for callback in list(self.watchers.get(rid, [])):
                    callback()
            done = self.waiting.pop(self.applied, None)
            if done is not None:
                done(Applied(outcome, shard, self.applied, self.sends, self.jumped))

    def expect(self, command, asker):
        self.asked[command] = asker

    def propose(self, command, *, timeout_s, done, shard=None):
        self.proposed.append(unwrapped(command))
        proposal = MemoryProposal()

        def answer(result):
            if not proposal.cancelled:
                done(result)

        loop = asyncio.get_running_loop()
        if self.scripted:
            result = self.scripted.pop(0)
            if result is not None:
                loop.call_soon(answer, result)
                return proposal
        if self.vault.quorum:
            if shard is None:
                shard = shard_of(command.record_id, SHARDS)
            index = self.vault.log.append(command, shard)
            self.waiting[index] = answer
        else:
            loop.call_soon(answer, NotAppended("no leader took it in time"))
        return proposal

    def view(self, record_id):
        return self.records.get(record_id), self.applied

    def level(self):
        return self.written_level

    def median_time_ms(self):
        return self.median_ms

    def vouch(self, _record_id):
        return None  # the shared log commits an entry before any host has it

    def add_waiting(self, _record_id, _peer):
        """These hosts have no lagging followers."""

    def may_be_late(self, record_id, attempt_id, sent_after_ns):
        return self.late_copies.suspects(shard_of(record_id, SHARDS), attempt_id, sent_after_ns)

    def ledger_row(self, record_id):
        return self.rows.get(record_id)

    def share_verdict(self, record_id, era, attempt_id):
        if not self.gives_shares:
            return NotAShareServer("not today")
        if self.full_ledger:
            return LedgerFull()
        record = self.records.get(record_id)
        known = 0 if record is None else record.era
        if known != era:
            return Wait() if known < era else LaterEra(Era(known))
        if record is None or record.active is None:
            return ShareRefused("nothing is registered in this era")
        if attempt_id not in record.attempts:
            full = len(record.attempts) >= LIMIT
            return ShareRefused("the list is full without this attempt") if full else Wait()
        registration = record.active.registration_id
        row = self.rows.get(record_id)
        refusal = ledger.share_refusal(self.rules, row, record, registration, attempt_id)
        if refusal is ShareRefusal.LEDGER_FULL:
            return LedgerFull()
        if refusal is not None:
            return ShareRefused(str(refusal))
        return Give(RegistrationId(registration), Era(record.era))

    def sync_ledger_row(self, record_id):
        pass

    def watch(self, record_id, callback):
        self.watchers.setdefault(record_id, []).append(callback)
        return lambda: self.watchers[record_id].remove(callback)

    def fewest_share_servers(self):
        return len(self.share_servers(0))

    def share_servers(self, _shard):
        found = [
            ShareServer(
                h.node_id, Seat(h.node_id), 0.0 if h is self else abs(h.node_id - self.node_id)
            )
            for h in self.vault.log.hosts
            if h.gives_shares and h.vault.nodes[h.node_id].device.healthy
        ]
        return sorted(found, key=lambda g: g.rtt_ms)

    def nodes_heard(self):
        return 1 if self.cut_off else len(self.vault.log.hosts)

    def set_hsm(self, *, working):
        pass

    def status(self):
        groups = tuple(
            GroupReport(
                s, "follower", self.leader, 1, self.applied, self.applied, 1, self.applied, 0, 0,
                "", True, {}, False, (1, 2, 3, 4, 5), (), 0, True,
            )
            for s in range(SHARDS)
        )  # fmt: skip
        peers = (PeerReport(NodeId(9), Seat(2), True, 1.5, 10.0, True, 4, False),)
        return HostStatus(
            self.node_id, 0, 1, True, "", True, False, groups, peers, True, (), Counters(), 0.0, 0,
            room=SpaceLevel.ENOUGH, halted=False, slow_disk=False, drained=False,
            disk_refuses=False, lagging_disk=False,
        )  # fmt: skip

    def drain(self, done):
        asyncio.get_running_loop().call_soon(done)

    def start(self):
        pass

    def stop(self):
        pass


@dataclass
class MemoryNode:
    host: MemoryHost
    device: MemoryDevice
    assembly: object = None
    cut: set = field(default_factory=set)
    frames: int = 0

    @property
    def parts(self):
        return self.assembly.context

    @property
    def api(self):
        return self.assembly.api


class MemoryVault:
    """The five nodes, and the log."""

    def __init__(self, folder, *, limits: Limits | None = None) -> None:
        self.log = Log()
        self.quorum = True
        self.fatal = []
        self.folder = folder
        self.tenant_key = Ed25519PrivateKey.generate()
        _, public = _engines.opaque_derive_key_pair(AKE_SEED)
        self.cluster = ClusterFile(
            version=1,
            cluster_id=CLUSTER_ID,
            name=NAME,
            shards=SHARDS,
            limit=LIMIT,
            stated_grace_s=120,
            threshold=3,
            nodes=tuple(
                NodeEntry(n, n, f"dc-{n}", f"h:{n}1", f"h:{n}2", f"h:{n}3", f"h:{n}4")
                for n in range(1, SEATS + 1)
            ),
            check_values={"identity": "00" * 8},
            opaque_public_key=b64u_encode(public),
        )
        self.nodes: dict[int, MemoryNode] = {}
        for node_id in range(1, SEATS + 1):
            node = MemoryNode(MemoryHost(self, node_id), MemoryDevice(node_id))
            self.nodes[node_id] = node
            self.assemble(node_id, limits)

    def assemble(self, node_id: int, limits: Limits | None = None, tenant_events=None) -> None:
        node = self.nodes[node_id]
        node.assembly = assemble(
            self.config(node_id, limits or Limits(account_per_minute=0)),
            self.cluster,
            node.host,
            node.device,
            send=lambda to, payload, _shard: self._send(node_id, to, payload),
            route=lambda _peer, _record_id: 0,
            space=lambda: Space(0, 1 << 30, 1 << 40, 1 << 40),
            log=structlog.get_logger(),
            fatal=self.fatal.append,
            tenant_events=tenant_events,
        )

    def config(self, node_id: int, limits: Limits) -> NodeConfig:
        none = self.folder / "none"
        return NodeConfig(
            node_id=node_id,
            cluster_file=none,
            data_dir=none,
            drain_s=1.0,
            hsm=HsmTable(none, "t", none),
            tls=TlsTable(none, none, none),
            listen=Listen("h:1", "h:2", "h:3", "h:4"),
            tenants=(
                Tenant("demo", ("demo",), (TokenKey(None, "EdDSA", self.tenant_key.public_key()),)),
            ),
            limits=limits,
            witness=WitnessTable(self.folder / f"witness-{node_id}.jsonl"),
            store=StoreTable(1 << 30),
        )

    def _send(self, sender: int, to: int, payload: bytes) -> bool:
        if to in self.nodes[sender].cut or sender in self.nodes[to].cut:
            return False
        self.nodes[sender].frames += 1
        exchange = self.nodes[to].assembly.exchange
        asyncio.get_running_loop().call_soon(exchange.on_frame, NodeId(sender), payload)
        return True

    def close(self) -> None:
        for node in self.nodes.values():
            node.assembly.exchange.close()
            node.assembly.witness.close()

    def public_pem(self) -> bytes:
        return self.tenant_key.public_key().public_bytes(
            Encoding.PEM, PublicFormat.SubjectPublicKeyInfo
        )

    def token(self, now: float, **changes) -> str:
        claims = {
            "iss": "demo",
            "sub": "alice",
            "aud": NAME,
            "iat": int(now),
            "exp": int(now) + 3600,
            "scope": "vault:restore vault:manage",
            "device": "primary",
        } | changes
        claims = {k: v for k, v in claims.items() if v is not None}
        return jwt.encode(claims, jwt.Key.load(self.tenant_key, "EdDSA"))

    def witness(self, node_id: int):
        import json

        path = self.folder / f"witness-{node_id}.jsonl"
        return [json.loads(line) for line in path.read_text().splitlines()]

    def all_witnessed(self):
        return [line for n in self.nodes for line in self.witness(n)]
