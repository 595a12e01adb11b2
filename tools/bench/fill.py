"""Fills a process cluster that has never run with records and ledger rows.

The cryptography of a registration costs far more than storing it. So only the accounts that the
load uses can log in. The other records are padding, whose sealed bytes do not open. Otherwise they
are those of accounts that have logged in once: each has a signed proof, which a new node verifies.
"""

from __future__ import annotations

import hashlib
import os
import struct
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from chaos.bench.load import KEY, PASSWORD, Accounts, BenchError
from chaos.local.python_process import spawn_context
from chaos.sealing import seal_backup_key, seal_proof_seed
from cluster import schema, state_hash
from cluster.membership import cluster_file
from cluster.membership.config import ClusterConfig
from cluster.ports import Batch
from cluster.raft.hsm_stamp import decode_stamp
from cluster.state_machine.ledger import Proved, encode_row
from cluster.state_machine.record import LastProof, Record, Registration, encode_record
from cluster.state_machine.restore import derived_row
from cluster.storage import census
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
from quorumvault_admin.seats import seat_of
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.encoding import u32

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator
    from concurrent.futures import Future
    from uuid import UUID

    from chaos.local.cluster import ProcessCluster, ProcessNode

ID_RANGES: Final = 256
"""The ids are made in order of their first byte."""
RECORDS_PER_BATCH: Final = 20_000
ID: Final = struct.Struct(f"{identifiers.ID_BYTES}s")
PROOF_SEED: Final = hashlib.sha256(b"padding").digest()
ATTEMPT_ID: Final = hashlib.sha256(b"attempt").digest()
"""All padding has this proof key and this last attempt."""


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
            seal_proof_seed(export_key, new_id, seed),
            seal_backup_key(export_key, new_id, KEY),
        )
        seal_prf = partial(prf, self._keys[key_names.seal_name(key_names.SEAL_KEY_NUMBER)])
        sealed = sealing.seal(seal_prf, key_names.SEAL_KEY_NUMBER, record_id, new_id, contents)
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
    with ExitStack() as stack:
        spawn = stack.enter_context(spawn_context())
        pools = [stack.enter_context(ProcessPoolExecutor(1, spawn)) for _ in nodes]
        asked = [pool.submit(state_key_of, node) for pool, node in zip(pools, nodes, strict=True)]
        state_keys = [each.result() for each in asked]
    file = cluster_file.load(nodes[0].cluster_file)
    config, registrar = ClusterConfig.from_file(file, nodes[0].entry.id), Registrar(cluster, file)
    real = dict(registrar.register(f"{accounts.prefix}{n}") for n in range(accounts.count))
    with ExitStack() as stack:
        stores = {}
        for node, key in zip(nodes, state_keys, strict=True):
            directory = DataDir.claim(node.data_dir, file.cluster_id, node.id)
            stack.callback(directory.release)
            stores[node.id] = stack.enter_context(closing(LmdbStore.open(directory.store, key)))
        threads = {node_id: stack.enter_context(ThreadPoolExecutor(1)) for node_id in stores}
        writing: dict[int, Future[None]] = {}

        def write(node_id: int, batch: Batch) -> None:
            if node_id in writing:
                writing[node_id].result()
            writing[node_id] = threads[node_id].submit(stores[node_id].commit, batch)

        for batch in batches(config, real, records):
            for node_id in stores:
                write(node_id, batch)
        # Last, because a node refuses a store without identity.
        for node_id in stores:
            owner = schema.StoreIdentity(
                config.life_id.bytes, node_id, config.shards, config.limit, incarnation=0
            )
            batch = Batch()
            batch.put("meta", schema.META_IDENTITY, schema.encode_row(owner))
            write(node_id, batch)
            writing[node_id].result()


def _first_rows(registration: Registration) -> tuple[bytes, bytes]:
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


