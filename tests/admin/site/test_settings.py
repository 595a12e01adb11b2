"""`site apply` reads the operator's settings as the programs will, before it stops one."""

import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from quorumvault_admin import local_node
from quorumvault_admin.errors import AdminError, DegradedError
from quorumvault_admin.site import compose, debian, listeners
from quorumvault_admin.site.apply import Apply, Options
from quorumvault_admin.site.compose_view import ComposeView
from quorumvault_admin.site.host import NODE_LISTENERS, Listener
from tests.support.deploy.compose_stack import ENVIRONMENT
from tests.support.deploy.site_folders import USER, compose_host, debian_host, file_of, files

ENV = Path("machine/.env")


def refused(machine, message, file=None):
    before = files(), machine.running
    with pytest.raises(AdminError, match=message):
        machine.apply(file)
    assert (files(), machine.running) == before


def add(line, path=ENV):
    with path.open("a") as file:
        file.write(f"{line}\n")


@pytest.fixture
def services(machine):
    machine.host = compose.ComposeHost(
        Path("machine").absolute(), compose.Images("vault:1", "id", "monitoring:1"), ComposeView()
    )
    machine.apply(file_of(0))
    return machine


@pytest.mark.slow
@pytest.mark.parametrize(
    ("written", "folder"),
    [
        ("./backups", "./backups"),
        ("other", "./other"),
        ("'./a folder' # for now", "./a folder"),
        ("{disk}", "{disk}"),
        ("file://{disk}", "{disk}"),
        ("FILE://{disk}", "{disk}"),
        ("local://{disk}", "{disk}"),
        ("../disk", "../disk"),
    ],
)
def test_a_folder_in_backup_url_is_a_folder_of_the_host(services, written, folder):
    (disk := Path("disk").absolute()).mkdir()
    add(f"BACKUP_FOLDER=./earlier\nBACKUP_URL={written.format(disk=disk)}")
    assert "stop_services" in services.apply()
    settings = [each for each in ENV.read_text().splitlines() if each.startswith("BACKUP")]
    assert settings == [f"BACKUP_FOLDER={folder.format(disk=disk)}"]
    assert Path("machine", folder.format(disk=disk)).is_dir()
    assert "stop_services" not in services.apply()


@pytest.mark.slow
@pytest.mark.parametrize(
    "url", ["s3://${BUCKET}/vault", "/var/lib/quorumvault-backups/second", "/nfs/vault", "/long"]
)
def test_a_url_or_a_path_that_the_container_has_mounted_stays(services, url):
    mounts = "['/mnt/nfs:/nfs:z', {type: volume, source: a, target: /long}]"
    add(f"services: {{backup: {{volumes: {mounts}}}}}", ENV.with_name("compose.override.yml"))
    add(f"BACKUP_URL={url}")
    services.apply()
    assert f"BACKUP_URL={url}\n" in ENV.read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("BACKUP_URL=/not/mounted", "is no folder"),
        ("BACKUP_URL=/data/not-mounted", "is no folder"),  # Only Prometheus has its own /data.
        ("BACKUP_URL=site.json", "is no folder"),
        ("BACKUP_URL=s3:bucket", "neither a URL nor a folder"),
        ("BACKUP_URL=~/backups", "not a plain value"),
        ("BACKUP_URL=${HOME}/backups", "not a plain value"),
        ("BACKUP_URL: ./backups", "not a plain value"),
        ('BACKUP_FOLDER="./backups', "not a plain value"),
        ("BACKUP_FOLDER=backups", "begins with ./"),
        ("SEAT_FOLDER=$DISK/seat", "not a plain value"),
    ],
)
def test_a_folder_that_compose_would_not_find_is_refused(services, line, problem):
    add(line)
    refused(services, rf"\.env: {line[:10]}.*{problem}")


def test_a_folder_with_other_files_is_not_handed_to_the_container(services, monkeypatch):
    monkeypatch.setattr(compose, "CONTAINER_USER", (USER[0] + 1, USER[1]))
    add("BACKUP_URL=../vault")
    refused(services, "has other files")


