"""The effect of each fault, as seen from outside the driver that injects it.

Each check asks the nodes, the kernel or Docker. It first sees the normal state, then the effect,
and then the end of the effect. No check reads what the driver says about itself.
"""

from __future__ import annotations

import json
import shutil
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from node.monitoring.status_report import StatusReport
from quorumvault.testing import DemoError
from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import AdminError
from tests.support.deploy.compose_stack import docker
from tests.support.waiting import wait_until

PASSWORD = "correct horse battery staple"
SEEN_S = 90
SILENT_MS = 2_000
"""Connected nodes hear from each other several times a second."""
CHECKS = {}
"""Each check, with the faults whose effect it observes."""


def observes(*faults):
    def register(check):
        CHECKS[check] = frozenset(faults)
        return check

    return register


def until(condition, what):
    return wait_until(condition, what, SEEN_S, every_s=0.1)


def status(vault, node):
    return AdminClient.from_connection(vault.connection_file).ask(
        node, "GET", "/v1/status", StatusReport
    )


def connection(vault):
    return json.loads(vault.connection_file.read_text())


def liveness(vault, node):
    """`alive`, `dead` if its port is closed, or `silent` if that is open and gives no answer."""
    (url,) = (x["ops_url"] for x in connection(vault)["endpoints"] if x["node"] == node)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"{url}/livez", timeout=2):
            return "alive"
    except OSError as error:
        return "silent" if isinstance(getattr(error, "reason", error), TimeoutError) else "dead"


def link(vault, node, peer):
    (found,) = (each for each in status(vault, node).peers if each.node == peer)
    return found


def is_heard(found):
    return found.connected and (found.last_contact_ms or 0) < SILENT_MS


def heard_by(vault, node):
    return {peer for peer in vault.nodes if peer != node and is_heard(link(vault, node, peer))}


def until_heard(vault, node, peers):
    until(lambda: heard_by(vault, node) == set(peers), f"node {node} hears exactly {peers}")


def incarnation(vault, node):
    """It rises with each start. A node that does not answer counts as 0."""
    try:
        return status(vault, node).incarnation
    except AdminError:
        return 0


def log(vault, node):
    (found,) = (each for each in vault.logs if each.parent.name == f"node-{node}")
    return found.read_text()


def entry(vault, node):
    (found,) = (each for each in connection(vault)["nodes"] if each["id"] == node)
    return found


@contextmanager
def repeating(vault, *words, **fields):
    """Play a fault in the background, and heal the vault at the end of the block."""
    with ThreadPoolExecutor(1) as pool:
        playing = pool.submit(vault.inject, *words, **fields)
        try:
            yield
        finally:
            vault.heal()
            playing.result()


def seconds_of(call):
    began = time.monotonic()
    call()
    return time.monotonic() - began


@observes("kill", "start", "heal")
def a_killed_node_stays_dead_until_it_is_started(vault):
    first, second, *_ = vault.nodes
    before = incarnation(vault, first)
    vault.kill(first, second)
    assert "stays down" in vault.inject("resume", second)
    vault.start(first)
    assert (liveness(vault, first), liveness(vault, second)) == ("alive", "dead")
    until(lambda: incarnation(vault, first) > before, "it is a new process")
    vault.heal()
    assert liveness(vault, second) == "alive"


@observes("stop")
def a_stopped_node_drains_and_ends(vault):
    node = vault.nodes[1]
    before = log(vault, node).count("drain")
    vault.inject("stop", node)
    assert liveness(vault, node) == "dead"
    assert log(vault, node).count("drain") > before


@observes("restart-loop")
def a_restart_loop_starts_new_processes(vault):
    node = vault.nodes[2]
    before = incarnation(vault, node)
    with repeating(vault, "restart-loop", node, times=100, every_ms=8_000):
        until(lambda: incarnation(vault, node) >= before + 2, "it has started twice")


@observes("pause", "resume")
def a_paused_node_keeps_its_port_and_gives_no_answer(vault):
    node = vault.nodes[0]
    before = incarnation(vault, node)
    vault.pause(node)
    assert liveness(vault, node) == "silent"
    with pytest.raises(DemoError, match=f"is paused.*resume {node}"):
        vault.start(node)
    vault.resume(node)
    until(lambda: incarnation(vault, node) == before, "the same process answers")


