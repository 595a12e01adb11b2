"""What a node concludes from the reports of the backup command."""

from types import SimpleNamespace

import pytest

from cluster.vault_backup.document import new_id
from node.monitoring.metrics import Metrics
from node.vault_backup.calls import Newest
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
