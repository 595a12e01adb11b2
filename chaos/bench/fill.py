"""Fills a process cluster that has never run with records and ledger rows.

The cryptography of a registration costs far more than storing it. So only the accounts that the
load uses can log in. The other records are padding: they have the same size and pass the checks of
a start and of a snapshot, but their sealed bytes do not open.
"""

from __future__ import annotations

import multiprocessing
import os
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from chaos.bench.load import KEY, PASSWORD, Accounts, BenchError
from cluster.membership import cluster_file
from cluster.membership.config import ClusterConfig
from cluster.ports import Batch
from cluster.raft.hsm_stamp import decode_stamp
from cluster.state_machine.ledger import encode_row
from cluster.state_machine.record import Record, Registration, encode_record
from cluster.state_machine.restore import derived_row
from cluster.storage import schema, state_hash
from cluster.storage.data_dir import DataDir
from cluster.storage.store import LmdbStore
from cluster.types import ShardId
from hsm import key_names, probe, sealing, stamps
from hsm.ceremony import WORDS_NEEDED, join_seat_key
from hsm.package import open_package
from hsm.prf import AKE_KEY_MESSAGE, DERIVED_KEY_BYTES, RECORD_KEY_MESSAGE, prf, subset_message
from hsm.provisioning import with_token
from node.config import node_toml
from node.config.hsm_settings import hsm_settings
from quorumvault import _sealing
from quorumvault.cli.hsm import seat_of
from quorumvault_engines import _engines, identifiers

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from chaos.process.cluster import ProcessCluster, ProcessNode

WRITES_PER_BATCH: Final = 40_000


class Registrar:
    """Computes both sides of a registration, with the keys that the custodians' words open."""

    def __init__(self, cluster: ProcessCluster, file: cluster_file.ClusterFile) -> None:
        self._file, self._tenant = file, cluster.connection()["tenant"]["iss"]
        self._keys: dict[str, bytes] = {}
        for seat, words in cluster.words.items():
            package = cluster.root / "cluster" / "seats" / f"seat-{seat}.package"
            self._keys |= open_package(package.read_bytes(), join_seat_key(words[:WORDS_NEEDED]))
        identity = self._keys[key_names.IDENTITY]
        self._record_key = prf(identity, RECORD_KEY_MESSAGE)[:DERIVED_KEY_BYTES]
        ake_seed = prf(identity, AKE_KEY_MESSAGE)[:DERIVED_KEY_BYTES]
        _, self._public_key = _engines.opaque_derive_key_pair(ake_seed)

    def register(self, account: str) -> tuple[bytes, Registration]:
        """Return the record id and the first registration of an account."""
        record_id = identifiers.record_id(
            self._record_key, self._file.cluster_id, self._tenant, account
        )
        seed = os.urandom(32)
        proof_key = _engines.ed25519_public_key(seed)
        state, request = _engines.opaque_registration_start(PASSWORD)
        new_id = identifiers.registration_id(record_id, 0, request, proof_key)
        record, export_key, _ = _engines.opaque_registration_finish(
            state, PASSWORD, self._response(new_id, request), hazmat_identity_ksf=True
        )
        contents = sealing.SealedContents(
            record,
            _sealing.seal_proof_seed(export_key, new_id, seed),
            _sealing.seal_backup_key(export_key, new_id, KEY),
        )
        seal_prf = partial(prf, self._keys[key_names.seal_name(key_names.SEAL_EPOCH)])
        sealed = sealing.seal(seal_prf, key_names.SEAL_EPOCH, record_id, new_id, contents)
        return record_id, Registration(new_id, 0, request, proof_key, sealed)

    def _response(self, registration_id: bytes, request: bytes) -> bytes:
        seats, threshold = len(self._file.nodes), self._file.threshold
        message, shares = subset_message(registration_id), []
        for seat in range(1, threshold + 1):
            held = key_names.held_subsets(seat, seats, threshold)
            prfs = [(each, prf(self._keys[key_names.oprf_name(each)], message)) for each in held]
            shares.append((seat, _engines.threshold_share(seat, seats, threshold, prfs, request)))
        evaluation = _engines.threshold_combine(shares)
        return _engines.opaque_registration_response(evaluation, self._public_key)


