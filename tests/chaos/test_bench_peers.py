"""The systems that `make bench-peers` compares with start, and answer every call."""

import pytest

from chaos.bench.load import Accounts, BenchError, Load
from cluster.membership.cluster_file import NodeEntry
from quorumvault_admin.create import create_cluster
from tools.bench.etcd import Etcd
from tools.bench.hashicorp import HashiCorpVault

LOAD = Load(clients=2, seconds=1)


@pytest.fixture
def certificates(tmp_path):
    ports = iter(range(1, 21))
    nodes = [
        NodeEntry(n, n, f"dc{n}", *(f"127.0.0.1:{next(ports)}" for _ in range(4)))
        for n in range(1, 6)
    ]
    create_cluster(tmp_path / "cluster", name="demo", nodes=nodes)
    return tmp_path / "cluster"


@pytest.mark.search
@pytest.mark.parametrize(
    ("system", "option"),
    [(Etcd, Accounts(10)), (HashiCorpVault, "userpass"), (HashiCorpVault, "approle")],
    ids=["etcd", "userpass", "approle"],
)
def test_a_peer_answers_every_call(system, option, certificates, tmp_path):
    runs = system(certificates, LOAD, option).measure(tmp_path)
    assert list(runs) == ([""] if system is Etcd else ["", "new_connections"])
    for run in runs.values():
        assert run.member_cpu_ms_per_commit > 0
        assert not [reason for reason in run.invalid_because if "failed" in reason]
    assert list(tmp_path.iterdir()) == [certificates]


def test_a_missing_program_is_named_with_the_command_that_installs_it(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BenchError, match=r"vault is not installed: run \S+packages.sh --bench"):
        HashiCorpVault(tmp_path, LOAD, "approle").measure(tmp_path)
