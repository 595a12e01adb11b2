"""Every account event reaches the trail once and in order, whatever happens to the node."""

import random
import shutil
import sqlite3
from contextlib import closing
from itertools import permutations, product

import pytest

from chaos.sim import CLUSTER, Account, World
from cluster.schema import outbox_key
from cluster.state_machine import record as transitions
from cluster.state_machine.commands import MOVE_MARK, PROBE_MARK, Attributed, Owner
from cluster.state_machine.outbox import Asker, Outbox, decode_event
from cluster.state_machine.record import Rules
from cluster.state_machine.restore import restored
from node.audit.lines import Line
from node.audit.trail import TrailError
from quorumvault_engines.text import timestamp
from tests.support.node.audited import Audited

OWNER = Owner("shop", bytes(range(16)))
USER = Account("user")
RELEASED = "key-released"
THIEF = Asker("https://id.example.com", "ab" * 16, 1500, "request-1")


@pytest.fixture
def world(monkeypatch):
    monkeypatch.setattr("cluster.state_machine.outbox.PROOF_WAIT_TICKS", 20)  # 2 s
    # No follower lags and no write waits, so that every node has an event within 0.3 s.
    monkeypatch.setattr("cluster.raft.durability.LAZY_PUTS_NS", 0)
    never = property(lambda _self: False, lambda _self, _value: None)
    monkeypatch.setattr("cluster.host.peers.PeerMessaging._hears_all", never, raising=False)
    made = World(limit=3, grace_s=1.0).start()
    USER.enrol(made, 2)
    made.run(0.3)
    return made


@pytest.fixture
def node(world, tmp_path):
    with Audited(tmp_path, world) as made:
        yield made


def apply(world, *commands, at=2):
    for command in commands:
        assert world.applied(at, command).status == "done"
    world.run(0.3)


@pytest.mark.parametrize(
    ("mark", "kinds"), [(None, [RELEASED]), (MOVE_MARK, [RELEASED]), (PROBE_MARK, [])]
)
async def test_a_login_leaves_one_line_and_no_row_unless_it_is_the_probes(world, node, mark, kinds):
    apply(world, USER.charge(1))
    assert await node.kinds() == ["registered"]
    apply(world, Attributed(USER.prove(1), 1500, OWNER, mark))
    assert await node.kinds() == ["registered", *kinds]
    world.run(3)
    assert await node.kinds() == ["registered", *kinds]
    assert not list(world.nodes[1].store.items("meta", outbox_key(0), outbox_key(2)))


async def test_the_trail_says_until_when_a_deletion_can_be_undone_and_who_undid_it(world, node):
    now_ms = int(world.nodes[1].host._core.ports.clock.unix_s() * 1000)
    undo = Attributed(USER.undo(3), 1500, OWNER)
    world.nodes[1].host.expect(undo, THIEF)
    apply(world, USER.hide(1, now_ms), USER.register(2), USER.hide(2, now_ms + 1), undo, at=1)
    apply(world, USER.hide(4, now_ms + 2), USER.delete(5))
    await node.kinds()
    lines = [each for each in await node.lines() if each.record][1:]
    week_ms = 7 * 86_400_000
    assert [(each.kind, each.undo_until) for each in lines] == [
        ("deleted", timestamp((now_ms + week_ms) / 1000)),
        ("deletion-undone", None),
        ("deleted", timestamp((now_ms + 2 + week_ms) / 1000)),
        ("deleted", None),
    ]
    assert (lines[1].guesses_remaining, lines[1].details["issuer"]) == (3, THIEF.issuer)


@pytest.mark.parametrize("own_clock_ahead_ms", [-1, 1, 60_000])
async def test_a_deletion_has_the_same_time_in_its_event_as_in_the_status(
    world, node, own_clock_ahead_ms
):
    """Otherwise an undo of all deletions since an event's time would leave that key hidden."""
    median_ms = int(world.nodes[1].host._core.ports.clock.unix_s() * 1000)
    apply(world, Attributed(USER.hide(1, median_ms), median_ms + own_clock_ahead_ms, OWNER))
    assert await node.kinds() == ["registered", "deleted"]
    assert (await node.lines())[-1].at == timestamp(median_ms / 1000)


