# ruff: noqa: PYI021 - this file documents the Rust crate, so it has docstrings
"""The Python interface of the Rust crate.

OPAQUE and group functions raise ValueError for malformed input (wrong length, non-canonical or
identity element), and run without the GIL if they are slow. After a Rust panic, Raft methods end
the process with a message on stderr, because the Raft state could be inconsistent.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeAlias, final

__version__: str

# ---------------------------------------------------------------- store (not in the client wheel)

StoreOp: TypeAlias = tuple[str, str, bytes, bytes]
"""An `Op` of `cluster.ports`; it may also name the table "store"."""

class StoreDamage(Exception):  # noqa: N818 - `StoreDamagedError` is the one with a next step
    """Stored bytes are not those that were written. Other failures of the store are OSError."""

def store_mac(state_key: bytes, table: str, key: bytes, value: bytes) -> bytes:
    """HMAC-SHA-256(K_state, enc("state", table, key, value))[:16]."""

def state_hash_change(record_id: bytes, old: bytes | None, new: bytes | None, /) -> bytes:
    """Return what to add to a state hash, big-endian, when a value replaces another."""

class Tally:
    """Running totals over a store's records or ledger rows (`cluster.storage.census`).

    `rules` is the number of shards and the limit of guesses. The `add_…` methods run without the
    GIL, and raise ValueError for a row that is not valid.
    """

    count: int
    size: int
    active: int
    locked: int
    undone: int
    def add_records(self, packed: bytes, shard: int, rules: tuple[int, int]) -> None: ...
    def add_ledger_rows(self, packed: bytes) -> None: ...
    def hash(self) -> bytes: ...
    def full(self) -> list[tuple[bytes, int]]: ...
    def ended(self) -> bytes: ...
    def hidden(self) -> bytes: ...

class StoreFile:
    """The data file of a store that is not open, read without LMDB: damage cannot crash it."""

    def __init__(self, path: Path) -> None: ...
    def look_up(self, table: str, key: bytes) -> bytes | None:
        """Return a key's MAC and value without checking them.

        The result is None if the key is absent, and also if its value is so large that it has pages
        of its own.
        """
    def check_branches(self) -> None:
        """Check all pages but the leaves of the tables; this needs no key."""
    def check(
        self, state_key: bytes, rules: tuple[int, int] | None, workers: int
    ) -> dict[tuple[str, bytes], Tally | None]:
        """Check all pages, MACs and sums without the GIL, using the cores divided by `workers`.

        With `rules`, it also returns a `Tally` for the ledger and for each slot that has records.
        They are indexed by table and key prefix. A tally is None if one of its rows is not valid.
        """

class StoreEnv:
    """An open LMDB environment, for any thread. Reads check the MAC and remove it.

    If data.mdb is overwritten with another copy while it is open, reads, `commit` and `space` raise
    StoreDamage. If only lock.mdb is overwritten with an older copy, they raise OSError.
    """

    def __init__(self, path: Path, state_key: bytes, map_bytes: int, *, new: bool) -> None:
        """Open the store at `path`, or create it if it is `new`.

        The caller must have locked the directory, and checked the file of an existing store.
        """
    def commit(self, ops: Sequence[StoreOp]) -> None:
        """Write one transaction with MACs, sums and fsync, without the GIL."""
    def get(self, table: str, key: bytes) -> bytes | None:
        """Return a value of the last durable transaction."""
    def view(self, *, release_gil: bool) -> StoreView:
        """Begin a read transaction."""
    def space(self) -> tuple[int, int]:
        """Return the bytes of the pages with data, and of the whole map."""
    def flags(self) -> int:
        """Return the result of mdb_env_get_flags."""
    def close(self) -> None:
        """Refuse further calls; the files are closed with the last view."""

class StoreView:
    """A read transaction.

    `items` and `packed` return a range of keys in parts. Each part comes with the `lo` at which the
    next part begins, or None after the last one.
    """

    def get(self, table: str, key: bytes) -> bytes | None: ...
    def items(
        self, table: str, lo: bytes, hi: bytes, most: int
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]: ...
    def packed(
        self, table: str, prefix: bytes, lo: bytes, shard: int, shards: int
    ) -> tuple[bytes, bytes | None]: ...
    def close(self) -> None: ...

class CommitQueue:
    """Passes batches of writes to the thread that commits them.

    It also reports when each batch is durable.
    """

    def submit(self, ops: Sequence[StoreOp] | None) -> None:
        """Add a batch; None ends `serve` after those before it."""
    def serve(self, env: StoreEnv) -> None:
        """Commit batch after batch without the GIL; raises at the first that fails."""
    def fileno(self) -> int:
        """Return a descriptor that is readable while `finished` has a result."""
    def finished(self) -> float | None:
        """Return the seconds that the next batch took, once it is durable; else None."""

# ---------------------------------------------------------------- encoding, signatures, group

def enc(label: str, fields: Sequence[bytes]) -> bytes:
    """Encode (crypto.md, Encoding); the label is given without its prefix."""

def enc_sha256(label: str, fields: Sequence[bytes]) -> bytes:
    """SHA-256 of `enc`. For short input, most of hashlib's time goes into setting up OpenSSL."""

