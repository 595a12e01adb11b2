"""Five real nodes, while a tenant's name or the trusted CAs change at one node after the other."""

from __future__ import annotations

from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from cluster.transport.certificates import create_authority
from quorumvault import Denied, Vault
from stackctl import health
from tests.support import forked
from tests.support.system.admin_session import AdminSession
from tests.support.system.harness import vault5

pytestmark = [pytest.mark.system, pytest.mark.timeout(1800)]

ISSUER = 'iss = "demo"'
RENAMED = f'{ISSUER}\nname = "messenger"'
CONFIRMED = f'{RENAMED}\nabandon_name = "demo"'
WORDS = 'changing name from "demo" to "messenger" would hide all accounts'


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    with vault5(tmp_path_factory.mktemp("settings")) as made:
        with phone(made) as first:
            first.register("right")
        yield made


@pytest.fixture
def reload(vault):
    """A function that reloads a node with one change to its original file."""
    admin, nodes = AdminSession(vault), vault.cluster.nodes
    original = {node: each.config.read_text() for node, each in nodes.items()}

    def reload(node, new=ISSUER, old=ISSUER):
        nodes[node].config.write_text(original[node].replace(old, new))
        return admin.post(node, "reload")[0]

    with admin.session:
        yield reload
        assert {reload(node) for node in nodes} == {200}


def phone(vault):
    file = vault.connection_file
    return Vault.from_connection(file, "alice", state_file=None, hazmat_identity_ksf=True)


def state(vault):
    with phone(vault) as new:
        return new.status().state


def command(vault, *arguments):
    return forked.run([*arguments, "--connection", str(vault.connection_file)])


@pytest.mark.parametrize(
    ("table", "words"), [(RENAMED, WORDS), ('iss = "moved"', 'add name = "demo"')]
)
def test_an_unconfirmed_name_is_refused(vault, reload, table, words):
    assert {reload(node, table) for node in vault.ids} == {422}
    assert state(vault) == "active"
    assert words in " ".join(command(vault, "cluster", "status").stdout.split())
    file = vault.cluster.nodes[1].config
    validated = forked.run(["config", "validate", f"--config={file}"])
    assert (validated.returncode, words in validated.stderr) == (2, True)


@pytest.mark.gate
def test_a_changed_issuer_hides_no_account_after_a_power_failure(vault, reload):
    for node in vault.ids:
        reload(node, 'iss = "moved"')
    for _ in range(2):
        vault.kill(*vault.ids)
        vault.restart(*vault.ids)
        assert 'add name = "demo"' in " ".join(command(vault, "cluster", "status").stdout.split())
        with pytest.raises(Denied):
            state(vault)
    assert {reload(node, 'iss = "moved"') for node in vault.ids} == {422}
    assert {reload(node, 'iss = ["demo", "moved"]\nname = "demo"') for node in vault.ids} == {200}
    assert state(vault) == "active"


@pytest.mark.gate
@pytest.mark.parametrize(
    ("tables", "found"), [([RENAMED], "active"), ([CONFIRMED, RENAMED], "none")]
)
def test_the_name_in_use_survives_a_power_failure(vault, reload, tables, found):
    for node in vault.ids:
        for table in tables:
            reload(node, table)
    vault.kill(*vault.ids)
    vault.restart(*vault.ids)
    assert state(vault) == found
    assert (WORDS in command(vault, "doctor", "--online").stdout) == (found == "active")
    assert {reload(node, f'{ISSUER}\nabandon_name = "messenger"') for node in vault.ids} == {200}
    assert state(vault) == "active"


@pytest.mark.gate
def test_the_compose_stack_accepts_a_rename_and_the_way_back(vault, reload):
    stack = SimpleNamespace(
        client=lambda *arguments: command(vault, *arguments),
        node_id=lambda seat: seat,
        settings=SimpleNamespace(node_ports=lambda seat: [urlsplit(vault.ops_url(seat)).port]),
    )
    for table, found in ((CONFIRMED, "none"), (ISSUER, "active")):
        for node in vault.ids:
            assert reload(node, table) == 200
            if node in (1, 5):  # A probe of nodes that disagree waits for its time limits.
                assert health._unserved(stack) == {}
        assert state(vault) == found
    assert command(vault, "cluster", "status").returncode == 0
    assert reload(1, f'{ISSUER}\naudience = "mistake"') == 200
    assert list(health._unserved(stack)) == [1]


@pytest.mark.gate
def test_a_node_that_trusts_a_further_ca_is_named(vault, reload, tmp_path):
    shared, own = vault.root / "cluster/ca.pem", tmp_path / "ca.pem"
    for further in (b"", create_authority("former").cert_pem):
        own.write_bytes(shared.read_bytes() + further)
        assert reload(3, str(own), str(shared)) == 200
        for arguments in (("cluster", "status"), ("doctor", "--online")):
            output = " ".join(command(vault, *arguments).stdout.split())
            assert ("CAs of tls.ca_file" in output) == bool(further)
