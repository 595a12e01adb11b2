"""Ledger rows for a new node: forged rows, lost frames, older and newer files (I1)."""

import hashlib

import msgspec
import pytest

from chaos.sim import Account, World
from chaos.sim.disk import TOTAL, SimFiles
from cluster.api import Give, LedgerFull
from cluster.limits import LEDGER_ANSWER_NS, LEDGER_SHARDS_AT_ONCE, MAX_LEDGER_BYTES
from cluster.raft.messages import HostFrame, LedgerOffer, LedgerRequest, decode_frame, encode_frame
from cluster.raft.proposals import NO_NODE
from cluster.snapshots.ledger_file import read
from cluster.snapshots.ledger_receiver import LedgerReceiver, _SeatLedger
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine.ledger import NO_ROW, Current, LedgerRow, encode_row
from cluster.storage.disk_space import SHORT_BYTES
from quorumvault_engines._engines import Pairs
from quorumvault_engines.encoding import u32
from tests.support.cluster.replace_kit import busy, finish, groups, join, refuse_rows

pytestmark = pytest.mark.slow


@pytest.fixture
def world():
    return World(shards=1, grace_s=600).start()


@pytest.fixture
def account(world):
    account = Account("user", shards=1).enrol(world, 1)
    world.applied(1, account.charge(1))
    world.run(0.5)
    return account


def row_of(world, node, account):
    return world.nodes[node].host.ledger_row(account.record_id)


def forge(world, node, account, row):
    """Change a row in the attacker's store, so that it sends the forged one."""
    store = world.nodes[node].store
    store.tables["ledger"][store.ledger_key(account.record_id, 1)] = row


def files_asked(world, new_node):
    """The nodes that the new node asks for rows, in order."""
    asked = []

    def watch(a, b, frame):
        items = decode_frame(frame).items if a == new_node else []
        if any(isinstance(item, LedgerRequest) for item in items):
            asked.append(b)

    world.observe.append(watch)
    return asked


def unbound(row):
    current = row.current
    other = Current(bytes(32), current.birth_era, current.request, current.proof_key)
    return encode_row(LedgerRow(row.floor, other, None, row.ids))


@pytest.mark.parametrize(
    ("lie", "words"),
    [
        (unbound, "does not match"),
        (lambda row: encode_row(row)[:-1], "a row is invalid"),
        (lambda row: b"", "a row is invalid"),
    ],
    ids=["unbound registration", "truncated row", "empty row"],
)
def test_impossible_ledger_rows_are_refused_and_another_seat_is_asked(world, account, lie, words):
    for attacker in (1, 2):
        forge(world, attacker, account, lie(row_of(world, attacker, account)))
    world.nodes[4].crash()
    world.nodes[5].crash()
    new = world.replace(4)
    asked = files_asked(world, new)
    world.nodes[new].start()
    world.run(20)
    alarms = " ".join(world.nodes[new].host.status().alarms)
    assert words in alarms
    assert {1, 2, 3} == set(asked)
    assert not groups(world, new)[0].ledger_complete, "three seats are not there"
    world.nodes[5].start()
    world.run(20)
    assert not groups(world, new)[0].ledger_complete, "two honest seats are not enough"


def test_one_lying_seat_of_four_only_delays_the_merge(world, account):
    honest = row_of(world, 1, account)
    forge(world, 1, account, unbound(honest))
    new = join(world, 4)
    finish(world)
    assert row_of(world, new, account) == honest


def test_attempts_that_one_seat_hides_are_merged_from_the_other_seats(world, account):
    honest = row_of(world, 1, account)
    for attacker in (1, 2):
        forge(
            world, attacker, account, encode_row(LedgerRow(honest.floor, honest.current, None, ()))
        )
    new = join(world, 4)
    finish(world)
    assert row_of(world, new, account) == honest


def test_invented_attempts_fill_the_ledger_and_give_no_shares(world, account):
    honest = row_of(world, 1, account)
    invented = tuple(account.attempt(number) for number in range(90, 90 + world.limit))
    more = LedgerRow(honest.floor, honest.current, None, honest.ids + invented)
    for attacker in (1, 2, 3, 5):
        forge(world, attacker, account, encode_row(more))
    new = join(world, 4)
    finish(world)
    verdict = world.nodes[new].host.share_verdict(account.record_id, 1, account.attempt(1))
    assert verdict == LedgerFull()


