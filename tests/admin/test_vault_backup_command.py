"""`cluster backup` over TLS, against the nodes' own code on simulated Raft hosts."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace

import msgspec
import pytest
import structlog

from chaos.sim import Account, World
from cluster.host.host import Host
from cluster.limits import LAZY_PUTS_NS, SECOND
from cluster.state_machine.commands import Barrier
from cluster.storage.disk_space import Space
from cluster.vault_backup.document import Author, new_id, time_of
from cluster.vault_backup.ended_list import open_ended, unpack
from node.monitoring.events import EventLog
from node.refusals import BackupRefused
from node.vault_backup import calls
from node.vault_backup.ending_dates import EndingDates
from node.vault_backup.reader import ShardReader
from node.vault_backup.source import BackupSource
from node.workers.group import WorkerGroup
from quorumvault.backup.errors import StorageDenied
from quorumvault.storage.client import Storage
from quorumvault_admin.https import StreamLimits
from quorumvault_admin.vault_backup import ONCE_VARIABLE, dating, fetch, retention
from quorumvault_admin.vault_backup.histories import OtherHistoryError
from quorumvault_admin.vault_backup.job import BackupJob
from quorumvault_admin.vault_backup.repository import Repository
from quorumvault_cli.exits import Exit
from tests.support.admin.admin_servers import CLUSTER, NO_HTTP, AdminServers, problem
from tests.support.admin.vault_backup_kit import KEY, ROOMY, Writer, refusal_of, result_of, run
from tests.support.backup.round_trips import counted

pytestmark = pytest.mark.slow

SHARD = f"POST {calls.FetchShard.PATH}"
COMPARE = f"POST {calls.Compare.PATH}"
HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


class Vault:
    def __init__(self, folder, cluster):
        self.world = World(shards=2, limit=3, grace_s=1).start()
        self.space = ROOMY
        self.servers = AdminServers(folder)
        self.repository = Repository(Storage(str(folder / "storage")), CLUSTER)
        self.command = [
            "backup",
            folder / "storage",
            "--connection",
            self.servers.connection_file(),
        ]
        self._cluster, self._asked, self._sources = cluster, SimpleQueue(), {}
        self._readers = []
        self._loop = asyncio.new_event_loop()
        for node in self.world.nodes:
            for kind in (
                calls.Begin,
                calls.FetchShard,
                calls.Finish,
                calls.FetchEnded,
                calls.Compare,
            ):
                self.servers.set(f"POST {kind.PATH}", partial(self._answer, node, kind), node)

    def close(self):
        self._loop.close()
        self.servers.close()
        self.repository.storage.close()
        for reader in self._readers:
            reader.close()

    def run(self, outcome_of, *options):
        """Run the command on another thread; only this one may call the Raft hosts."""
        with ThreadPoolExecutor(1) as thread:
            command = thread.submit(outcome_of, *self.command, *options)
            command.add_done_callback(lambda _: self._asked.put(None))
            for node, call, answer in iter(self._asked.get, None):
                try:
                    answer.set_result((200, self.ask(node, call)))
                except BackupRefused as refused:
                    answer.set_result(problem(refused.status, refused.code, str(refused)))
        return command.result()

    def ask(self, node, call):
        return self._loop.run_until_complete(_serve(self._source(node), call))

    def ended(self, node=1):
        """Store a list of the node; returns the entries of all its lists, oldest first."""
        self.run(result_of, "--ended-only", "--node", node)
        ids = reversed(self.repository.ended_ids())
        lists = [open_ended(KEY, self.repository.ended_list(each)) for each in ids]
        return [dict(unpack(entries, moves=True)) for entries in lists]

    def deleted(self, name, shard=0):
        account = Account(name, shard).enrol(self.world, 2)
        self.world.applied(2, account.delete(1))
        return account

    def reinstall(self, *accounts, barriers=0):
        """All nodes begin again with empty disks. Barriers raise the log indices."""
        self.world = World(shards=2, limit=3, grace_s=1).start()
        for name in accounts:
            Account(name).enrol(self.world, 2)
        for shard in (0, 1) * barriers:
            self.world.outcome(2, Barrier(), shard=shard)

    def restart(self, node):
        self.world.run(1)
        self.world.nodes[node].crash()
        self.world.nodes[node].start()
        self.world.until(self.world.settled)

    def _source(self, node):
        async def propose(command, shard):
            result = self.world.outcome(node, command, shard=shard, timeout_s=2)
            self.world.run(LAZY_PUTS_NS / SECOND + 0.05)  # until the store has it
            return result

        machine = self.world.nodes[node]
        pair = [self.servers.folder / f"node-{node}.{end}" for end in ("pem", "key")]
        if machine.host not in self._sources:
            reader = ShardReader(
                host=machine.host,
                replica=SimpleNamespace(propose=propose),
                store=machine.store,
                store_file=Path(os.devnull),
                space=lambda: self.space,
                scratch=self.servers.folder,
                dates=EndingDates(self.servers.folder / f"endings-{node}", KEY, CLUSTER),
                key=lambda: KEY,
                fatal=pytest.fail,
            )
            self._readers.append(reader)
            workers = WorkerGroup()
            workers.provide(Host, machine.host)
            workers.provide(ShardReader, reader)
            self._sources[machine.host] = BackupSource(
                workers=workers,
                cluster_file=SimpleNamespace(current=self._cluster),
                author=lambda: Author(KEY, *(path.read_bytes() for path in pair)),
                events=EventLog(structlog.wrap_logger(structlog.ReturnLogger())),
            )
        return self._sources[machine.host]

    def _answer(self, node, kind, _call, body):
        answer = Future()
        self._asked.put((node, msgspec.json.decode(body, type=kind), answer))
        return answer.result(30)


async def _serve(source, call):
    match call:
        case calls.Begin():
            return msgspec.json.encode(await source.begin(call, "ada"))
        case calls.Finish():
            return await source.finish(call, "ada")
        case calls.Compare():
            return msgspec.json.encode(await source.compare(call))
        case calls.FetchEnded():
            return await source.ended(call)
    pieces = asyncio.Queue()
    await source.send_shard(call, pieces.put)
    return b"".join(pieces.get_nowait() for _ in range(pieces.qsize()))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    made = Writer.create(tmp_path_factory.mktemp("cluster")).cluster
    return msgspec.structs.replace(made, cluster_id=CLUSTER)


@pytest.fixture
def vault(tmp_path, cluster, monkeypatch):
    monkeypatch.setattr(
        "node.vault_backup.source.LIST_BARRIER_S", 60
    )  # the hosts have virtual time
    monkeypatch.setattr(fetch, "LIST", StreamLimits(read_s=60, total_s=60, size=fetch.LIST.size))
    made = Vault(tmp_path, cluster)
    yield made
    made.close()


def files(vault):
    return sorted(path for path in vault.repository.storage.folder.rglob("*") if path.is_file())


def test_failing_nodes_are_skipped_and_leave_no_files(vault):
    alice = Account("alice").enrol(vault.world, 5)
    vault.servers.stop(1)
    vault.servers.set(SHARD, (NO_HTTP, HEAD + b"9\r\ncut"), 2)
    vault.servers.set(SHARD, (200, b"not what the manifest names"), 3)
    vault.servers.set(f"POST {calls.Finish.PATH}", (200, {"format": 1}), 4)
    assert vault.run(result_of)["node"] == 5
    (backup,) = vault.repository.backups()
    assert vault.repository.read_shard(KEY, backup.manifest, 0).ids() == [alice.record_id]
    assert backup.not_before <= vault.repository.ended_at(backup.id) <= time.time()
    vault.repository.remove_backup(backup.id)
    assert [each for each in files(vault) if backup.id in each.parts] == []


def test_a_days_backups_are_read_together_and_seldom(vault):
    for _ in range(24):
        vault.run(result_of)
    with counted(fetch.__name__) as trips:
        assert vault.run(result_of)["removed"]
    with counted() as listing:
        (found,) = result_of("backups", vault.repository.storage.folder, "--max-age", 1)["vaults"]
    assert len(found["backups"]) == 24
    costs = [(len(each.requests), each.in_a_row) for each in (trips, listing)]
    assert costs == [(104, 27), (51, 8)]


def test_without_a_quorum_only_a_named_node_gives_a_backup(vault):
    vault.world.run(0.2)
    for node in (2, 3, 4, 5):
        vault.world.nodes[node].crash()
        vault.servers.stop(node)
    code, line = vault.run(refusal_of)
    assert code == Exit.NO_QUORUM
    assert line.endswith("back up each survivor with --node N")
    assert files(vault) == []
    assert vault.run(result_of, "--node", 1)["barrier"] is False
    assert vault.run(refusal_of, "--node", 2)[0] == Exit.CONNECTION
    assert vault.run(refusal_of, "--ended-only")[0] == Exit.DEGRADED


def test_the_backup_of_a_survivor_removes_others_only_on_request(vault, monkeypatch):
    monkeypatch.setattr("quorumvault_cli.vault_backup.KEEP", 1)
    vault.run(result_of)
    vault.world.run(0.2)
    assert vault.run(result_of, "--node", 1)["removed"] == []
    assert len(vault.run(result_of, "--node", 1, "--keep", 1)["removed"]) == 2


def test_a_replacement_that_has_no_records_yet_gives_no_backup(vault):
    world = vault.world
    world.nodes[5].crash()
    world.machines[new := world.replace(5)].start()
    with pytest.raises(BackupRefused, match="still joining"):
        vault.ask(new, calls.Begin(new_id(0, new), barrier=False))


def test_a_node_that_lacks_disk_space_or_runs_the_former_release_says_so(vault):
    vault.space = Space(0, 100, 9, 100)
    vault.servers.answers[2].clear()
    for node, words in ((1, "short of disk space"), (2, "upgrade the node first")):
        code, line = vault.run(refusal_of, "--node", node)
        assert code == Exit.DEGRADED
        assert words in line


def test_a_node_that_stalls_or_sends_too_much_is_abandoned(vault, monkeypatch):
    over = threading.Event()

    def stalling():
        yield HEAD
        over.wait()

    vault.world.run(0.2)
    monkeypatch.setattr(fetch, "SHARD", StreamLimits(read_s=60, total_s=60, size=10))
    assert "more than 10 bytes" in vault.run(refusal_of, "--node", 1)[1]
    monkeypatch.setattr(fetch, "SHARD", StreamLimits(read_s=600, total_s=0.05, size=10))
    vault.servers.set(SHARD, (NO_HTTP, stalling()))
    assert vault.run(refusal_of, "--node", 1)[0] == Exit.CONNECTION
    over.set()


def slow_shards(vault, monkeypatch, seconds):
    """Let the command's clock advance by `seconds` for each shard; returns the calls for shards."""
    asked, ask, began = [], vault.ask, int(time.time())

    def ask_slowly(node, call):
        if isinstance(call, calls.FetchShard):
            asked.append(call)
        return ask(node, call)

    monkeypatch.setattr(vault, "ask", ask_slowly)
    monkeypatch.setattr(dating, "time", SimpleNamespace(time=lambda: began + seconds * len(asked)))
    vault.world.run(0.2)
    return asked


