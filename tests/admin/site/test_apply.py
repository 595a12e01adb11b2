"""`site apply` on a machine's folders: each task, repeated, interrupted and with wrong files."""

import itertools
import os
import shlex
import shutil
import tarfile
from pathlib import Path

import pytest

from node import withdrawals
from node.monitoring.verdict import Silent
from quorumvault_admin.errors import AdminError, ConflictError, DegradedError, NoQuorumError
from quorumvault_admin.site import debian, hand_out, installed, requests, site_file
from quorumvault_admin.site.apply import Apply, Options
from quorumvault_admin.site.erase import erase
from tests.support.abilities import needs_root
from tests.support.deploy import restart_cases
from tests.support.deploy.site_folders import (
    CA_KEY,
    VAULT,
    command,
    compose_host,
    debian_host,
    file_of,
    files,
    forged,
    replace_node,
    restore_vault,
)
from tests.support.node.five_reports import failing
from tests.support.releases import folder_name
from tests.support.system.released_vault import HERE

FIRST_START = ["validate", "stop_node", "provision", "start_node"]
RELOAD, RESTART = ["validate", "reload"], ["validate", "start_node"]
BUCKET = "s3://bucket/vault"
TASKS = {
    "install": FIRST_START,
    "renew": RELOAD,
    "replace": ["stop_node", *FIRST_START],
    "restore": ["stop_node", "validate", "stop_node", "provision", "restore", "start_node"],
}
on_both = pytest.mark.parametrize("machine", [compose_host, debian_host], indirect=True)


def prepare(machine, task):
    """Bring the machine to just before a task, and return the task's file."""
    if task == "install":
        return file_of(1)
    machine.apply(file_of(1))
    if task == "renew":
        identity = installed.read(machine.host).identity
        Path("request").write_bytes(requests.create(machine.host.node_layout(), identity)[1])
        requests.sign(VAULT, [Path("request")], authority_key=CA_KEY, approve=print)
    else:
        machine.running = None
        replace_node(1) if task == "replace" else restore_vault()
    return file_of(1, 2)


def refused(machine, message, file=None, kind=AdminError, **options):
    before = files(), machine.running
    with pytest.raises(kind, match=message):
        machine.apply(file, **options)
    assert (files(), machine.running) == before


@pytest.mark.slow
@on_both
@pytest.mark.parametrize("task", TASKS)
@pytest.mark.sample(4)
def test_a_task_takes_its_steps_and_a_repetition_changes_nothing(machine, task):
    file = prepare(machine, task)
    assert machine.apply(file, backups=BUCKET) == TASKS[task]
    assert "PRIVATE" not in file.read_text()
    before = files()
    assert machine.apply(file, backups=BUCKET) == machine.apply() == RELOAD
    assert files() == before
    old = [each.read_text() for each in machine.host.node_layout().old.rglob("data.mdb")]
    assert old == ["node 1 in seat 1 of vault prod"] * (task in ("replace", "restore"))


@pytest.mark.slow
@pytest.mark.sample(1)
@on_both
@pytest.mark.parametrize("task", TASKS)
def test_a_task_that_is_interrupted_at_any_write_ends_the_same(machine, task, monkeypatch):
    file = prepare(machine, task)
    running, content = machine.running, file.read_bytes()
    shutil.copytree("machine", "before", symlinks=True)
    results = []

    def sync(_descriptor):
        if next(syncs) == last:
            raise KeyboardInterrupt

    monkeypatch.setattr(os, "fsync", sync)
    for last in itertools.count():  # noqa: B007 - `sync` reads it
        shutil.rmtree("machine")
        shutil.copytree("before", "machine", symlinks=True)
        file.write_bytes(content)
        machine.running, syncs = running, itertools.count()
        try:
            machine.apply(file, backups=BUCKET)
            break
        except KeyboardInterrupt:
            machine.apply(file, backups=BUCKET)
            results.append(files(Path("machine")))
    assert len(results) > 10
    for each in results:
        assert each == files(Path("machine"))


