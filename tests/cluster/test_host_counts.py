"""The counters of the host for metrics: records by state, lockouts, leader changes, refused
changes.
"""

from __future__ import annotations

import pytest

from chaos.sim import Account, World
from cluster.limits import SECOND
from cluster.state_machine.commands import MOVE_MARK, Attributed, Owner, Register
from cluster.state_machine.outbox import Asker
from cluster.state_machine.record import no_records
from quorumvault_engines.api import RecordState
from tests.support.cluster.forger import Forger

LIMIT = 3
LATER = 2**46
"""The time of a deletion whose purge is never due."""


def report(world, node=2, shard=0):
    return world.nodes[node].host.status().groups[shard]


def counters(world, node):
    return world.nodes[node].host.status().counters


def counted(**states):
    return no_records() | {RecordState(name): count for name, count in states.items()}


def test_record_counts_by_state_follow_every_change_and_survive_a_restart():
    world = World(shards=1, limit=LIMIT, grace_s=5.0).start()
    assert report(world).states == counted()
    kept, spent, gone, begun = (Account(n, shards=1) for n in ("kept", "spent", "gone", "begun"))
    for account in (kept, spent, gone):
        account.enrol(world, 1)
    world.applied(1, begun.register())
    for number in range(LIMIT):
        world.applied(1, spent.charge(number))
    world.applied(1, gone.delete(1))
    world.until(world.settled)
    before = counted(active=1, exhausted=1, none=2)
    assert [report(world, node).states for node in world.nodes] == [before] * 5
    world.until(lambda: report(world, 3).states == counted(active=1, locked=1, none=2), seconds=10)
    world.until(world.settled)
    world.nodes[3].crash()
    world.nodes[3].start()
    world.until(world.settled)
    assert report(world, 3).states == counted(active=1, locked=1, none=2)
    assert sum(report(world, 3).states.values()) == report(world, 3).records
    assert [counters(world, node).lockouts for node in (1, 2, 4, 5)] == [1, 1, 1, 1]
    assert (counters(world, 1).exhaustions, counters(world, 1).exhaustions_undone) == (1, 0)


@pytest.mark.parametrize(
    ("way_out", "state"), [("proof", "active"), ("new key", "active"), ("deletion", "none")]
)
@pytest.mark.parametrize(("wait_s", "undone"), [(1, 1), (3, 0)], ids=["soon", "late"])
def test_only_a_prompt_way_out_undoes_an_exhaustion(monkeypatch, way_out, state, wait_s, undone):
    monkeypatch.setattr("cluster.state_machine.apply.EXHAUSTION_UNDONE_NS", 2 * SECOND)
    world = World(shards=1, limit=LIMIT, grace_s=3600.0).start()
    account = Account("user", shards=1).enrol(world, 1)
    for number in range(LIMIT):
        world.applied(1, account.charge(number))
    world.run(wait_s)
    commands = {
        "proof": [account.prove(LIMIT - 1)],
        "new key": [account.register(1), account.activate(1)],
        "deletion": [account.delete(1)],
    }
    for command in commands[way_out]:
        world.applied(1, command)
    world.until(world.settled)
    assert report(world).states == counted(**{state: 1})
    found = [counters(world, node) for node in world.nodes]
    assert [(each.exhaustions, each.exhaustions_undone) for each in found] == [(1, undone)] * 5


def wrong_guesses(account):
    return [account.charge(number) for number in range(LIMIT)]


KEY_CHANGES = {
    "a repeated deletion": (
        lambda a: [a.hide(1, LATER), a.hide(1, LATER), a.hide(2, LATER)],
        ["deleted"],
        1,
    ),
    "a final deletion": (lambda a: [a.delete(1), a.delete(2)], ["deleted-finally"], 0),
    "a hidden key is erased": (
        lambda a: [a.hide(1, LATER), a.delete(2)],
        ["deleted"],
        0,
    ),
    "an exhausted key": (lambda a: [*wrong_guesses(a), a.hide(1, LATER)], ["deleted-finally"], 0),
    "a stale deletion": (lambda a: [a.hide(0, LATER), a.delete(0)], [], 0),
    "a login": (lambda a: [a.charge(0), a.prove(0)], [], 0),
    "a replacement": (lambda a: [a.register(1), a.activate(1), a.activate(1)], ["replaced"], 0),
    "a first key": (lambda a: [a.hide(1, LATER), a.register(2), a.activate(2)], ["deleted"], 0),
    "a pending key": (
        lambda a: [a.hide(1, LATER), a.register(2), a.hide(2, LATER)],
        ["deleted"],
        1,
    ),
    "an undo": (lambda a: [a.hide(1, LATER), a.undo(2), a.undo(2)], ["deleted", "undone"], 0),
}
"""The commands for an account with a key, what they count as, and the hidden keys afterwards."""