def test_attempts_charged_during_the_transfer_are_merged_too(world, account):
    """The files have an earlier index; the new node's own log has the rest."""
    refuse_rows(world)
    world.nodes[4].crash()
    new = world.replace(4)
    world.nodes[new].start()
    world.run(4)
    refuse_rows(world, none=True)
    world.fetch_ms = 3_000
    world.run(6)
    world.applied(1, account.charge(2))
    finish(world, seconds=200)
    ids = set(row_of(world, new, account).ids)
    assert ids == {account.attempt(1), account.attempt(2)}


def test_rows_of_a_later_index_wait_until_the_new_node_has_applied_it(world, account):
    """Nothing more becomes durable on the new node, so its peers are ahead."""
    refuse_rows(world)
    world.nodes[4].crash()
    new = world.replace(4)
    world.nodes[new].start()
    world.until(lambda: groups(world, new)[0].applied == groups(world, 1)[0].applied, seconds=20)
    world.run(1)
    node = world.nodes[new]
    node.disk_ms = 3_600_000  # nothing more becomes durable there
    world.applied(1, account.charge(2))
    world.run(121)  # files from before the charge are no longer offered
    refuse_rows(world, none=True)
    world.run(30)
    assert not groups(world, new)[0].ledger_complete
    joining = node.host._parts.ledger_receiver._shards[0]
    assert len(joining.ledgers) == 3
    assert (
        max(said.index for said in joining.ledgers.values())
        > node.host._core.groups[0].durable_applied
    )
    node.crash()
    node.disk_ms = 4
    node.start()
    finish(world, seconds=200)
    assert set(row_of(world, new, account).ids) == {account.attempt(1), account.attempt(2)}


def test_a_snapshot_installed_during_the_merge_restarts_it(world, account, short_logs):
    new = join(world, 4)
    join_ = world.nodes[new].host._parts.ledger_receiver
    world.until(lambda: not join_._shards or join_._shards[0].merging, seconds=20)
    assert join_._shards
    begun = join_._shards[0].merge_number
    join_.snapshot_installed(0)
    finish(world)
    assert begun == 1
    assert row_of(world, new, account) == row_of(world, 1, account)


def test_a_snapshot_that_was_read_before_the_merge_does_not_undo_it(world, account, short_logs):
    """The snapshot was checked against the ledger as it was before the merge."""
    honest = row_of(world, 1, account)
    lost = account.attempt(77)  # its log entry was rolled back; only the ledgers still have it
    for node in (1, 2, 3, 5):
        forge(
            world,
            node,
            account,
            encode_row(LedgerRow(honest.floor, honest.current, None, (*honest.ids, lost))),
        )
    refuse_rows(world)
    new = join(world, 4)
    new_node = world.nodes[new]
    world.until(lambda: groups(world, new)[0].applied == groups(world, 1)[0].applied, seconds=20)
    world.run(2)
    world.partition((1, 2, 3, 5), (new,))
    world.applied(1, account.charge(2))
    busy(world, 1)
    world.heal()
    stages = new_node.host._parts.receiver._stages
    world.until(lambda: 0 in stages and stages[0].parsed is not None, seconds=20)
    new_node.disk_ms = 8_000  # the merge comes while the snapshot is written
    refuse_rows(world, none=True)
    world.until(lambda: not new_node.host._parts.ledger_receiver._shards, seconds=30)
    new_node.disk_ms = 4
    finish(world)
    assert set(row_of(world, new, account).ids) == {account.attempt(1), account.attempt(2), lost}


def test_no_merge_begins_while_the_rows_of_a_snapshot_are_being_written(world, account, short_logs):
    """It would read the rows from before the snapshot, and overwrite the newer ones."""
    new = join(world, 4)
    node = world.nodes[new]
    merger = node.host._parts.ledger_receiver
    apply_merges, merger.apply_merges = merger.apply_merges, list
    world.until(lambda: merger._shards[0].merged is not None, seconds=20)
    lost, honest = account.attempt(77), row_of(world, 1, account)
    more = encode_row(msgspec.structs.replace(honest, ids=(*honest.ids, lost)))
    for each in merger._shards[0].ledgers.values():
        each.rows = each.rows.updated({account.record_id: more})
    world.partition((1, 2, 3, 5), (node.id,))
    world.applied(1, account.charge(2))
    busy(world, 1)
    world.run(3)
    node.disk_ms = 500
    world.heal()
    world.until(lambda: node.host._core.overlay.snapshot_rows, seconds=20)
    merger.apply_merges = apply_merges
    finish(world)
    assert set(row_of(world, node.id, account).ids) == {*honest.ids, account.attempt(2), lost}