def test_the_plan_points_to_backups_that_went_to_the_wrong_folder(services):
    Path("machine/backup/backups/vault-1").mkdir(parents=True)
    lines = Apply(services.host, Options(), print).plan().lines
    assert "machine/backup/backups has backups" in "".join(lines)


@pytest.mark.parametrize("machine", [debian_host], indirect=True)
@pytest.mark.parametrize("url", ["/tmp/backups", '"file:///var/tmp/backups"', "Local:///tmp/a"])
def test_a_folder_that_only_the_unit_has_is_refused(machine, url):
    machine.apply(file_of(0))
    add(f"BACKUP_URL={url}", machine.host.folder / "environment")
    refused(machine, "systemd deletes")


def test_every_check_comes_before_a_service_is_stopped(services):
    folder = Path("machine/alertmanager")
    receivers = "# key_file: old\nkey_file: key # today\nb: {url_file: 'a url', c_file: /run/c}"
    (folder / "alertmanager.yml").write_text(receivers)
    (folder / "key").touch(0o600)
    steps = Apply(services.host, Options(), print).plan().steps
    assert [each[0] for each in steps[:7]] == [
        *("write", "switch", "check_ports", "check_service", "check_service", "try_backup"),
        "stop_services",
    ]
    assert steps[3][-4:] == ("sh", "key", "a url", "/run/c")
    services.apply()
    assert (folder / "key").stat().st_mode & 0o777 == 0o640


def test_own_rules_for_prometheus_are_a_change(services):
    add("groups: []", Path("machine/prometheus/own-rules.yml"))
    assert "stop_services" in services.apply()


def test_silent_services_and_a_missing_backup_are_no_success(services, monkeypatch):
    run = Apply(services.host, Options(), print)
    run.has_backup = False
    with pytest.raises(DegradedError, match="have stored no backup"):
        run.finish()
    monkeypatch.setattr(listeners, "answers", lambda _: False)
    monkeypatch.setattr(services.host, "listeners", lambda _: [Listener("probe", ("::1", 1), "")])
    with pytest.raises(DegradedError, match="the service probe is silent"):
        services.apply()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seat", "ports"), [(1, [8443, 7443, 9443, 9190]), (0, [9091, 9092, 9093])]
)
@pytest.mark.parametrize(
    "program",
    ["docker compose", pytest.param("/usr/bin/docker-compose", marks=pytest.mark.gate, id="1.29")],
)
def test_the_ports_are_those_that_the_real_compose_reports(machine, seat, ports, program):
    images = compose.Images("vault:1", "id", "monitoring:1")
    machine.host = compose.ComposeHost(Path("machine"), images, ComposeView())
    machine.apply(file_of(seat))
    add("NET=127.0.42\nADDRESS=${NET}.9")
    if seat:
        moved = "{node: {environment: ['QUORUMVAULT_LISTEN_OPS=${ADDRESS}:9190']}}"
        add(f"services: {moved}", ENV.with_name("docker-compose.override.yml"))
    command = [*program.split(), "config"]
    config = subprocess.check_output(command, cwd="machine", env=ENVIRONMENT, text=True)
    host = compose.ComposeHost(Path("machine"), images, ComposeView(config.rstrip()))
    found = [each.address for each in host.listeners(seat)]
    assert [port for _, port in found] == ports
    assert found[0][0] == "127.0.42.9"
    assert not seat or host.ops_address() == ("127.0.42.9", 9190)


@pytest.mark.parametrize("machine", [debian_host], indirect=True)
def test_the_units_environment_takes_precedence_over_node_toml(machine):
    machine.apply(file_of(1))
    add('QUORUMVAULT_LISTEN_OPS="127.0.0.1:9190"', machine.host.folder / "environment")
    assert machine.host.ops_address() == ("127.0.0.1", 9190)