async def test_a_guess_without_a_proof_is_reported_before_later_events(world, node):
    apply(world, USER.charge(1))
    Account("other").enrol(world, 2)
    world.run(0.3)
    assert await node.kinds() == ["registered"]
    world.run(2)
    assert await node.kinds() == ["registered", "wrong-guess", "registered"]
    apply(world, USER.prove(1))
    assert (await node.kinds())[3:] == ["recovered", RELEASED]


async def test_the_right_password_as_the_last_guess_is_not_exhausted(world, node):
    apply(world, *map(USER.charge, range(3)), USER.prove(2))
    apply(world, USER.register(2), USER.activate(2), USER.delete(3))
    kinds = [*["wrong-guess"] * 2, "recovered", RELEASED, "replaced", "deleted"]
    assert (await node.kinds())[1:] == kinds


@pytest.mark.parametrize("first", [0, 2])
async def test_logins_at_the_same_time_leave_only_their_releases(world, node, first):
    apply(world, *map(USER.charge, range(3)), USER.prove(first))
    assert await node.kinds() == ["registered"]
    apply(world, USER.charge(3, era=2), USER.charge(4, era=2), USER.prove(3, era=2))
    apply(world, USER.charge(5, era=3), USER.prove(5, era=3))
    world.run(3)
    assert await node.kinds() == ["registered", *[RELEASED] * 3]
    world.run(0.3)
    assert not list(world.nodes[1].store.items("meta", outbox_key(0), outbox_key(2)))
    assert not world.nodes[1].host._core.overlay.outbox._open


@pytest.mark.parametrize(("right", "left"), [(0, 1), (1, 2)])
async def test_another_devices_login_does_not_hide_a_wrong_guess(world, node, right, left):
    apply(world, USER.charge(0), USER.charge(1), USER.prove(right))
    assert await node.kinds() == ["registered"]
    world.run(2)
    apply(world, USER.charge(2, era=2), USER.prove(2, era=2))
    told = [(line.kind, line.guesses_remaining) for line in (await node.lines())[1:]]
    assert told == [("wrong-guess", left), ("recovered", 3), (RELEASED, 3), (RELEASED, 3)]
    assert not world.nodes[1].host._core.overlay.outbox._open


async def test_a_second_login_explains_only_one_of_the_guesses_before_the_first(world, node):
    apply(world, *map(USER.charge, range(3)), USER.prove(2))
    apply(world, USER.charge(3, era=2), USER.prove(3, era=2))
    world.run(3)
    told = [(line.kind, line.guesses_remaining) for line in (await node.lines())[1:]]
    assert told == [("wrong-guess", 2), ("recovered", 3), (RELEASED, 3), (RELEASED, 3)]
    assert not world.nodes[1].host._core.overlay.outbox._open


async def test_a_reported_guess_is_followed_by_recovered_when_two_devices_log_in(world, node):
    apply(world, USER.charge(0))
    world.run(2)
    apply(world, USER.charge(1), USER.charge(2), USER.prove(1))
    apply(world, USER.charge(3, era=2), USER.prove(3, era=2))
    assert await node.kinds() == ["registered", "wrong-guess", "recovered", RELEASED, RELEASED]


class Story:
    """One record and its outbox, with a limit of twelve guesses."""

    def __init__(self, world):
        self.rules, self.index = Rules(CLUSTER, 12), 0
        self.record = world.nodes[1].host.view(USER.record_id)[0]
        self.outbox = Outbox(world.nodes[1].store, [7])

    def say(self, *commands):
        for command in commands:
            before, self.index = self.record, self.index + 1
            self.record, outcome = transitions.apply(self.rules, before, command)
            assert outcome.grant is not None
            self.outbox.note((7, self.index, 0), command, before, outcome)
        return self

    def log_in(self, attempt):
        return self.say(USER.charge(attempt, self.record.era), USER.prove(attempt, self.record.era))

    def wait(self):
        """Let the held events go, and return all events so far except the releases."""
        while self.outbox.waiting():
            self.outbox.tick(7)
        assert not self.outbox._open
        events = filter(None, self.outbox._changed.values())
        return [(x.kind, x.guesses_remaining) for x in events if not x.is_release]


def test_overtaken_devices_leave_no_event_whether_they_prove_late_or_log_in_again(world):
    for order, late in product(permutations(range(4)), product((True, False), repeat=3)):
        story = Story(world).say(*map(USER.charge, range(4)), USER.prove(order[0]))
        for device, is_late in zip(order[1:], late, strict=True):
            story.say(USER.prove(device)) if is_late else story.log_in(10 + device)
        assert story.wait() == [], (order, late)


