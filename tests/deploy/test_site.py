"""The manual runs as written for Compose, with only Docker: five sites, one behind p11-kit.

An ordinary user types the commands, with the real sudo, in and outside the group docker. At one
site or more, each task is also given a wrong file, interrupted and repeated.

The gate runs the manual's tasks, the upgrades, and the set-ups that earlier releases broke. The
other tests are marked `search`, because each of them installs sites of its own.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time
from contextlib import closing
from http.client import HTTPSConnection
from urllib.parse import quote

import pytest

from chaos.local.cluster import PortBlock
from quorumvault import connection
from quorumvault_admin.certs import key_pair
from tests.support.deploy.builds import released_image, released_monitoring_image
from tests.support.deploy.compose_stack import READY_S, SEATS, docker
from tests.support.deploy.coordinator import allow_undo, record_command
from tests.support.deploy.operator import UID
from tests.support.deploy.sites import (
    BESIDE_NODE,
    CREATE,
    IMAGE,
    INSTEAD_OF_NODE,
    LOG,
    MONITORING_IMAGE,
    NAME,
    NET,
    P11_KIT,
    PAGE,
    SECOND_IMAGE,
    SERVICES,
    START,
    Sites,
    answers,
    own_sites,
)
from tests.support.deploy.users import delete_and_undo, users_calling
from tests.support.docs.pages import blocks
from tests.support.long_tests import releases_since
from tests.support.releases import folder_name, since
from tests.support.system.released_vault import HERE, _renew, _unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.timeout(5400)]

BEHIND_P11_KIT = 3
INTERRUPT = "\x03y\n"
"""Ctrl-C, and a line that must have no effect.