@pytest.mark.parametrize(
    ("options", "shard_s", "pauses"),
    [([], 10, [900, 1790]), (["--pace", 100], 70, [50, 30]), (["--pace", 100], 500, [50, 0])],
)
def test_all_shards_share_one_budget_for_pauses(vault, monkeypatch, options, shard_s, pauses):
    asked = slow_shards(vault, monkeypatch, shard_s)
    vault.run(result_of, "--node", 1, *options)
    assert [call.pause_s for call in asked] == pauses


def test_a_backup_may_take_many_hours_while_it_moves(vault, monkeypatch):
    Account("alice").enrol(vault.world, 2)
    slow_shards(vault, monkeypatch, 5 * 3600)
    assert "has moved only" in vault.run(refusal_of, "--node", 1)[1]
    monkeypatch.setattr(retention, "SLOWEST_BYTES_PER_S", 0.01)
    assert vault.run(result_of, "--node", 1)["records"] == 1


def test_a_full_storage_changes_nothing_until_keep_is_lowered(vault, monkeypatch):
    vault.world.run(0.2)
    for _ in range(2):
        vault.run(result_of, "--node", 1)
    before, link = files(vault), os.link

    def full(source, target, **more):
        if str(target).endswith("shard-001") and before[0].exists():
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        link(source, target, **more)

    monkeypatch.setattr(os, "link", full)
    assert vault.run(refusal_of, "--keep", 2)[0] == Exit.DEGRADED
    assert files(vault) == before
    vault.run(result_of, "--node", 1, "--keep", 1)