def changes_by(commands, *, mark=None, is_test=False, asked=(1,)):
    """Propose the commands at these nodes; return the world, and the changes that any reports."""
    world = World(shards=1, limit=LIMIT, grace_s=3600.0).start()
    account, reported = Account("user", shards=1).enrol(world, 1), []
    for node in world.alive:
        node.host.report_key_changes(lambda *change: reported.append(change))
    for each in commands(account):
        command = each
        if not isinstance(each, Register):
            command = Attributed(each, 1, Owner("app", bytes(16)), mark)
            for node in asked:
                world.nodes[node].host.expect(command, Asker("app", "", None, "", is_test))
        for node in asked:
            world.applied(node, command)
    world.until(world.settled)
    return world, reported


@pytest.mark.parametrize("case", KEY_CHANGES)
def test_the_node_that_was_asked_reports_what_has_really_happened_to_a_key(case):
    commands, changes, hidden = KEY_CHANGES[case]
    world, reported = changes_by(commands)
    assert reported == [("app", each) for each in changes]
    assert [report(world, node).hidden_keys for node in world.nodes] == [hidden] * 5


@pytest.mark.parametrize("why", [{"mark": MOVE_MARK}, {"is_test": True}], ids=["move", "test"])
def test_a_move_or_the_account_of_a_test_is_not_reported(why):
    world, reported = changes_by(lambda account: [account.delete(1)], **why)
    assert (report(world).states, reported) == (counted(none=1), [])


def test_installing_a_snapshot_updates_the_record_counts(short_logs):
    world = World(shards=1, limit=100).start()
    away = next(node for node in world.alive if node.id != world.leader())
    away.crash()
    account = Account("user", shards=1).enrol(world, world.leader())
    for number in range(60):
        world.applied(world.leader(), account.charge(number))
    world.run(3)
    away.start()
    world.until(lambda: away.host.status().counters.snapshots_installed == 1)
    world.until(world.settled)
    assert report(world, away.id).states == counted(active=1)


def test_every_node_counts_a_change_of_leader():
    world = World(shards=1).start()
    world.until(world.settled)
    before = {node.id: report(world, node.id).leader_changes for node in world.alive}
    leader = world.leader()
    world.nodes[leader].crash()
    world.until(world.led)
    world.until(world.settled)
    after = {node.id: report(world, node.id).leader_changes for node in world.alive}
    assert leader not in after
    assert all(count > before[node] for node, count in after.items())


@pytest.mark.parametrize(("charges", "violations"), [(LIMIT, 0), (LIMIT + 1, 1)])
def test_charges_beyond_the_limit_are_reported_as_a_violation_without_the_account(
    charges, violations
):
    world = World(seed=9, shards=1, limit=LIMIT).start()
    account = Account("victim", shards=1).enrol(world, 2)
    world.run(2)
    world.until(world.settled)
    attacker = Forger(world, 1)
    record = world.nodes[3].host.view(account.record_id)[0]
    # The compromised leader empties the record's list by a snapshot, and fills it again.
    attacker.commit(3, *(account.charge(50 + n) for n in range(LIMIT)))
    assert counters(world, 3).budget_violations == 0
    if charges > LIMIT:
        assert attacker.install(3, {account.record_id: record})
        attacker.commit(3, account.charge(90))
    assert counters(world, 3).budget_violations == violations
    assert account.record_id.hex() not in attacker.alarms(3)
    assert ("the ledger of this node refused" in attacker.alarms(3)) is bool(violations)


@pytest.mark.parametrize("case", KEY_CHANGES)
def test_a_command_that_two_nodes_propose_in_one_millisecond_is_reported_once(case):
    commands, changes, _ = KEY_CHANGES[case]
    _, reported = changes_by(commands, asked=(1, 2))
    assert reported == [("app", each) for each in changes]