def fill(cluster: ProcessCluster, accounts: Accounts, records: int) -> None:
    """Store the accounts on every node, and padding up to this number of records.

    Raises:
        BenchError: a node has data or has run; nothing was written.
    """
    nodes = list(cluster.nodes.values())
    for node in nodes:
        if node.data_dir.exists():
            raise BenchError(f"{node.data_dir} exists: fill only a new vault")
    state_keys = []
    for node in nodes:
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            state_keys.append(process.submit(_state_key, node).result())
    file = cluster_file.load(nodes[0].cluster_file)
    config, registrar = ClusterConfig.from_file(file, nodes[0].entry.id), Registrar(cluster, file)
    real = dict(registrar.register(f"{accounts.prefix}{n}") for n in range(accounts.count))
    with ExitStack() as stack:
        stores = {}
        for node, key in zip(nodes, state_keys, strict=True):
            directory = DataDir.claim(node.data_dir, file.cluster_id, node.id)
            stack.callback(directory.release)
            stores[node.id] = stack.enter_context(closing(LmdbStore.open(directory.store, key)))
        for batch in _batches(config, _padded(real, records)):
            for store in stores.values():
                store.commit(batch)
        # Last, because a node refuses a store without identity.
        for node_id, store in stores.items():
            owner = schema.StoreIdentity(
                config.life_id.bytes, node_id, config.shards, config.limit, incarnation=0
            )
            batch = Batch()
            batch.put("meta", schema.META_IDENTITY, schema.encode_row(owner))
            store.commit(batch)


def first_rows(registration: Registration) -> tuple[bytes, bytes]:
    """Return the record and the ledger row after an account's first Register and Activate."""
    record = Record(
        version=2,
        era=1,
        active=registration,
        pending=None,
        attempts=(),
        last_proof=None,
        locked=False,
    )
    return encode_record(record), encode_row(derived_row(record))


def _state_key(node: ProcessNode) -> bytes:
    """Needs a process of its own, because SoftHSM reads its configuration once."""
    os.environ.update(node.environment)
    token = hsm_settings(node_toml.load(node.config))
    if decode_stamp(with_token(token, stamps.read)).incarnation:
        raise BenchError(f"node {node.id} has run before: fill only a new vault")
    seat = seat_of(cluster_file.load(node.cluster_file), node.id)
    return with_token(token, partial(probe.open_keys, seat=seat)).state_key


def _padded(real: dict[bytes, Registration], records: int) -> Iterator[tuple[bytes, Registration]]:
    model = next(iter(real.values()))
    padding = (os.urandom(identifiers.ID_BYTES) for _ in range(records - len(real)))
    for record_id in sorted([*real, *padding]):
        new_id = identifiers.registration_id(record_id, 0, model.request, model.proof_key)
        yield record_id, real.get(record_id) or replace(model, registration_id=new_id)


def _batches(config: ClusterConfig, pairs: Iterable[tuple[bytes, Registration]]) -> Iterator[Batch]:
    # A node that joins begins at FIRST_INDEX, and must not follow the log without a snapshot.
    first = schema.founding_group(config.founders, index=schema.FIRST_INDEX + 1)
    counts, hashes = [0] * config.shards, [state_hash.EMPTY_HASH] * config.shards
    batch, ledger_hash = Batch(), state_hash.EMPTY_HASH
    for record_id, registration in pairs:
        shard = ShardId(identifiers.shard_of(record_id, config.shards))
        value, row = first_rows(registration)
        batch.put("records", schema.record_prefix(shard, first.slot) + record_id, value)
        batch.put("ledger", record_id, row)
        counts[shard] += 1
        hashes[shard] = state_hash.add(hashes[shard], record_id, value)
        ledger_hash = state_hash.add(ledger_hash, record_id, row)
        if len(batch) >= WRITES_PER_BATCH:
            yield batch
            batch = Batch()
    for shard in map(ShardId, range(config.shards)):
        group = replace(first, records=counts[shard], hash=state_hash.encode_hash(hashes[shard]))
        batch.put("group", schema.group_key(shard), schema.encode_row(group))
    totals = schema.LedgerTotals(sum(counts), state_hash.encode_hash(ledger_hash))
    batch.put("meta", schema.META_LEDGER, schema.encode_row(totals))
    batch.level = config.level
    yield batch
