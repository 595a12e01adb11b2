"""Old disks behind a partition give as many guesses as THREAT_MODEL.md, Old disks, says.

No node is compromised, and every HSM keeps its stamp. The simulator's random runs leave these
cases out, because they break the rules that those runs check.
"""

from __future__ import annotations

from itertools import count

import pytest

from chaos.sim import Account, World
from cluster.api import Give
from cluster.limits import LAZY_PUTS_NS, SECOND
from cluster.raft.boot import BootRefused
from tools.guess_search.bounds import Situation, most_guesses

pytestmark = pytest.mark.slow

LIMIT = 10


class Attack:
    """A vault with one account, and an attacker who controls the network and some disks."""

    def __init__(self):
        self.world = World(seed=3, shards=1, limit=LIMIT, grace_s=3600).start()
        self.victim = Account("victim", shards=1).enrol(self.world, 1)
        self.world.run(3)
        self._numbers = count()

    def isolate(self, *majority):
        """Let these nodes reach only each other, and wait for their elections to end."""
        self._partition(majority)
        self.world.run(10)

    def _partition(self, majority):
        self.world.partition(majority, *([n] for n in self.world.node_ids if n not in majority))

    def copy(self, *nodes):
        return {node: self.world.nodes[node].store.copy() for node in nodes}

    def put_back(self, copies, majority):
        """Start the nodes from the copies, while they reach only the rest of this majority."""
        for node, store in copies.items():
            self.world.nodes[node].crash()
            self.world.nodes[node].store = store
        self._partition(majority)
        for node in copies:
            self.world.nodes[node].start()
        self.world.run(10)

    def guess(self, *majority):
        """Try more guesses than the limit; returns how many got a share from all these nodes."""
        world, victim, evaluated = self.world, self.victim, 0
        for _ in range(LIMIT + 1):
            number = next(self._numbers)
            world.outcome(majority[-1], victim.charge(number))
            world.run(0.1 + LAZY_PUTS_NS / SECOND)  # until all ledger rows are written
            evaluated += all(self.gives(node, number) for node in majority)
        return evaluated

    def gives(self, node, number):
        node, victim = self.world.nodes[node], self.victim
        asked = victim.record_id, 1, victim.attempt(number)
        return node.up and isinstance(node.host.share_verdict(*asked), Give)

    def has(self, node, account):
        return self.world.nodes[node].host.view(account.record_id)[0] is not None

    def alarms(self, *nodes):
        return [alarm for node in nodes for alarm in self.world.nodes[node].host.status().alarms]

    def split(self):
        """Play the attack with one old disk; returns the guesses, and an acknowledged account."""
        self.isolate(1, 2, 3)
        copies = self.copy(3)
        guesses = self.guess(1, 2, 3)
        newcomer = Account("newcomer", shards=1).enrol(self.world, 1)
        self.world.run(2)
        self.put_back(copies, (3, 4, 5))
        return guesses + self.guess(3, 4, 5), newcomer


def test_one_old_disk_doubles_the_guesses_and_loses_a_key_without_an_alarm():
    attack = Attack()
    guesses, newcomer = attack.split()
    assert guesses == most_guesses(Situation(limit=LIMIT, old_disks=1)) == 20
    assert [attack.has(node, newcomer) for node in range(1, 6)] == [True, True, False, False, False]
    assert attack.alarms(1, 2, 3, 4, 5) == []


@pytest.mark.parametrize(("later_accounts", "stops"), [(0, True), (10, False)])
def test_when_the_links_return_the_minority_gives_no_shares_and_other_nodes_may_stop(
    later_accounts, stops
):
    """A leader stops only if its log is shorter than the log that it has replaced."""
    attack = Attack()
    attack.split()
    world = attack.world
    for number in range(later_accounts):
        Account(f"later {number}", shards=1).enrol(world, 4)
    assert attack.gives(1, 0)
    world.heal()
    world.run(3)
    assert any("runs with an old data directory" in alarm for alarm in attack.alarms(1, 2))
    world.run(30)
    assert not attack.gives(1, 0)
    assert not attack.gives(2, 0)
    assert any(not world.nodes[node].up for node in (3, 4, 5)) is stops


def test_a_snapshot_from_the_half_with_the_old_disk_erases_the_other_half(monkeypatch):
    attack = Attack()
    _, newcomer = attack.split()
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 10)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 2)
    for number in range(15):
        Account(f"later {number}", shards=1).enrol(attack.world, 4)
    attack.world.run(15)
    attack.world.heal()
    attack.world.run(30)
    assert not any(attack.has(node, newcomer) for node in range(1, 6))
    assert not any("old data directory" in alarm for alarm in attack.alarms(1, 2))


def test_a_copy_from_before_an_election_is_refused():
    attack = Attack()
    leader = attack.world.leader()
    majority = [node for node in attack.world.node_ids if node != leader][:3]
    copies = attack.copy(majority[0])
    attack.isolate(*majority)
    with pytest.raises(BootRefused, match="older than the HSM's stamp"):
        attack.put_back(copies, majority)


@pytest.mark.parametrize(
    ("old", "majorities", "guesses"),
    [
        (
            (1, 2),
            [(1, 2, 3), (1, 2, 4), (1, 2, 5)],
            most_guesses(Situation(limit=LIMIT, old_disks=2)),
        ),
        ((1, 2, 3), [(1, 2, 3)] * 4, 4 * LIMIT),
    ],
    ids=["two disks reach their bound", "three disks give a full list every time"],
)
def test_several_old_disks(old, majorities, guesses):
    attack, got = Attack(), 0
    attack.isolate(*majorities[0])
    for majority, following in zip(majorities, [*majorities[1:], None], strict=True):
        copies = attack.copy(*old)
        got += attack.guess(*majority)
        if following:
            attack.put_back(copies, following)
    assert got == guesses