def state_key_of(node: ProcessNode) -> bytes:
    """Needs a process of its own, because SoftHSM reads its configuration once."""
    os.environ.update(node.environment)
    token = hsm_settings(node_toml.load(node.config))
    if decode_stamp(with_token(token, stamps.read)).incarnation:
        raise BenchError(f"node {node.id} has run before: fill only a new vault")
    seat = seat_of(cluster_file.load(node.cluster_file), node.id)
    return with_token(token, partial(probe.open_keys, seat=seat)).state_key


def _ids(real: Collection[bytes], records: int) -> Iterator[bytes]:
    """Yield all record ids in ascending order."""
    rest = struct.Struct(f"{identifiers.ID_BYTES - 1}s")
    for first in range(ID_RANGES):
        padding = len(range(first, records - len(real), ID_RANGES))
        start = bytes([first])
        keys = [start + each for (each,) in rest.iter_unpack(os.urandom(padding * rest.size))]
        yield from sorted([*keys, *(key for key in real if key[0] == first)])


def _padding_rows(cluster_id: UUID, record_id: bytes, model: Registration) -> tuple[bytes, bytes]:
    """Return the record and the ledger row after a registration like `model`, and one login."""
    new_id = identifiers.registration_id(record_id, 0, model.request, model.proof_key)
    active = replace(model, registration_id=new_id)
    message = identifiers.prove_message(cluster_id, new_id, 1, ATTEMPT_ID)
    signature = _engines.ed25519_sign(PROOF_SEED, message)
    record = Record(4, 2, active, None, (), LastProof(ATTEMPT_ID, 1, signature), locked=False)
    row = replace(derived_row(record), proved=Proved(1, ATTEMPT_ID, signature))
    return encode_record(record), encode_row(row)


def batches(
    config: ClusterConfig, real: dict[bytes, Registration], records: int
) -> Iterator[Batch]:
    """Yield the writes of a store of the highest level, in the order of their keys."""
    model = replace(next(iter(real.values())), proof_key=_engines.ed25519_public_key(PROOF_SEED))

    def pack(keys: Iterable[tuple[bytes, ...]]) -> tuple[bytes, bytes]:
        values, rows = bytearray(), bytearray()
        for (key,) in keys:
            if key in real:
                value, row = _first_rows(real[key])
            else:
                value, row = _padding_rows(config.cluster_id, key, model)
            values += key + u32(len(value)) + value
            rows += key + u32(len(row)) + row
        return bytes(values), bytes(rows)

    by_shard = [bytearray() for _ in range(config.shards)]
    for key in _ids(real, records):
        by_shard[identifiers.shard_of(key, config.shards)] += key
    # A node that joins begins at FIRST_INDEX, and must not follow the log without a snapshot.
    first = schema.founding_group(config.founders, index=schema.FIRST_INDEX + 1)
    rows_hash, step = state_hash.EMPTY_HASH, RECORDS_PER_BATCH * ID.size
    last = Batch()
    for shard, shard_ids in enumerate(by_shard):
        state, prefix = state_hash.EMPTY_HASH, schema.record_prefix(ShardId(shard), first.slot)
        for start in range(0, len(shard_ids), step):
            packed, rows = pack(ID.iter_unpack(shard_ids[start : start + step]))
            batch = Batch()
            batch.put_packed("records", prefix, packed)
            batch.put_packed("ledger", prefix, rows)
            yield batch
            found = census.of_records([packed], shard, config.shards, config.limit)
            state = state_hash.combine(state, found.hash)
            rows_hash = state_hash.combine(rows_hash, census.of_ledger([rows])[1])
        count = len(shard_ids) // ID.size
        group = replace(first, records=count, hash=state_hash.encode_hash(state))
        last.put("group", schema.group_key(ShardId(shard)), schema.encode_row(group))
    totals = schema.LedgerTotals(records, state_hash.encode_hash(rows_hash))
    last.put("meta", schema.META_LEDGER, schema.encode_row(totals))
    last.put("meta", schema.META_SHARDED_LEDGER, b"")
    last.level = config.level
    yield last