def held_fetches(world, node, sender):
    """Hold back the callbacks of fetches from `sender`, until the test calls them."""
    held = []
    network = world.nodes[node].host._core.ports.network
    fetch = network.fetch_snapshot

    def fetch_later(from_node, name, into, *, shard, size, done):
        late = (lambda ok: held.append(lambda: done(ok))) if from_node == sender else done
        fetch(from_node, name, into, shard=shard, size=size, done=late)

    network.fetch_snapshot = fetch_later
    return held


def test_reading_stops_at_the_first_row_beyond_the_limit(world, account, monkeypatch):
    """The smallest rows take some 40 bytes in a file, and several times as many in memory."""
    monkeypatch.setattr("cluster.snapshots.ledger_file.MAX_LEDGER_ROWS", 4)
    row = encode_row(NO_ROW)
    rows = b"".join(bytes([n]) * 32 + u32(len(row)) + row for n in range(5))
    data = rows + bytes(32) + b"\xff" * 4  # a row of 4 GiB, which must not be read
    node = world.nodes[1]
    node.files["in"] = data
    offer = LedgerOffer(0, "out", 1, len(data), hashlib.sha256(data).digest())
    with pytest.raises(SnapshotDamagedError, match="too many"):
        read(SimFiles(node.files, node.space), "in", offer, 1)


def test_a_ledger_with_too_many_rows_is_not_offered(world, account, monkeypatch):
    monkeypatch.setattr("cluster.snapshots.ledger_file.MAX_LEDGER_ROWS", 4)
    for number in range(4):
        forge(world, 1, Account(f"other {number}", shards=1), encode_row(NO_ROW))
    world.nodes[5].host.set_drained(drained=True)  # so node 1 is among the three that are asked
    offers = offers_of(world, 1)
    new = join(world, 4)
    finish(world, seconds=150)
    assert offers == []
    alarms = " ".join(world.nodes[1].host.status().alarms)
    assert "its ledger has more than 4 rows, too many for a node that joins" in alarms
    assert row_of(world, new, account) == row_of(world, 2, account)


def test_rows_of_a_fourth_seat_are_ignored_during_a_merge(world, account):
    """A row that changes during the merge is merged again, from the same three seats."""
    honest = row_of(world, 1, account)
    invented = tuple(account.attempt(number) for number in range(90, 95))
    refuse_rows(world)
    new = join(world, 4)
    world.until(lambda: groups(world, new)[0].applied == groups(world, 1)[0].applied, seconds=20)
    new_node = world.nodes[new]
    joining = new_node.host._parts.ledger_receiver._shards[0]
    late = 1
    more = LedgerRow(honest.floor, honest.current, None, honest.ids + invented)
    forge(world, late, account, encode_row(more))
    world.run(130)  # files that were built before are no longer offered
    held = held_fetches(world, new, late)
    world.refuse_file = lambda node, _name: node != late  # or three others might be enough first
    world.until(lambda: held, seconds=200)
    refuse_rows(world, none=True)
    new_node.background_ms = 1_000
    world.until(lambda: joining.merging, seconds=200)
    new_node.background_ms = 5
    new_node.guard(held[-1])
    world.applied(1, account.charge(2))
    world.until(lambda: account.record_id in joining.touched, seconds=1)
    world.run(0.1)
    assert joining.merging
    assert joining.merged is None
    finish(world)
    assert set(row_of(world, new, account).ids) == {account.attempt(1), account.attempt(2)}


def test_a_proof_resets_the_merged_attempts(world, account):
    for number in range(world.limit):
        world.applied(1, account.charge(number))
    new = join(world, 4)
    finish(world)
    assert world.applied(1, account.prove(1)).status == "done"
    world.applied(1, account.charge(50, era=2))
    world.run(0.5)
    verdict = world.nodes[new].host.share_verdict(account.record_id, 2, account.attempt(50))
    assert isinstance(verdict, Give)
    assert row_of(world, new, account) == row_of(world, 1, account)