@pytest.mark.sample(3)
@pytest.mark.parametrize("step", ["write", "beside_node", "switch", "start_node", "finish"])
@pytest.mark.parametrize("image", ["quorumvault:1", "quorumvault:2"])
def test_an_interrupted_upgrade_can_go_on_or_back(machine, step, image):
    machine.apply(file_of(1))
    machine.host = compose_host("quorumvault:2")
    machine.apply(stop_before=step)
    machine.host = compose_host(image)
    is_untouched = image.endswith("1") and step not in ("start_node", "finish")
    assert machine.apply() == (RELOAD if is_untouched else RESTART)
    assert f"QUORUMVAULT_IMAGE={image}\n" in Path("machine/.env").read_text()


@on_both
@pytest.mark.sample(1)
def test_a_wrong_file_is_named_and_changes_nothing(machine, ceremonies):
    refused(machine, "nothing is installed")
    hand_out.write(VAULT, every=True)
    refused(machine, "first apply the earlier file", file_of(1, 2))
    other = site_file.read(file_of(2))
    refused(machine, "for seat 2, not 1", forged(file_of(1), package=other.package))
    for each in (other, site_file.read(ceremonies[1] / file_of(1))):
        stolen = forged(file_of(1), key=each.key, certificate=each.certificate)
        refused(machine, "is unusable", stolen)
    machine.apply(file_of(1))
    refused(machine, "is for seat 2, but this machine has node 1", file_of(2))
    refused(machine, "is for the services' machine", file_of(0))
    refused(machine, "is for another vault", ceremonies[1] / file_of(1))
    machine.apply(file_of(1, 2))
    refused(machine, "v1.site is outdated", file_of(1))


@pytest.mark.parametrize("task", ["replace", "restore"])
def test_no_file_brings_an_earlier_node_back(machine, task, ceremonies):
    machine.apply(prepare(machine, task), backups=BUCKET)
    refused(machine, "is outdated", forged(ceremonies[0] / file_of(1), written=2**40))


@pytest.mark.slow
@pytest.mark.parametrize("task", ["replace", "restore"])
def test_a_node_that_serves_is_given_up_only_by_force(machine, task):
    file, machine.running = prepare(machine, task), 1
    refused(machine, "serves clients", file, backups=BUCKET)
    assert machine.apply(file, backups=BUCKET, force=True) == TASKS[task]


@pytest.mark.slow
def test_a_restore_on_a_new_machine_needs_the_package_and_the_backups(machine):
    restore_vault()
    file, package = file_of(1, 2), Path("spare/seat-1.package")
    refused(machine, "with --package", file)
    refused(machine, "with --from", file, package=package)
    refused(machine, "spare lacks restore 7", file, package=package, backups="spare")
    assert "restore" in machine.apply(file, package=package, backups=BUCKET)


@on_both
@pytest.mark.sample(1)
def test_the_first_days_file_does_not_found_a_second_vault(machine, ceremonies):
    machine.apply(file_of(1))
    shutil.rmtree(machine.host.node_layout().home)
    for file in (None, forged(ceremonies[0] / file_of(1))):
        refused(machine, "is gone", file, force=True)
    machine.host.record.unlink()
    refused(machine, "has lost its files", file_of(1))


@pytest.mark.slow
@pytest.mark.parametrize("case", restart_cases.CASES)
def test_a_node_is_restarted_by_the_rule_that_cluster_deploy_has(machine, reports, case):
    machine.apply(file_of(1))
    change, is_allowed = restart_cases.CASES[case]
    change(reports)
    assert machine.apply(stop_before="finish") == RELOAD
    machine.host = compose_host("quorumvault:2")
    if not is_allowed:
        refused(machine, "not restarted, because .* --force", kind=NoQuorumError)
    assert machine.apply(force=not is_allowed, stop_before="finish") == RESTART


def test_a_restart_waits_for_the_node_that_was_restarted_just_before(machine, reports, monkeypatch):
    machine.apply(file_of(1))
    machine.host = compose_host("quorumvault:2")
    ready, reports[5] = reports[5], failing(reports[5], "client-listener", "refused")
    monkeypatch.setattr("time.sleep", lambda _: reports.update({5: ready}))
    assert machine.apply(wait_s=300) == RESTART


def test_not_even_force_restarts_a_node_whose_files_are_gone(machine, reports):
    machine.apply(file_of(1))
    reports[1] = failing(reports[1], "files", "gone")
    machine.host = compose_host("quorumvault:2")
    refused(machine, "FilesGone", kind=DegradedError, force=True)