def hmac_sha256(key: bytes, message: bytes) -> bytes:
    """HMAC-SHA-256; unlike `hmac.digest`, it keeps the interpreter lock."""

def ed25519_public_key(seed: bytes) -> bytes:
    """32-byte seed -> 32-byte public key (RFC 8032)."""

def ed25519_sign(seed: bytes, message: bytes) -> bytes:
    """64-byte signature (RFC 8032)."""

def ed25519_verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Verify strictly (ed25519-dalek `verify_strict`); False for malformed input."""

def ed25519_is_usable(public_key: bytes) -> bool:
    """Whether a public key is canonical and not weak (of small order)."""

def element_is_valid(element: bytes) -> bool:
    """Whether the bytes are a canonical ristretto255 element other than the identity."""

# -------------------------------------------- threshold OPRF (crypto.md, Threshold evaluation)

SubsetPrfs: TypeAlias = Sequence[tuple[bytes, bytes]]
"""[(A, PRF(oprf/A, "oprf-subset", registration_id))]: A as ascending seat bytes such as
b"\\x01\\x02\\x04"; 64 PRF bytes. There must be all C(n-1, n-t) sets of size n-t+1 with the seat."""

def threshold_share(seat: int, n: int, t: int, subset_prfs: SubsetPrfs, element: bytes) -> bytes:
    """S_j = k_j·element, 32 bytes."""

def threshold_share_proven(
    cluster_id: bytes,
    registration_id: bytes,
    seat: int,
    n: int,
    t: int,
    subset_prfs: SubsetPrfs,
    element: bytes,
) -> tuple[bytes, bytes, bytes]:
    """Compute a seat's share for a registration start, with a proof that it is well formed.

    Returns the share, the seat's public point K_j = k_j·G, and the DLEQ proof that both have the
    same k_j. They have 32, 32 and 64 bytes.
    """

def threshold_verify(
    cluster_id: bytes,
    registration_id: bytes,
    seat: int,
    element: bytes,
    share: bytes,
    point: bytes,
    proof: bytes,
) -> bool:
    """Whether share = k·element and point = k·G for the same k; False for malformed input."""

def signed_share_message(
    cluster_id: bytes, registration_id: bytes, seat: int, share: bytes
) -> bytes:
    """The message that a seat signs for its own share of a registration start."""

def signed_share_check_keys(keys: Sequence[bytes]) -> None:
    """Raise ValueError unless these are five different Ed25519 public keys."""

def signed_share_flaw(
    keys: Sequence[bytes],
    cluster_id: bytes,
    registration_id: bytes,
    seat: int,
    element: bytes,
    signed: tuple[bytes, bytes, bytes, bytes] | None,
) -> str | None:
    """What is wrong with a seat's (share, point, proof, signature), or None if nothing is.

    `keys` are the signing keys of all seats. The text continues a sentence that names the node.
    """

def signed_shares_agreeing(answers: Sequence[tuple[int, bytes, bytes, bytes]]) -> list[int] | None:
    """Find three answers that agree, and whose shares combine to the evaluation that they state.

    Returns their positions in `answers`, or None. An answer is (seat, share, registration_id,
    response), and its share must have passed `signed_share_flaw`.
    """

def threshold_combine(shares: Sequence[tuple[int, bytes]]) -> bytes:
    """Combine exactly t distinct (seat, 32-byte element) pairs to the evaluation.

    Raises ValueError for a repeated seat or if the result is the identity.
    """

def threshold_consistent(t: int, shares: Sequence[tuple[int, bytes]]) -> bool:
    """Whether more than t shares are consistent: they lie on one polynomial of degree t-1.

    Raises ValueError for t or fewer shares, a repeated seat or an invalid element.
    """

def threshold_liars(t: int, shares: Sequence[tuple[int, bytes]]) -> tuple[bytes | None, list[int]]:
    """(evaluation, wrong seats) from the largest consistent set of at least t+1 shares.

    The wrong seats are those outside the set, ascending. The result is (None, []) if there is no
    such set or several of the same size. Raises ValueError as threshold_consistent does, and if the
    evaluation is the identity.
    """

# ---------------------------------------------------------------- OPAQUE server (RFC 9807)

def opaque_derive_key_pair(seed: bytes) -> tuple[bytes, bytes]:
    """Derive a private and a public key of 32 bytes each from a 32-byte seed.

    This is DeriveDiffieHellmanKeyPair of RFC 9807.
    """

def opaque_registration_response(evaluated: bytes, server_public_key: bytes) -> bytes:
    """The 64 bytes of the server's answer to a registration request."""