@observes("cut")
def a_cut_silences_one_link(vault):
    sender, receiver, *others = vault.nodes
    until_heard(vault, receiver, [sender, *others])
    vault.inject("cut", sender, receiver)
    until_heard(vault, receiver, others)


@observes("partition")
def a_partition_separates_its_sides_until_the_next_one(vault):
    one, two, three, four, five = vault.nodes
    vault.partition([one, four])
    until_heard(vault, one, [four])
    until_heard(vault, five, [two, three])
    vault.partition([five])
    until_heard(vault, one, [two, three, four])
    until_heard(vault, five, [])


@observes("flap")
def a_flapping_node_is_cut_off_and_comes_back(vault):
    node, *others = vault.nodes
    with repeating(vault, "flap", node, times=100, every_ms=6_000):
        until_heard(vault, node, [])
        until_heard(vault, node, others)


def peer_connections(vault, node):
    """The established TCP connections of a node, except those of clients and operators."""
    pid = entry(vault, node)["pid"]
    if pid is None:
        name = entry(vault, node)["restart"][-1]
        pid = int(docker("inspect", "--format={{.State.Pid}}", name))
        rows = (x.split() for x in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:])
        ends = {(row[1], row[2]) for row in rows if row[3] == "01"}
        return {each for each in ends if any(7000 < int(x[-4:], 16) <= 7443 for x in each)}
    found = psutil.Process(pid).net_connections()
    listening = {each.laddr for each in found if each.status == "LISTEN"}
    return {(x.laddr, x.raddr) for x in found if x.raddr and x.laddr not in listening}


@observes("reset-links")
def a_reset_replaces_the_connections(vault):
    node, *others = vault.nodes
    until_heard(vault, node, others)
    before = peer_connections(vault, node)
    assert len(before) >= len(others)
    vault.inject("reset-links", node)
    until(lambda: peer_connections(vault, node).isdisjoint(before), "none of them is left")
    until_heard(vault, node, others)


@observes("unplug", "plug")
def an_unplugged_node_hears_nobody(vault):
    node = vault.nodes[3]
    vault.inject("unplug", node)
    until_heard(vault, node, [])
    vault.inject("plug", node)
    until_heard(vault, node, set(vault.nodes) - {node})


@observes("drain", "undrain")
def a_drained_node_says_so(vault):
    node = vault.nodes[4]
    vault.inject("drain", node)
    assert status(vault, node).draining
    vault.inject("undrain", node)
    assert not status(vault, node).draining


@observes("transfer")
def a_transfer_moves_the_leader(vault):
    leader = status(vault, vault.nodes[0]).groups[0].leader
    heir = next(node for node in vault.nodes if node != leader)
    term = status(vault, heir).groups[0].term
    vault.inject("transfer", heir, shard=0)
    until(lambda: status(vault, heir).groups[0].term > term, "a new term has begun")


@observes("hsm-gone", "hsm-back")
def a_node_notices_that_its_token_is_gone(vault):
    assert status(vault, 1).hsm.healthy
    vault.inject("hsm-gone", 1)
    until(lambda: not status(vault, 1).hsm.healthy, "its HSM is away")
    vault.inject("hsm-back", 1)
    until(lambda: status(vault, 1).hsm.healthy, "its HSM is back")


@observes("slow-wire", "link-slow")
def delays_show_in_the_round_trips_and_neither_ends_the_other(vault):
    def until_round_trips(to_two, to_three):
        def holds():
            found = (link(vault, 1, peer).rtt_ms or 0 for peer in (2, 3))
            return [round(each / 400) for each in found] == [to_two, to_three]

        until(holds, f"the round trips are {400 * to_two} and {400 * to_three} ms")

    vault.inject("link-slow", 2, ms=400)
    until_round_trips(2, 0)
    vault.inject("slow-wire", low_ms=200, high_ms=200)
    until_round_trips(2, 1)
    vault.inject("link-slow", 2, ms=0)
    until_round_trips(1, 1)


@observes("lookup-slow")
def a_slow_lookup_delays_the_links_of_a_new_process(vault):
    vault.inject("lookup-slow", 1, ms=600_000)
    vault.kill(1)
    vault.start(1)
    until(lambda: status(vault, 1).uptime_s > 5, "it has had time to connect")
    assert peer_connections(vault, 1) == set()
    vault.inject("lookup-slow", 1, ms=0)
    until(lambda: peer_connections(vault, 1), "the lookups in progress have ended")


