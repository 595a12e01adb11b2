"""A lost node is replaced: the new one takes its seat, and no account gets another guess."""

from __future__ import annotations

import asyncio
import json
import shutil
from typing import TYPE_CHECKING

import pytest

from chaos import witness
from chaos.clients.client import Endpoints
from chaos.local.cluster import ProcessNode
from chaos.process import replacement
from tests.support.engines import sodium_client as opaque
from tests.support.system.accounts import Account, Guess
from tests.support.system.background_load import Load
from tests.support.system.disk_vault import SMALL_LIMIT
from tests.support.system.judgement import judge, metric
from tests.support.system.long_log import cut_a_log
from tests.support.system.membership import (
    PATIENCE_S,
    directory,
    ended,
    files,
    guess_patiently,
    member,
    patiently,
    refused,
    statuses,
    until_whole,
)
from tests.support.system.plain_client import unb64
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    import random
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.system.disk_vault import DiskVault
    from tests.support.system.harness import Vault5

pytestmark = [pytest.mark.system, pytest.mark.timeout(1800)]

RIGHT, WRONG, KEY = b"the right one", b"a wrong one", b"k" * 32
SERVED_AGAIN_S = 60.0


@pytest.fixture
def vault(small_vault: DiskVault) -> Iterator[DiskVault]:
    """Five members, which all run again afterwards."""
    yield small_vault
    small_vault.heal()
    until_whole(small_vault)


@pytest.fixture
def account(vault: Vault5) -> Iterator[Account]:
    """A new account for each test, registered, with one guess used."""
    made = Account(vault, "replace")
    patiently(lambda: made.register(vault.ids[0], RIGHT, KEY))
    guess_patiently(made, vault.ids[1], WRONG)
    yield made
    made.close()


def seats_that_gave(vault: Vault5, guess: Guess, node: ProcessNode | None = None) -> set[int]:
    """The seats that gave shares for this attempt, from the witness files of all nodes or one."""
    wanted = unb64(guess.answer["attempt_id"]).hex()
    found = witness.read(vault.witnesses if node is None else [node.witness])
    gave = (seats for attempt, seats in found.given.items() if attempt.attempt_id == wanted)
    return set().union(*gave)


async def test_a_lost_node_is_replaced_under_load_and_cannot_return(
    vault: Vault5, account: Account, seeded: random.Random, tmp_path: Path
) -> None:
    old = seeded.choice(vault.ids)
    lost = vault.cluster.nodes[old]
    early = [guess_patiently(account, node, WRONG) for node in vault.ids[:2]]
    async with (
        await Endpoints.connect(vault.connection_file, limit=SMALL_LIMIT) as endpoints,
        Load(endpoints, 6, seeded, "replace") as load,
    ):
        await load.start()
        await load.progress(20, SERVED_AGAIN_S)
        await asyncio.to_thread(vault.kill, old)
        ghost = lost.folder.with_name("ghost")  # a copy of its disk and token
        for kept in (lost.data_dir, lost.token_dir):
            await asyncio.to_thread(shutil.copytree, kept, ghost / kept.name)
        await asyncio.to_thread(cut_a_log, vault, old, tmp_path / "snapshots")
        new = await asyncio.to_thread(vault.call, replacement.replace(vault.cluster, old))
        endpoints.urls[new] = endpoints.urls.pop(old)
        await asyncio.to_thread(until_whole, vault)
        assert metric(vault, new, "quorumvault_host_snapshots_installed_total")
        await load.everybody(SERVED_AGAIN_S)

        # With two other nodes down, no attempt can be evaluated without the new node.
        others = [node for node in vault.ids if node != new]
        down = seeded.sample(others, 2)
        left = [node for node in vault.ids if node not in down]
        await asyncio.to_thread(vault.kill, *down)
        await load.everybody(SERVED_AGAIN_S)
        await asyncio.to_thread(the_new_node_gives, vault, account, early, left, new)
        await asyncio.to_thread(vault.restart, *down)

        await asyncio.to_thread(the_old_one_is_refused, vault, old, new, ghost)
        await load.everybody(SERVED_AGAIN_S)
        await load.stop()
        await judge(vault, load.clients)
    account.nodes = vault.ids
    assert patiently(account.seen).guesses_remaining == 0