Python does not see a signal that arrives just before a read, until that read returns.
"""
(INSTALL,) = PAGE["Install"]
(APPLY,) = PAGE["Apply a change"]
(CHECK,) = CREATE["4. Check the vault"]
BACKUPS, CERTIFICATES, REPLACE, RESTORE, UPGRADE = (
    blocks(f"docs/operate/{name}.md")
    for name in ("backups", "certificates", "replace", "disaster-recovery", "upgrade")
)


@pytest.fixture
def sites():
    with own_sites() as sites:
        yield sites


def create(sites: Sites) -> None:
    sites.coordinator(*CREATE["2. Create the keys"])


def install(sites: Sites, seat: int, block: str = INSTALL, options: str = "") -> str:
    if seat == BEHIND_P11_KIT:
        sites.apply(seat, block, f"{options} --hsm {P11_KIT} --no-start")
        sites.serve_token(seat)
    said = sites.apply(seat, block, options)
    assert f"has the keys of seat {seat}" in said
    return said


def install_at_a_terminal(sites: Sites, seat: int) -> None:
    """The first try is interrupted while the custodians type."""
    command, words = sites.with_file(seat, INSTALL), sites.words(seat).splitlines(keepends=True)
    custodians = {f"custodian {n} of 3": each for n, each in enumerate(words, start=1)}
    first = {"[y/N]": "y\n", "'softhsm' for a test": "softhsm\n"}
    first |= {"custodian 1 of 3": words[0], "custodian 2 of 3": INTERRUPT}
    assert "Repeat this command" in sites.at_terminal(sites.folder(seat), command, first)
    screen = sites.at_terminal(sites.folder(seat), command, dict(custodians))
    assert "It serves once 3 nodes run" in screen
    check = f"--cluster-file vault/cluster.json --node {seat} --package spare/seat-{seat}.package"
    screen += sites.at_terminal(
        sites.files, f"quorumvault hsm provision --check {check}", custodians
    )
    assert "the words open the package" in screen
    assert not any(each[-30:-1] in screen for each in words)


def record(sites: Sites, verb: str) -> str:
    """Register or recover on a new device, and return the key."""
    sites.coordinator(f"{record_command(sites.files, verb)} --state /scratch/state > key")
    return (sites.files / "key").read_text()


def files(sites: Sites, seat: int, *left_out: str) -> dict[str, bytes | None]:
    found = (each for each in sites.folder(seat).rglob("*") if not {*left_out} & {*each.parts})
    return {str(each): each.read_bytes() if each.is_file() else None for each in found}


def refuse(sites: Sites, seat: int, script: str, reason: str) -> None:
    written_by_the_node = ("data", "tokens")
    before = files(sites, seat, *written_by_the_node)
    assert reason in sites.at(seat, script, succeeds=False)
    assert files(sites, seat, *written_by_the_node) == before


def repeat(sites: Sites, seat: int, block: str) -> None:
    running = sites.container(seat)
    assert "without a restart" in sites.apply(seat, block)
    assert sites.container(seat) == running


@pytest.fixture(scope="class")
def shared_sites():
    with own_sites() as sites:
        yield sites


@pytest.fixture(scope="class")
def key(shared_sites):
    """Install the shared sites, and return the key that they store."""
    install_and_check(shared_sites)
    stored = record(shared_sites, "register")
    assert len(stored) > 40
    return stored


@pytest.fixture(scope="class")
def services(shared_sites, key):
    start_services(shared_sites)


@pytest.fixture(scope="class")
def renewed(shared_sites, services):
    renew(shared_sites)


@pytest.mark.usefixtures("key")
class TestEveryTaskOfTheManual:
    """One vault goes through all tasks in this order. Each test can also run alone.

    A failed task may damage the vault, so look at the first failure.
    """

    def test_five_sites_are_installed_and_serve_a_key(self, shared_sites, key):
        assert record(shared_sites, "recover") == key

    def test_down_v_deletes_nothing(self, shared_sites, key):
        survive_down_v(shared_sites, key)

    def test_nodes_are_upgraded_and_go_back(self, shared_sites):
        upgrade_and_go_back(shared_sites)

    def test_the_key_outlasts_the_renewal_of_certificates(self, shared_sites, renewed, key):
        assert record(shared_sites, "recover") == key

    def test_nodes_restart_with_a_changed_pin(self, shared_sites):
        change_pin(shared_sites)

    def test_the_key_outlasts_the_replacement_of_a_node(self, shared_sites, renewed, key):
        replace(shared_sites)
        assert record(shared_sites, "recover") == key

    def test_the_key_outlasts_the_loss_of_all_sites(self, shared_sites, services, key):
        lose_all_and_restore(shared_sites)
        assert record(shared_sites, "recover") == key


def install_and_check(sites: Sites) -> None:
    create(sites)
    for number in (*SEATS, SERVICES):
        sites.prepare(number)
    install_at_a_terminal(sites, 1)
    for seat in SEATS[1:]:
        install(sites, seat)
    sites.wait_until_healthy()
    repeat(sites, 1, INSTALL)
    refuse(sites, 1, sites.with_file(SERVICES, INSTALL), "is for the services' machine")
    assert sites.coordinator(CHECK).startswith("healthy: 2 more nodes may fail")
    sites.coordinator(
        "quorumvault bench --connection vault/probe.json "
        "--clients 1 --accounts 1 --seconds 1 --runs 1"
    )
    assert not list((sites.folder(BEHIND_P11_KIT) / "seat/tokens").iterdir())


def survive_down_v(sites: Sites, key: str) -> None:
    for seat in (1, 2):
        sites.at(seat, "sudo docker compose down -v")
    assert record(sites, "recover") == key
    running = sites.container(4)
    assert "node 1 (frankfurt) is not ready" in upgrade(sites, 4, SECOND_IMAGE, succeeds=False)
    assert sites.container(4) == running
    beside, apart = (f"{each} quorumvault-local doctor" for each in (BESIDE_NODE, INSTEAD_OF_NODE))
    for found in (sites.at(3, beside, succeeds=None), sites.at(1, apart, succeeds=None)):
        assert "[ok]   HSM stamp" in found, found
    assert "runs in another container" in sites.at(
        3, f"{INSTEAD_OF_NODE} quorumvault-local doctor", succeeds=False
    )
    destroy = f"{INSTEAD_OF_NODE} quorumvault-local destroy --yes"
    assert "the node is running" in sites.at(3, destroy, succeeds=False)
    assert "is compacted" in sites.at(1, f"{INSTEAD_OF_NODE} quorumvault-local compact")
    sites.at(1, START)
    wait_until(lambda: answers(f"http://{NET}.1:9090/readyz"), "node 1 is ready", READY_S)
    assert "node 2 (amsterdam) is not ready" in upgrade(sites, 4, SECOND_IMAGE, succeeds=False)
    sites.at(2, START)
    assert '"level"' in sites.at(1, LOG)
    sites.wait_until_healthy()


def upgrade_command(image: str) -> str:
    command = UPGRADE["1. Install the new release"][0].splitlines()[-1]
    return re.sub(r"quorumvault:\S+", image, command)


def upgrade(sites: Sites, seat: int, image: str, *, succeeds: bool = True) -> str:
    return sites.at(seat, upgrade_command(image), succeeds=succeeds)


def upgrade_and_go_back(sites: Sites) -> None:
    for image in (SECOND_IMAGE, IMAGE):
        assert "Repeat this command" in sites.interrupt(1, upgrade_command(image), "Stopping")
        assert "Done: node 1 (frankfurt) is ready" in upgrade(sites, 1, image)
        assert "restart the node" in upgrade(sites, BEHIND_P11_KIT, image)
        status = sites.coordinator("quorumvault cluster status", succeeds=None)
        assert bool(re.search(r"build: .*2222222.* on node 1, 3", status)) == (image != IMAGE)
    running = sites.container(1)
    upgrade(sites, 1, IMAGE)
    assert "lacks the image" in upgrade(sites, 1, "Not-An-Image", succeeds=False)
    sites.configure(1, "token_label", "")
    assert "token_label" in upgrade(sites, 1, SECOND_IMAGE, succeeds=False)
    sites.configure(1, "token_label", "vault")
    assert sites.container(1) == running
    assert f"={IMAGE}\n" in (sites.folder(1) / ".env").read_text()


def start_services(sites: Sites) -> None:
    def query(expression: str) -> int:
        page = answers(f"http://127.0.0.1:9092/api/v1/query?query={quote(expression)}")
        return len(json.loads(page)["data"]["result"]) if page else 0

    sites.apply(SERVICES, *BACKUPS["Start the backup service and the probe"])
    for each in (
        "quorumvault_probe_success == 1",
        "quorumvault_backup_timestamp_seconds > 0",
        'quorumvault_tls_not_after_timestamp_seconds{certificate="backup"}',
    ):
        wait_until(lambda each=each: query(each) == 5, each, READY_S)
    alerts = "http://127.0.0.1:9093/api/v2/alerts"
    wait_until(lambda: "Watchdog" in answers(alerts), "an alert arrives", READY_S)
    assert answers("http://127.0.0.1:9092/user/runbooks/NodeDown.md")
    assert (
        sites.at(SERVICES, "sudo docker compose down &> /dev/null; sudo docker compose ps -aq")
        == ""
    )
    sites.at(SERVICES, START)
    assert has_backup(sites.folder(SERVICES) / "backups")


def has_backup(folder) -> bool:
    return any(folder.glob("vault-*/backups/*/backup.json"))


def renew(sites: Sites) -> None:
    request, sign, load = CERTIFICATES["Renew"]
    running = sites.container(5)
    for number in (*SEATS, SERVICES):
        sites.at(number, f"cd {sites.files}\n{request}")
    outdated = sites.with_file(5, load)
    sites.at(5, f"cd {sites.files}\n{request}")
    before = sites.file(5)
    sites.at_terminal(sites.files, sign, {"[y/N]": INTERRUPT})
    assert sites.file(5) == before
    for _ in range(2):
        sites.at_terminal(sites.files, sign, {"[y/N]": "y\n"})
    for number in (*SEATS, SERVICES):
        assert "PRIVATE" not in sites.file(number).read_text()
    for number in (*SEATS[:-1], SERVICES):
        assert "install a certificate" in sites.at(number, sites.with_file(number, load))
    (sites.root / "cut.site").write_bytes(sites.file(5).read_bytes()[:-100])
    refuse(sites, 5, f"{APPLY.strip()} {sites.root}/cut.site", "is truncated")
    refuse(sites, 5, sites.with_file(4, load), "is for seat 4")
    sites.interrupt(5, sites.with_file(5, load), "install a certificate")
    sites.at(5, sites.with_file(5, load))
    repeat(sites, 5, load)
    refuse(sites, 5, outdated, "is outdated")
    issued = key_pair.certificate(sites.folder(5) / "seat/node/cert.pem")
    samples = sites.local(5, "metrics tls_not_after").split()[1::2]
    assert issued.not_valid_after_utc.timestamp() in map(float, samples)
    assert sites.container(5) == running


def change_pin(sites: Sites) -> None:
    for seat in (2, BEHIND_P11_KIT):
        sites.write_secret(seat, "pin.new", "another PIN")
        sites.local(seat, "change-pin")
        assert (sites.folder(seat) / "seat/secrets/pin").read_text() == "another PIN"
        sites.at(seat, "sudo docker compose restart node")
    sites.wait_until_healthy()


def replace(sites: Sites) -> None:
    outdated = sites.file(4)
    (give,), (load,) = REPLACE["1. Give the seat to a new node"], REPLACE["2. Install the new node"]
    assert "prod-seat4-v4" in sites.coordinator(give)
    assert ".site" not in sites.coordinator(give)
    refuse(sites, 4, sites.with_file(3, load), "is for seat 3")
    for cue in ("Delete all other copies", "has the keys of seat 4"):
        sites.interrupt(4, sites.confirmed(4, load), cue)
    assert "Done: " in sites.apply(4, load)
    said = sites.coordinator(*REPLACE["3. Wait"])
    assert "Node 6 has replaced node 4" in said
    assert ".site" not in said
    sites.wait_until_healthy()
    repeat(sites, 4, load)
    refuse(sites, 4, f"{APPLY.strip()} {outdated}", "is outdated")
    assert "without a restart" in sites.apply(1, INSTALL)
    sites.apply(SERVICES, INSTALL)
    sites.at(4, *REPLACE["4. Erase the old node"], "y\n")
    assert not list((sites.folder(4) / "seat/old").iterdir())


def restore_blocks(sites: Sites) -> list[str]:
    return [
        RESTORE[step][0].replace("s3://backups/vault", str(sites.files / "backups"))
        for step in ("2. Choose the backup", "3. Load it at each site")
    ]


def lose_all_and_restore(sites: Sites) -> None:
    """Site 1 keeps its disk, and the others get new machines."""
    choose, load = restore_blocks(sites)
    for number in (SERVICES, *SEATS):
        sites.at(number, "sudo docker compose down")
    shutil.copytree(sites.folder(SERVICES) / "backups", sites.files / "backups")
    sites.operator.give(sites.files)
    outdated, spare = sites.with_file(2, load), f"--yes --package {sites.files}/spare/seat-"
    for _ in range(2):
        sites.coordinator(choose)
    sites.interrupt(1, sites.confirmed(1, load, "--yes"), "has the keys of seat 1")
    assert "Accounts: " in sites.apply(1, load, "--yes")
    for seat in SEATS[1:]:
        shutil.rmtree(sites.folder(seat))
        sites.prepare(seat)
    refuse(sites, 2, outdated, "has lost its files")
    refuse(sites, 2, sites.confirmed(2, load, f"{spare}3.package"), "for seat 3, not 2")
    sites.interrupt(2, sites.confirmed(2, load, f"{spare}2.package"), "Accounts: ")
    assert "Done: " in sites.apply(2, load, f"{spare}2.package")
    for seat in SEATS[2:]:
        install(sites, seat, load, f"{spare}{seat}.package")
    sites.wait_until_healthy()
    repeat(sites, 1, load)
    assert "are deleted" in sites.at(1, "sudo quorumvault site erase --old --yes")
    assert "has a current backup" in sites.apply(SERVICES, INSTALL)
    wait_until(lambda: probe_successes() == len(SEATS), "the probe logs in again", READY_S)


def probe_successes() -> int:
    page = answers(f"http://{NET}.{SERVICES}:9091/metrics")
    return len(re.findall(r"(?m)^quorumvault_probe_success\S* 1(\.0)?$", page))


def test_sites_of_the_last_release_are_upgraded_go_back_and_are_finalized():
    def images() -> set[str]:
        return set(docker("ps", "--format={{.Image}}", f"--filter=name={NAME}-").split())

    def roll(image: str) -> set[str]:
        for number in (*SEATS, SERVICES):
            upgrade(sites, number, image)
            sites.wait_until_healthy()
        return images()

    def hand_out_changed_files() -> None:
        for number in (*SEATS, SERVICES):
            sites.apply(number, INSTALL)

    released = {released_image(), released_monitoring_image()}
    with own_sites(released_image()) as sites:
        create(sites)
        for number in (*SEATS, SERVICES):
            sites.prepare(number)
            sites.apply(number, INSTALL)
        sites.wait_until_healthy()
        key = record(sites, "register")
        assert images() == released

        sites.image = IMAGE
        sites.coordinator(*CREATE["1. Get the command"])
        with users_calling(sites.files / "app.json"):
            assert roll(IMAGE) == {IMAGE, MONITORING_IMAGE}
            assert roll(released_image()) == released
            assert roll(IMAGE) == {IMAGE, MONITORING_IMAGE}
            sites.coordinator(*UPGRADE["3. Finalize"])
            hand_out_changed_files()
            allow_undo(sites.files)
            sites.coordinator(*blocks("docs/operate/configure.md")["Change the tenants"])
            hand_out_changed_files()
        delete_and_undo(sites.files / "app.json")
        assert record(sites, "recover") == key
        wait_until(lambda: probe_successes() == len(SEATS), "the probe logs in", READY_S)


@pytest.mark.search
def test_the_sign_in_limits_outlast_a_replacement_and_a_restore_on_new_machines(sites):
    def new_machine(seat: int, block: str, options: str = "") -> None:
        shutil.rmtree(sites.folder(seat))
        sites.prepare(seat)
        sites.apply(seat, block, f"{options} --package {sites.files}/spare/seat-{seat}.package")

    def check_every_node() -> None:
        sites.wait_until_healthy()
        assert record(sites, "recover") == key
        app = connection.load(sites.files / "app.json")
        token = app.token("alice", auth_time=int(time.time()) - 86_400)
        headers = {"Authorization": f"Bearer {token}"}
        trust = ssl.create_default_context(cafile=sites.files / "vault/ca.pem")
        for seat in SEATS:
            with closing(HTTPSConnection(f"{NET}.{seat}", 8443, context=trust)) as node:
                node.request("DELETE", "/v1/record?era=1", headers=headers)
                assert b"the sign-in is too old" in node.getresponse().read(), seat

    create(sites)
    tables = sites.files / "vault/tenants/tenants.toml"
    tables.write_text(tables.read_text().replace("max_auth_age_s = 600", "max_auth_age_s = 3600"))
    first = {seat: sites.confirmed(seat, INSTALL, "--no-start") for seat in SEATS}
    sites.coordinator(*blocks("docs/operate/configure.md")["Change the tenants"])
    for seat in SEATS:
        sites.prepare(seat)
        sites.at(seat, first[seat])
        sites.apply(seat, INSTALL)
    sites.wait_until_healthy()
    key = record(sites, "register")
    check_every_node()

    sites.at(4, "sudo docker compose down")
    sites.coordinator(*REPLACE["1. Give the seat to a new node"])
    new_machine(4, *REPLACE["2. Install the new node"])
    sites.coordinator(*REPLACE["3. Wait"])
    check_every_node()

    choose, load = restore_blocks(sites)
    sites.coordinator("quorumvault cluster backup backups")
    for seat in SEATS:
        sites.at(seat, "sudo docker compose down")
    sites.coordinator(choose)
    for seat in SEATS:
        new_machine(seat, load, "--yes")
    check_every_node()


@pytest.mark.search
def test_a_node_comes_back_when_its_disk_appears_after_docker_has_started_it(sites):
    """A crash stands for the boot. The node also has the file sink of the manual."""
    create(sites)
    sites.prepare(1)
    disk, page = sites.root / "a disk", f"http://{NET}.1:9090/livez"
    sites.as_root(1, f"mkdir '{disk}' && echo \"SEAT_FOLDER='{disk}'\" >> .env")
    install(sites, 1)
    sink = blocks("docs/operate/audit.md")["Sinks"][0].partition("\n\n")[0]
    sites.at(1, f"sudo tee -a config/node.toml\n{APPLY}", sink)
    wait_until(
        lambda: "started" in sites.as_root(1, "cat logs/*", succeeds=None), "a sink", READY_S
    )
    pid = int(docker("inspect", "--format", "{{.State.Pid}}", sites.container(1)))
    assert pid > 1
    disk.rename(sites.root / "unmounted")
    os.kill(pid, signal.SIGKILL)
    wait_until(lambda: "No such file" in sites.logs(1), "the node misses its files", READY_S)
    assert "mount its disk" in sites.at(1, APPLY, succeeds=False)
    for each in (sites.root / "unmounted").iterdir():
        each.rename(disk / each.name)
    wait_until(lambda: answers(page), "the node runs", READY_S)


@pytest.mark.search
def test_bad_input_is_named_and_changes_nothing(sites):
    def refused(script: str, name: str, typed: str = "") -> None:
        before = files(sites, 1)
        said = sites.at(1, script, typed, succeeds=False)
        assert name in said, said
        assert files(sites, 1) == before

    create(sites)
    sites.prepare(1)
    outside = "quorumvault cluster app-file /usr/not-on-the-host.json"
    assert "runs in a container" in sites.coordinator(outside, succeeds=False)
    refused(APPLY, "QUORUMVAULT_SITE=FOLDER after sudo")
    refused(APPLY.removeprefix("sudo "), "this needs root")
    refused(sites.with_file(1, INSTALL), "--fingerprint")
    refused(sites.confirmed(1, INSTALL).replace("--hsm softhsm", ""), "add --hsm")
    sites.apply(1, INSTALL, "--no-start")
    refused(sites.with_file(2, INSTALL), "is for seat 2")
    sites.configure(1, "module", "/opt/vendor/library.so")
    refused(APPLY, "/opt/vendor/library.so", sites.words(1))
    sites.configure(1, "module", "/usr/lib/softhsm/libsofthsm2.so")
    install(sites, 1)
    refused_while_running = sites.at(1, "sudo quorumvault site erase --yes", succeeds=False)
    assert "is running" in refused_while_running
    sites.at(1, "sudo docker compose down")
    refused("sudo quorumvault site erase", "nothing was changed", "n\n")

    for name in ("config/my-app.pem", "seat/node/cluster.json", "seat/secrets/pin"):
        path = sites.folder(1) / name
        path.rename(sites.root / "aside")
        refused(INSTEAD_OF_NODE, path.name)
        (sites.root / "aside").rename(path)
    sites.configure(1, "module", "/opt/vendor/library.so")
    refused(INSTEAD_OF_NODE, "/opt/vendor/library.so")


@pytest.mark.search
def test_the_services_store_where_the_operator_says_and_outlast_each_wrong_setting(sites):
    def running() -> str:
        return docker("ps", "--quiet", "--filter", f"name={folder.name}")

    def refused(path, text: str, *names: str) -> None:
        before, containers = path.read_text(), running()
        path.write_text(text)
        said = sites.at(SERVICES, APPLY, succeeds=False)
        assert all(each in said for each in names), said
        assert running() == containers
        path.write_text(before)

    def with_receiver(key: str, setting: str) -> str:
        name = "  - name: watchdog\n"
        return empty.replace(name, f"{name}    {key}:\n      - {setting}\n")

    create(sites)
    folder = sites.folder(SERVICES)
    env, receivers = folder / ".env", folder / "alertmanager/alertmanager.yml"
    sites.prepare(SERVICES)
    with socket.create_server(("127.0.0.1", 9093)):
        assert "127.0.0.1:9093" in sites.apply(SERVICES, INSTALL, succeeds=False)
    assert "have stored no backup" in sites.apply(SERVICES, INSTALL, succeeds=False)
    assert len(running().split()) == 4
    for seat in (1, 2, 3):
        sites.prepare(seat)
        sites.apply(seat, INSTALL)

    (other := sites.root / "a disk").mkdir()
    for url, place in (("./backups", folder / "backups"), (f"Local://{other}", other)):
        env.write_text(f"{env.read_text()}BACKUP_URL={url}\n")
        assert "has a current backup" in sites.at(SERVICES, APPLY)
        assert has_backup(place)
    assert not any(folder.glob("backup/**/vault-*"))

    settings, empty = env.read_text(), receivers.read_text()
    for line, name in (
        ("BACKUP_OPTIONS=--kep 48", "--kep"),
        ("BACKUP_OPTIONS=--storage-option key=@absent", "key cannot be read"),
        ("BACKUP_URL=s4://bucket", "s4"),
        (f"BACKUP_URL={sites.root}/unmounted", "mount or create"),
        ("MEMORY=much", "much"),
    ):
        refused(env, f"{settings}{line}\n", ".env", name)
    hook = f"http://{NET}.{SERVICES}:8080/"
    refused(receivers, with_receiver("webhook_config", f"url: {hook}"), str(receivers), "not found")
    refused(receivers, with_receiver("webhook_configs", "url_file: absent"), "cannot read absent")
    (rules := folder / "prometheus/own-rules.yml").write_text("groups: []\n")
    refused(rules, "grups: []\n", "own-rules.yml")

    (secret := receivers.with_name("url")).write_text(hook)
    secret.chmod(0o600)
    receivers.write_text(with_receiver("webhook_configs", "url_file: url"))
    with socket.create_server((f"{NET}.{SERVICES}", 8080)) as receiver:
        sites.at(SERVICES, APPLY)
        receiver.settimeout(READY_S)
        with receiver.accept()[0] as notification:
            assert notification.recv(4) == b"POST"


def test_a_taken_port_is_named_before_the_custodians_type_and_another_one_works(sites):
    create(sites)
    sites.prepare(1)
    override = sites.folder(1) / "docker-compose.override.yml"
    with socket.create_server((f"{NET}.1", 9090)):
        said = sites.apply(1, INSTALL, succeeds=False)
        assert "QUORUMVAULT_LISTEN_OPS in docker-compose.override.yml" in said
        assert not any((sites.folder(1) / "seat/tokens").iterdir())
        moved = f"{{QUORUMVAULT_LISTEN_OPS: '{NET}.1:9190'}}"
        override.write_text(f"services: {{node: {{environment: {moved}}}}}")
        settings = sites.folder(1) / "config/node.toml"
        settings.write_text(f'self_check_address = "{NET}.1:8443"\n{settings.read_text()}')
        assert "Done: the node runs" in sites.apply(1, INSTALL)
        running = sites.container(1)
        override.write_text(override.read_text().replace("9190", "9090"))
        refuse(sites, 1, f"{APPLY.strip()} --force", "already in use")
        assert sites.container(1) == running


def test_a_site_on_all_addresses_serves_both_ip_versions_and_its_health_check(sites):
    create(sites)
    sites.prepare(1)
    (sites.folder(1) / ".env").write_text("ADDRESS=::\n")
    assert "Done: the node runs" in sites.apply(1, INSTALL)
    assert answers("http://127.0.0.1:9090/livez")
    assert answers("http://[::1]:9090/livez")
    # One node alone is not ready, but the health check must reach it and print the failed checks.
    health = ["inspect", "--format", "{{json .State.Health.Log}}", sites.container(1)]
    wait_until(lambda: "[-]" in docker(*health), "the health check reaches the node", READY_S)


def test_the_command_survives_a_failed_installation_and_reaches_paths_outside_its_folder(sites):
    get = CREATE["1. Get the command"][0].splitlines()[-1]
    sites.coordinator(get.replace("site script", "site misspelt"), succeeds=None)
    create(sites)
    (other := sites.root / "other").mkdir()
    sites.operator.give(other)
    sites.coordinator(f"quorumvault cluster app-file {other}/app.json")
    unpack = sites.confirmed(1, "quorumvault site unpack FILE.site", "--folder ../other/site")
    sites.coordinator(f"cd {other}\n{unpack.replace(str(sites.files), '../files')}")
    assert {(other / name).stat().st_uid for name in ("app.json", "site/key.pem")} == {UID}


@pytest.mark.search
def test_a_wrong_pin_is_tried_once_however_often_the_container_is_made_anew(sites):
    """SoftHSM rewrites the token's file at each login, whether or not the PIN is right."""

    def start_anew() -> None:
        sites.at(1, "sudo docker compose down -v\nsudo docker compose up -d")
        wait_until(lambda: "PIN" in sites.logs(1), "the node names the PIN", READY_S)

    create(sites)
    sites.prepare(1)
    install(sites, 1)
    sites.at(1, "sudo docker compose down")
    (token,) = sites.folder(1).glob("seat/tokens/*/token.object")
    right = (sites.folder(1) / "seat/secrets/pin").read_text()
    untried = token.stat().st_mtime_ns
    sites.write_secret(1, "pin", "a wrong PIN")
    start_anew()
    tried = token.stat().st_mtime_ns
    assert tried != untried
    for _ in range(2):
        sites.write_secret(1, "pin", "a wrong PIN")
        start_anew()
    sites.at(1, "sudo docker compose stop node")
    assert "PIN" in sites.at(1, f"{INSTEAD_OF_NODE} quorumvault-local doctor", succeeds=False)
    assert token.stat().st_mtime_ns == tried

    sites.write_secret(1, "pin", right)
    sites.at(1, "sudo docker compose restart node")
    wait_until(lambda: answers(f"http://{NET}.1:9090/livez"), "the node runs", READY_S)
    limits = "{{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} {{.Config.User}}"
    assert docker("inspect", "--format", limits, sites.container(1)) == "true [ALL] vault\n"


