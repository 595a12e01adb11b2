"""Every limit of the Raft host, with its unit and reason.

The numbers were measured at round trips of 100 to 400 ms. How they depend on each other is checked
at import.
"""

from __future__ import annotations

from typing import Final

from cluster.types import EPOCH_SPAN, check

MS: Final = 1_000_000
"""Nanoseconds in a millisecond."""
SECOND: Final = 1_000_000_000
MIB: Final = 1 << 20

# ---- Raft time, in ticks
TICK_MS: Final = 100
HEARTBEAT_TICKS: Final = 2
ELECTION_TICKS: Final = 6
"""Check-quorum period: a leader that does not hear a quorum for this long steps down."""
MIN_ELECTION_TICKS: Final = 8
ELECTION_GAP_TICKS: Final = 4
"""The gap between the election timeouts of two seats. It must be longer than a round trip of 400
ms, or votes would split."""
ELECTION_SLOTS: Final = 5
RELUCTANCE_TICKS: Final = ELECTION_GAP_TICKS * ELECTION_SLOTS
"""The ticks added to the election timeout of a node that avoids leadership, so that it times out
after all others."""
MAX_ELECTION_TICKS: Final = 48
"""The upper bound of election timeouts. It leaves room for the longer timeouts of nodes that avoid
leadership."""
MAX_STAMP_MS: Final = 2_000
"""The slowest HSM stamp with which elections are known to finish."""
STAMP_WAIT_NS: Final = 2 * MAX_STAMP_MS * MS + SECOND
"""The longest that an election waits for a peer to write its HSM stamp. The peer may have to finish
an earlier stamp first."""

# ---- slow parts
USUAL_RTT_MS: Final = 400
"""The longest round trip for which the timeouts above were chosen."""
NOTICED_DELAY_MS: Final = 150
"""The smallest delay for which Raft's timers are slowed down. The normal timeouts already allow for
a disk write, or an excess over `USUAL_RTT_MS`, that is shorter than this."""
NEARLY_AS_FAST_NS: Final = 15 * MS
"""For its quorum, a leader prefers a follower that is waiting for the entry anyway, unless that
follower is more than this much slower than the fastest ones."""
MAX_DELAY_MS: Final = 4_000
"""The slowest disk write for which Raft's timers are extended. A command needs up to two writes
before its deadline."""
PATIENT_TICKS: Final = 20
"""While a shard that has a leader waits for a slow quorum, its Raft timers advance only once in
this many ticks."""
CONTACT_NS: Final = ELECTION_TICKS * TICK_MS * MS
"""Followers wait for a leader with a slow disk only if it has sent a frame within this time."""
STALL_TICKS: Final = 7
"""A peer counts as stalling if it is silent for this many ticks and then sends again. It probably
lacks CPU time or loses packets."""
LAGGING_DISK_MS: Final = 500
"""A disk lags if its writes repeatedly take this long. A login then takes seconds, and a leader is
close to losing its shards."""
DISK_PROBE_NS: Final = 5 * SECOND
"""After a write that took `LAGGING_DISK_MS`, an idle node writes this often, to see whether the
disk has recovered."""
STEADY_NS: Final = 30 * SECOND
"""How long a disk must work without trouble to count as healthy again. A peer must do so equally
long before it is asked to lead a shard."""

# ---- Raft sizes
MAX_MESSAGE_BYTES: Final = 16 * 1024
"""raft-rs merges larger append messages without a bound: 256 of 1 MiB became one of 129 MB."""
MAX_INFLIGHT_MESSAGES: Final = 256
MAX_UNCOMMITTED_BYTES: Final = 8 * MIB
MAX_COMMITTED_BYTES: Final = MIB

# ---- restores
MAX_RESTORED_GUESSES: Final = 3
"""The most guesses that a restore leaves an account. Nobody knows how many were made after the
backup."""