def test_one_node_cannot_fill_the_storage_with_lists(vault, monkeypatch):
    monkeypatch.setattr(fetch, "MAX_NODE_LIST_BYTES", 100)
    vault.ended(1)
    assert vault.run(result_of, "--ended-only")["ended_nodes"] == [2, 3, 4, 5]


@pytest.mark.parametrize("options", [["--service", "--node", 1], ["--every", 5], ["--service"]])
def test_wrong_options_end_the_command_and_the_service_at_once(tmp_path, options):
    assert (
        refusal_of("backup", tmp_path, "--connection", tmp_path / "no", *options)[0] == Exit.USAGE
    )


@pytest.mark.parametrize("options", [[], ["--service"]])
def test_an_invalid_storage_option_ends_the_command_and_the_service_with_one_line(vault, options):
    code, line = vault.run(refusal_of, "--storage-option", "a:={", *options)
    assert (code, "not valid JSON" in line) == (Exit.CONNECTION, True)


# ---------------------------------------------------------------- ended registrations


def test_a_list_has_locks_and_deletions_and_replaces_the_one_before(vault):
    world = vault.world
    locked, changed = (Account(name).enrol(world, 2) for name in ("locked", "changed"))
    for command in (*map(locked.charge, range(3)), changed.register(1), changed.activate(1)):
        world.applied(2, command)
    world.run(3)
    assert vault.ended() == [{locked.record_id: (2, True)}]
    gone = vault.deleted("gone")
    assert vault.ended() == [{locked.record_id: (2, True), gone.record_id: (2, False)}]


