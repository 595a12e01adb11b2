"""Before a restore, a node with which TLS fails counts as running, and a dead one as lost."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trustme

from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import ConflictError
from quorumvault_admin.restore.old_life import find_survivors
from tests.support.admin.admin_servers import NO_HTTP, AdminServers

pytestmark = pytest.mark.slow
CLUSTER = SimpleNamespace(nodes=())


@pytest.fixture
def servers(tmp_path, monkeypatch):
    made = AdminServers(tmp_path)
    client = AdminClient.from_connection(made.connection_file())
    monkeypatch.setattr(AdminClient, "from_directory", lambda *_: client)
    yield made
    made.close()


def test_a_node_with_a_refused_certificate_stops_the_restore(servers, tmp_path):
    foreign = trustme.CA().issue_cert("127.0.0.1")
    foreign.cert_chain_pems[0].write_to_path(tmp_path / "node-2.pem")
    foreign.private_key_pem.write_to_path(tmp_path / "node-2.key")
    servers.stop(2)
    servers.start(2)
    with pytest.raises(ConflictError, match=r"node 2 .*runs, but TLS fails"):
        find_survivors(tmp_path, CLUSTER, (), pytest.fail)
    assert set(find_survivors(tmp_path, CLUSTER, (2,), pytest.fail)) == {1, 3, 4, 5}


def test_a_node_that_hangs_up_gets_a_warning_and_a_closed_port_none(servers, tmp_path):
    servers.set("GET /v1/status", (NO_HTTP, b""), 2)
    servers.stop(3)
    warnings = []
    assert set(find_survivors(tmp_path, CLUSTER, (), warnings.append)) == {1, 4, 5}
    assert ["node 2" in each and "hangs up" in each for each in warnings] == [True]
