"""The next change of members: the order of changes, and every reason to block one."""

import random

import msgspec
import pytest

from chaos.sim.members import SimMembers
from cluster.membership.changes import (
    Blocked,
    ChangeKind,
    MemberChange,
    MembershipView,
    change_error,
    decode_change,
    encode_change,
    is_valid_step,
    next_change,
    snapshot_members_error,
)
from cluster.membership.config import is_newer, membership_diff
from cluster.schema import decode_group, encode_row, founding_group
from cluster.types import MAX_COUNTER, InvariantError
from quorumvault_engines._engines import encode_conf_change

FOUNDED = SimMembers.founded(5, 2, 3, 5.0)
REPLACED, _ = FOUNDED.replaced(4)
TWICE, _ = REPLACED.replaced(2)
AGAIN, _ = REPLACED.replaced(6)
EVERYBODY = frozenset(range(1, 12))


def decide(cluster, voters, learners=(), *, revision=0, alive=EVERYBODY, promotable=()):
    view = MembershipView(
        shard=0,
        voters=tuple(voters),
        learners=tuple(learners),
        revision=revision,
        alive=frozenset(alive),
        promotable=frozenset(promotable),
    )
    return next_change(cluster.config(1), view)


@pytest.mark.parametrize(
    ("cluster", "voters", "learners", "promotable", "change"),
    [
        (FOUNDED, (1, 2, 3, 4, 5), (), (), None),
        (REPLACED, (1, 2, 3, 4, 5), (), (), (ChangeKind.REMOVE, 4)),
        (REPLACED, (1, 2, 3, 5), (), (), (ChangeKind.ADD_LEARNER, 6)),
        (REPLACED, (1, 2, 3, 5), (6,), (), None),
        (REPLACED, (1, 2, 3, 5), (6,), (6,), (ChangeKind.ADD_VOTER, 6)),
        (REPLACED, (1, 2, 3, 5, 6), (), (), None),
        (TWICE, (1, 2, 3, 4, 5), (), (), (ChangeKind.REMOVE, 2)),
        (TWICE, (1, 3, 4, 5), (), (), (ChangeKind.ADD_LEARNER, 6)),
        (TWICE, (1, 2, 3, 5), (6,), (6,), (ChangeKind.ADD_LEARNER, 7)),
        (TWICE, (1, 2, 3, 5), (6, 7), (6, 7), (ChangeKind.ADD_VOTER, 6)),
        (TWICE, (1, 2, 3, 5, 6), (7,), (7,), (ChangeKind.REMOVE, 2)),
        (TWICE, (1, 3, 5, 6), (7,), (7,), (ChangeKind.ADD_VOTER, 7)),
        (AGAIN, (1, 2, 3, 5), (6,), (6,), (ChangeKind.REMOVE, 6)),
        (AGAIN, (1, 2, 3, 5), (), (), (ChangeKind.ADD_LEARNER, 7)),
        (AGAIN, (1, 2, 3, 4, 5), (), (), (ChangeKind.REMOVE, 4)),
    ],
    ids=[
        "as the cluster file says",
        "first the replaced node goes",
        "then its successor learns",
        "a learner that is not ready stays one",
        "a promotable learner votes",
        "and the cluster file is fulfilled",
        "of two that go, one goes",
        "the other stays while that seat is empty, and a successor learns",
        "and the other one's successor learns, too",
        "the empty seat is taken first",
        "then the other one goes, too",
        "and its seat is taken",
        "a learner that was replaced itself goes",
        "its successor comes in its place",
        "a node that was replaced twice over goes first",
    ],
)
def test_the_next_change_is_one_step_towards_the_cluster_file(
    cluster, voters, learners, promotable, change
):
    made = decide(cluster, voters, learners, revision=0, promotable=promotable)
    assert made == (None if change is None else MemberChange(*change, cluster.revision))


def test_a_leader_with_an_older_file_than_the_shard_has_seen_proposes_nothing():
    blocked = decide(FOUNDED, (1, 2, 3, 5), (6,), revision=1, promotable=(6,))
    assert isinstance(blocked, Blocked)
    assert "revision 0" in blocked.why
    assert "revision 1" in blocked.why
    assert "member sync" in blocked.why


@pytest.mark.parametrize(
    ("voters", "learners", "gone"),
    [
        ((1, 2, 3, 5), (), 4),
        ((1, 2, 3, 5), (6,), 4),
        ((1, 2, 3, 5, 6), (), 4),
        ((2, 3, 5, 6, 8), (), 7),
    ],
    ids=["its seat is empty", "its successor learns", "its successor votes", "a later newcomer"],
)
def test_a_leader_whose_file_lists_a_node_that_another_file_removed_changes_nothing(
    voters, learners, gone
):
    """Two operators replaced two nodes with two copies of the file.

    The shard follows one copy, this leader the other. The leader would remove a third node, and add
    a retired id with its old disk.
    """
    other, _ = FOUNDED.replaced(3 if gone == 4 else 1)
    if gone == 7:
        other, _ = other.replaced(4)
    blocked = decide(other, voters, learners, revision=other.revision)
    assert isinstance(blocked, Blocked)
    assert f"node {gone} was removed from shard 0" in blocked.why