@pytest.mark.slow
def test_twelve_devices_leave_no_event_in_any_order(world):
    for seed in range(100):
        story, steps, eras = Story(world), [*range(12)] * 3, {}
        random.Random(seed).shuffle(steps)
        for device in steps:  # its attempt, its proof, and a copy of the proof
            if device in eras:
                story.say(USER.prove(device, eras[device]))
            else:
                story.say(USER.charge(device, eras.setdefault(device, story.record.era)))
        assert story.wait() == [], steps


@pytest.mark.parametrize("waits", [False, True])
def test_a_thief_who_signs_a_past_era_is_reported_whatever_copies_came_before(world, waits):
    story = Story(world).log_in(0).log_in(1).say(USER.charge(2, 3))
    if waits:
        story.wait()
    story.say(*[USER.prove(0, 1)] * 5, USER.charge(3, 3), *[USER.prove(3, 2)] * 5)
    copy = [("recovered", 11)] if waits else []
    assert story.wait() == [("wrong-guess", 11), *copy, ("wrong-guess", 10), ("recovered", 10)]


@pytest.mark.parametrize("thief", range(3))
def test_copies_of_a_late_proof_withdraw_no_other_guess(world, thief):
    fast, slow = sorted({0, 1, 2} - {thief})
    story = Story(world).say(*map(USER.charge, range(3)), USER.prove(fast))
    story.say(*[USER.prove(slow), USER.prove(slow), USER.prove(fast)] * 3)
    assert story.wait() == [("wrong-guess", 11 - thief), ("recovered", 12)]


def test_a_late_proof_whose_guess_was_reported_withdraws_no_other(world):
    story = Story(world).say(USER.charge(0))
    story.wait()
    story.say(USER.charge(1)).log_in(2).say(USER.prove(0))
    assert story.wait() == [("wrong-guess", 11), ("wrong-guess", 10), ("recovered", 12)]


def test_the_last_proof_sent_again_is_no_recovery(world):
    story = Story(world).log_in(0).say(USER.charge(1, 2), USER.prove(0))
    assert story.wait() == [("wrong-guess", 11)]


async def test_a_late_proof_is_reported_and_does_not_stop_the_lock(world, node):
    apply(world, USER.charge(0), USER.prove(0), *(USER.charge(n, era=2) for n in (1, 2, 3)))
    assert world.applied(2, USER.prove(3, era=1)).status == "same"
    world.run(2)
    kinds = [RELEASED, *["wrong-guess"] * 3, "exhausted", "recovered", RELEASED, "locked"]
    assert (await node.kinds())[1:] == kinds


@pytest.mark.parametrize(("guesses", "kinds"), [(1, []), (2, ["wrong-guess", "recovered"])])
def test_the_made_up_attempts_of_a_restore_are_no_wrong_guesses(world, guesses, kinds):
    rules, store = Rules(CLUSTER, 10), world.nodes[1].store
    record = world.nodes[1].host.view(USER.record_id)[0]
    record, outbox = restored(rules, 3, record), Outbox(store, [7])
    for index, command in enumerate([*map(USER.charge, range(guesses)), USER.prove(guesses - 1)]):
        before, (record, outcome) = record, transitions.apply(rules, record, command)
        assert outcome.status == "done"
        outbox.note((7, index, 0), command, before, outcome)
    assert [x.kind for x in outbox._changed.values() if x and not x.is_release] == kinds


async def test_deleting_a_registration_that_was_never_activated_is_no_event(world, node):
    apply(world, Account("other").register(), Account("other").delete(0))
    assert await node.kinds() == ["registered"]


async def test_a_lockout_has_the_same_ids_and_owner_on_every_node(world, node, tmp_path):
    apply(world, *(Attributed(USER.charge(n), 1500, OWNER) for n in range(3)))
    world.run(2)
    lines = (await node.lines())[1:]
    assert [line.kind for line in lines] == [*["wrong-guess"] * 3, "exhausted", "locked"]
    assert [line.guesses_remaining for line in lines] == [2, 1, 0, 0, 0]
    assert {line.account for line in lines} == {OWNER.account.hex()}
    assert lines[0].at == "1970-01-01T00:00:01.500Z"
    assert await node.trail.events("shop", 0, (lines[2].index, lines[2].position), 9) == lines[3:]
    assert await node.trail.events("bank", 0, (0, 0), 9) == []
    with Audited(tmp_path / "other", world, 4) as other:
        assert [line.id for line in await other.lines()][1:] == [line.id for line in lines]


