"""A node notices that its open files are gone, and the runbook saves their data (I4, I9).

It exits when the files are back, or when an older copy is written over a store.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time

import psutil
import pytest

from cluster.fatal import EXIT_FATAL
from node.open_files import FILES_ARE_BACK, SETTLE_ROUNDS
from quorumvault_admin.client import AdminClient
from stackctl.health import has_lost_files
from tests.support import ROOT
from tests.support.cluster.store_copy import StoreCopy
from tests.support.system.disk_vault import DiskVault
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

RUNBOOK = ROOT / "docs/runbooks/FilesGone.md"
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root may read a node's descriptors")


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    vault = DiskVault(
        tmp_path_factory.mktemp("files"), wan="none", shards=2, workers=(2, 1, 1, 1, 1)
    )
    yield vault
    vault.close()


def says(vault, node, text, path="/readyz"):
    wait_until(lambda: text in vault.probe(node, path)[1], f"node {node} says {text}")


def save(vault, node, saved):
    (commands,) = re.findall(r"save\(\) .*?-type f", RUNBOOK.read_text(), re.DOTALL)
    pid = vault.cluster.nodes[node].process.pid
    names = {"PID": str(pid), "DATA_DIR": str(vault.data_dir(node)), "SAVED": str(saved)}
    subprocess.run(["/bin/sh", "-c", commands], env=os.environ | names, check=True)


def test_a_vanished_file_without_data_raises_an_alarm_and_the_audit_trail_fails_the_check(vault):
    lock, trail = vault.data_dir(5) / "node.lock", vault.data_dir(5) / "audit"
    aside = lock.rename(lock.with_name("aside"))
    says(vault, 5, "node.lock was deleted, moved or replaced", "/console/node.json")
    assert "[-] files" not in vault.probe(5, "/readyz")[1]
    ops_port = int(vault.ops_url(5).rpartition(":")[2])
    assert not has_lost_files(ops_port)
    aside.rename(lock)
    trail.rename(aside)
    says(vault, 5, "[-] files")
    assert has_lost_files(ops_port)
    aside.rename(trail)
    vault.until_ready(5)
    assert "node.lock" not in vault.probe(5, "/console/node.json")[1]


def away(path):
    """Move a file or folder away; returns the function that brings it back."""
    aside = path.rename(path.with_name(f"{path.name}.away"))
    return lambda: aside.rename(path)


def exits_for_restart(vault, node, since):
    code, line = vault.ended(node, since)
    assert code == EXIT_FATAL
    assert FILES_ARE_BACK in line
    vault.call(vault.cluster.nodes[node].until_ended())


def stays_halted(vault, node):
    """The node outlives more checks than it needs to decide to exit."""
    deadline = time.monotonic() + SETTLE_ROUNDS + 1

    def outlived():
        assert "halted" in vault.probe(node, "/readyz")[1]
        return time.monotonic() > deadline

    says(vault, node, "halted")
    wait_until(outlived, f"node {node} stays")


def test_a_majority_whose_folders_were_away_exits_and_serves_again(vault):
    """The folders are one worker's store, the only store, and the parent of a data directory."""
    marks = {node: vault.mark(node) for node in (1, 2, 3)}
    folders = vault.data_dir(1) / "store-2/1", vault.data_dir(2) / "store", vault.data_dir(3).parent
    for node, bring_back in [(node, away(folders[node - 1])) for node in marks]:
        says(vault, node, "halted")
        bring_back()
    for node, since in marks.items():
        exits_for_restart(vault, node, since)
    vault.heal()


@pytest.mark.gate
@pytest.mark.parametrize(
    "last",
    [
        "store-2/0/data.mdb",
        "store-2/1/data.mdb",
        "identity.json",
        "audit/trail.sqlite",
        "audit/trail.sqlite-wal",
    ],
)
def test_a_halted_node_stays_until_its_last_data_file_is_back(vault, last):
    since, bring_back_last = vault.mark(1), away(vault.data_dir(1) / last)
    bring_back_stores = away(vault.data_dir(1) / "store-2")
    says(vault, 1, "halted")
    bring_back_stores()
    stays_halted(vault, 1)
    bring_back_last()
    exits_for_restart(vault, 1, since)
    vault.heal()


@pytest.mark.gate
def test_a_halted_node_does_not_take_a_copy_for_its_store_nor_wait_for_a_lock_file(vault):
    since, store = vault.mark(2), vault.data_dir(2) / "store"
    bring_back = away(store)
    shutil.copytree(store.with_name("store.away"), store)
    stays_halted(vault, 2)
    for name in ("node.lock", "store.away/lock.mdb"):
        (vault.data_dir(2) / name).unlink()
    shutil.rmtree(store)
    bring_back()
    exits_for_restart(vault, 2, since)
    vault.heal()


@pytest.mark.gate
@pytest.mark.parametrize("worker", [0, 1])
def test_an_older_copy_over_the_store_of_any_worker_ends_the_node(vault, worker):
    store = vault.data_dir(1) / f"store-2/{worker}"
    vault.kill(1)
    older = StoreCopy(store)
    vault.heal()
    since = vault.mark(1)
    vault.cluster.pause(1)
    wait_until(lambda: all(map(is_stopped, vault.cluster.nodes[1].pids)), "node 1 is paused")
    newer = StoreCopy(store)
    older.write_back("data.mdb")
    vault.cluster.resume(1)
    code, line = vault.ended(1, since)
    assert code == EXIT_FATAL
    assert f"{store}: data.mdb was overwritten" in line
    vault.call(vault.cluster.nodes[1].until_ended())
    older.write_back()
    assert "older than the HSM's stamp" in vault.refused(1)[1]
    newer.write_back()
    vault.heal()


def is_stopped(pid):
    return psutil.Process(pid).status() == psutil.STATUS_STOPPED


@needs_root
@pytest.mark.gate
def test_the_runbook_saves_no_copy_of_a_store_that_is_still_in_use(vault, tmp_path):
    """Copied back, it would take the place of the newer store."""
    save(vault, 5, tmp_path)
    assert {path.name for path in tmp_path.iterdir()} == {"audit", "identity.json"}


@needs_root
@pytest.mark.gate
def test_the_runbook_brings_back_three_nodes_whose_directories_were_emptied(vault, tmp_path):
    for node in (1, 2, 3):
        for entry in vault.data_dir(node).iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
    says(vault, 4, "[-] share-givers")
    for node in (1, 2, 3):
        says(vault, node, "[-] files")
        assert vault.probe(node, "/livez")[0] == 200
    admin = AdminClient.from_connection(vault.connection_file)
    wait_until(lambda: "FilesGone" in admin.overview()[0].next_step, "the status names the runbook")
    assert "cut off" not in {line.state for line in admin.overview()[0].nodes}
    for node in (1, 2, 3):
        save(vault, node, tmp_path / str(node))
        vault.kill(node)
        shutil.copytree(tmp_path / str(node), vault.data_dir(node), dirs_exist_ok=True)
    vault.heal()