@pytest.mark.parametrize(
    ("alive", "removed"),
    [
        ({1, 2, 3, 5}, True),
        ({1, 2, 3}, True),
        ({1, 2, 3, 4}, True),
        ({1, 2}, False),
        ({1, 2, 4}, False),
        ({1, 4}, False),
        ({1, 2, 4, 6}, False),
    ],
)
def test_a_voter_is_removed_only_if_the_remaining_voters_have_a_quorum(alive, removed):
    made = decide(REPLACED, (1, 2, 3, 4, 5), alive=alive)
    assert isinstance(made, MemberChange if removed else Blocked)
    if isinstance(made, Blocked):
        assert "node 4 is not removed yet" in made.why


def test_no_voter_is_removed_while_another_seat_is_empty():
    """Three voters would acknowledge with two disks, so losing two data centers could lose data
    (I4).
    """
    blocked = decide(TWICE, (1, 2, 3, 5), (6, 7), promotable=(7,))
    assert isinstance(blocked, Blocked)
    assert "node 2 is not removed yet" in blocked.why
    assert "another seat is empty" in blocked.why


def test_a_replaced_learner_is_removed_even_while_other_nodes_are_down():
    assert decide(AGAIN, (1, 2, 3, 5), (6,), alive={1, 2}) == MemberChange(ChangeKind.REMOVE, 6, 2)


def test_no_learner_is_promoted_if_the_new_voters_would_have_no_quorum():
    assert decide(REPLACED, (1, 2, 3, 5), (6,), alive={1, 6}, promotable=(6,)) is None
    assert decide(REPLACED, (1, 2, 3, 5), (6,), alive={1, 2, 6}, promotable=(6,)) is not None


@pytest.mark.parametrize("seed", range(200))
def test_random_histories_reach_the_cluster_file_and_never_give_a_seat_two_voters(seed):
    """Leaders with any cluster file, failures, and replacements in the middle of others."""
    chance = random.Random(seed)
    clusters = [FOUNDED]
    voters, learners, revision = {1, 2, 3, 4, 5}, set(), 0
    for step in range(90):
        if step <= 60 and len(clusters) < 6 and chance.random() < 0.1:
            clusters.append(clusters[-1].replaced(chance.choice(sorted(clusters[-1].seats)))[0])
        cluster = clusters[-1] if step > 60 else chance.choice(clusters)
        everybody = voters | learners
        alive = everybody if step > 60 else {n for n in everybody if chance.random() < 0.8}
        promotable = alive & learners
        made = decide(
            cluster,
            sorted(voters),
            sorted(learners),
            revision=revision,
            alive=alive,
            promotable=promotable,
        )
        if isinstance(made, MemberChange):
            before = len(voters)
            if made.kind is ChangeKind.REMOVE:
                voters -= {made.node}
                learners -= {made.node}
                assert made.node not in clusters[-1].seats
            elif made.kind is ChangeKind.ADD_LEARNER:
                learners |= {made.node}
            else:
                learners -= {made.node}
                voters |= {made.node}
            assert made.revision >= revision
            revision = made.revision
            assert abs(len(voters) - before) <= 1
            assert len(voters) >= 4, "two seats are empty"
        seats = dict(FOUNDED.seats)
        for each in clusters:
            seats |= each.seats
        taken = [seats[node] for node in voters]
        assert len(set(taken)) == len(taken), "two voters of one seat"
    assert voters == set(clusters[-1].seats)
    assert not learners


@pytest.mark.parametrize("kind", list(ChangeKind))
def test_a_change_and_its_revision_survive_encoding_and_decoding(kind):
    change = MemberChange(kind, 6, 7)
    assert decode_change(2, encode_change(change)) == change


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xff",
        encode_conf_change([(2, 6)]),
        encode_conf_change([(2, 6)], b"\x01"),
        encode_conf_change([(2, 6)], MAX_COUNTER.to_bytes(8, "big")),
    ],
    ids=["nothing", "garbage", "no revision", "short revision", "a revision beyond every bound"],
)
def test_an_invalid_change_decodes_to_none(data):
    assert decode_change(2, data) is None


# ---------------------------------------------------------------- cluster files


def test_a_newer_file_extends_an_older_one():
    old, new = FOUNDED.config(1), REPLACED.config(1)
    assert is_newer(old, new)
    assert not is_newer(new, new)
    assert membership_diff(old, new) == ([4], [6])
    assert membership_diff(old, TWICE.config(1)) == ([2, 4], [6, 7])
    assert membership_diff(old, AGAIN.config(1)) == ([4], [7])


def config(**changes):
    return msgspec.structs.replace(REPLACED.config(1), **changes)