def offers_of(world, node):
    """Collect the node's offers."""
    offers = []

    def watch(a, _b, frame):
        if a == node:
            offers.extend(i for i in decode_frame(frame).items if isinstance(i, LedgerOffer))

    world.observe.append(watch)
    return offers


def ask(world, asker, target, times=1):
    incarnation = world.nodes[asker].host.status().incarnation
    frame = encode_frame(HostFrame(incarnation, [LedgerRequest(0)] * times))
    world.nodes[target].guard(world.nodes[target].host.on_frame, asker, frame)


def test_a_node_with_an_incomplete_ledger_offers_nothing(world, account):
    new = join(world, 4)
    finish(world)
    refuse_rows(world)
    newer = join(world, 5)
    world.run(5)
    offers = offers_of(world, newer)
    ask(world, new, newer)
    world.run(1)
    assert offers == []


def test_an_offer_that_was_not_asked_for_is_not_fetched(world, account):
    refuse_rows(world)
    new = join(world, 4)
    world.run(5)
    fetched = []
    world.refuse_file = lambda node, name: bool(fetched.append((node, name))) or True
    incarnation = world.nodes[5].host.status().incarnation
    offers = [LedgerOffer(0, f"out-ledger-0-{n}", 1, 1, bytes(32)) for n in range(3)]
    receiver = world.nodes[new].host._parts.ledger_receiver
    asked = {request.node for request in receiver._shards[0].requests.values()}
    assert 5 not in asked
    frame = encode_frame(HostFrame(incarnation, offers))
    world.nodes[new].guard(world.nodes[new].host.on_frame, 5, frame)
    world.run(0.2)
    assert fetched == []


def test_a_merged_ledger_can_be_the_source_for_the_next_new_node(world, account):
    for old in (1, 2, 3):
        join(world, old)
        finish(world)
    world.nodes[5].crash()
    new = join(world, 4)
    world.run(20)
    assert groups(world, new)[0].ledger_complete
    assert row_of(world, new, account).ids == (account.attempt(1),)


def test_the_ledger_checksum_still_matches_after_a_merge(world, account):
    busy(world, 1, 5)
    new = join(world, 4)
    finish(world)
    assert row_of(world, new, account)
    world.nodes[new].crash()
    world.nodes[new].start()
    finish(world)


def test_a_new_node_that_finds_too_few_complete_ledgers_raises_an_alarm(world, account):
    for node in (4, 5):
        world.nodes[node].crash()
    forge(world, 1, account, unbound(row_of(world, 1, account)))
    new = world.replace(4)
    world.nodes[new].start()
    world.run(90)
    alarms = [a for a in world.nodes[new].host.status().alarms if "start another node" in a]
    assert len(alarms) == 1
    assert "needs the ledgers of 3 other seats; it has those of 2, 3, and" in alarms[0]
    world.nodes[5].start()
    finish(world)
    assert row_of(world, new, account) == row_of(world, 2, account)


def test_an_unstable_link_only_delays_the_transfer(world, account):
    world.fetch_ms = 700
    world.nodes[4].crash()
    new = world.replace(4)
    world.nodes[new].start()
    for _ in range(8):
        world.partition((1, 2, 3, 5), (new,))
        world.run(0.2)
        world.heal()
        world.run(1.1)
    finish(world)
    assert not [a for a in world.nodes[new].host.status().alarms if "refused" in a]


def tampered(world, attacker, change):
    """Change the attacker's offers with `change`; None drops them."""
    carry = world.carry

    def lying(a, b, frame):
        if a != attacker:
            return carry(a, b, frame)
        said = decode_frame(frame)
        items = [change(item) if isinstance(item, LedgerOffer) else item for item in said.items]
        kept = [item for item in items if item is not None]
        return carry(a, b, encode_frame(HostFrame(said.incarnation, kept)))

    world.carry = lying


