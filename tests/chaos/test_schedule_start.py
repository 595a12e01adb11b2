"""A start of a registration reads the era without a Barrier only if that cannot be outdated (I7).

The cases follow state-machine.md, A start without a Barrier. The nodes run the real request code.
"""

from functools import partial

import pytest

from chaos.checkers import linearizable
from chaos.checkers.operations import pair
from chaos.history import Event
from chaos.sim import MS, Account, World
from chaos.sim.account import start_body
from chaos.sim.api import SimApi, caller_of, received
from chaos.sim.invariants import Invariants
from chaos.sim.members import SimMembers
from chaos.sim.reference import Reference
from chaos.sim.restore import load_founders
from chaos.sim.shares import ShareLog
from chaos.sim.trace import Trace
from cluster.state_machine.commands import Expire
from cluster.types import EPOCH_SPAN
from node.api import registrations
from node.api.first_era import EraCheck
from node.evaluation.messages import VouchedShare
from quorumvault_admin.restore.records import RestoreSource
from quorumvault_engines._engines import Pairs
from quorumvault_engines.encoding import b64u_encode
from tests.support.chaos.stage import Stage
from tests.support.cluster import replace_kit
from tests.support.engines.raft_cluster import APPEND, HEARTBEAT, SNAPSHOT

LAN, WAN = (1, 1), (120, 120)


class WithApi(World):
    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        reference = Reference(self, self.members.rules, pytest.fail)
        self.invariants = Invariants(self, reference, Trace(self), pytest.fail)
        shares = ShareLog(reference, self.limit, pytest.fail)
        self.api = SimApi(self, self.invariants, reference, shares, pytest.fail)
        self.api.latency_ns = lambda: 0
        if self.members.epoch:
            nothing_kept = RestoreSource(lambda _shard: Pairs(b""), lambda _shard: {}, guesses=1)
            assert not load_founders(self, nothing_kept)
            reference.begin_with(self.nodes[1].store)