@pytest.mark.parametrize(
    ("new", "words"),
    [
        (FOUNDED.config(1), "does not continue"),
        (REPLACED.config(2), "more than the members"),
        (config(limit=11, revision=2), "more than the members"),
        (config(founders=(1, 2, 3, 5, 6), revision=2), "more than the members"),
        (config(retired={}, revision=2), "does not continue"),
        (config(retired={4: 7}, revision=2), "does not continue"),
        (config(retired={4: 6, 6: 7}, revision=2), "a replaced node among the members"),
        (config(seats={1: 1, 2: 2, 3: 3, 5: 5}, revision=2), "exactly one node"),
        (config(seats={1: 1, 2: 2, 3: 3, 5: 4, 6: 4}, revision=2), "exactly one node"),
        (FOUNDED.replaced(3)[0].config(1), "does not continue"),
    ],
    ids=[
        "older",
        "of another node",
        "another limit",
        "other founders",
        "a retired node is back",
        "another successor",
        "retired and a member",
        "a seat without a node",
        "two nodes in one seat",
        "another history of the same revision",
    ],
)
def test_a_file_that_does_not_extend_the_current_one_stops_the_node(new, words):
    with pytest.raises(InvariantError, match=words):
        is_newer(REPLACED.config(1), new)


def test_a_retired_node_is_told_who_replaced_it():
    assert REPLACED.config(1).retirement() is None
    line = REPLACED.config(4).retirement()
    assert "node 4 was replaced by node 6" in line
    assert "shut this one down" in line


def test_a_group_row_from_before_replacements_is_read_as_that_of_a_founder():
    row = founding_group((1, 2, 3, 4, 5))
    older = msgspec.msgpack.decode(encode_row(row))[:-2]
    assert decode_group(encode_row(older)) == row
    assert (row.revision, row.ledger) == (0, True)


# ---------------------------------------------------------------- received changes


@pytest.mark.parametrize(
    ("kind", "node", "voters", "learners", "step"),
    [
        (ChangeKind.ADD_LEARNER, 6, (1, 2, 3, 5), (), True),
        (ChangeKind.ADD_LEARNER, 6, (1, 2, 3, 5), (6,), False),
        (ChangeKind.ADD_LEARNER, 5, (1, 2, 3, 5), (), False),
        (ChangeKind.ADD_VOTER, 6, (1, 2, 3, 5), (6,), True),
        (ChangeKind.ADD_VOTER, 6, (1, 2, 3, 5), (), False),
        (ChangeKind.ADD_VOTER, 5, (1, 2, 3, 5), (6,), False),
        (ChangeKind.REMOVE, 4, (1, 2, 3, 4, 5), (), True),
        (ChangeKind.REMOVE, 6, (1, 2, 3, 5), (6,), True),
        (ChangeKind.REMOVE, 5, (1, 2, 3, 5), (6,), False),
        (ChangeKind.REMOVE, 9, (1, 2, 3, 4, 5), (), False),
    ],
)
def test_only_a_valid_step_from_the_current_members_has_an_effect(
    kind, node, voters, learners, step
):
    assert is_valid_step(MemberChange(kind, node, 7), voters, learners, seats=5) is step


@pytest.mark.parametrize("cluster", [FOUNDED, REPLACED, TWICE, AGAIN])
def test_every_due_step_passes_the_membership_check_of_each_node(cluster):
    config = cluster.config(1)
    voters, learners = [1, 2, 3, 4, 5], []
    for _ in range(20):
        change = decide(cluster, voters, learners, promotable=learners)
        if change is None:
            break
        assert is_valid_step(change, tuple(voters), tuple(learners), seats=5)
        for reader in sorted({*config.seats, *config.retired}):
            said = change_error(cluster.config(reader), change)
            own_end = change.kind is ChangeKind.REMOVE and reader == change.node
            assert said == ("it removes this node" if own_end else None)
        learners = [node for node in learners if node != change.node]
        voters = [node for node in voters if node != change.node]
        if change.kind is not ChangeKind.REMOVE:
            (voters if change.kind is ChangeKind.ADD_VOTER else learners).append(change.node)
        members = (tuple(voters), tuple(learners))
        for reader in sorted({*voters, *learners}):
            votes = reader in voters
            own = cluster.config(reader)
            assert snapshot_members_error(own, *members, cluster.revision, votes=votes) is None
    assert sorted(voters) == sorted(config.seats)
    assert not learners


@pytest.mark.parametrize(
    ("cluster", "kind", "node", "revision", "why"),
    [
        (FOUNDED, ChangeKind.REMOVE, 1, 0, "this node"),
        (FOUNDED, ChangeKind.REMOVE, 1, 9, "this node"),
        (FOUNDED, ChangeKind.REMOVE, 4, 9, None),
        (REPLACED, ChangeKind.REMOVE, 4, 1, None),
        (FOUNDED, ChangeKind.ADD_LEARNER, 1, 9, "founding member"),
        (FOUNDED, ChangeKind.ADD_VOTER, 3, 0, "founding member"),
        (FOUNDED, ChangeKind.ADD_LEARNER, 6, 1, None),
        (AGAIN, ChangeKind.ADD_VOTER, 6, 1, None),
    ],
)
def test_a_change_that_no_correct_leader_proposes_is_refused(cluster, kind, node, revision, why):
    said = change_error(cluster.config(1), MemberChange(kind, node, revision))
    assert (said is None) if why is None else why in said