# ---- entries and proposals
MAX_ENTRY_COMMANDS: Final = 256
MAX_ENTRY_BYTES: Final = 64 * 1024
MAX_OPEN_COMMANDS: Final = 1024
"""The most unfinished commands for each shard, both at the proposing node and at the leader.
Further commands are refused as `busy` (429)."""
PROPOSER_DEADLINE_S: Final = 8.0
RESEND_NS: Final = SECOND
"""The delay before an unanswered command is sent again. With a shorter delay, repeated commands
would add to the load of a slow cluster."""
NACK_PAUSE_NS: Final = 50 * MS
"""Delay before a refused command is sent again, so that this node can learn the new leader."""

# ---- frames
FRAME_BYTES: Final = MIB
"""A frame is closed when it reaches this size. Its last item may exceed the limit."""
MAX_FRAME_BYTES: Final = 8 * MIB
"""Larger frames from a peer are refused; the longest single item is far below."""
MAX_FRAME_ITEMS: Final = 4096
"""This node closes its own frames at half of this number."""
MAX_ITEM_MESSAGES: Final = 16_384
"""Raft messages in one item."""
TURN_INPUT_BYTES: Final = 4 * MIB
"""Inbound bytes handled in one turn, so that ticks are not delayed."""
MAX_INBOX_BYTES: Final = 32 * MIB
"""Waiting inbound bytes of one peer; beyond it whole frames are dropped."""

# ---- status heartbeats and the start
STATUS_PERIOD_NS: Final = 500 * MS
HEARD_NS: Final = 2 * SECOND
"""A node silent this long no longer counts as a share server."""
START_PATIENCE_NS: Final = 2 * SECOND
"""How long a starting node waits for the remaining peers, once enough of them have confirmed that
its disk was not rolled back. Links to running nodes connect within a second."""

# ---- durability
LAZY_PUTS_NS: Final = 400 * MS
"""How long a write may be deferred if no message depends on it, such as that of a commit index. The
log positions that peers report (their marks) arrive within this time, and so are stored with the
same write."""
MARKS_NS: Final = 2 * SECOND
"""A peer's marks are stored within this time of their arrival, even in a quiet cluster."""
MARKS_AGAIN_NS: Final = 10 * SECOND
"""Interval at which a node resends all its marks, since a frame may be lost unnoticed."""
STAMP_RETRY_NS: Final = SECOND
SLOW_DISK_MS: Final = 2_000
"""A batch that takes this long makes the node reluctant to lead."""
SLOW_DISK_NS: Final = 10 * SECOND
"""The node stays reluctant until no batch was that slow for this long."""
MAX_HELD_MESSAGES: Final = 1024
"""Messages of one shard that wait for the HSM stamp. Beyond it the oldest are dropped: Raft repeats
those that matter.
"""

# ---- log
LOG_CUT_BYTES: Final = 4 * MIB
LOG_CUT_ENTRIES: Final = 10_000
LOG_KEEP_ENTRIES: Final = 2_000
CUT_KEYS_PER_TURN: Final = 10_000
ERASE_NS: Final = 540 * SECOND
"""The time within which erased records are cut from the Raft log. The promise is ten minutes, so
this leaves one minute to spare."""
ERASE_AFTER_START_NS: Final = 5 * SECOND
"""How long after a start the log is cut if it contains erased records. The delay is enough for an
election, so that after a power cut followers catch up from the log, without snapshots."""