def opaque_ke2(
    ke1: bytes,
    record: bytes,
    evaluated: bytes,
    server_private_key: bytes,
    server_public_key: bytes,
) -> bytes:
    """KE2 (320 bytes) for KE1 (96), record (192) and the evaluated element (32).

    Empty context, identities = public keys; masking nonce, server nonce and key share are new each
    time.
    """

# ---------------------------------------------------------------- OPAQUE client (opaque-ke 4)

def opaque_registration_start(password: bytes) -> tuple[bytes, bytes]:
    """Begin an OPAQUE registration, and return the client's state and the 32-byte request.

    The state is secret: store it with mode 0600 and never log it.
    """

def opaque_registration_finish(
    state: bytes, password: bytes, response: bytes, *, hazmat_identity_ksf: bool = False
) -> tuple[bytes, bytes, bytes]:
    """Return (record 192, export_key 64, server public key 32), with their sizes in bytes.

    It runs Argon2id, with 64 MiB and without the GIL.
    """

def opaque_login_start(password: bytes) -> tuple[bytes, bytes]:
    """Begin an OPAQUE login, and return the client's state and the 96-byte message KE1."""

def opaque_login_finish(
    state: bytes, password: bytes, ke2: bytes, *, hazmat_identity_ksf: bool = False
) -> tuple[bytes, bytes]:
    """Finish an OPAQUE login; return the 64-byte export key and the server's 32-byte public key.

    Raises OpaqueOpenError for a wrong password or a wrong share, and MemoryError if Argon2id does
    not get its memory.
    """

def opaque_login_has_password(state: bytes, password: bytes) -> bool:
    """Whether the KE1 in this client state was made from this password."""

def has_memory_for_argon2id() -> bool:
    """Whether this process can get, and write, the 64 MiB of Argon2id now."""

class OpaqueOpenError(Exception):
    """The envelope or the server's MAC did not verify under this password."""

# --------------------------------------------- Raft (raft-rs 0.7; not in the client wheel)

Entry: TypeAlias = tuple[int, int, int, bytes]
"""(index, term, kind, data); kind 0 normal, 1 ConfChange, 2 ConfChangeV2."""

class ProposalDropped(Exception):  # noqa: N818 - raft-rs uses this name
    """This node is not the leader, a transfer is under way, or the uncommitted log is too large."""

class Ready:
    """The work that Raft has for one group: messages to send, and entries to store and apply.

    The host must do it in the order of raft-host.md, One turn, step 5.
    """

    number: int
    must_sync: bool
    messages: list[tuple[int, bytes]]
    """(to, message): to be sent now."""
    persisted_messages: list[tuple[int, bytes]]
    """(to, message): to be sent when this Ready is durable."""
    hard_state: tuple[int, int, int] | None
    """(term, vote, commit) if changed."""
    entries: list[Entry]
    """To append; they replace all entries from the first one's index on."""
    committed: list[Entry]
    snapshot: bytes | None
    """The manifest of a snapshot to install before everything else."""
    leader: int | None
    """The leader (0: none) if leader or role changed, else None."""
    role: int | None
    """0 follower, 1 candidate, 2 leader, 3 pre-candidate; None as for `leader`."""

class GroupStatus:
    role: int
    term: int
    vote: int
    leader: int
    commit: int
    applied: int
    first_index: int
    last_index: int
    transferring_to: int
    voters: list[int]
    learners: list[int]
    progress: list[tuple[int, int, int, bool, int]]
    """Leader only; `cluster.raft.progress` names the fields."""