class Vault(Stage, WithApi):
    """A vault that node 3 leads, and the history of one account that has no key yet."""

    def __init__(self, **world):
        super().__init__(2, **world)
        self.account, self.history = Account("new", 0, self.shards), []
        self.run(2.5)
        replace_kit.lead(self, 3)
        self.run(0.5)

    def own_host(self, node):
        return self.machines[node].worker_for(self.account.record_id).running

    def note(self, node, op, phase, **facts):
        self.history.append(
            Event(self.now, len(self.history) // 2, node, op, phase, "new", **facts)
        )

    def enrol(self):
        name = b64u_encode(self.account.registration(0))
        for op, command in ("register", self.account.register), ("activate", self.account.activate):
            self.note(3, op, "invoke", registration_id=name, era=0)
            assert self.applied(3, command()).status == "done"
            self.note(3, op, "ok")

    def begin_start(self, node):
        replies, record_id, body = [], self.account.record_id, received(start_body("any"))
        call = partial(registrations.start, caller=caller_of(record_id), body=body)
        self.api.ask(node, record_id, body, call, replies.append)
        return replies

    def start_at(self, node):
        """The era that a start is told, or None. The whole history must be linearizable."""
        self.note(node, "register", "invoke")
        replies = self.begin_start(node)
        self.until(lambda: replies)
        self.note(node, "register", replies[0].phase("register"), **replies[0].facts("register"))
        operations, malformed = pair(self.history)
        assert not malformed + linearizable.check(operations, self.limit, {})
        return replies[0].body.get("era")

    def barriers(self):
        workers = [worker for node in self.alive for worker in node.workers]
        return sum(each.running._core.counters.barriers for each in workers)

    def vouching(self):
        running = [node.id for node in self.machines.values() if node.up]
        return {node for node in running if self.own_host(node).vouch(self.account.record_id)}

    def starve(self, *nodes):
        """These nodes hear their peers, but get nothing of the log."""
        self.withhold(lambda _a, b, header: b in nodes and header[0] in (APPEND, SNAPSHOT))

    def hide_commits(self):
        """The followers store the next entry, but do not hear that it is committed."""
        known = self.group(3).commit
        self.withhold(lambda _a, _b, header: header[0] in (APPEND, HEARTBEAT) and header[6] > known)

    def enrol_behind_the_back_of_4_and_5(self):
        """Nodes 1 and 2 store the activation, and only node 3 applies it."""
        name = b64u_encode(self.account.registration(0))
        self.note(3, "register", "invoke", registration_id=name, era=0)
        self.applied(3, self.account.register())
        self.note(3, "register", "ok")
        self.run(0.5)
        self.starve(4, 5)
        self.hide_commits()
        self.note(3, "activate", "invoke", registration_id=name, era=0)
        assert self.applied(3, self.account.activate()).status == "done"
        self.note(3, "activate", "ok")
        assert [self.record(node, self.account).era for node in self.node_ids] == [0, 0, 1, 0, 0]

    def lie(self, node):
        self.own_host(node).vouch = lambda _record_id: (1, 2, 3, 4, 5)


@pytest.fixture
def vault():
    made = []
    yield lambda **world: made.append(Vault(**world)) or made[-1]
    for each in made:
        each.api.close()


def kill(vault, *nodes):
    for node in nodes:
        vault.kill(node)


def do_not_vouch(vault, *nodes):
    for node in nodes:
        vault.own_host(node).vouch = lambda _record_id: None


def silence(vault, *nodes):
    vault.stalled |= {(node, 1) for node in nodes}


def slow_down(vault, *nodes):
    for node in nodes:
        vault.nodes[node].share_ms = 700


def pull_hsm(vault, *nodes):
    for node in nodes:
        vault.nodes[node].hsm_unavailable = True


# ---- when a Barrier is proposed


@pytest.mark.parametrize("world", [{"delay_ms": LAN}, {"delay_ms": WAN}])
def test_a_first_start_at_any_node_writes_nothing_to_the_log(vault, world):
    vault = vault(**world)
    last = vault.group(3).last_index
    assert [vault.start_at(node) for node in vault.node_ids] == [0] * 5
    assert (vault.barriers(), vault.group(3).last_index) == (0, last)


@pytest.mark.slow
@pytest.mark.parametrize("fault", [kill, do_not_vouch, silence, slow_down, pull_hsm])
@pytest.mark.parametrize(("nodes", "barriers"), [((5,), 0), ((4, 5), 1)])
def test_a_start_needs_a_barrier_if_two_nodes_do_not_vouch(vault, fault, nodes, barriers):
    vault = vault()
    fault(vault, *nodes)
    assert (vault.start_at(1), vault.barriers()) == (0, barriers)


@pytest.mark.parametrize(
    "fault",
    [lambda v: kill(v, 4, 5), Vault.enrol],
    ids=["two dead nodes", "a password change"],
)
def test_the_barrier_is_proposed_at_once_if_four_vouches_cannot_be_expected(vault, fault):
    vault = vault()
    fault(vault)
    vault.run(0.5)
    vault.begin_start(1)
    vault.run(0.001)
    assert vault.barriers() == 1


@pytest.mark.parametrize("is_behind", [False, True])
def test_a_start_on_an_account_with_a_hidden_key_is_told_the_era_after_the_deletion(
    vault, is_behind
):
    vault = vault()
    if is_behind:
        vault.starve(4, 5)
    vault.enrol()
    vault.note(3, "delete", "invoke", era=1)
    assert vault.applied(3, vault.account.hide(1, vault.now // MS)).undo_until_ms
    vault.note(3, "delete", "ok")
    vault.run(0.5)
    assert vault.vouching() == ({4, 5} if is_behind else set())
    assert (vault.start_at(1), vault.barriers()) == (2, 1)
    assert vault.applied(3, vault.account.register(2)).status == "done"
    assert vault.applied(3, vault.account.activate(2)).status == "done"


@pytest.mark.slow
@pytest.mark.parametrize("fault", [silence, slow_down])
@pytest.mark.parametrize("delay_ms", [LAN, WAN])
def test_two_silent_or_slow_nodes_delay_a_start_no_more_than_with_a_barrier(vault, fault, delay_ms):
    def wait_ms(vault):
        fault(vault, 4, 5)
        began = vault.now
        assert vault.start_at(1) == 0
        return (vault.now - began) / MS

    always = vault(delay_ms=delay_ms)
    do_not_vouch(always, 1)
    assert wait_ms(vault(delay_ms=delay_ms)) <= 1.05 * wait_ms(always)


def test_the_workers_of_the_shard_vouch(vault):
    vault = vault(shards=2)
    vault.moments.remove(vault._watch)
    vault.account = Account("new", 1, 2)
    for node in 1, 2:
        vault.kill(node)
        vault.nodes[node].start(workers=2)
    vault.run(5)
    assert ([vault.start_at(node) for node in (1, 3)], vault.barriers()) == ([0, 0], 0)
    vault.enrol()
    assert len(vault.vouching()) <= 2


def test_a_restored_vault_vouches_for_the_first_era_of_its_epoch(vault):
    vault = vault(members=SimMembers.founded(5, 1, 3, 5.0).restored(2))
    era, replies = 2 * EPOCH_SPAN, vault.begin_start(1)
    vault.run(0.5)
    assert (replies[0].body["era"], vault.barriers()) == (era, 0)
    for command in vault.account.register(era), vault.account.activate(era):
        assert vault.applied(3, command).status == "done"
    vault.until(vault.settled)
    assert vault.vouching() == set()


# ---- who vouches


@pytest.mark.parametrize(
    "command",
    [
        Account.register,
        Account.activate,
        lambda account: account.charge(0),
        lambda account: account.prove(0),
        lambda account: account.delete(0),
        lambda account: Expire(account.record_id, 0),
    ],
)
def test_a_node_does_not_vouch_while_its_log_has_an_unapplied_command_for_the_record(
    vault, command
):
    vault = vault()
    vault.starve(4, 5)
    vault.hide_commits()
    vault.applied(3, command(vault.account))
    assert vault.vouching() == {3, 4, 5}
    assert vault.host(1).vouch(Account("another", 0, 1).record_id)
    vault.calm()
    vault.until(vault.settled)
    assert vault.vouching() == {1, 2, 3, 4, 5}


def test_a_node_vouches_again_when_a_new_leader_has_overwritten_such_an_entry(vault):
    vault = vault()
    vault.isolate(3)
    for _ in range(3):
        vault.propose(3, vault.account.register(), timeout_s=0.2)
        vault.run(0.05)
    assert 3 not in vault.vouching()
    vault.until(lambda: vault.leader() not in (None, 3))
    vault.heal()
    vault.until(vault.settled)
    assert 3 in vault.vouching()


def test_neither_a_learner_nor_a_node_with_an_unapplied_change_of_members_vouches(vault):
    vault = vault()
    vault.hide_commits()
    replace_kit.refuse_rows(vault)
    new = replace_kit.join(vault, 1)
    vault.until(lambda: vault.group(3).voters == (2, 3, 4, 5))
    assert len(vault.vouching() - {3}) <= 1
    vault.calm()
    vault.until(lambda: vault.group(new).learners == (new,) and vault.settled())
    assert vault.vouching() == {2, 3, 4, 5}
    replace_kit.refuse_rows(vault, none=True)
    replace_kit.finish(vault)
    assert (vault.start_at(new), vault.barriers(), new in vault.vouching()) == (0, 0, True)


# ---- after the end of the first era


def nothing(_vault):
    pass


def restart_the_followers_that_have_the_entry(vault):
    kill(vault, 1, 2)
    vault.bring_back()
    vault.until(lambda: all(node.stepping for node in vault.alive))


def lose_the_leader(vault):
    vault.kill(3)


def cut_the_power(vault):
    vault.power_cut()
    vault.bring_back()
    vault.until(lambda: all(node.stepping for node in vault.alive))


def let_the_leader_lie(vault):
    vault.lie(3)


def let_a_follower_lie(vault):
    vault.lie(1)


@pytest.mark.parametrize(
    "event",
    [
        nothing,
        restart_the_followers_that_have_the_entry,
        lose_the_leader,
        cut_the_power,
        let_the_leader_lie,
        let_a_follower_lie,
    ],
)
def test_no_start_names_an_era_whose_end_only_the_leader_has_applied(vault, event):
    vault = vault()
    assert vault.start_at(5) == 0  # the givers keep this share, but must not keep the vouch
    vault.enrol_behind_the_back_of_4_and_5()
    event(vault)
    vault.run(1)
    assert len(vault.host(5).share_servers(0)) == len(vault.alive)
    assert {4, 5} <= vault.vouching()
    vault.at(1_500 * MS, vault.calm)
    assert vault.start_at(5) == 1


def test_one_old_disk_that_goes_unnoticed_counts_as_the_one_liar(vault):
    vault = vault()
    image = vault.nodes[1].store.copy()
    vault.enrol_behind_the_back_of_4_and_5()
    vault.kill(1)
    vault.nodes[1].store = image
    vault.invariants.forget(1)
    vault.partition((1, 4, 5), (2, 3, 4, 5))
    vault.withhold(lambda a, b, _header: 1 in (a, b))
    vault.run(0.1)
    for node in 4, 5:  # as if the newest marks had not reached them
        vault.host(node)._parts.memory._known[1].marks.clear()
    vault.bring_back(1)
    vault.run(4)
    assert vault.nodes[1].stopped is None
    assert (vault.vouching(), len(vault.host(5).share_servers(0))) == ({1, 4, 5}, 5)
    replies = vault.begin_start(5)
    vault.run(1.5)
    assert (replies, vault.barriers()) == ([], 1)


def test_a_node_that_gets_the_end_of_the_era_in_a_snapshot_does_not_vouch(vault, monkeypatch):
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 20)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 5)
    vault = vault()
    vault.isolate(5)
    vault.enrol()
    replace_kit.busy(vault, 3)
    vault.run(2)
    vault.heal()
    vault.until(lambda: vault.host(5)._core.counters.snapshots_installed)
    assert vault.vouching() == set()


def test_replaced_nodes_and_nodes_that_are_behind_are_four_but_do_not_outvote_the_members(vault):
    """Nodes 1 and 2 never hear that they were replaced, and node 5 hears nothing at all."""
    vault = vault()
    vault.starve(5)
    for old, told in (1, (2, 3, 4)), (2, (3, 4, 6)):
        new = vault.replace(old, tell=told)
        vault.nodes[new].start()
        vault.until(lambda new=new: new in vault.group(4).voters and new in vault.group(new).voters)
    vault.starve(4)
    vault.enrol()
    assert vault.vouching() == {1, 2, 4, 5}
    assert {1, 2, 4, 5} <= {each.node_id for each in vault.host(5).share_servers(0)}
    assert vault.start_at(5) is None


@pytest.mark.parametrize(("fourth", "barriers"), [(4, 0), (6, 1)])
def test_only_the_vouches_of_the_noted_voters_count(vault, fourth, barriers):
    """A second request for shares may reach a node that has become a voter since."""
    vault, eras = vault(), []
    record_id = vault.account.record_id

    async def call(context):
        check = EraCheck(context, record_id, context.share_servers(record_id))
        for node in 1, 2, 3, fourth:
            check.take(node, VouchedShare(0, b"", 0, b"", b"", b"", (1, 2, 3, 4, 5)))
        eras.append(await check.current(pytest.fail))

    vault.api.ask(1, record_id, received(start_body("any")), call, lambda _reply: None)
    vault.until(lambda: eras)
    assert (eras, vault.barriers()) == ([0], barriers)
