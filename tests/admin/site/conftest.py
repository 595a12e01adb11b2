"""Each test works in a copy of one ceremony's folder."""

import shutil

import pytest

from node.monitoring.judge import judge
from node.monitoring.verdict import NodeLocation
from quorumvault_admin import quorum
from quorumvault_admin.site import compose, debian, listeners
from tests.support.deploy.site_folders import USER, Machine, compose_host, create
from tests.support.node.five_reports import five


@pytest.fixture(scope="package")
def ceremonies(tmp_path_factory):
    folders = [tmp_path_factory.mktemp(name) for name in ("ours", "another")]
    for folder in folders:
        assert create(folder)[0] == 0
    return folders


@pytest.fixture(autouse=True)
def _folder(ceremonies, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(ceremonies[0], tmp_path / "prod"))
    monkeypatch.setattr(compose, "CONTAINER_USER", USER)
    monkeypatch.setattr(debian, "_user", lambda _: USER)
    monkeypatch.setattr(compose, "MONITORING_GROUP", USER[1])


@pytest.fixture(autouse=True)
def no_ports(monkeypatch):
    """Skip the check for free ports. These machines start no node, and other tests use ports."""
    monkeypatch.setattr(listeners, "require_usable", lambda *_: None)
    monkeypatch.setattr(listeners, "answers", lambda _: True)


@pytest.fixture
def reports():
    return five()


@pytest.fixture
def machine(request, reports, monkeypatch):
    """A site's machine. Its node, node 1, describes the vault according to `reports`."""
    machine = Machine(getattr(request, "param", compose_host)())

    def ask(_address):
        if machine.running is None:
            return None
        found = judge([NodeLocation(n, n, f"dc{n}") for n in reports], reports)
        nodes = [quorum.NodeState.of(each, reports[each.node]) for each in found.nodes]
        nodes[0].node = machine.running
        return quorum.Survey(machine.running, 3, found.failures_tolerated, nodes)

    monkeypatch.setattr(quorum, "ask", ask)
    return machine