# ---- snapshots
SNAPSHOT_PROGRESS_NS: Final = SECOND
"""How often the receiver of a snapshot reports its progress, for as long as it works on the
snapshot."""
SNAPSHOT_SILENCE_NS: Final = 10 * SECOND
"""Without a report for this long, the snapshot is offered again. A running fetch goes on."""
SNAPSHOT_HOLD_NS: Final = 60 * SECOND
"""The log after a snapshot is kept for this long after a receiver has last reported on it."""
SNAPSHOT_REUSE_NS: Final = 600 * SECOND
"""A snapshot is offered, and the log after it kept, for at most this long."""
FILE_CHECK_NS: Final = 5 * SECOND
"""The shortest pause before the same peer can make this node hash an offered file again. The pause
doubles with each check, which allows seven checks within SNAPSHOT_REUSE_NS."""
SNAPSHOT_HOLD_BYTES: Final = 256 * MIB
"""The log after a snapshot is kept up to this size."""
STAGE_RECORDS_PER_BATCH: Final = 2_000
"""The most rows of one shard that a batch writes from a snapshot, merges into the ledger, or
deletes from the shard's unused slot."""
MAX_SNAPSHOT_BYTES: Final = 1024 * MIB
"""Largest snapshot of one shard: the receiver checks it in memory before it writes anything. A
shard has room for some 400,000 records of the largest size; a cluster that needs more is made with
more shards.
"""
SNAPSHOTS_IN_MEMORY: Final = 2
"""With two, a worker can check one snapshot while it writes another to its store."""
SNAPSHOT_MEMORY_BYTES: Final = 256 * MIB
"""The total size of the snapshots in memory, divided among the workers of a node. Each worker may
always hold one snapshot."""
MAX_STAGED_COUNTER: Final = EPOCH_SPAN
"""The highest version that a record in a snapshot may have, counted from the start of the epoch. At
one change each millisecond, a record reaches it in 35 years. A forged version near 2^53 would stop
every node at the record's next change."""
SNAPSHOT_SPACE: Final = 3
"""Free disk that a snapshot needs, as a multiple of its size: the file, the other slot, and room to
work."""

# ---- state hashes
HASH_EVERY: Final = 1024
HASHES_KEPT: Final = 8
HASH_PERIOD_NS: Final = 10 * SECOND
HASH_PATIENCE_NS: Final = 10 * SECOND
"""How long a node waits for the other voters' state hashes after a peer has reported a different
one."""
CONTRADICTORS: Final = 2
"""How many peers must report a different state hash before this node stops at the timeout. One is
not enough, because it may lie."""

# ---- leadership
DRAIN_NS: Final = 5 * SECOND
TRANSFER_NS: Final = 5 * SECOND
"""The time limit for a transfer of leadership. An election over the longest links takes half of
it."""
SPREAD_PERIOD_NS: Final = 5 * SECOND
SPREAD_AGAIN_NS: Final = 600 * SECOND
"""Delay before a seat that failed to become the leader is asked again: each try costs an
election.
"""
SPREAD_LAG_ENTRIES: Final = 64

# ---- grace
GRACE_STEP_NS: Final = 250 * MS
MAX_GRACE_EXTENSION_NS: Final = 3600 * SECOND
"""The most time that overload adds to a grace period. Otherwise an attacker who causes overload
could keep an account from being locked."""
EXHAUSTION_UNDONE_NS: Final = 120 * SECOND
"""For the alerts, an exhausted account counts as lost unless it stops being exhausted within this
time. Without the limit, a much later proof, registration or deletion would lower the count, and
could hide a new victim of an attack."""
OVERLOAD_HOLD_NS: Final = 10 * SECOND
"""Overload counts for this long after its end, because it comes in waves."""
MAX_OPEN_EXPIRES: Final = 64
"""The most records of a shard that are being locked at once, so that clients' commands still have
room."""

# ---- deletion

UNDO_S: Final = 7 * 86_400
"""For how long a deletion can be undone, unless a test vault has a shorter time."""
MAX_OPEN_PURGES: Final = 64
"""The most deleted keys of a shard that are purged at once, so that clients' commands still have
room."""

# ---- members
RECONCILE_NS: Final = SECOND
LEARNER_LAG_ENTRIES: Final = 64
"""A learner this close to the end of the log has caught up: a busy log grows all the time."""
LEARNER_STEADY_NS: Final = 2 * SECOND
"""A learner must be ready for this long before it gets a vote."""