class MultiRaft:
    """All Raft groups of one node. A call from a second thread ends the process.

    Every method raises ValueError for an unknown shard. Between `ready` and `advance_append_async`
    of a group, its methods raise RuntimeError and change nothing, except apply_conf_change and
    those that only read.
    """

    def __init__(
        self,
        node_id: int,
        *,
        heartbeat_tick: int,
        election_tick: int,
        min_election_tick: int,
        max_election_tick: int,
        max_size_per_msg: int,
        max_inflight: int,
        max_uncommitted: int,
        max_committed_per_ready: int,
    ) -> None: ...
    def add_group(
        self,
        shard: int,
        *,
        term: int,
        vote: int,
        commit: int,
        applied: int,
        truncated_index: int,
        truncated_term: int,
        voters: Sequence[int],
        learners: Sequence[int],
        entries: Sequence[Entry],
    ) -> None:
        """Load a stored group: members as of `applied`, entries from truncated_index+1 on.

        A node that joins starts with the founding voters; the log or a snapshot then changes them.

        Raises ValueError unless truncated_index ≤ applied ≤ commit ≤ last index, the log has no
        gap, terms do not decrease or exceed `term`, and there are voters.
        """
    def shards(self) -> list[int]: ...
    def step_frame(
        self, from_node: int, messages: Sequence[tuple[int, bytes]]
    ) -> list[tuple[int, bytes, bytes]]:
        """Process (shard, message) pairs received from `from_node`.

        A MsgSnapshot is returned as (shard, manifest, message) instead; see step_snapshot. Local
        and forwarded messages are dropped: MsgHup, MsgBeat, MsgPropose, MsgReadIndex,
        MsgReadIndexResp, MsgUnreachable, MsgSnapStatus, MsgCheckQuorum, MsgTransferLeader.

        Raises ValueError for a message that no honest node sends: malformed, with an unknown shard,
        sender or receiver, term 0, gaps between entries, or a joint configuration. The link should
        then be cut; earlier messages of the frame have been processed.

        Ends the process if a message shows that this node's log was longer before: an accepted
        index or commit index above the last one. Check with `peek` first for a better message.
        """
    def step_routine(
        self,
        from_node: int,
        messages: list[tuple[int, bytes]],
        start: int,
        check_entry: Callable[[int, bytes], None],
    ) -> int:
        """Process the routine messages from position `start` on; return where they end.

        Routine are valid heartbeats, appends and their responses that acknowledge no index beyond
        this log, contradict none of its entries, and change no members. `check_entry(shard, data)`
        is called for each entry before its message is processed, and refuses it by raising.
        """
    def peek(self, message: bytes) -> tuple[int, int, int, int, int, int, int]:
        """(kind, from, to, term, index, log_term, commit) of a message, for checks before a step.

        For a MsgSnapshot, index and log_term are those of the snapshot.
        """
    def entries_of(self, message: bytes) -> list[tuple[int, bytes]]:
        """(kind, data) of each entry in a MsgAppend, for checks before a step."""
    def members_of(self, message: bytes) -> tuple[list[int], list[int]]:
        """(voters, learners) in a MsgSnapshot, for checks before a step."""
    def step_snapshot(self, shard: int, message: bytes) -> bool:
        """Process a MsgSnapshot whose file was received and checked; False if raft declined it.

        On a follower, one of an earlier term counts as sent by the present leader.
        """
    def tick_all(self, waiting: Sequence[int] = ()) -> None:
        """Advance the clock of every group by one tick.

        The election timer of the shards in `waiting` stands still: they start no election, and a
        leader neither steps down nor gives up a transfer. Heartbeats and leases go on.

        A group whose snapshot is not yet applied (advance_apply_to) does not tick, because raft-rs
        would panic if it campaigned.
        """
    def campaign(self, shard: int) -> None:
        """Start an election with a pre-vote.

        Does nothing on a leader, a learner, or while a snapshot or membership change waits to be
        applied.
        """
    def propose(self, shard: int, data: bytes) -> tuple[int, int]:
        """Append one entry as leader; return (term, index). Raises ProposalDropped.

        It is never forwarded. Raises ValueError for empty data, which marks the first entry of a
        new leader.
        """
    def propose_conf_change(self, shard: int, data: bytes) -> tuple[int, int]:
        """Append an encoded ConfChangeV2.

        Raises ProposalDropped, also while another change is pending.

        Raises ValueError unless it changes exactly one node and leaves a voter.
        """
    def apply_conf_change(self, shard: int, kind: int, data: bytes) -> tuple[list[int], list[int]]:
        """Apply a committed entry of kind 1 or 2; return the new (voters, learners), ascending.

        An impossible change has no effect, on every replica alike. A leader that is no longer a
        voter steps down.
        """
    def transfer_leader(self, shard: int, to: int) -> None:
        """Ask `to` to lead; does nothing on a follower, or if `to` is this node or a learner."""
    def report_unreachable(self, shard: int, node: int) -> None: ...
    def report_snapshot(self, shard: int, node: int, ok: bool) -> None: ...
    def has_ready(self) -> list[int]:
        """Return the shards that have a Ready to take, ascending."""
    def take_heartbeats(self) -> dict[int, tuple[list[tuple[int, bytes]], bool]]:
        """Take the heartbeats and responses of the groups whose Ready would have nothing else.

        Returns by receiver: (shard, message) pairs, and whether a heartbeat is among them. They
        have the term of the group's last Ready, which must be durable before they are sent.
        """
    def take_ready(self) -> list[tuple[int, Ready]]:
        """Call `ready` and `advance_append_async` for each shard of `has_ready`."""
    def ready(self, shard: int) -> Ready:
        """Take the next Ready; its changes are then in the group's log in memory."""
    def advance_append_async(self, shard: int) -> None:
        """Finish the Ready taken last; its writes may still be on their way to disk."""
    def on_persist_ready(self, shard: int, number: int) -> None:
        """Report Ready `number` and all earlier ones as durable.

        Raises RuntimeError if it was not finished by advance_append_async.
        """
    def advance_apply_to(self, shard: int, index: int) -> None:
        """Report all entries up to `index`, or an installed snapshot, as applied and durable.

        Raises RuntimeError if `index` decreases, or was not yet in a durable Ready.
        """
    def compact(self, shard: int, index: int) -> None:
        """Remove entries up to `index` from the log in memory; RuntimeError above `applied`."""
    def set_snapshot(
        self,
        shard: int,
        manifest: bytes,
        index: int,
        term: int,
        voters: Sequence[int],
        learners: Sequence[int],
    ) -> None:
        """Offer a snapshot to followers that need one, until the log is cut after it.

        Raises ValueError unless (index, term) is a committed entry of this log.
        """
    def clear_snapshot(self, shard: int) -> None: ...
    def snapshots_wanted(self) -> list[tuple[int, int]]:
        """Return the (shard, node) pairs that needed a snapshot since the last call."""
    def status(self, shard: int) -> GroupStatus: ...
    def election_timeout(self, shard: int) -> tuple[int, int]:
        """Return the election timeout and the time since the last contact, in ticks."""
    def set_election_timeout(self, shard: int, ticks: int) -> None:
        """Set the timeout of all later ticks, in place of the random ones of raft-rs.

        Raises ValueError outside min_election_tick … max_election_tick - 1.
        """
    def set_reluctant(self, shard: int, reluctant: bool) -> None:
        """While true, the group starts no election, not even after `campaign` or MsgTimeoutNow.

        A round of pre-votes that is under way ends. The group follows, votes and leads as before.
        This is stricter than "reluctant" in `cluster.host`, where such a node still campaigns, but
        after all others.
        """
    def term_at(self, shard: int, index: int) -> int | None:
        """Return the term of an entry; None outside the log, except for the last removed entry."""