def the_new_node_gives(
    vault: Vault5, thief: Account, early: list[Guess], left: list[int], new: int
) -> None:
    """Its ledger has all earlier charges, so no guess beyond the limit is evaluated."""
    seat = vault.cluster.nodes[new].entry.seat
    left_over = SMALL_LIMIT - 1 - len(early)
    for guess in early:  # the same attempts, which were charged before, are evaluated again
        answer = wait_until(
            lambda guess=guess: (a := thief.attempt(new, guess)).status == 200 and a,
            "an attempt from before the replacement is answered again",
            PATIENCE_S,
        )
        assert answer.body["replayed"] is True
        assert answer.body["guesses_remaining"] == left_over
        assert seat in seats_that_gave(vault, guess, vault.cluster.nodes[new])
    for number in range(left_over):
        guess = guess_patiently(thief, left[number % len(left)], WRONG)
        assert guess.answer["guesses_remaining"] == left_over - 1 - number
        assert seat in seats_that_gave(vault, guess)
    for node in left:
        last = Guess(opaque.login_start(RIGHT), RIGHT)
        answer = wait_until(
            lambda node=node, last=last: (a := thief.attempt(node, last)).status != 503 and a,
            "a guess beyond the limit is refused",
            PATIENCE_S,
        )
        assert answer.status == 423
        assert answer.code in {"exhausted", "locked"}


def the_old_one_is_refused(vault: Vault5, old: int, new: int, ghost_folder) -> None:
    """The old node has its own certificate, disk and token, and its last cluster file."""
    lost = vault.cluster.replaced[old]
    for path in (lost.data_dir, lost.token_dir):  # the data directory may be a mount
        shutil.copytree(ghost_folder / path.name, path, dirs_exist_ok=True)
    successor = vault.cluster.nodes[new].entry
    spare = iter(range(vault.cluster.ports.base + 21, vault.cluster.ports.base + 25))
    config = lost.config.read_text()
    for listener in ("client", "peer", "admin", "ops"):
        address = getattr(successor, listener)
        config = config.replace(f'"{address}"', f'"127.0.0.1:{next(spare)}"')
    lost.config.write_text(config)
    vault.call(vault.cluster.launch(lost))
    code, line = ended(vault, lost)
    assert code == 70
    assert f"node {old} was replaced by node {new}" in line
    assert "shut this one down, or correct its node_id" in line
    refusal = f"refused 127.0.0.1: node {old} was replaced by node {new}"
    logs = [node.log for node in vault.cluster.nodes.values()]
    wait_until(lambda: sum(refusal in log.read_text() for log in logs) >= 3, "three refusals")
    for status in statuses(vault).values():
        assert all(old not in group.voters + group.learners for group in status.groups)
        assert old not in [peer.node for peer in status.peers]
    # With the newer cluster file it refuses to start before it opens its store.
    shutil.copyfile(directory(vault) / "cluster.json", lost.cluster_file)
    vault.call(vault.cluster.launch(lost))
    code, line = ended(vault, lost)
    assert (code, f"node {old} was replaced by node {new}" in line) == (8, True)


def test_a_working_node_is_replaced_and_ends_by_itself(vault: Vault5, account: Account) -> None:
    """For example if a machine must be returned: its node still runs, and is not killed."""
    old = vault.ids[1]
    new = vault.call(replacement.replace(vault.cluster, old, lost=False))
    gone = vault.cluster.replaced[old]
    code, line = ended(vault, gone)
    assert code == 70
    assert f"node {old} was replaced by node {new}" in line
    until_whole(vault)
    account.nodes = vault.ids
    assert patiently(account.seen).guesses_remaining == SMALL_LIMIT - 1
    assert patiently(lambda: account.recover(new, RIGHT)) == KEY
    told = account.client.must(vault.url(new), "GET", "/v1/vault")
    assert [place["id"] for place in told["nodes"]] == vault.ids


def test_a_dry_run_shows_the_quorum_at_each_step_and_changes_nothing(vault: Vault5) -> None:
    old = vault.ids[2]
    held = [directory(vault), *(node.cluster_file for node in vault.cluster.nodes.values())]
    before = files(directory(vault)), [path.read_bytes() for path in held[1:]]
    revision = vault.cluster.cluster_file.revision
    shown = member(vault, "replace", str(old), "--dry-run")
    assert shown.returncode == 0, shown.stderr
    new = max(*vault.ids, *vault.cluster.replaced, 0) + 1
    for words in (
        "now", f"node {old} is removed", f"node {new} is a voter", "3 of 5", "3 of 4"
    ):  # fmt: skip
        assert words in " ".join(shown.stdout.split())
    assert "Nothing was changed" in shown.stderr
    plan = json.loads(member(vault, "replace", str(old), "--dry-run", "-o", "json").stdout)
    assert (plan["old"], plan["new"], plan["begun"]) == (old, new, False)
    assert [step["may_fail"] for step in plan["steps"]] == [2, 1, 1, 2]
    vault.kill(old)
    plan = json.loads(member(vault, "replace", str(old), "--dry-run", "-o", "json").stdout)
    assert [step["may_fail"] for step in plan["steps"]] == [1, 1, 1, 2]
    assert (files(directory(vault)), [path.read_bytes() for path in held[1:]]) == before
    assert {status.revision for status in statuses(vault).values()} == {revision}