def test_the_trial_of_a_backup_has_the_settings_of_the_unit_and_its_drop_ins(monkeypatch):
    unit = (compose.TEMPLATES / "systemd/quorumvault-backup.service").read_text()
    unit += "\n# /etc/override.conf\n[Service]\nReadWritePaths=/mnt/a \\\n/mnt/b\n"
    monkeypatch.setattr(subprocess, "check_output", lambda *_, **__: unit)
    command = debian.backup_trial()
    assert {"--property=User=quorumvault-backup", "--property=ReadWritePaths=/mnt/a  /mnt/b"} < {
        *command
    }
    assert command[-2:] == ["--service", "$BACKUP_OPTIONS"]
    assert not any("Restart" in each or "WantedBy" in each for each in command)


class TestPorts:
    @pytest.fixture
    def no_ports(self):
        """These tests have real ones."""

    @pytest.fixture
    def servers(self):
        with ExitStack() as stack:
            yield [stack.enter_context(socket.create_server(("127.0.42.8", 0))) for _ in range(2)]

    @staticmethod
    def listening_on(host, port):
        return compose_host(config=f"  node:\n    {NODE_LISTENERS['ops']}: {host}:{port}")

    def test_a_taken_port_is_refused_before_the_custodians_are_asked(self, machine, servers):
        machine.host = self.listening_on(*servers[0].getsockname())
        refused(machine, "already in use.*QUORUMVAULT_LISTEN_OPS", file_of(1))

    def test_an_address_that_the_machine_lacks_is_refused(self, machine):
        machine.host = self.listening_on("192.0.2.1", 9090)
        refused(machine, "192.0.2.1:9090.*correct ADDRESS", file_of(1))

    def test_the_port_of_a_new_service_is_checked_before_the_others_stop(
        self, machine, servers, monkeypatch
    ):
        """Compose 2 reports Prometheus only once `.env` has its profile."""
        machine.apply(file_of(0))
        images = compose.Images("vault:1", "id", "monitoring:1")
        machine.host = compose.ComposeHost(Path("machine"), images, ComposeView())
        taken = [Listener("prometheus", servers[0].getsockname(), "its command")]
        monkeypatch.setattr(
            ComposeView, "listeners", lambda _: taken * ("COMPOSE_PROFILES" in ENV.read_text())
        )
        with pytest.raises(AdminError, match=r"prometheus cannot listen.*already in use"):
            machine.apply(stop_before="stop_services")

    def test_a_running_node_has_only_the_ports_of_its_start(self, machine, servers, monkeypatch):
        machine.apply(file_of(1))
        monkeypatch.setattr(local_node, "is_locked", lambda _: True)
        own, other = (self.listening_on(*each.getsockname()) for each in servers)
        machine.host = own
        machine.apply()
        assert machine.apply() == ["validate", "reload"]
        machine.host = other
        refused(machine, "already in use")
        servers[0].close()  # Somebody has started the node on the other port by hand.
        assert machine.apply() == ["validate", "start_node"]


@pytest.mark.parametrize(
    ("state", "code", "runs"),
    [("active", 0, True), ("deactivating", 3, True), ("inactive", 3, False), ("failed", 3, False)],
)
def test_a_service_owns_its_ports_until_it_has_stopped(monkeypatch, state, code, runs):
    answer = subprocess.CompletedProcess("systemctl", code, f"{state}\n")
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: answer)
    assert debian.DebianHost.runs(None, "probe") == runs


@pytest.mark.parametrize("seat", [1, 0])
@pytest.mark.parametrize(("is_podman", "policy"), [(False, "unless-stopped"), (True, "always")])
def test_only_podman_gets_the_restart_policy_that_its_unit_starts(machine, seat, is_podman, policy):
    images = compose.Images("vault:1", "id", "monitoring:1")
    machine.host = compose.ComposeHost(Path("machine"), images, ComposeView(), is_podman=is_podman)
    machine.apply(file_of(seat))
    services = yaml.safe_load(Path("machine/docker-compose.yml").read_text())["services"]
    assert {each["restart"] for each in services.values()} == {policy}
    assert not machine.host.program_files(seat)