def test_a_restart_loses_no_lock_or_deletion(vault):
    world, again = vault.world, vault.deleted("registers again")
    for command in (again.register(2), again.activate(2), Account("only begun").register()):
        world.applied(2, command)
    vault.ended()
    unfetched = vault.deleted("not fetched yet")
    vault.restart(1)
    assert vault.ended() == [{again.record_id: (2, False)}, {unfetched.record_id: (2, False)}]


def test_a_snapshot_brings_the_locks_and_deletions_that_a_node_missed(vault, monkeypatch):
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 10)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 2)
    world = vault.world
    world.nodes[5].crash()
    gone = {vault.deleted(f"user {number}").record_id for number in range(8)}
    world.run(3)
    world.nodes[5].start()
    world.until(world.settled)
    assert world.nodes[5].host.status().counters.snapshots_installed
    assert vault.ended(5)[-1].keys() == gone


def test_restarts_repeat_no_entry_of_a_stored_list(vault, monkeypatch):
    monkeypatch.setattr(fetch, "GROWING_ENTRIES", 1)
    expected = []
    for name in ("first", "second", "third"):
        expected.append([vault.deleted(name).record_id])
        vault.restart(1)
        assert list(map(list, vault.ended())) == expected


def test_a_deletion_that_was_applied_twice_is_not_listed_again_after_a_restart(vault, monkeypatch):
    monkeypatch.setattr(fetch, "GROWING_ENTRIES", 1)
    vault.world.applied(2, vault.deleted("twice").delete(1))
    vault.ended()
    Account("later").enrol(vault.world, 2)
    vault.restart(1)
    assert vault.ended()[-1] == {}


def test_a_node_with_a_full_disk_lists_endings_and_writes_no_dates(vault):
    gone = vault.deleted("gone")
    vault.space = Space(0, 100, 3, 100)
    assert vault.ended() == [{gone.record_id: (2, False)}]
    assert list(vault.servers.folder.glob("endings-*")) == []


