"""An overloaded node says so, names the resource that is short, and stays ready."""

from __future__ import annotations

import asyncio
import json
import socket
from types import SimpleNamespace

import pytest

from cluster.membership.cluster_file import split_address
from node.admission.report import AdmissionReport
from node.config import tls_files
from node.monitoring.collectors import admission_metrics
from node.monitoring.judge import judge
from node.monitoring.status_report import AdmissionLine
from node.monitoring.verdict import Silent
from node.status import self_check
from node.workers import merge
from quorumvault_admin.doctor import judge_online
from quorumvault_cli.cluster import status_table
from quorumvault_cli.cluster.status import Snapshot
from tests.support.cluster.link_mesh import Mesh
from tests.support.node import five_reports as f


def report(short=None, **turned_away):
    return AdmissionReport(short, 2, 3, {"hsm": 0, "cpu": 0, "log": 0} | turned_away)


@pytest.mark.parametrize(
    ("workers", "short"),
    [([None] * 3, None), ([None, None, "log"], "log"), (["cpu", "hsm", "hsm"], "hsm")],
)
def test_the_metrics_combine_all_workers(workers, short):
    merged = merge.admission([report(each, hsm=5) for each in workers])
    assert merged == AdmissionReport(short, 6, 9, {"hsm": 15, "cpu": 0, "log": 0})
    samples = [each for metric in admission_metrics(merged) for each in metric.samples]
    assert {(x.name, *x.labels.values()): x.value for x in samples if x.value} == {
        ("quorumvault_turned_away_total", "hsm"): 15,
        ("quorumvault_requests_waiting",): 9,
        **({("quorumvault_overloaded", short): 1} if short else {}),
    }


@pytest.mark.parametrize(
    ("short", "words"),
    [
        ("hsm", "the HSMs are at their limit"),
        ("cpu", "CPU time is short"),
        ("log", "disks or links are too slow"),
        ("memory", "memory is short"),  # from a later version
    ],
)
def test_the_status_names_the_resource_and_hides_no_fault(short, words):
    told = f.five()
    for node in (1, 2, 4):
        told[node] = f.changed(told[node], admission=AdmissionLine(short))
    found, reason = (
        judge(f.PLACES, told),
        f"the vault is turning calls away at node 1-2, 4: {words}",
    )
    assert (found.headline, found.reasons) == ("overloaded: 2 more nodes may fail", [reason])
    assert judge_online.cluster(found).next_step == "follow docs/runbooks/Overloaded.md"
    seen = Snapshot("", found, status_table.rows(found, told))
    first = json.loads(json.dumps(seen.to_dict()))["nodes"][0]
    assert (seen.exit_code, first["state"], first["label"]) == (0, "ready", "overloaded")
    assert first["admission"]["short"] == short

    found = judge(f.PLACES, told | {5: Silent("Connection refused")})
    assert found.headline == "degraded: 1 more node may fail"
    assert reason in found.reasons


@pytest.mark.parametrize("listener", ["waits", "closes", "speaks no TLS", "is gone"])
@pytest.mark.parametrize(
    ("admission", "is_crowded"),
    [(report(), False), (report(hsm=1), False), (report(cpu=1), True), (report("hsm"), True)],
)
async def test_overload_excuses_only_a_listener_that_gives_no_turn(
    tmp_path, monkeypatch, listener, admission, is_crowded
):
    class Listener(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, _data):
            if listener == "speaks no TLS":
                self.transport.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            self.transport.close()

    loop, mesh = asyncio.get_running_loop(), Mesh(tmp_path)
    with socket.create_server(split_address(mesh.cluster.node(1).client)) as bound:
        server = await loop.create_server(Listener, sock=bound, start_serving=listener != "waits")
        if listener == "waits":
            monkeypatch.setattr(self_check, "HANDSHAKE_S", 0.01)
        elif listener == "is gone":
            server.close()
        config = SimpleNamespace(node_id=1, self_check_address="", tenants=())
        running = SimpleNamespace(config=config, pair=tls_files.read(mesh.tls(1)), public=None)
        check = self_check.SelfCheck(
            SimpleNamespace(running=running), SimpleNamespace(current=mesh.cluster), None, list
        )
        await check.check_listener(lambda: admission)
        server.close()
    is_ready = all(each.ok for each in check.checks())
    assert is_ready == (is_crowded and listener in ("waits", "closes"))