def test_a_site_opens_the_data_directory_and_the_token_of_0_3(sites):
    old, ports = sites.files, PortBlock.reserve()
    with ports.guard:  # the node looks for its peers there
        _unpack(old, ports.base, "0.3.0")
        _renew(old / "cluster")
        sites.operator.give(old)
        sites.prepare(1)
        sites.coordinator("install -D tenant/public.pem cluster/tenants/my-app.pem")
        said = sites.coordinator("quorumvault site files cluster")
        file = next(old.glob("sites/*-seat1-v1.site"))
        options = f"--fingerprint {said.split()[-1]} --hsm softhsm --no-start"
        sites.at(1, f"{APPLY.strip()} {file} {options}")
        sites.configure(1, "token_label", "seat-1")
        sites.as_root(
            1,
            f"""cp -r {old}/node-1/data seat/node
            cp -r {old}/node-1/tokens seat && cp {old}/node-1/pin seat/secrets
            chown -R 10001:10001 seat
            sed -i '1i workers = 2' config/node.toml""",
        )
        sites.at(1, START)
        wait_until(lambda: answers(f"http://{NET}.1:9090/livez"), "the node runs", READY_S)
        assert sum(map(float, sites.local(1, "metrics records").split()[1::2])) > 0
        sites.at(1, "sudo docker compose down")