@pytest.mark.sample(7)
@pytest.mark.parametrize(
    "change",
    [
        lambda _offer: None,
        lambda offer: msgspec.structs.replace(offer, index=10**9),
        lambda offer: msgspec.structs.replace(offer, name="out-ledger-0-none"),
        lambda offer: msgspec.structs.replace(offer, size=offer.size + 1),
        lambda offer: msgspec.structs.replace(offer, size=2**62),
        lambda offer: msgspec.structs.replace(offer, size=MAX_LEDGER_BYTES + 1),
        lambda offer: msgspec.structs.replace(offer, sha256=bytes(32)),
    ],
    ids=[
        "silence",
        "an index of the far future",
        "no such file",
        "size",
        "endless",
        "too large",
        "digest",
    ],
)
@pytest.mark.parametrize("attacker", [1, 2, 3, 5])
def test_no_single_seat_can_prevent_the_merge(world, account, attacker, change):
    tampered(world, attacker, change)
    new = join(world, 4)
    finish(world, seconds=150)
    assert row_of(world, new, account) == row_of(world, attacker, account)


def test_seats_short_of_space_are_asked_last(world, account):
    """Such a seat does not answer, and must not cost a minute."""
    world.nodes[1].space.free = SHORT_BYTES // 2
    world.run(2)
    new = world.replace(4)
    asked = files_asked(world, new)
    world.nodes[new].start()
    finish(world, seconds=15)
    assert sorted(asked) == [2, 3, 5]


def test_seats_that_have_space_again_are_asked_again_soon(world, account):
    """An unanswered request is repeated after seconds, not after a minute."""
    for node in (1, 2):
        world.nodes[node].space.free = SHORT_BYTES // 2
    world.run(2)
    join(world, 4)
    world.run(3)
    for node in (1, 2):
        world.nodes[node].space.free = TOTAL
    finish(world, seconds=15)


def test_time_without_a_leader_does_not_count_against_seats_that_are_ahead(world, account):
    refuse_rows(world)
    new = join(world, 4)
    host = world.nodes[new].host
    join_, now = host._parts.ledger_receiver, host._core.now()
    joining, applied = join_._shards[0], host._core.groups[0].durable_applied
    rows = Pairs(b"")
    joining.ledgers = {
        1: _SeatLedger(1, applied, rows, now - LEDGER_ANSWER_NS),
        2: _SeatLedger(2, applied + 10, rows, now - LEDGER_ANSWER_NS),
    }
    join_.snapshot_installed(0)
    join_._drop_unreachable(0, joining, applied, now)
    assert set(joining.ledgers) == {1, 2}
    later = now + LEDGER_ANSWER_NS
    join_._drop_unreachable(0, joining, applied, later)
    assert set(joining.ledgers) == {1}
    assert joining.not_before[2] > now
    host._core.groups[0].leader, joining.behind_at = NO_NODE, 0
    join_.tick(later)
    assert joining.behind_at == later


def test_the_rows_of_all_seats_are_kept_if_all_are_ahead(world):
    refuse_rows(world)
    new = join(world, 4)
    host = world.nodes[new].host
    receiver, now = host._parts.ledger_receiver, host._core.now()
    joining = receiver._shards[0]
    joining.ledgers = {seat: _SeatLedger(seat, 10, Pairs(b""), now) for seat in (1, 2, 3)}
    receiver._drop_unreachable(0, joining, 9, now + 2 * LEDGER_ANSWER_NS)
    assert set(joining.ledgers) == {1, 2, 3}


def test_a_lost_request_is_repeated_long_before_its_deadline(world):
    carry, lost = world.carry, set()

    def lose_each_first_request(a, b, frame):
        if b not in lost and any(isinstance(x, LedgerRequest) for x in decode_frame(frame).items):
            lost.add(b)
            return True
        return carry(a, b, frame)

    world.carry = lose_each_first_request
    new = join(world, 4)
    world.until(lambda: groups(world, new)[0].ledger_complete, LEDGER_ANSWER_NS / 2e9)
    assert len(lost) >= 3


def test_shards_that_catch_up_later_do_not_displace_those_that_have_files(monkeypatch):
    """A seat keeps only four files for a node, so the displaced ones would block all others."""
    late, follows = set(range(LEDGER_SHARDS_AT_ONCE)), LedgerReceiver._follows
    monkeypatch.setattr(LedgerReceiver, "_follows", lambda r, s: s not in late and follows(r, s))
    world = World(shards=2 * LEDGER_SHARDS_AT_ONCE).start()
    world.fetch_ms = 2_000
    new = join(world, 4)
    states = world.nodes[new].host._parts.ledger_receiver._shards
    world.until(lambda: all(states[s].fetching for s in states.keys() - late), seconds=20)
    late.clear()
    world.until(lambda: not states, seconds=20)
