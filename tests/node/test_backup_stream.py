"""A node sends a shard of several segments from a real store: paced, and one at a time."""

from __future__ import annotations

import asyncio
from contextlib import closing
from types import SimpleNamespace

import pytest
import structlog
from aiohttp import ClientPayloadError, ClientSession
from aiohttp.test_utils import RawTestServer

from cluster.host.host import Host
from cluster.ports import Batch
from cluster.storage.disk_space import Space
from cluster.storage.store import LmdbStore
from cluster.transport.certificates import OperatorIdentity
from cluster.vault_backup.document import new_id
from cluster.vault_backup.manifest import read_manifest
from cluster.vault_backup.shard_file import seal_shard
from node.monitoring.events import EventLog
from node.refusals import BackupRefused
from node.vault_backup.calls import Begin, FetchShard, Finish
from node.vault_backup.reader import ShardReader
from node.vault_backup.routes import BackupRoutes
from node.vault_backup.source import BackupSource
from node.workers.group import WorkerGroup
from tests.support.admin.vault_backup_kit import KEY, ROOMY, Writer

ID = new_id(0, 1)
FETCH = FetchShard(ID, 0)


@pytest.fixture(scope="module")
def writer(tmp_path_factory):
    return Writer.create(tmp_path_factory.mktemp("cluster"))


@pytest.fixture(scope="module")
def store(writer, tmp_path_factory):
    store = LmdbStore.open(tmp_path_factory.mktemp("store"), KEY)
    store.commit(writer.batch((1, 1), {n.to_bytes(32): bytes(4200) for n in range(600)}))
    yield store
    store.close()


@pytest.fixture
def reader(store, tmp_path):
    groups = [SimpleNamespace(shard=n, applied=1, voters=(1,), leader=0) for n in range(2)]
    status = SimpleNamespace(node_id=1, groups=groups)
    reader = ShardReader(
        host=SimpleNamespace(status=lambda: status),
        replica=None,
        store=store,
        store_file=store.file.path,
        space=lambda: ROOMY,
        scratch=tmp_path,
        dates=None,
        key=lambda: KEY,
        fatal=pytest.fail,
    )
    yield reader
    reader.close()


@pytest.fixture
async def source(writer, reader):
    workers = WorkerGroup()
    workers.provide(Host, reader.host)
    workers.provide(ShardReader, reader)
    source = BackupSource(
        workers=workers,
        cluster_file=SimpleNamespace(current=writer.cluster),
        author=lambda: writer.author(1),
        events=EventLog(structlog.wrap_logger(structlog.ReturnLogger())),
    )
    await source.begin(Begin(ID, barrier=False), "ada")
    return source


async def test_a_second_backup_is_refused_until_the_first_client_is_gone(source):
    pieces = asyncio.Queue(1)
    sending = asyncio.create_task(source.send_shard(FETCH, pieces.put))
    await pieces.get()
    with pytest.raises(BackupRefused, match="sending another backup"):
        await source.begin(Begin(ID, barrier=False), "bob")
    sending.cancel()
    await asyncio.wait([sending])
    await source.send_shard(FetchShard(ID, 1), asyncio.Queue().put)
    with pytest.raises(BackupRefused, match="every shard first"):
        await source.finish(Finish(ID), "ada")


@pytest.mark.parametrize(
    ("leader", "pause_s", "paced"), [(2, 600, True), (0, 600, False), (2, 0, False)]
)
async def test_a_backup_is_paced_while_the_node_serves_clients_and_has_time_left(
    source, reader, monkeypatch, leader, pause_s, paced
):
    pauses = asyncio.Queue()
    reader.host.status().groups[0].leader = leader
    with monkeypatch.context() as patch:
        patch.setattr(asyncio, "sleep", pauses.put)
        await source.send_shard(FetchShard(ID, 0, pause_s), asyncio.Queue().put)
    assert (pauses.get_nowait() > 0) == paced


async def test_a_backup_needs_no_room_in_the_map(source, reader):
    reader.space = lambda: Space(map_used=99, map_total=100, disk_free=100, disk_total=100)
    await source.begin(Begin(ID, barrier=False), "ada")
    for shard in range(2):
        await source.send_shard(FetchShard(ID, shard), asyncio.Queue().put)
    assert read_manifest(await source.finish(Finish(ID), "ada")).summary.records == 600


@pytest.mark.slow
async def test_writes_during_a_backup_cannot_use_up_the_map(
    source, reader, writer, tmp_path, monkeypatch
):
    def seal_while_the_node_writes(*arguments):
        for step, piece in enumerate(seal_shard(*arguments)):
            batch = Batch()
            batch.put("meta", b"key", bytes([step]) * 150_000)
            store.commit(batch)
            yield piece

    with closing(LmdbStore.open(tmp_path / "full", KEY, map_bytes=16 << 20)) as store:
        store.commit(writer.batch((1, 1), {n.to_bytes(32): bytes(4000) for n in range(3700)}))
        reader.store, reader.store_file, reader.space = store, store.file.path, store.space
        with monkeypatch.context() as patch:
            patch.setattr("node.vault_backup.reader.seal_shard", seal_while_the_node_writes)
            with pytest.raises(BackupRefused, match="map_bytes"):
                await source.send_shard(FETCH, asyncio.Queue().put)
        await source.send_shard(FETCH, asyncio.Queue().put)


async def test_the_store_does_not_grow_while_the_node_waits_for_its_client(source, store):
    pages = []

    async def write(_piece):
        for _ in range(10):
            store.commit(batch)
        pages.append((store._path / "data.mdb").stat().st_size // 4096)

    batch = Batch()
    batch.put("meta", b"key", b"value")
    await source.send_shard(FETCH, write)
    assert pages[-1] - pages[0] < 10


async def test_the_client_gets_a_truncated_file_if_disk_space_becomes_short(source, reader):
    nearly_short = Space(0, 100, 11, 100)
    # One look before the shard, one for each of its three segments, one before the first is sent.
    reader.space = iter([*[ROOMY] * 5, nearly_short]).__next__

    async def serve(request):
        ada = OperatorIdentity("ada", "backup")
        return await BackupRoutes(source, None).serve(request, await request.read(), ada, b"")

    async with (
        RawTestServer(serve) as server,
        ClientSession(server.make_url("/")) as session,
        session.post(FETCH.PATH, json={"id": ID, "shard": 0}) as answer,
    ):
        with pytest.raises(ClientPayloadError):
            await answer.read()
