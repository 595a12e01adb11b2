"""The plan of `member replace`: quorum, obstacles and progress."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.membership.cluster_file import replaced
from node.monitoring.status_report import HsmReport
from quorumvault_admin.errors import TimedOutError
from quorumvault_admin.members import plan, replace
from tests.support.cluster.table_cluster import FOUNDING, place
from tests.support.node.five_reports import changed, group, report

NEXT = replaced(FOUNDING, 4, place(6, 4))
ALL = (1, 2, 3, 4, 5)


def statuses(nodes, *, leader=1, voters=ALL, learners=(), complete=ALL, no_hsm=()) -> dict:
    """Nodes with two shards."""
    return {
        node: changed(
            report(1),
            node=node,
            hsm=HsmReport(healthy=node not in no_hsm, reason=""),
            groups=[
                changed(
                    group(node, shard, leader),
                    voters=tuple(voters),
                    learners=tuple(learners),
                    ledger_complete=node in complete,
                )
                for shard in range(2)
            ],
        )
        for node in nodes
    }


def cost(seen: dict, old: int = 4) -> str | None:
    return plan.obstacle(FOUNDING, plan.shards_of(seen), old, plan.up(seen))


@pytest.mark.parametrize("there", [ALL, (1, 2, 3, 5), (1, 2, 3, 4), (1, 2, 3)])
def test_a_node_can_be_replaced_while_three_others_are_up(there) -> None:
    assert cost(statuses(there)) is None


@pytest.mark.parametrize("there", [(1, 2, 4), (1, 2), (1,)])
def test_a_replacement_is_refused_if_the_quorum_would_be_lost(there) -> None:
    why = cost(statuses(there))
    assert why is not None
    assert f"{len(set(there) - {4})} of 4 voters of shard 0 would be up and 3 are needed" in why
    assert "bring back node" in why
    assert "4" not in why.rpartition("bring back node")[2]


def test_a_node_without_its_hsm_is_not_up() -> None:
    why = cost(statuses(ALL, no_hsm=(2, 3)))
    assert why is not None
    assert "bring back node 2, 3 first" in why


def test_a_replacement_is_refused_if_the_nodes_report_too_few_shards() -> None:
    seen = {node: changed(each, groups=each.groups[:1]) for node, each in statuses(ALL).items()}
    assert "report only 1 of 2 shards" in (cost(seen) or "")
    seen = {node: changed(each, groups=[]) for node, each in seen.items()}
    assert "report only 0 of 2 shards" in (cost(seen) or "")


def test_a_replacement_is_refused_while_a_shard_has_no_leader() -> None:
    assert "no leader now" in (cost(statuses(ALL, leader=0)) or "")


def test_a_replacement_is_refused_if_too_few_complete_ledgers_would_remain() -> None:
    """Only nodes with a complete ledger serve shares and ledger rows."""
    why = cost(statuses(ALL, complete=(1, 2, 4)))
    assert why is not None
    assert "2 nodes with a complete ledger of shard 0" in why


def test_one_bad_shard_of_many_is_enough_to_refuse() -> None:
    seen = statuses((1, 2, 3, 4))
    for status in seen.values():
        status.groups[1] = changed(status.groups[1], voters=(1, 4, 5, 6))
    assert "of shard 1" in (cost(seen) or "")


@pytest.mark.parametrize(
    ("there", "may_fail"),
    [
        # A node that still works is replaced, so one node less may fail meanwhile.
        (ALL, [2, 1, 1, 2]),
        # The node is lost already, so the number never falls below the present one.
        ((1, 2, 3, 5), [1, 1, 1, 2]),
        ((1, 2, 3), [0, 0, 0, 1]),
        ((1, 2, 4), [0, -1, -1, 0]),
    ],
)
def test_each_step_shows_how_many_more_nodes_may_fail(there, may_fail) -> None:
    steps = plan.steps(ALL, 4, 6, there)
    assert [step.may_fail for step in steps] == may_fail
    assert [step.quorum for step in steps] == [3, 3, 3, 3]
    assert [step.voters for step in steps] == [
        [1, 2, 3, 4, 5], [1, 2, 3, 5], [1, 2, 3, 5], [1, 2, 3, 5, 6]
    ]  # fmt: skip


def test_the_leader_with_the_highest_term_decides() -> None:
    seen = statuses((1, 2, 3))
    for shard in range(2):
        groups = seen[2].groups
        groups[shard] = changed(groups[shard], role="leader", term=8, voters=(1, 2, 3, 5))
    shards = plan.shards_of(seen)
    assert shards[0].leader == 2
    assert shards[0].voters == {1, 2, 3, 5}


def test_a_replacement_is_finished_when_the_voters_are_the_members() -> None:
    def unfinished(cluster, **seen):
        return plan.unfinished(cluster, plan.shards_of(statuses((1, 2, 3, 5), **seen)))

    assert unfinished(FOUNDING) is None
    assert unfinished(NEXT, voters=(1, 2, 3, 5, 6)) is None
    for voters, learners in ((ALL, ()), ((1, 2, 3, 5), ()), ((1, 2, 3, 5), (6,))):
        why = unfinished(NEXT, voters=voters, learners=learners)
        assert why == "the replacement of node 4 is not finished in 2 of 2 shards"


def test_progress_is_done_only_when_every_shard_has_the_voter_and_its_whole_ledger() -> None:
    def seen(nodes, **options):
        return plan.progress(NEXT, plan.shards_of(statuses(nodes, **options)), 4, 6)

    assert not seen((1, 2, 3, 5)).done
    assert not seen((1, 2, 3, 5, 6), voters=(1, 2, 3, 5), learners=(6,)).done
    voter = (1, 2, 3, 5, 6)
    # The new node does not answer, so its state is unknown.
    assert not seen((1, 2, 3, 5), voters=voter).done
    assert not seen(voter, voters=voter, complete=(1, 2, 3, 5)).done
    assert seen(voter, voters=voter, complete=voter).done
    assert not plan.progress(NEXT, {}, 4, 6).done


@pytest.mark.parametrize(("timeout_s", "hours"), [(None, 4), (7200, 2)])
def test_the_wait_ends_at_its_timeout_or_after_an_hour_without_progress(
    monkeypatch, tmp_path, timeout_s, hours
) -> None:
    """One ledger is completed each half hour, for three hours."""
    now = [0.0]
    clock = SimpleNamespace(monotonic=lambda: now[-1], sleep=lambda _: now.append(now[-1] + 600))
    monkeypatch.setattr(replace, "time", clock)
    monkeypatch.setattr(
        replace.AdminClient, "from_directory", lambda *_: SimpleNamespace(answering=dict)
    )
    monkeypatch.setattr(
        plan, "progress", lambda *_: plan.ReplaceProgress(16, 16, 0, min(6, int(now[-1] // 1800)))
    )
    change = SimpleNamespace(after=FOUNDING, old=4, new=6)
    with pytest.raises(TimedOutError, match=f"after {hours * 3600} s"):
        list(replace.follow(tmp_path, change, timeout_s))
    assert now[-1] == hours * 3600
