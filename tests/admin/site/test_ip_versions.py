"""A new installation by name serves IPv4 and IPv6, and an existing one is never widened."""

import subprocess
import tomllib
from pathlib import Path

import pytest

from cluster.membership.cluster_file import NodeEntry
from cluster.transport.listening import ALL_IPV4
from quorumvault_admin.members import new_node
from stackctl.docker import compose_program
from tests.support.deploy.compose_stack import ENVIRONMENT
from tests.support.deploy.site_folders import (
    command,
    compose_host,
    debian_host,
    file_of,
    files,
    replace_node,
    restore_vault,
)

ENV = Path("machine/.env")
on_both_hosts = pytest.mark.parametrize("machine", [compose_host, debian_host], indirect=True)


@pytest.fixture(scope="module")
def ceremonies(tmp_path_factory):
    """Seat 5 has an IPv4 address, and the others have names."""
    folder = tmp_path_factory.mktemp("named")
    nodes = [*(f"--node=dc{n}@vault{n}.test" for n in range(1, 5)), "--node=dc5@192.0.2.5"]
    options = ("--name=prod", "--sites", "--tenant=my-app")
    assert command("cluster", "create", folder / "vault", *options, *nodes)[0] == 0
    return [folder]


def reported():
    """The host, with what the real Compose makes of its files."""
    words = [*compose_program(), "config"]
    return compose_host(
        config=subprocess.check_output(words, cwd="machine", env=ENVIRONMENT, text=True)
    )


def hosts(machine, seat):
    host = reported() if ENV.exists() else machine.host
    return {each.address[0] for each in host.listeners(seat)}


@pytest.mark.slow
@on_both_hosts
@pytest.mark.parametrize(("seat", "host"), [(1, "::"), (0, "::"), (5, ALL_IPV4)])
def test_a_new_machine_listens_on_ipv6_unless_it_has_only_an_ipv4_address(machine, seat, host):
    machine.apply(file_of(seat))
    assert hosts(machine, seat) == {host}


def settings():
    names = (".env", "environment", "node.toml")
    found = files(Path("machine")).items()
    return {Path(path): data.decode() for path, data in found if path.endswith(names)}


@pytest.mark.slow
@on_both_hosts
@pytest.mark.parametrize("seat", [1, 0])
@pytest.mark.parametrize("change", [lambda: replace_node(1), restore_vault])
def test_an_installed_machine_keeps_ipv4_through_every_later_file(machine, seat, change):
    machine.apply(file_of(seat))
    assert "[::]" in str(settings())
    for path, text in settings().items():  # as release 0.6.0 wrote them
        older = text.replace("ADDRESS=[::]\n", "").replace("PROBE_LISTEN=[::]:9091\n", "")
        path.write_text(older.replace("[::]", ALL_IPV4))
    machine.apply()
    change()
    machine.apply(file_of(seat, 2), start=False, force=True)
    assert "[::]" not in str(settings())


@pytest.mark.slow
@pytest.mark.parametrize("seat", [1, 0])
@pytest.mark.parametrize("written", ["::", "[::]", "'2001:db8::1'", "192.0.2.1"])
def test_address_may_be_of_either_version_and_needs_no_brackets(machine, seat, written):
    machine.apply(file_of(seat))
    ENV.write_text(ENV.read_text().replace("[::]", written))
    host = written.strip("[]'")
    assert hosts(machine, seat) == {host}
    machine.host = reported()
    machine.apply()
    assert (f"[{host}]:909" if ":" in host else f"{host}:909") in reported()._view.config


def test_an_address_that_was_chosen_before_the_installation_stays(machine):
    ENV.write_text("ADDRESS=192.0.2.1\n")
    machine.apply(file_of(1))
    assert machine.host.ops_address() == ("192.0.2.1", 9090)


def test_the_folder_of_a_replacement_binds_no_listener_to_a_name():
    addresses = {"client": "a.test:1", "peer": "192.0.2.1:2", "admin": "localhost:3"}
    addresses["ops"] = "[2001:db8::1]:4"
    text = new_node.node_toml(NodeEntry(6, 1, "dc", **addresses), 1)
    assert tomllib.loads(text)["listen"] == addresses | {"client": "[::]:1"}