async def test_a_node_that_is_cut_off_does_not_report_a_login_as_wrong(world, node):
    world.nodes[1].host.set_drained(drained=True)
    world.until(lambda: world.leader() not in (1, None))
    apply(world, USER.charge(1))
    world.partition([1], [2, 3, 4, 5])
    apply(world, USER.prove(1))
    world.run(4)
    world.heal()
    world.until(world.settled)
    world.run(0.3)
    assert await node.kinds() == ["registered", RELEASED]


async def test_every_proof_that_gets_the_key_is_an_event_and_no_other_is(world, node):
    """A first proof, a copy of it, one for a past era, and one for an attempt never made."""
    apply(world, USER.charge(0))
    proofs = [USER.prove(1), USER.prove(0), USER.prove(0), USER.prove(7), USER.prove(0, era=9)]
    granted = [world.applied(2, each).grant is not None for each in proofs]
    assert granted == [False, True, True, True, False]
    world.run(0.3)
    assert (await node.kinds())[1:] == [RELEASED] * 3


async def test_a_release_is_stored_as_recovered_before_the_other_events_of_its_shard(world):
    apply(world, USER.charge(0), USER.prove(0))
    shard = world.nodes[1].store.items("meta", outbox_key(0), outbox_key(1))
    release, registered = ((key, decode_event(value)) for key, value in shard)
    assert release[0] < outbox_key(0, 0, 1) < registered[0]
    assert (release[1].kind, release[1].is_release) == ("recovered", True)


async def test_events_do_not_hasten_the_next_flush_unless_they_pile_up(world, node, monkeypatch):
    node.recorder._busy.clear()
    assert await node.kinds() == ["registered"]
    assert not node.recorder._busy.is_set()
    for attempt, most, is_due in ((0, 4096, False), (1, world.shards, True)):
        monkeypatch.setattr("node.audit.recorder.EVENTS_PER_FLUSH", most)
        node.recorder._busy.clear()
        apply(world, USER.charge(attempt, attempt + 1), USER.prove(attempt, attempt + 1))
        assert (await node.kinds())[1:] == [RELEASED] * (attempt + 1)
        assert node.recorder._busy.is_set() == is_due


def ask(world, asker, *commands):
    for command in (Attributed(each, 1500, OWNER) for each in commands):
        world.nodes[1].host.expect(command, asker)
        apply(world, command, at=1)


async def test_a_node_names_no_caller_for_an_equal_command_that_another_node_proposed(world, node):
    deletion = Attributed(USER.delete(1), 1500, OWNER)
    world.nodes[1].host.expect(deletion, THIEF)
    apply(world, deletion, at=2)
    assert [(line.kind, line.details) for line in await node.lines()][1:] == [("deleted", None)]


async def test_only_the_entry_node_says_who_asked_even_after_a_failure(world, node, tmp_path):
    owner = Asker("é\x1b[2J" + "x" * 999, "cd" * 16, None, "request-2")
    ask(world, THIEF, USER.charge(0))
    ask(world, owner, USER.charge(1), USER.prove(1))
    ask(world, THIEF, USER.delete(2))
    node.set_writable(writable=False)
    with pytest.raises(TrailError):
        await node.recorder.flush()
    node.set_writable(writable=True)
    lines = (await node.lines())[1:]
    assert [(line.kind, line.details["request_id"]) for line in lines] == [
        ("wrong-guess", "request-1"),
        ("recovered", "request-2"),
        (RELEASED, "request-2"),
        ("deleted", "request-1"),
    ]
    assert lines[0].details == {
        "issuer": "https://id.example.com",
        "token_digest": "ab" * 16,
        "signed_in": "1970-01-01T00:25:00.000Z",
        "request_id": "request-1",
    }
    assert (len(lines[1].details["issuer"]), "signed_in" in lines[1].details) == (300, False)
    assert lines[1].details["issuer"].isprintable()
    assert not world.nodes[1].host._core.overlay.outbox._askers
    with Audited(tmp_path / "other", world, 4) as other:
        assert [(x.id, x.details) for x in await other.lines()][1:] == [(x.id, None) for x in lines]


