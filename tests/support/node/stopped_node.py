"""Node 1 of the released vault with its real store and token, opened without running it."""

from __future__ import annotations

import hashlib
import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import product
from pathlib import Path

from msgspec.structs import replace
from pkcs11.constants import Attribute

from cluster import schema, state_hash
from cluster.membership import cluster_file
from cluster.ports import TABLES, Batch
from cluster.raft.hsm_stamp import decode_stamp, enrolment
from cluster.state_machine.outbox import Gap, decode_event
from hsm import stamps
from hsm.provisioning import with_token
from node.config import node_toml
from node.config.hsm_settings import hsm_settings
from node.startup.compaction import Compacted, compact
from node.startup.start import OpenedNode, claim_node, open_worker, prepare_node
from quorumvault_admin.doctor import gather, hsm, judge
from quorumvault_admin.doctor.facts import Finding
from quorumvault_admin.restore.node import read_config
from quorumvault_admin.seats import seat_of
from quorumvault_engines.identifiers import shard_of
from tests.support.cluster.link_mesh import free_ports
from tests.support.system.released_vault import _renew, _unpack

STATE = ("data", "tokens")


class StoppedNode:
    def __init__(self, root: Path, release: str = "0.1.0") -> None:
        _unpack(root, 20_000, release)
        _renew(root / "cluster")
        self.folder = root / "node-1"
        self.config, self.data = self.folder / "node.toml", self.folder / "data"
        ports = iter(free_ports(4))
        text = re.sub(r"(?m)^workers = .*\n", "", self.config.read_text())
        self._toml = re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda _: str(next(ports)), text)
        self.token = hsm_settings(node_toml.load(self.config))
        self.lines: list[str] = []

    def _edit_cluster(self, **changes: int) -> None:
        file = self.folder / "cluster.json"
        file.write_text(json.dumps(json.loads(file.read_text()) | changes))

    def enrol_again(self) -> None:
        with self.opened(1) as (only,):
            only.hsm.call(partial(stamps.write, data=enrolment(only.cluster.life_id, 1)))
        shutil.rmtree(self.data)

    def refill(self, shards: int, accounts: int) -> None:
        """Rebuild the store with this many shards, and put rows of every kind into each."""
        sample = {key[0]: value for key, value in self.contents(1).items()}
        self.enrol_again()
        self._edit_cluster(shards=shards)
        ids = [hashlib.sha256(b"%d" % number).digest() for number in range(accounts)]
        batch, by_shard = Batch(), [[] for _ in range(shards)]
        for key in ids:
            by_shard[shard_of(key, shards)].append(key)

        def hashed(table: str, keys: list[bytes]) -> bytes:
            state = state_hash.EMPTY_HASH
            for key in keys:
                state = state_hash.add(state, key, sample[table])
            return state_hash.encode_hash(state)

        with self.opened(1) as (only,):
            marks = tuple(schema.ShardMark(shard, 2, shard, 1) for shard in range(shards))
            life, limit = only.cluster.life_id.bytes, only.cluster.limit
            rows = [
                ("meta", schema.META_IDENTITY, schema.StoreIdentity(life, 1, shards, limit, 0)),
                ("meta", schema.META_LEDGER, schema.LedgerTotals(accounts, hashed("ledger", ids))),
                ("marks", schema.marks_key(2), schema.MarkRow(7, bytes(16), marks)),
            ]
            for shard, group in enumerate(only.state.groups):
                own, slot = by_shard[shard], shard % 2
                for table, key in product(("records", "ledger"), own):
                    batch.put(table, schema.record_prefix(shard, slot) + key, sample[table])
                state = hashed("records", own)
                row = replace(group.row, term=2 + shard, slot=slot, records=len(own), hash=state)
                rows.append(("group", schema.group_key(shard), row))
                rows.append(("meta", schema.outbox_key(shard, 9), Gap(shard, 9, 0, 1)))
                batch.put("log", schema.log_key(shard, 2), sample["log"])
            for table, key, row in rows:
                batch.put(table, key, schema.encode_row(row))
            batch.put("meta", schema.META_SHARDED_LEDGER, b"")
            batch.put("meta", schema.META_AUDIT_HEAD, b'{"seq":1}')
            only.store.commit(batch)
        self.start(1)

    def configure(self, workers: int) -> None:
        self.config.write_text(f"workers = {workers}\n{self._toml}")

    def save(self, copy: Path) -> Path:
        for name in STATE:
            shutil.copytree(self.folder / name, copy / name)
        return copy

    def put_back(self, copy: Path, *names: str) -> None:
        for name in names or STATE:
            shutil.rmtree(self.folder / name, ignore_errors=True)
            shutil.copytree(copy / name, self.folder / name)

    @contextmanager
    def opened(self, workers: int) -> Iterator[list[OpenedNode]]:
        """Open the stores of all workers in this process."""
        self.configure(workers)
        claimed = claim_node(self.config)
        with claimed.closing:
            incarnation = prepare_node(claimed, self.lines.append)
            others = [open_worker(claimed, index, incarnation) for index in range(1, workers)]
            heads = [each.audit_head for each in others]
            yield [open_worker(claimed, 0, incarnation, heads.copy), *others]

    def contents(self, workers: int) -> dict[object, object]:
        """All rows, in a form that does not depend on the workers."""
        found: dict[object, object] = {}
        with self.opened(workers) as opened:
            for each in opened:
                for key, value in _rows(each):
                    assert found.setdefault(key, value) == value
        return found

    def start(self, workers: int, *, stamped: int | None = None) -> int:
        """Write a new incarnation into the stores and stamps, as a starting node does.

        If `stamped` is given, only that many workers write their stamps.
        """
        with self.opened(workers) as opened:
            (incarnation,) = {each.state.incarnation for each in opened}
            for each in opened:
                old = schema.decode_identity(each.store.get("meta", schema.META_IDENTITY))
                new = schema.encode_row(replace(old, incarnation=incarnation))
                put(each, "meta", schema.META_IDENTITY, new)
            for index, each in enumerate(opened[:stamped]):
                label = stamps.label_of(index, workers)
                old = decode_stamp(each.hsm.call(partial(stamps.read, label=label)))
                new = schema.encode_row(replace(old, incarnation=incarnation))
                each.hsm.call(partial(stamps.write, data=new, label=label))
        return incarnation

    def compact(self, workers: int) -> Compacted:
        self.configure(workers)
        return compact(*read_config(self.config), self.lines.append)

    def doctor(self) -> Finding:
        """The doctor's verdict on stamps and stores."""
        cluster = cluster_file.load(self.folder / "cluster.json")
        facts = hsm._round_trip(self.token, seat_of(cluster, 1), cluster.shards, self.data)
        owner = f"node 1 of vault {cluster.life_id}"
        return judge._stamp(facts, owner, gather.directory(self.data))

    def worker_stamps(self) -> set[str]:
        def labels(token) -> set[str]:
            objects = stamps.worker_objects(token)
            return {token.calls.attribute(one, Attribute.LABEL).decode() for one in objects}

        return with_token(self.token, labels)


def put(worker: OpenedNode, table: str, key: bytes, value: bytes) -> None:
    batch = Batch()
    batch.put(table, key, value)
    worker.store.commit(batch)


def _rows(worker: OpenedNode) -> Iterator[tuple[object, object]]:
    slot = worker.cluster_config.worker
    for table in TABLES:
        for key, value in worker.store.items(table, *schema.WHOLE_TABLE):
            if table == "marks":
                row = schema.decode_marks(value)
                assert all(slot.has(mark.shard) for mark in row.marks)
                yield (table, key), (row.incarnation, row.nonce)
                yield from (((table, key, mark.shard), mark) for mark in row.marks)
            elif table == "ledger":
                assert slot.has(shard_of(key[-32:], slot.total_shards))
                yield (table, key), value
            # The ledger's totals are left out, because opening the store has checked them.
            elif key not in (schema.META_LEDGER, schema.META_SHARDED_LEDGER):
                if key.startswith(b"event/"):
                    assert slot.has(decode_event(value).shard)
                yield (table, key), value