@pytest.mark.parametrize("release", releases_since("0.4.0"))
def test_the_folders_of_released_sites_serve_their_key_with_this_image(sites, release):
    """They run with their own Compose file and renewed certificates, and are then upgraded."""
    has_site_files = release in since("0.5.0")
    unpack = ["tar", "-xpf", HERE / folder_name(release) / "sites.tar.xz", "-C", sites.root]
    subprocess.run([*unpack, "--exclude=./bin"], check=True)  # an upgrade replaces the command
    key = (sites.files / "key").read_text()
    shutil.move(sites.files / "offline", sites.files / "vault")
    _renew(sites.files / "vault")
    sites.operator.give(sites.files)
    sites.root.chmod(0o755)
    for seat in SEATS:
        if has_site_files:
            sites.apply(seat, INSTALL, "--no-start")
        else:
            renewed = f"{sites.files}/vault/{{ca.pem,nodes/{seat}/{{cert,key}}.pem}}"
            sites.as_root(seat, f"cp {renewed} seat/node")
        sites.at(seat, START)
    sites.wait_until_healthy()
    assert record(sites, "recover") == key
    if not has_site_files:
        sites.coordinator("cp -r config vault/tenants && quorumvault site files vault")
    for seat in (1, 2, 3):
        said = upgrade(sites, seat, SECOND_IMAGE)
        assert ("restart the node" if has_site_files else "docker-compose.yml") in said
    assert "without a restart" in sites.apply(1, INSTALL)
    assert record(sites, "recover") == key