def test_a_node_without_lists_repeats_nothing_that_all_backups_have(vault):
    vault.deleted("before the backups")
    vault.run(result_of)
    between = vault.deleted("between the backups")
    vault.run(result_of)
    vault.restart(1)
    vault.repository.storage.delete(
        list(map(vault.repository.ended_name, vault.repository.ended_ids()))
    )
    assert vault.ended() == [{between.record_id: (2, False)}]


def test_a_run_for_the_lists_accepts_the_keep_that_make_backup_always_passes(vault):
    for _ in range(2):
        vault.run(result_of)
    assert vault.run(result_of, "--keep", 1, "--ended-only")["ended_nodes"] == [1, 2, 3, 4, 5]
    assert len(vault.repository.backups()) == 2


@pytest.mark.parametrize("options", [[], ["--ended-only"], ["--service", "--once"]])
def test_only_a_service_reports_as_one(vault, options):
    """Otherwise `doctor` would warn that the backup service runs as the operator who typed it."""
    vault.servers.set(f"POST {calls.Stored.PATH}", (200, {}))
    assert vault.run(run, *options).exit_code == 0
    reports = [call for _, call, _ in vault.servers.calls if calls.Stored.PATH in call]
    assert {"once=1" in each for each in reports} == {"--service" not in options}


def test_the_room_for_lists_grows_with_the_backups(vault, monkeypatch):
    for number in range(4):
        Account(f"user {number}").enrol(vault.world, 2)
    for _ in range(2):
        vault.run(result_of)
    monkeypatch.setattr(fetch, "MAX_NODE_LIST_BYTES", 100)
    assert vault.run(result_of, "--ended-only")["ended_nodes"] == [1, 2, 3, 4, 5]


def test_long_lists_are_split_and_not_fetched_again(vault, monkeypatch):
    monkeypatch.setattr(fetch, "GROWING_ENTRIES", 1)
    monkeypatch.setattr("node.vault_backup.source.LIST_BYTES", 1)
    first, second = vault.deleted("first", 0), vault.deleted("second", 1)
    vault.ended()
    assert vault.repository.ended_list(vault.repository.ended_ids()[0]).summary.complete_at == 0
    vault.ended()
    assert list(map(list, vault.ended())) == [[first.record_id], [second.record_id], []]


# ---------------------------------------------------------------- a locked bucket


def lock(monkeypatch, is_locked):
    delete = Storage.delete

    def refuse(storage, names):
        if any(map(is_locked, names)):
            raise StorageDenied("the object is under retention")
        delete(storage, names)

    monkeypatch.setattr(Storage, "delete", refuse)


def test_a_storage_that_refuses_deletes_gets_everything_and_is_cleaned_later(vault, monkeypatch):
    repository, unlocked = vault.repository, set()
    repository.storage.put(repository.shard_name(new_id(0, 1), 0), b"of a killed command")
    lock(monkeypatch, lambda name: not any(each in name for each in unlocked))
    first = vault.run(result_of)["id"]
    first_lists = set(repository.ended_ids())
    for rounds, options in enumerate((["--ended-only"], ["--keep", 1], ["--keep", 1]), start=2):
        done = vault.run(run, *options)
        assert (done.exit_code, done.stderr.count("the storage refuses to remove")) == (0, 1)
        assert len(repository.ended_ids()) == 5 * rounds
    unlocked |= {first, *first_lists}
    assert vault.run(result_of, "--keep", 1)["removed"] == [first]
    assert first_lists.isdisjoint(repository.ended_ids())


# ---------------------------------------------------------------- two histories


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("accounts", "barriers"),
    [
        pytest.param(["bob"], 20, id="ahead with as many records"),
        pytest.param([], 0, id="behind"),
        pytest.param([], 20, id="ahead with fewer records"),
        pytest.param(["bob", "eve"], 20, id="ahead with more records"),
    ],
)
def test_a_reinstalled_vault_changes_nothing_in_the_storage(vault, accounts, barriers):
    vault.reinstall("alice", barriers=8)
    real, before = vault.run(result_of)["id"], files(vault)
    vault.reinstall(*accounts, barriers=barriers)
    for options in (["--ended-only"], ["--keep", 1]):
        code, line = vault.run(refusal_of, *options)
        assert (code, f"does not continue backup {real}" in line) == (Exit.CONFLICT, True), line
    assert files(vault) == before