@pytest.mark.parametrize(
    ("name", "line", "steps"),
    [
        ("config/node.toml", 'log.level = "debug"', RELOAD),
        ("config/node.toml", "workers = 2", RESTART),
        (".env", "MEMORY='8g' # for the peak", RESTART),
        ("docker-compose.override.yml", "services: {}", RESTART),
    ],
)
@pytest.mark.sample(2)
def test_the_operators_settings_are_applied_and_outlast_a_replacement(machine, name, line, steps):
    machine.apply(file_of(1))
    path = Path("machine", name)
    path.touch()
    path.write_text(f"{line}\n{path.read_text()}", "utf-8-sig", newline="\r\n")
    assert machine.apply() == steps
    replace_node(1)
    machine.apply(file_of(1, 2), force=True)
    assert line in path.read_text()
    assert "QUORUMVAULT_NODE_ID=6\n" in Path("machine/.env").read_text()


@pytest.mark.parametrize(
    ("name", "old", "message"),
    [
        ("docker-compose.yml", "pids_limit", "was edited"),
        ("config/node.toml", "cert.pem", "tls.cert_file"),
    ],
)
def test_an_edit_that_would_be_lost_or_would_hide_a_change_is_refused(machine, name, old, message):
    machine.apply(file_of(1))
    path = Path("machine", name)
    path.write_text(path.read_text().replace(old, "1024"))
    refused(machine, message)


def test_a_site_of_0_4_is_adopted_with_its_seat_and_settings(machine):
    with tarfile.open(HERE / folder_name("0.4.0") / "sites.tar.xz") as archive:
        for each in archive:
            if each.isfile() and ("test-site-1/" in each.name or "/files/vault/" in each.name):
                path = Path(each.name.replace("quorumvault-test-site-1", "machine"))
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(archive.extractfile(each).read())
    before, machine.running = files(Path("machine")), 1
    assert machine.apply() == RESTART
    assert machine.apply(hand_out.write("files" / VAULT)[0].path) == RELOAD
    changed = {name for name, _ in files(Path("machine")).items() ^ before.items()}
    assert changed == {"machine/.env", "machine/docker-compose.yml", "machine/site.json"}


@on_both
@pytest.mark.sample(1)
def test_the_services_restart_only_for_a_change_and_outlast_a_restore(machine):
    anew = ["try_backup", "stop_services", "start_services"]
    assert machine.apply(file_of(0)) == anew
    assert machine.apply(file_of(0)) == ["try_backup", "start_services"]
    refused(machine, "is for seat 1", file_of(1))
    restore_vault()
    assert machine.apply(file_of(0, 2)) == anew
    refused(machine, "is outdated", file_of(0))


@on_both
@pytest.mark.sample(1)
def test_erasing_leaves_no_key_and_spares_what_may_be_needed(machine):
    def keys():
        found = files(Path("machine")).items()
        return [name for name, data in found if b"PRIVATE" in data or name.endswith(".package")]

    machine.apply(prepare(machine, "replace"))
    for running, old in ((6, False), (None, True)):
        machine.running = running
        with pytest.raises(ConflictError):
            erase(machine.host, old=old, approve=print)
    assert len(keys()) == 4
    for running, old in ((6, True), (None, False)):
        machine.running = running
        assert erase(machine.host, old=old, approve=print)
        assert not erase(machine.host, old=old, approve=print)
        assert len(keys()) == 2 * old


def test_a_file_that_is_exchanged_while_the_operator_confirms_it_is_refused(machine, ceremonies):
    run = Apply(machine.host, Options(file=file_of(1)), print)
    _, *arguments = run.plan().steps[0]
    shutil.copy(ceremonies[1] / file_of(1), file_of(1))
    with pytest.raises(ConflictError, match="has changed since"):
        run.write(*arguments)
    assert files(Path("machine")) == {}


def test_the_step_for_the_script_carries_the_confirmed_file(machine, monkeypatch):
    for name in ("FOLDER", "IMAGE", "IMAGE_ID", "MONITORING"):
        monkeypatch.setenv(f"SITE_{name}", "machine")
    monkeypatch.setattr(os, "umask", lambda mask: mask)
    words = ("site", "apply", file_of(1), "--fingerprint", site_file.read(file_of(1)).fingerprint)
    words += ("--hsm=softhsm",)
    assert command(*words)[0] == 0
    monkeypatch.setenv("SITE_STEP", shlex.split(Path("machine/.steps").read_text())[1])
    assert command(*words)[0] == 0
    assert installed.read(machine.host).identity.node == 1


