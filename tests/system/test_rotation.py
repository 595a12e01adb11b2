"""The authority, the custodians and a node change while clients run, and no call fails."""

from __future__ import annotations

import http.client
import shutil
import sys
from contextlib import ExitStack, closing

import pytest
from msgspec.structs import replace

from chaos.process import replacement
from cluster.membership.cluster_file import next_id, replaced
from cluster.transport.certificates import client_context
from quorumvault_admin import https
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import AdminClient
from quorumvault_admin.directory import load, save_directory
from quorumvault_admin.doctor import gather_online
from quorumvault_admin.members import new_node
from tests.support.admin.external_ca import ExternalCa, age
from tests.support.system.harness import vault5
from tests.support.system.membership import until_linked
from tests.support.system.rotation import SteadyClients, reload, run
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system


def rotate_authority(vault, clients):
    directory = vault.root / "cluster"
    run("certs", "authority", directory, "--next")
    reload(vault, 1, 2, 3, 4)
    assert "trusted by node 5," in run("certs", "authority", directory, "--switch", code=8)
    reload(vault, 5)
    clients.work("both authorities")
    run("certs", "authority", directory, "--switch")
    reload(vault, 1, 2)
    clients.work("two nodes switched", "three")
    assert "used by node 3, 4, 5," in run("certs", "authority", directory, "--finish", code=8)
    reload(vault, 3, 4, 5)
    run("certs", "authority", directory, "--finish")
    entry = vault.cluster.nodes[1].entry
    with ExitStack() as stack:
        opened = []
        for address, folder in ((entry.admin, "operator"), (entry.peer, "nodes/2")):
            pair = (directory / folder / name for name in ("cert.pem.old", "key.pem.old"))
            old = client_context(directory / "ca.pem", *pair)
            held = http.client.HTTPSConnection(address, context=old, timeout=10)
            stack.enter_context(closing(held)).request("GET", "/")
            held.getresponse().read()
            opened.append((address, old, held))
        reload(vault, *vault.ids)
        for address, old, held in opened:
            assert held.sock.recv(1) == b"", "the open connection ends"
            refused = https.request(old, f"https://{address}/", "GET", None, 10)
            assert isinstance(refused, https.Rejected)
    clients.work("old authority dropped", "three")
    until_linked(vault)


def change_custodians(vault, seat, folder):
    package = vault.root / "cluster" / "seats" / f"seat-{seat}.package"
    options = ["--package", package, "--out", folder / "new", "--shares-dir", folder / "words"]
    for number, words in enumerate(vault.cluster.words[seat][:3]):
        (folder / f"{number}.words").write_text(words)
        options += ["--words-file", folder / f"{number}.words"]
    run("hsm", "repack", *options)
    (folder / "new").replace(package)
    vault.cluster.words[seat] = tuple(each.read_text() for each in (folder / "words").iterdir())


def replace_node(vault, old):
    """Finish a replacement that has stored `known_as`, as release 0.9.0 could."""
    vault.kill(old)
    directory = vault.root / "cluster"
    before = load(directory)
    after = replaced(before, old, replace(before.node(old), id=next_id(before), known_as=old))
    new_node.write_folder(directory, after, old, key_pair.authority(directory))
    save_directory(directory, after, pytest.fail)
    new = vault.call(replacement.write_cluster_file(vault.cluster, old))
    node = replacement.add_member(vault.cluster, old, new)
    vault.call(replacement.provision(vault.cluster, node))
    vault.restart(new)
    run("member", "replace", old, "--cluster", vault.root / "cluster", "--wait", "--timeout", 60)


def use_external_authority(vault, clients, folder):
    """Returns the options with which it signs."""
    directory, external = vault.root / "cluster", ExternalCa(folder)
    external.trust(directory / "ca.pem")
    reload(vault, *vault.ids)
    sign = "--sign-command", external.command()
    run("certs", "renew", directory, "--all", *sign)
    reload(vault, *vault.ids)
    clients.work("external authority", "three")
    return sign


def move_and_revive(vault, number, sign):
    """A node comes back at new addresses with an expired certificate, and is not restarted."""
    directory, node = vault.root / "cluster", vault.cluster.nodes[number]
    vault.kill(number)
    peer = node.entry.peer.replace("127.0.0.1", "127.0.0.2")
    run("member", "update", number, "--cluster", directory, "--peer", peer)
    shutil.copy(directory / "cluster.json", node.cluster_file)
    node.config.write_text(node.config.read_text().replace(node.entry.peer, peer))
    age(directory, f"nodes/{number}", days_left=-1)
    vault.spawn(number)
    admin = AdminClient.from_connection(vault.connection_file)
    wait_until(
        lambda: isinstance(admin.call(number, "GET", "/v1/status"), https.Expired), "a start"
    )
    run("certs", "renew", "--config", node.config, "--if-due", *sign)
    reload(vault, number)
    until_linked(vault)


@pytest.mark.gate
def test_no_call_fails_while_authority_custodians_and_a_node_change(tmp_path):
    with (
        vault5(tmp_path / "vault", shards=1) as vault,
        SteadyClients(shutil.copy(vault.connection_file, tmp_path)) as clients,
    ):
        clients.start("new", sys.executable)
        clients.work("before", "three")
        rotate_authority(vault, clients)
        change_custodians(vault, 3, tmp_path)
        replace_node(vault, 3)
        clients.work("node 3 replaced", "three")
        admin = AdminClient.from_connection(vault.connection_file)
        assert [each.client for each in gather_online.gather(admin)] == [""] * 5
        reload(vault, 6)
        shown = https.request(admin.context, f"{vault.url(6)}/v1/vault", "GET", None, 10, node=6)
        assert b'"node":6,' in shown.body
        move_and_revive(vault, 4, use_external_authority(vault, clients, tmp_path))
        clients.work("node 4 moved", "three")
        clients.stop("new")