# ---- ledgers for a new node
LEDGER_SHARDS_AT_ONCE: Final = 4
"""Limits memory: a new node holds three copies of a shard's ledger until they are merged. Its
workers divide this number, with at least one shard for each."""
LEDGER_ROWS_AT_ONCE: Final = 400_000
"""The most records in all the shards whose ledgers are merged at once. If shards are large, fewer
of them are merged at a time."""
MAX_LEDGER_BYTES: Final = MAX_SNAPSHOT_BYTES
"""The size limit of one seat's ledger rows for one shard, which a new node holds in memory. A row
is a part of its record, so the ledger of every shard that fits into a snapshot fits too."""
MAX_LEDGER_ROWS: Final = 2_000_000
"""The most rows in one ledger file, which bounds a new node's memory. The smallest row, of a
deleted account, has 42 bytes in a file, so a file of the largest size could have 25 million. Each
row that differs from the new node's own is decoded, and then takes 181 to 1,524 bytes (measured). A
ledger has one row for each record, and a snapshot has room for some two million small records. More
accounts, deleted ones included, need more shards."""
LEDGER_ANSWER_NS: Final = 60 * SECOND
"""A peer must deliver its rows within this time; then another one is asked."""
LEDGER_RETRY_NS: Final = 5 * SECOND
"""Delay before a file is requested again after it was not offered or could not be fetched."""
LEDGER_AGAIN_NS: Final = 60 * SECOND
"""Delay before a seat is asked again after its rows timed out or were refused."""
LEDGER_LACKING_NS: Final = 20 * SECOND
"""An alarm is raised when there is no peer to ask for this long."""
LEDGER_KEEP_NS: Final = 120 * SECOND
"""How long a node keeps a ledger file for a new node. A file that was finished after the request
timed out must still be there when the new node asks again."""
MAX_ALARMS: Final = 32
ALARM_EVENT_NS: Final = 2 * LEDGER_AGAIN_NS
"""How long an alarm about a single event is shown. It is long enough that the alarm of a repeating
failure stays on."""

check(ELECTION_TICKS > HEARTBEAT_TICKS, "limits: a follower must outwait several heartbeats")
check(MIN_ELECTION_TICKS > ELECTION_TICKS, "limits: slots are ordered when the lease has ended")
check(
    MIN_ELECTION_TICKS + ELECTION_GAP_TICKS * (ELECTION_SLOTS - 1) + RELUCTANCE_TICKS + 1
    < MAX_ELECTION_TICKS,
    "limits: the last slot of the reluctant must fit below the maximum",
)
check(2 * MAX_DELAY_MS <= PROPOSER_DEADLINE_S * 1000, "limits: a command must outlast two writes")
check(DISK_PROBE_NS + SLOW_DISK_MS * MS < SLOW_DISK_NS, "limits: an idle disk must stay slow")
check(STALL_TICKS * TICK_MS * MS > STATUS_PERIOD_NS, "limits: an idle peer has not stalled")
check(MAX_ENTRY_BYTES < MAX_UNCOMMITTED_BYTES, "limits: one entry must fit into the window")
check(LOG_KEEP_ENTRIES < LOG_CUT_ENTRIES, "limits: a cut must remove something")
check(FRAME_BYTES * 2 < MAX_FRAME_BYTES, "limits: own frames must pass the peer's check")
check(MAX_STAGED_COUNTER >= EPOCH_SPAN, "limits: the crate accepts every version of the epoch")
check(LEDGER_KEEP_NS > LEDGER_AGAIN_NS, "limits: a late file must still be there when asked again")
check(LEDGER_LACKING_NS < LEDGER_AGAIN_NS, "limits: the alarm must come before the next request")
check(HEARD_NS > 3 * STATUS_PERIOD_NS, "limits: a share server may lose one status heartbeat")
