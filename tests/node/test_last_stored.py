"""What a node concludes from the reports of the backup command."""

import ssl
from types import SimpleNamespace

import pytest
import trustme

from cluster.vault_backup.document import new_id
from node.monitoring.metrics import Metrics
from node.vault_backup.calls import Newest, Stored
from node.vault_backup.last_stored import LastStored


@pytest.mark.parametrize(
    ("hosts", "reported"),
    [
        (["127.0.0.1", "127.0.0.2", "localhost", "[::1]"], None),
        (["127.0.0.1", "10.1.0.1"], 0),
        (["frankfurt.vault.example"], 0),
    ],
)
def test_a_vault_without_a_backup_reports_that_it_has_none(tmp_path, hosts, reported):
    cluster = SimpleNamespace(nodes=[SimpleNamespace(peer=f"{host}:7000") for host in hosts])
    assert LastStored(tmp_path, Metrics(version="1", seats=[1]), cluster).backup_at_s == reported


@pytest.mark.parametrize(
    ("known", "newest_first", "is_lost"),
    [
        (None, (), False),
        (None, (2, 1), False),
        (2, (2, 1), False),
        (2, (2,), False),
        (2, (3, 2), False),
        (2, (9, 8), False),
        (2, (), True),
        (2, (1,), True),
        (2, (3, 1), True),
        (2, (3,), True),
    ],
)
def test_a_known_backup_is_lost_unless_it_is_there_or_two_newer_ones_are(
    known, newest_first, is_lost
):
    found = Newest("0" * 16, *(new_id(hour * 3600, 1) for hour in newest_first))
    assert found.lacks(new_id(known * 3600, 1) if known else "") == is_lost


OLD, NEW, NEXT, LAST = (new_id(hour * 3600, 1) for hour in range(1, 5))
CERTIFICATE = ssl.PEM_cert_to_DER_cert(trustme.CA().cert_pem.bytes().decode())


@pytest.fixture
async def report(tmp_path):
    """Reports to a node that knows NEW and restarts each time. Returns its questions and alarm."""

    async def send(*listed, storage="0" * 16, **asked):
        node = LastStored(tmp_path, Metrics(version="1", seats=[1]), SimpleNamespace(nodes=[]))
        found = Newest(storage, *listed, **asked)
        return await node.update(Stored(0, ended=True), CERTIFICATE, 0, found), node.lost_at_s > 0

    assert await send(NEW, OLD) == ([], False)
    return send


async def test_a_backup_that_only_the_listing_lacks_is_not_lost(report):
    assert await report(OLD) == ([NEW], False)
    assert await report(OLD, whole=NEW) == ([], False)
    assert await report(OLD) == ([NEW], False)


async def test_the_alarm_ends_only_when_the_lost_backup_itself_returns(report):
    assert await report(OLD, gone=NEW) == ([], True)
    assert await report(NEXT, OLD) == ([NEW], True)
    assert await report(NEW, storage="1" * 16) == ([], True)
    assert await report(LAST, NEXT, whole=NEW) == ([], False)


async def test_the_alarm_stays_until_both_of_two_lost_backups_have_returned(report):
    await report(OLD, gone=NEW)
    await report(gone=OLD)
    assert await report(NEW) == ([OLD], True)
    assert await report(NEW, OLD) == ([], False)