def test_a_backup_of_another_history_neither_stops_the_vault_nor_is_removed(vault, tmp_path):
    """An earlier release has mixed the two histories, or one node has forged its backup."""
    folder = vault.repository.storage.folder
    vault.reinstall("alice")
    real = vault.run(result_of, "--node", 5)["id"]
    folder.rename(tmp_path / "real")
    vault.reinstall("bob", barriers=10)
    first = vault.run(result_of)["id"]
    shutil.copytree(tmp_path / "real", folder, dirs_exist_ok=True)
    vault.servers.set(COMPARE, (200, {"relation": "continues"}), 1)
    vault.run(result_of, "--keep", 2)
    result = vault.run(result_of, "--keep", 2)
    assert result["removed"] == [first]
    assert "another history" in result["spared"][real]


@pytest.mark.gate
@pytest.mark.parametrize(
    ("answer", "nodes", "removed"),
    [
        pytest.param((200, {"relation": "contradicts"}), [1], 1, id="one node lies"),
        pytest.param((200, b"nonsense"), [1, 2, 4, 5], 0, id="only one node answers"),
    ],
)
def test_two_nodes_must_agree_to_the_removal_of_a_backup(vault, answer, nodes, removed):
    for name in ("alice", "bob"):
        vault.run(result_of)
        Account(name).enrol(vault.world, 2)
    vault.servers.set(COMPARE, answer, *nodes)
    assert len(vault.run(result_of, "--keep", 2)["removed"]) == removed


@pytest.mark.gate
def test_a_running_service_compares_again_only_when_a_node_has_begun_anew(vault):
    vault.reinstall("alice")
    vault.run(result_of)
    storage = partial(Storage, str(vault.repository.storage.folder))
    job = BackupJob(connection=vault.command[-1], open_storage=storage, warn=pytest.fail)
    vault.run(lambda *_: job.store_lists())
    vault.servers.set(COMPARE, (200, {"relation": "contradicts"}))
    assert len(vault.run(lambda *_: job.store_lists())[0].stored) == 5
    vault.reinstall()
    with pytest.raises(OtherHistoryError):
        vault.run(lambda *_: job.store_lists())


def deny(monkeypatch, method, part_of_name):
    read = getattr(Storage, method)

    def refuse(storage, name, *limit):
        if part_of_name in name:
            raise StorageDenied("the object is archived")
        return read(storage, name, *limit)

    monkeypatch.setattr(Storage, method, refuse)


def test_an_unreadable_backup_stays_and_stops_no_later_one(vault, monkeypatch):
    vault.reinstall("alice")
    archived = vault.run(result_of)["id"]
    deny(monkeypatch, "open", archived)
    monkeypatch.setattr(retention, "MAX_FAILURES", 1)
    Account("bob").enrol(vault.world, 2)
    second, _, last = (vault.run(result_of, "--keep", 2) for _ in range(3))
    assert last["removed"] == [second["id"]]
    assert "the object is archived" in last["spared"][archived]


@pytest.mark.parametrize("fault", ["manifest", "shard", "node"])
def test_lists_are_stored_if_the_comparison_fails_and_are_compared_later(vault, monkeypatch, fault):
    vault.reinstall("alice")
    vault.run(result_of)
    Account("bob").enrol(vault.world, 2)
    storage = partial(Storage, str(vault.repository.storage.folder))
    job = BackupJob(connection=vault.command[-1], open_storage=storage, warn=pytest.fail)
    with monkeypatch.context() as patch, job.fetcher() as fetcher:
        if fault == "node":
            vault.servers.set(COMPARE, problem(503, "disk", "its audit trail is full"))
        else:
            deny(patch, "get" if fault == "manifest" else "open", "/backups/")
        assert len(vault.run(lambda *_: fetcher.ended()).stored) == 5
    vault.servers.set(COMPARE, (200, {"relation": "contradicts"}))
    with pytest.raises(OtherHistoryError):
        vault.run(lambda *_: job.store_lists())