async def test_a_broken_trail_loses_the_oldest_askers_but_no_event(world, node, monkeypatch):
    monkeypatch.setattr("cluster.state_machine.outbox.ASKED_EVENTS", 1)
    monkeypatch.setattr("cluster.state_machine.outbox.ASKED_COMMANDS", 2)
    ask(world, THIEF, USER.charge(0), USER.prove(0))
    ask(world, THIEF, USER.delete(2))
    told = [(line.kind, bool(line.details)) for line in (await node.lines())[1:]]
    assert told == [(RELEASED, False), ("deleted", True)]
    assert len(world.nodes[1].host._core.overlay.outbox._asked) == 2


async def test_events_survive_a_failing_trail_and_crashes_and_are_written_once(world, tmp_path):
    apply(world, USER.charge(0), USER.prove(0), USER.delete(2))
    with Audited(tmp_path, world) as node:
        node.set_writable(writable=False)
        with pytest.raises(TrailError, match="check disk space"):
            await node.recorder.flush()
        world.run(0.3)
    for _ in range(2):  # the second crash comes before the store has deleted the events
        world.nodes[1].crash()
        with Audited(tmp_path, world) as node:
            assert await node.kinds() == ["registered", RELEASED, "deleted"]


async def test_a_snapshot_leaves_a_gap_that_includes_an_open_guess(world, tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 4)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 1)
    apply(world, USER.charge(1))
    _, charged_at = world.nodes[1].host.view(USER.record_id)
    world.nodes[1].crash()
    world.until(world.led)
    apply(world, USER.prove(1), *(Account(str(n)).register() for n in range(8)))
    world.run(2)
    with Audited(tmp_path, world) as node:
        world.until(world.settled)
        world.run(0.3)
        _, gap = await node.lines()
        assert gap.after < charged_at < gap.index
        assert await node.trail.events("shop", 0, (0, 0), 9) == [gap]


def rewrite_head(folder):
    with closing(sqlite3.connect(folder / "trail.sqlite")) as db, db:
        db.execute("""UPDATE state SET json = '{"seq": 9}'""")


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (shutil.rmtree, "missing"),
        (lambda folder: (folder.parent / "copy").rename(folder / "trail.sqlite"), "an old copy"),
        (lambda folder: (folder / "trail.sqlite").write_bytes(b"x" * 9000), "is kept in"),
        (rewrite_head, "is kept in"),
    ],
)
async def test_the_hash_chain_continues_after_a_lost_file_and_records_the_loss(
    world, tmp_path, damage, reason
):
    with Audited(tmp_path, world) as node:
        await node.lines()
    shutil.copy(tmp_path / "audit/trail.sqlite", tmp_path / "copy")
    apply(world, USER.delete(1))
    with Audited(tmp_path, world) as node:
        _, deleted = await node.lines()
    world.run(0.3)
    damage(tmp_path / "audit")
    with Audited(tmp_path, world) as node:
        *_, lost, gap = await node.lines()
    assert (lost.kind, lost.seq, lost.prev) == ("trail-lost", 3, deleted.hash)
    assert reason in lost.details["reason"]
    assert gap.after < deleted.index == gap.index


async def test_retention_limits_the_size_and_names_a_sink_that_missed_lines(node):
    (registered,) = await node.lines()
    await node.trail.set_consumers(["quick", "away"])
    head = await node.trail.append([Line(kind="request", actor="x" * 3000)] * 300)
    await node.trail.acknowledge("quick", head)
    for _ in range(4):
        lines = await node.lines()
    assert 0.85 < node.database.size() / (1 << 20) <= 1
    assert lines[-1].details == {"through": lines[0].seq - 1, "undelivered": "away"}
    assert node.trail.pruned == {0: (registered.index, registered.position)}
    assert node.metrics.registry.get_sample_value("quorumvault_audit_loss_timestamp_seconds")


async def test_a_move_changes_the_event_and_not_the_state(world, node):
    record = world.nodes[1].host.view(USER.record_id)[0]
    plain, moved = (Attributed(USER.delete(1), 1500, OWNER, mark) for mark in (None, MOVE_MARK))
    rules = Rules(CLUSTER, 3)
    assert transitions.apply(rules, record, plain) == transitions.apply(rules, record, moved)
    apply(world, moved)
    _, line = await node.lines()
    assert (line.kind, line.reason, line.guesses_remaining) == ("deleted", "moved", None)
