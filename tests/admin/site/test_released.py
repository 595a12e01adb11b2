"""Site files, requests, site.json and sites.json that a release wrote work with today's code.

Sites and their coordinator upgrade at different times, so each end meets the other's old files.
tests/support/deploy/make_released_site_files.py describes the data.
"""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from quorumvault_admin.directory import load
from quorumvault_admin.errors import ConflictError
from quorumvault_admin.site import hand_out, installed, requests, site_file
from tests.support.deploy.site_folders import (
    CA_KEY,
    VAULT,
    compose_host,
    debian_host,
    file_of,
    files,
)
from tests.support.releases import folder_name, since
from tests.support.system.released_vault import HERE

HOSTS = {"compose": compose_host, "debian": debian_host}
MACHINES = ["compose-1", "debian-2", "compose-0", "debian-0"]


@pytest.fixture(params=since("0.5.0"))
def released(request, tmp_path):
    (root := tmp_path / "released").mkdir()
    archive = HERE / folder_name(request.param) / "site-files.tar.xz"
    unpack = ["tar", "--no-same-owner", "-xpf", archive, "-C", root]
    subprocess.run(unpack, check=True)
    return root


@pytest.fixture
def become(released, machine, monkeypatch):
    """Work in the coordinator's folder, and make `machine` one that the release has installed."""

    def become(name):
        kind, seat = name.split("-")
        monkeypatch.chdir(released / "installed")
        shutil.move(released / "machines" / name, "machine")
        machine.host, machine.running = HOSTS[kind](), int(seat) or None
        return int(seat)

    return become


def later(released, seat, version):
    return released / "later" / file_of(seat, version).name


def has_certificate_of(machine, seat, file):
    found = (machine.host.layout(seat).tls / "cert.pem").read_text()
    return found == site_file.read(file).certificate


def test_people_read_out_the_same_fingerprints_as_with_the_release(released):
    cluster = load(released / "installed" / VAULT)
    found = {each.name: requests.read(each, cluster) for each in released.glob("requests/*")}
    found |= {each.name: site_file.read(each) for each in released.rglob("*.site")}
    expected = json.loads((released / "fingerprints.json").read_text())
    assert {name: each.fingerprint for name, each in found.items()} == expected


@pytest.mark.parametrize("released", since("0.6.0"), indirect=True)
def test_files_of_format_2_are_read_whole_with_their_tables_and_signature(released):
    paths = list(released.rglob("*.site"))
    assert {each.read_text().split()[1] for each in paths} == {"2"}
    for path in paths:
        file = site_file.read(path)
        assert file.signature
        assert file.tables
        # A machine overwrites the secrets of the file that it applies, and pads it with spaces.
        assert site_file.encode(file).rstrip() == path.read_bytes().rstrip()


@pytest.mark.parametrize("released", since("0.6.0"), indirect=True)
def test_the_vouchers_in_released_requests_verify(released, monkeypatch):
    monkeypatch.chdir(released / "installed")
    asked, received = [released / "requests" / name for name in MACHINES[:3]], []
    requests.sign(VAULT, asked, authority_key=CA_KEY, approve=received.extend)
    assert [each.is_vouched_for for each in received] == [True] * 3


@pytest.mark.slow
@pytest.mark.parametrize("name", MACHINES)
def test_a_first_file_installs_a_new_machine(released, machine, monkeypatch, name):
    kind, seat = name.split("-")
    monkeypatch.chdir(released / "created")
    machine.host, file = HOSTS[kind](), file_of(int(seat))
    assert machine.apply(file)[-1] in ("start_node", "start_services")
    assert has_certificate_of(machine, int(seat), file)
    assert "PRIVATE" not in file.read_text()


@pytest.mark.slow
@pytest.mark.parametrize("name", MACHINES)
def test_an_installed_machine_is_upgraded_and_keeps_its_keys_and_data(machine, become, name):
    seat = become(name)
    layout, before = machine.host.layout(seat), installed.read(machine.host)
    kept = files(layout.tls) | files(layout.home / "data")
    assert before.written == site_file.read(file_of(seat)).written
    assert "provision" not in machine.apply()
    assert machine.apply(file_of(seat)) in (
        ["validate", "reload"],
        ["try_backup", "start_services"],
    )
    assert installed.read(machine.host).identity == before.identity
    assert kept.items() <= files(Path("machine")).items()


@pytest.mark.parametrize("name", MACHINES[:2])
def test_the_record_of_a_node_that_has_run_keeps_it_from_starting_empty(machine, become, name):
    become(name)
    machine.running = None
    shutil.rmtree(machine.host.node_layout().home / "data")
    with pytest.raises(ConflictError, match="has run here"):
        machine.apply()


@pytest.mark.slow
@pytest.mark.parametrize("name", MACHINES)
def test_a_request_is_answered_today_and_the_machine_takes_it(released, machine, become, name):
    seat = become(name)
    asked = [released / "requests" / name]
    written = requests.sign(VAULT, asked, authority_key=CA_KEY, approve=print)
    assert file_of(seat, 2) in [each.path for each in written]
    machine.apply(file_of(seat, 2))
    assert has_certificate_of(machine, seat, file_of(seat, 2))
    assert not machine.host.layout(seat).pending_key.exists()


@pytest.mark.parametrize("name", MACHINES[:3])
def test_a_released_answer_is_taken_and_outdates_the_first_file(released, machine, become, name):
    seat = become(name)
    machine.apply(later(released, seat, 2))
    assert has_certificate_of(machine, seat, later(released, seat, 2))
    with pytest.raises(ConflictError, match="is outdated"):
        machine.apply(file_of(seat))


def test_released_files_replace_a_node_and_restore_the_vault(released, machine, become):
    become("compose-1")
    for version, epoch in ((3, 0), (4, 7)):
        machine.running = None
        steps = machine.apply(later(released, 1, version), backups="s3://bucket/vault")
        assert ("provision" in steps, "restore" in steps) == (True, bool(epoch))
        identity = installed.read(machine.host).identity
        assert (identity.node, identity.epoch) == (6, epoch)


def test_the_coordinator_remembers_what_each_machine_was_sent(released, monkeypatch):
    monkeypatch.chdir(released / "installed")
    first = {each.seat: each for each in map(site_file.read, Path("sites").iterdir())}
    shutil.rmtree("sites")
    written = hand_out.write(VAULT, every=True)
    assert {each.path for each in written} == {file_of(seat, 2) for seat in first}
    for _, file in written:
        assert file.written > first[file.seat].written
        assert file.certificate == first[file.seat].certificate
        assert file == file.without_secrets()