def test_the_list_of_an_empty_node_without_a_quorum_replaces_no_list(vault):
    gone = vault.deleted("gone")
    vault.ended()
    vault.reinstall()
    for node in (3, 4, 5):
        vault.world.nodes[node].crash()
    assert vault.ended() == [{gone.record_id: (2, False)}, {}]


def test_one_turn_of_the_service_stores_a_backup_only_if_one_is_due(vault, monkeypatch):
    monkeypatch.setenv(ONCE_VARIABLE, "1")
    for _ in range(2):
        assert vault.run(run, "--service").exit_code == Exit.OK
        assert len(vault.repository.backups()) == 1


def test_one_turn_of_the_service_tells_a_wrong_storage_from_a_silent_vault(vault, tmp_path):
    for node in vault.world.nodes:
        vault.servers.set(f"POST {calls.FetchEnded.PATH}", problem(503, "busy", "later"), node)
    assert vault.run(refusal_of, "--service", "--once")[0] == Exit.PARTIAL
    (tmp_path / "storage").write_text("a file in place of the folder")
    assert vault.run(refusal_of, "--service", "--once")[0] == Exit.USAGE


def set_clocks(vault, ahead_s, *nodes):
    reports = vault.servers.reports
    for node, report in reports.items():
        clock_s = time.time() + ahead_s * (node in nodes)
        reports[node] = msgspec.structs.replace(report, clock_s=clock_s)


@pytest.mark.parametrize("options", [["--keep", 1], ["--ended-only"], ["--node", 2]])
@pytest.mark.parametrize(
    ("nodes", "ahead_s", "words"),
    [
        ((1, 2, 3), 8 * 3600, "is 8 hours behind those of nodes 1, 2, 3"),
        ((1, 2), 0, "node 2 is 8 hours ahead of the others"),
    ],
)
def test_only_three_nodes_can_set_the_date_of_a_run(vault, options, nodes, ahead_s, words):
    set_clocks(vault, 8 * 3600, *nodes)
    done = vault.run(run, *options)
    assert (done.exit_code, words in " ".join(done.stderr.split())) == (0, True), done.output
    ids = [*vault.repository.ended_ids(), *(each.id for each in vault.repository.backups())]
    assert {round((time_of(each) - time.time() - ahead_s) / 600) for each in ids} == {0}


def test_a_service_with_a_wrong_clock_warns_once_and_keeps_its_interval(vault):
    for _ in range(2):
        set_clocks(vault, 8 * 3600, 1, 2, 3, 4, 5)
        done = vault.run(run, "--service", "--once")
        assert (done.exit_code, " ".join(done.stderr.split()).count("8 hours behind")) == (0, 1)
    assert len(vault.repository.backups()) == 1


def test_a_slow_clock_does_not_date_a_survivor_before_the_stored_backups(vault, monkeypatch):
    first = vault.run(result_of)["id"]
    set_clocks(vault, 365 * 86_400, 2)  # Nor does the survivor's clock set the date.
    for node in (1, 3, 4, 5):
        vault.servers.stop(node)
    monkeypatch.setattr(dating, "time", SimpleNamespace(time=lambda: time.time() - 8 * 3600))
    assert 0 < time_of(vault.run(result_of, "--node", 2)["id"]) - time_of(first) < 60


def test_the_last_survivor_is_backed_up_with_a_warning_if_its_clock_differs(vault):
    set_clocks(vault, -8 * 3600, 2)
    for node in (1, 3, 4, 5):
        vault.servers.stop(node)
    done = vault.run(run, "--node", 2)
    assert (done.exit_code, "ahead of that of node 2" in " ".join(done.stderr.split())) == (0, True)
    assert len(vault.repository.backups()) == 1


def test_a_node_gets_no_second_turn_by_dating_its_backup_earlier(vault, monkeypatch):
    vault.run(result_of)
    monkeypatch.setattr("node.vault_backup.source.time", SimpleNamespace(time=lambda: 1))
    vault.run(result_of)
    vault.run(result_of)
    assert sorted(each.manifest.summary.node for each in vault.repository.backups()) == [1, 2, 3]
