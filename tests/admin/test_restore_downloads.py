"""A restore downloads shards at the same time only while the storage allows it."""

import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from quorumvault.storage.errors import NotThere, StorageDenied, StorageUnreachable
from quorumvault_admin.restore.reading import shard_reader

SHARDS = 4
MANIFEST = SimpleNamespace(summary=SimpleNamespace(shards=[SimpleNamespace(size=1)] * SHARDS))
BACKUPS = SimpleNamespace(
    cluster=None, sources=[MANIFEST] * SHARDS, source=lambda _: MANIFEST, second=lambda _: None
)


class Server:
    """Admits `room` downloads at a time. The first `together` requests all overlap."""

    def __init__(self, room, together, error=StorageUnreachable):
        self.room, self.error = threading.Semaphore(room), error
        self.first, self.requests = threading.Barrier(together, timeout=60), []

    def read_shard(self, _key, _manifest, shard):
        is_first = len(self.requests) < self.first.parties
        self.requests.append(shard)
        is_admitted = self.room.acquire(blocking=False)
        if is_first:
            self.first.wait()
        if not is_admitted:
            raise self.error("too many connections")
        self.room.release()
        return shard


@pytest.mark.parametrize("error", [StorageUnreachable, StorageDenied])
@pytest.mark.parametrize("room", range(1, SHARDS + 1))
def test_only_the_downloads_beyond_a_servers_limit_are_repeated(room, error):
    server = Server(room, together=SHARDS, error=error)
    pairs_of = shard_reader(server, b"", BACKUPS, at_once=SHARDS)
    with ThreadPoolExecutor(SHARDS) as threads:
        assert list(threads.map(pairs_of, range(SHARDS))) == list(range(SHARDS))
    assert len(server.requests) == 2 * SHARDS - room


@pytest.mark.parametrize(
    ("at_once", "error", "requests"),
    [
        (1, StorageUnreachable, 1),
        (2, StorageUnreachable, 2),
        (2, StorageDenied, 2),
        (2, NotThere, 1),
    ],
)
def test_a_failure_that_other_downloads_cannot_explain_is_raised(at_once, error, requests):
    server = Server(room=0, together=1, error=error)
    with pytest.raises(error):
        shard_reader(server, b"", BACKUPS, at_once=at_once)(0)
    assert len(server.requests) == requests