@observes("disk-slow")
def slow_disks_delay_a_write(vault):
    vault.inject("disk-slow", *vault.nodes, ms=1_500)
    assert seconds_of(lambda: vault.client("slow disk").register(PASSWORD)) > 1.5


@observes("hsm-slow")
def slow_tokens_delay_a_guess(vault):
    phone = vault.client("slow token")
    phone.register(PASSWORD)
    vault.inject("hsm-slow", *vault.nodes, ms=3_000)
    assert seconds_of(lambda: phone.recover(PASSWORD)) > 1.5


@observes("disk-full", "disk-freed")
def a_full_disk_has_no_space(vault):
    folder = entry(vault, 2)["data_dir"]
    vault.inject("disk-full", 2)
    assert shutil.disk_usage(folder).free < 1 << 20
    vault.inject("disk-freed", 2)
    assert shutil.disk_usage(folder).free > 50 << 20


@observes("disk-fails")
def a_failing_disk_ends_the_node(vault):
    with ThreadPoolExecutor(1) as pool:
        failing = pool.submit(vault.inject, "disk-fails", 3)
        until(lambda: vault.client("writer").status() and failing.done(), "a sync has failed")
        failing.result()
    assert liveness(vault, 3) == "dead"
    assert "Input/output error" in log(vault, 3).splitlines()[-1]


@observes("power-cut")
def a_power_cut_discards_what_was_not_synced(vault):
    file = Path(entry(vault, 4)["data_dir"], "not-synced")
    vault.pause(4)  # A sync of the node would also commit this file's name.
    file.write_bytes(b"lost")
    vault.power_cut(4)
    assert liveness(vault, 4) == "dead"
    assert not file.exists() or file.read_bytes() != b"lost"


def off_s(vault, node):
    return status(vault, node).clock_s - time.time()


@observes("clock-jump", "clock-drift", "clock-strobe")
def a_nodes_clock_moves_and_is_healed(vault):
    vault.inject("clock-jump", 1, ms=7_200_000)
    assert round(off_s(vault, 1) / 60) == 120
    vault.inject("clock-drift", 2, rate=100)
    until(lambda: off_s(vault, 2) > 100, "the clock is ahead")
    with repeating(vault, "clock-strobe", 3, ms=3_600_000, times=1_000, every_ms=1_000):
        until(lambda: off_s(vault, 3) > 3_000, "it has jumped")
        until(lambda: off_s(vault, 3) < 60, "it has jumped back")
    assert [round(off_s(vault, node) / 60) for node in (1, 2, 3)] == [0, 0, 0]


@observes("disk-copied", "disk-restored")
def a_node_gets_its_old_disk_and_refuses_it(vault):
    marker = Path(entry(vault, 5)["data_dir"], "marker")
    marker.write_text("old")
    vault.inject("disk-copied", 5)
    marker.write_text("new")
    vault.inject("restart-loop", 5, times=1, every_ms=0)
    vault.inject("disk-restored", 5)
    assert (marker.read_text(), liveness(vault, 5)) == ("old", "dead")


@observes("byte-flipped")
def one_byte_of_the_store_changes(vault):
    store = Path(entry(vault, 1)["data_dir"], "store/data.mdb")
    vault.kill(1)
    before = store.read_bytes()
    # LMDB's magic number follows the header of the first page, so the node cannot open the store.
    vault.inject("byte-flipped", 1, where=16.5 / len(before))
    pairs = enumerate(zip(before, store.read_bytes(), strict=True))
    assert [at for at, (old, new) in pairs if old != new] == [16]


@observes("replace")
def a_new_node_votes_in_place_of_the_old_one(vault):
    folder = Path(entry(vault, 2)["data_dir"])
    new = vault.replace(2)
    assert not folder.exists() or not any(folder.iterdir())
    assert set(status(vault, new).groups[0].voters) == {1, 3, 4, 5, new}


def checks_for(faults):
    """The checks that together observe exactly these faults."""
    found = [check for check, observed in CHECKS.items() if observed <= set(faults)]
    assert {fault for check in found for fault in CHECKS[check]} == set(faults)
    return found
