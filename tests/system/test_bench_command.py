"""`quorumvault bench` against five real nodes."""

import json

import pytest
from typer.testing import CliRunner

from quorumvault_cli.program import app

pytestmark = pytest.mark.system


def test_bench_reads_the_processes_and_metrics_of_the_nodes(shared_vault):
    options = ["--clients=2", "--accounts=4", "--seconds=1", "--runs=1"]
    done = CliRunner().invoke(
        app, ["bench", f"--connection={shared_vault.connection_file}", *options]
    )
    assert done.exit_code == 0, done.output
    report = json.loads(done.stdout)
    assert report["shards"] == shared_vault.cluster.cluster_file.shards
    assert report["node_cpu_ms_per_login"] > 0
    assert report["thread_cpu_ms_per_login"].keys() >= {"main", "disk", "hsm"}
    assert all(report["per_login"].values())
    assert all(report["registrations"]["per_registration"].values())