def test_a_replacement_is_refused_if_the_quorum_would_be_lost(vault: Vault5) -> None:
    old, *others = vault.ids
    down = others[:2]
    before = files(directory(vault))
    vault.kill(*down)
    line = refused(member(vault, "replace", str(old)), 5)
    assert f"node {old} cannot be replaced now" in line
    assert "2 of 4 voters of shard 0 would be up and 3 are needed" in line
    assert f"bring back node {', '.join(str(node) for node in sorted(down))} first" in line
    assert refused(member(vault, "replace", str(old), "--dry-run"), 5) == line
    assert files(directory(vault)) == before
    vault.restart(*down)
    until_whole(vault)
    assert member(vault, "replace", str(old), "--dry-run").returncode == 0


def test_invalid_replacements_are_refused_in_one_line(vault: Vault5) -> None:
    before = files(directory(vault))
    a, b = vault.ids[:2]
    gone = next(iter(vault.cluster.replaced))
    assert "node 99 is not in the cluster file" in refused(member(vault, "replace", "99"), 7)
    assert "a new id must be greater" in refused(
        member(vault, "replace", str(a), "--id", str(b)), 2
    )
    line = refused(member(vault, "replace", str(gone), "--id", "4000"), 8)
    assert f"node {gone} was replaced by node" in line
    peer = vault.cluster.nodes[b].entry.peer
    line = refused(member(vault, "replace", str(a), "--peer", peer), 2)
    assert f"{peer} is already" in line
    line = refused(member(vault, "replace", str(a), "--authority-key", "/dev/null"), 2)
    assert "CA key /dev/null" in line
    assert files(directory(vault)) == before


def test_a_node_that_was_down_gets_the_cluster_file_by_sync(
    vault: Vault5,
) -> None:
    first, away, second = vault.ids[:3]
    vault.kill(away, first)
    shutil.rmtree(vault.cluster.nodes[first].data_dir, ignore_errors=True)  # may be a mount
    handed = member(vault, "replace", str(first), "--no-wait", "-o", "json")
    assert handed.returncode == 4
    assert f"node {away} did not receive the cluster file" in handed.stderr
    assert "quorumvault member sync" in handed.stderr
    new = json.loads(handed.stdout)["new"]
    assert f"node {second} cannot be replaced now" in refused(
        member(vault, "replace", str(second)), 5
    )
    vault.restart(away)
    line = refused(member(vault, "replace", str(second)), 8)
    assert f"the replacement of node {first} is not finished" in line
    assert f"member replace {first} " in line
    node = replacement.add_member(vault.cluster, first, new)
    vault.call(replacement.provision(vault.cluster, node))
    vault.spawn(new)
    assert statuses(vault)[away].revision == vault.cluster.cluster_file.revision - 1
    synced = member(vault, "sync")
    assert synced.returncode == 0, synced.stderr
    until_whole(vault)
    assert {status.revision for status in statuses(vault).values()} == {
        vault.cluster.cluster_file.revision
    }
    again = member(vault, "replace", str(first), "--wait", "--timeout", "30")  # it is done already
    assert again.returncode == 0, again.stderr


def test_no_secret_is_printed_or_logged(vault: Vault5) -> None:
    """I11: custodians' words, private keys, PINs."""
    printed = member(vault, "replace", str(vault.ids[0]), "--dry-run", "-o", "json")
    last = vault.cluster.cluster_file.retired[-1].id
    again = member(vault, "replace", str(last), "--no-wait", "-o", "json")
    assert again.returncode == 0, again.stderr
    nodes = [*vault.cluster.nodes.values(), *vault.cluster.replaced.values()]
    said = "".join([
        printed.stdout, printed.stderr, again.stdout, again.stderr,
        *(node.log.read_text(errors="replace") for node in nodes),
    ])  # fmt: skip
    secrets = [words for seat in vault.cluster.words.values() for words in seat]
    secrets += [(node.folder / name).read_text() for node in nodes for name in ("pin", "so-pin")]
    assert all(secret.strip() not in said for secret in secrets)
    assert "PRIVATE KEY" not in said