def encode_conf_change(changes: Sequence[tuple[int, int]], context: bytes = b"") -> bytes:
    """Encode a ConfChangeV2 from exactly one (kind, node) pair; raises ValueError.

    Kinds: 0 add voter, 1 remove, 2 add learner. `context` (at most 64 bytes) is stored in the log
    and not used by Raft.
    """

def decode_conf_change(kind: int, data: bytes) -> tuple[int, int, bytes] | None:
    """Decode (kind, node, context) from an entry of kind 1 or 2.

    None if it is not exactly one change; apply_conf_change then has no effect.
    """

class Pairs:
    """Values by record id, in one byte string of `id[32] ‖ u32 length ‖ value`; immutable."""

    def __init__(self, packed: bytes, most: int | None = None) -> None:
        """Check and wrap the packed pairs.

        Raises ValueError if a pair is truncated, the ids do not ascend, or there are more than
        `most` pairs.
        """

    def __len__(self) -> int: ...
    def get(self, record_id: bytes) -> bytes | None:
        """The value of one id."""

    def hash(self) -> bytes:
        """The encoded state hash (`cluster.state_hash`) of all pairs."""

    def last_id(self) -> bytes | None:
        """The highest id; None if there is no pair."""

    def ids(self) -> list[bytes]:
        """All ids, ascending."""

    def packed(self, start: int = 0, end: int | None = None) -> bytes:
        """The bytes of a slice of the pairs; those of all pairs are not copied."""

    def all_in_shard(self, shard: int, shards: int) -> bool:
        """Whether every id belongs to the shard."""

    def differences(self, other: Pairs) -> list[bytes]:
        """The ids whose values differ, or that only one side has; ascending."""

    def updated(self, changes: dict[bytes, bytes | None]) -> Pairs:
        """Return a copy with these values changed. A value of None removes its pair."""