def test_a_restart_that_cuts_the_node_off_is_no_success(machine, reports):
    machine.apply(file_of(1))
    run = Apply(compose_host("quorumvault:2"), Options(), print)
    _, *arguments = run.plan().steps[-1]
    reports |= {node: Silent("refused") for node in (2, 3, 4, 5)}
    reports[1] = failing(reports[1], "files", "gone")
    with pytest.raises(DegradedError, match="is not ready"):
        run.finish(*arguments)


def test_a_node_that_has_lost_its_data_does_not_begin_again(machine):
    machine.apply(file_of(1))
    machine.running = None
    shutil.rmtree(machine.host.node_layout().home / "data")
    for file in (None, file_of(1)):
        refused(machine, "has run here", file, force=True)
    replace_node(1)
    assert machine.apply(file_of(1, 2)) == TASKS["replace"]


@pytest.mark.parametrize("machine", [compose_host, debian_host], indirect=True)
@pytest.mark.parametrize("renew", [lambda: replace_node(1), restore_vault], ids=["new", "restored"])
def test_a_new_node_gets_the_withdrawals_with_its_site_file(machine, renew):
    withdrawals.add(VAULT, {"ada": 5})
    assert hand_out.write(VAULT) == []
    renew()
    options = {"backups": "s3://backups/vault"} if renew is restore_vault else {}
    machine.apply(file_of(1, 2), package=Path("spare/seat-1.package"), **options)
    assert withdrawals.read(machine.host.node_layout().home) == {"ada": 5}


def test_the_site_files_of_other_machines_stay_readable_for_the_last_release():
    withdrawals.add(VAULT, {"ada": 5})
    replace_node(1)
    assert [seat for seat in range(6) if '"withdrawn"' in file_of(seat, 2).read_text()] == [1]


def test_a_key_arrives_although_the_node_has_meanwhile_learnt_of_a_replacement(machine):
    machine.apply(file_of(1))
    command("certs", "renew", VAULT, "--node=1", f"--authority-key={CA_KEY}")
    key, layout = site_file.read(file_of(1, 2)).key, machine.host.node_layout()
    replace_node(4)
    shutil.copy(VAULT / "cluster.json", layout.cluster)
    for version in (2, 3):
        assert machine.apply(file_of(1, version)) == RELOAD
        assert (layout.tls / "key.pem").read_text() == key
        assert layout.cluster.read_bytes() == (VAULT / "cluster.json").read_bytes()
    refused(machine, "is outdated", file_of(1, 2))


def test_an_adopted_site_keeps_its_own_key_of_a_tenant_until_it_deletes_that(machine):
    machine.apply(file_of(1))
    machine.host.record.unlink()
    (VAULT / "tenants/tenants.toml").unlink()
    file = hand_out.write(VAULT)[0].path
    key = shutil.copy(VAULT / "tenants/probe.pem", Path("machine/config/my-app.pem"))
    lines = Apply(machine.host, Options(file=file), print).plan().lines
    for name in ("probe", "my-app"):
        machine.apply(file)
        assert key.read_text() == (VAULT / f"tenants/{name}.pem").read_text()
        key.unlink()
    assert "my-app.pem differs" in "".join(lines)


def test_the_plan_names_the_data_center_and_services_that_it_would_abandon(machine):
    Path("machine/backup/operator").mkdir(parents=True)
    said = "".join(Apply(machine.host, Options(file=file_of(2)), print).plan().lines)
    assert "dc2 (127.0.42.2:8443)" in said
    assert "no backup service" in said


@needs_root
@pytest.mark.parametrize("machine", [debian_host], indirect=True)
def test_the_services_of_0_4_renew_a_certificate_that_belongs_to_root(machine, monkeypatch):
    machine.apply(file_of(0))
    monkeypatch.setattr(debian, "_user", lambda _: (10001, 10001))
    layout = machine.host.services_layout()
    os.chown(layout.tls / "key.pem", *layout.owner)
    Path().chmod(0o755)
    options = ("--operator=services", "--out=vault/services", f"--authority-key={CA_KEY}")
    command("certs", "issue", VAULT, *options)
    machine.apply(file_of(0, 2))
    assert (layout.tls / "cert.pem").read_text() == site_file.read(file_of(0, 2)).certificate