def usual_restored(
    backed_up: Pairs,
    *,
    shard: int,
    shards: int,
    first_era: int,
    kept_span: int,
    made_up: Sequence[bytes],
) -> tuple[Pairs, Pairs, list[bytes]]:
    """Restore the ordinary records of a backup, as `restore.restored` and `derived_row` would.

    A record is ordinary if it is valid, has no pending registration and no extension, and keeps
    none of its attempts. Returns the new records, their ledger rows, and the ids of all other
    records, which the caller must handle itself.
    """

def whole_cores() -> int:
    """The cores on which the process may run, or the whole cores of its control group's quota."""

def usual_rows(
    records: Pairs,
    own: Pairs,
    cluster_id: bytes,
    limit: int,
    eras: tuple[int, int],
    complete: bool,
    threads: int = 1,
) -> tuple[Pairs, list[bytes]]:
    """Apply `ledger.on_snapshot` to the ordinary records of a snapshot.

    A record is ordinary if it is valid and active, needs no level above the first, and its ledger
    row is absent or up to date. `eras` are the start and the end of the epoch. Returns the rows to
    add to the ledger `own`, and the ids of all other records, which the caller must handle itself.
    """

# ---------------------------------------------------------------- the client's core
# Messages are in JSON, as clients/core/README.md describes them.

class CoreError(Exception):
    """An error of the client's core, or a panic in it. Its argument is the error in JSON."""

@final
class CoreMemory:
    """What SDK calls remember for later calls in the same process (clients/core/src/memory.rs)."""

    def __new__(cls) -> CoreMemory: ...
    def for_connection(self) -> CoreMemory:
        """Return a memory for another connection.

        It shares with this one only the process's interrupted attempts and wrong last guesses.
        """

    def for_account(self) -> CoreMemory:
        """Return a memory for another account of the same connection.

        It shares what `for_connection` does, and also what is known about the nodes.
        """

    def forget_nodes(self) -> None:
        """Forget what is known about the nodes, so that the next call looks for the fastest one.

        A near node that had failed can then be chosen again.
        """

    def forget_guesses(self) -> None:
        """Forget the interrupted attempts and the wrong last guesses that the process remembers."""

@final
class CoreCall:
    """One SDK call in the client's core, which the SDK drives one effect at a time."""

    def __new__(cls, task: bytes, memory: CoreMemory) -> CoreCall: ...
    def step(self, given: bytes) -> bytes:
        """Take the result of one effect, and return what the host must do next."""

    def close(self) -> None:
        """End the call, and save what it has learned in its `CoreMemory`."""

def core_stretch(given: bytes) -> bytes:
    """Run Argon2id for the core's effect `stretch`, without the GIL."""

def core_password_forms(typed: bytes, nfd_guess: bool) -> tuple[bytes, bytes | None]:
    """Return the bytes of a typed password, and a second form to try, or None if it has none."""

def core_check_certificate(peer: bytes, certificate: bytes) -> tuple[str, int, int | None]:
    """Check that a certificate in DER belongs to `peer`; return its vault id, node id and seat."""

def core_provenance(
    sent_id: str, returned_ids: str, status: int, body: str
) -> tuple[bool, bool, str | None]:
    """Judge where an HTTP response came from, by the request ids that it returns.

    Returns whether it came from a cache, whether it came from something other than a node, and the
    returned id if that leaves open whether a cache has answered.
    """

def core_summarize_state(state: str, key: bytes) -> str:
    """Summarize a client's state file in JSON, for the current vault and any previous one.

    Each summary says, for example, whether a registration or an attempt is unfinished.
    """

def core_disown_others(state: str, kept: bytes) -> str | None:
    """Return the device's state in which only the registration `kept` counts as its own.

    The result is None if that changes nothing.
    """
