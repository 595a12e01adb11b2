"""The decisions of the compose commands that need no Docker."""

from __future__ import annotations

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from cluster.membership.cluster_file import MAX_LIMIT, MAX_SHARDS
from node.monitoring.verdict import Silent
from quorumvault_admin import create
from stackctl import StackError, env_file, folder, health, lifecycle, volumes
from stackctl.docker import Container
from stackctl.health import Problem, next_to_restart, problem_at
from stackctl.recovery import check_same_restore, describe_restore
from stackctl.rollout import entries
from stackctl.settings import PERMANENT, VARIABLES, Settings, check_change, chosen_seats, merge
from tests.support import ROOT
from tests.support.deploy.compose_stack import said
from tests.support.deploy.restart_cases import STACK_CASES
from tests.support.node.five_reports import changed, failing, five


def test_threads_may_write_one_file_at_once(tmp_path, monkeypatch):
    """The nodes' configurations are validated side by side, and each writes the list of images."""
    both_have_written = threading.Barrier(2, timeout=60)
    monkeypatch.setattr("os.fsync", lambda _: both_have_written.wait())
    path = tmp_path / "images.yml"
    with ThreadPoolExecutor() as pool:
        list(pool.map(folder.write, [path] * 2, [b"text"] * 2))
    assert ([*tmp_path.iterdir()], path.read_bytes()) == ([path], b"text")


def test_a_setting_is_kept_until_it_is_changed(tmp_path):
    assert VARIABLES.keys() == vars(Settings()).keys()
    given = {"WAN": "europe", "QUORUMVAULT_NET": "10.9\r", "GRAFANA": "yes"}
    folder.State(merge(Settings(), given)).save(tmp_path)
    saved = folder.load_state(tmp_path, {}).settings
    assert merge(saved, {"WAN": ""}) == Settings(wan="europe", net="10.9", grafana="yes")
    assert merge(saved, {"WAN": "none", "MONITORING": "no"}) == Settings(
        net="10.9", monitoring="no"
    )


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("QUORUMVAULT_NET", "172.300"),
        ("QUORUMVAULT_NET", "172.31.0"),
        ("QUORUMVAULT_PORTS", "7"),
        ("QUORUMVAULT_OVERRIDES", "relative.yml"),
        ("QUORUMVAULT_READY_S", "2m"),
        ("PREBUILT", "registry.example:5000/no-tag"),
        ("BACKUP_URL", "file:///backups"),
        ("BACKUP_URL", "FILE:///backups"),
        ("BACKUP_URL", "local:///backups"),
        ("BACKUP_URL", "sftp://me:hunter2@host/vault"),
        ("BACKUP_KEEP", "0"),
        ("QUORUMVAULT_GRACE_S", "120"),
        ("QUORUMVAULT_GRACE_S", "86401"),
        ("QUORUMVAULT_LIMIT", "0"),
        ("QUORUMVAULT_LIMIT", str(MAX_LIMIT + 1)),
        ("QUORUMVAULT_SHARDS", "0"),
        ("QUORUMVAULT_SHARDS", str(MAX_SHARDS + 1)),
        ("WITNESS", "1"),
    ],
)
def test_a_bad_value_is_refused_by_its_name(name, value):
    with pytest.raises(StackError, match=f"^{name} ") as refused:
        merge(Settings(), {name: value})
    assert "hunter2" not in str(refused.value)


def test_the_state_file_has_no_setting_that_was_not_given(tmp_path):
    folder.State(merge(Settings(), {"WAN": "europe"})).save(tmp_path)
    assert json.loads((tmp_path / folder.STATE_FILE).read_text())["settings"] == {"wan": "europe"}


def test_a_vault_may_change_its_witness_and_when_stopped_its_ports():
    check_change(Settings(), Settings(witness="yes"), running=True)
    check_change(Settings(), Settings(ports="2"), running=False)


@pytest.mark.parametrize("key", PERMANENT)
def test_a_vault_keeps_what_its_cluster_file_has_and_another_value_needs_a_new_vault(key):
    file = {"cluster_id": "x", "name": "mine", "grace_s": 5, "limit": 3, "shards": 2, "undo_s": 9}
    file["nodes"] = [{"id": 1, "seat": 1, "peer": "10.9.0.11:7443"}]
    files = {"complete": b"", "cluster/cluster.json": json.dumps(file).encode()}
    content = volumes.Content({f"{volumes.CEREMONY}/{name}": files[name] for name in files})
    has = Settings(**content.cluster.permanent)
    assert has == Settings(
        net="10.9", cluster_name="mine", grace_s="5", limit="3", shards="2", undo_s="9"
    )
    name, default = VARIABLES[key].name, getattr(Settings(), key)
    with pytest.raises(StackError, match=f"{name} is {default}, but the vault has .* 'make down'"):
        check_change(has, merge(has, {name: default}), running=False)


def test_the_defaults_are_those_with_which_a_vault_is_created():
    defaults = (create.DEFAULT_GRACE_S, create.DEFAULT_LIMIT, create.DEFAULT_SHARDS)
    assert (Settings.grace_s, Settings.limit, Settings.shards) == tuple(map(str, defaults))


@pytest.mark.parametrize("step", ["start", "restart"])
def test_monitoring_starts_although_the_nodes_fail_their_check(step, monkeypatch, tmp_path):
    rollout = Mock(**{f"{step}.side_effect": StackError("node 1 does not serve")})
    monkeypatch.setattr(lifecycle, "Rollout", lambda _: rollout)
    stack = Mock(settings=Settings(), state=folder.State(Settings()), folder=tmp_path)
    stack.running_seats, stack.operator = list, nullcontext
    stack.status = lambda service: "running" if service == "backup" else "missing"
    stack.start.side_effect = StackError("a port is taken")
    with pytest.raises(StackError, match="node 1 does not serve"):
        lifecycle.converge(stack, [1])
    stack.start.assert_called_once_with("prometheus", "alertmanager", "probe")


def test_git_ignores_the_secrets_of_tenants_but_not_the_configuration(tmp_path):
    (tmp_path / ".gitignore").write_bytes((ROOT / ".gitignore").read_bytes())
    secrets = ["deploy/config/webhook.secret", "deploy/config/a/node.toml", "deploy/run/probe/a"]
    said("git", "init", "--quiet", str(tmp_path))
    ignored = said("git", "-C", str(tmp_path), "check-ignore", "deploy/config/node.toml", *secrets)
    assert ignored.stdout.split() == secrets


def test_seats_keep_their_order_and_duplicates_are_dropped():
    assert chosen_seats({"SEATS": "3 1  3"}) == [3, 1]


@pytest.mark.parametrize(
    ("pending", "failing", "chosen"),
    [
        ([1, 2, 3], [], 1),
        ([1, 2, 3], [3], 3),
        ([1, 2, 3], [5], None),
        ([1, 2, 3], [2, 5], 2),
        ([1, 2, 3], [1, 2, 5], None),
    ],
)
def test_no_healthy_node_is_restarted_while_another_is_failing(pending, failing, chosen):
    assert (
        next_to_restart(pending, dict.fromkeys(failing, Problem("its container is exited")))
        == chosen
    )


def serve(monkeypatch, reports, *, wording="{name}: {detail}"):
    """Let each node answer at the port with the number of its seat."""

    def get(port, path):
        if isinstance(report := reports[port], Silent):
            raise ConnectionRefusedError
        if path == "/readyz":
            failed = {name: each.detail for name, each in report.checks.items() if not each.ok}
            lines = [f"[-] {wording.format(name=name, detail=failed[name])}" for name in failed]
            return SimpleNamespace(status=503 if failed else 200), "\n".join(lines).encode()
        return SimpleNamespace(status=200), msgspec.json.encode({"status": report})

    monkeypatch.setattr(health, "_get", get)


@pytest.mark.parametrize(
    "answers",
    [{}, {"wording": "{name} has failed"}],
    ids=["usual", "other wording"],
)
@pytest.mark.parametrize("case", STACK_CASES)
def test_a_node_is_restarted_by_the_rule_of_production(case, answers, monkeypatch):
    change, is_allowed = STACK_CASES[case]
    reports = five()
    change(reports)
    serve(monkeypatch, reports, **answers)
    problems = {seat: problem for seat in reports if (problem := problem_at(seat))}
    assert next_to_restart([1], problems) == (1 if is_allowed else None)


def test_a_node_that_is_stopping_does_not_count_as_drained(monkeypatch):
    report = changed(failing(five()[1], "serving", "draining"), draining=True, leaving=True)
    serve(monkeypatch, {1: report})
    assert problem_at(1) == Problem("[-] serving: draining", is_drained=False)


def test_only_a_silent_or_halted_node_is_stuck(monkeypatch):
    waiting = failing(five()[1], "hsm", "the device does not answer")
    serve(monkeypatch, {1: waiting, 2: changed(five()[2], halted=True), 3: Silent("refused")})
    assert [*map(health.is_stuck, (1, 2, 3))] == [False, True, True]


def test_a_node_that_is_undrained_between_the_two_requests_does_not_count_as_broken(monkeypatch):
    answers = {
        "/readyz": (SimpleNamespace(status=503), b"[-] serving: drained by an operator"),
        "/console/node.json": (None, msgspec.json.encode({"status": five()[1]})),
    }
    monkeypatch.setattr(health, "_get", lambda _, path: answers[path])
    assert problem_at(1) is None


def test_a_service_is_distinguished_from_a_volume_of_the_same_name():
    rendered = "services:\n  a:\n    x: 1\n\n    y: 2\n  b: {}\nvolumes:\n  a: {}\n"
    assert entries(rendered, "services") == {"a": "\n    x: 1\n\n    y: 2\n", "b": " {}\n"}


def test_the_settings_of_the_first_release_are_taken_over(tmp_path):
    (tmp_path / "wan").write_text("world")
    (tmp_path / "overrides").write_text(
        ":/old/docker-compose.wan.yml:/mine.yml:/old/docker-compose.monitoring.yml"
    )
    assert folder.load_state(tmp_path, {}).settings == Settings(wan="world", overrides="/mine.yml")


@pytest.mark.parametrize(("other", "monitoring"), [("probe", "no"), ("prometheus", "yes")])
def test_monitoring_stays_as_it_is_after_the_exited_containers_were_pruned(
    tmp_path, other, monitoring
):
    running = Container("", "running", 0, False, 0, "", "", "", "", "", {})
    state = folder.load_state(tmp_path, {"node-1": running, other: running})
    assert state.settings.monitoring == monitoring


@pytest.mark.parametrize("content", ["", "[]", '{"settings": {"later": "1"}}'])
def test_a_damaged_state_is_not_replaced_by_the_defaults(tmp_path, content):
    (tmp_path / folder.STATE_FILE).write_text(content)
    with pytest.raises(StackError, match="is damaged"):
        folder.load_state(tmp_path, {})


def test_moving_out_of_the_clone_overwrites_no_pin(tmp_path):
    folder.write(tmp_path / "run/secrets/pin-1", b"one")
    folder.write(tmp_path / "state/secrets/pin-1", b"another")
    before = folder.read_tree(tmp_path)
    with pytest.raises(StackError, match="different PINs"):
        folder.move_out(tmp_path / "run", tmp_path / "state")
    assert folder.read_tree(tmp_path) == before


def test_the_folder_of_the_containers_is_found_and_an_empty_one_is_refused(tmp_path):
    used = tmp_path / "used"
    (used / "secrets").mkdir(parents=True)
    places = (tmp_path / "link", tmp_path / "default", str(used))
    assert folder.locate(*places, {}) == used
    with pytest.raises(StackError, match="the vault's files are in"):
        folder.locate(*places, {"QUORUMVAULT_RUN": str(tmp_path / "typo")})


def test_the_keys_of_another_vault_are_moved_aside_and_not_overwritten(tmp_path):
    old = {folder.TENANT_KEY: b"old tenant", "ca.pem": b"old authority"}
    new = {folder.TENANT_KEY: b"new tenant", "ca.pem": b"new authority"}
    folder.put_client_files(tmp_path, old)
    folder.put_client_files(tmp_path, new)
    (former,) = tmp_path.glob("former-vault-*")
    assert folder.read_tree(former) == old
    assert new.items() <= folder.read_tree(tmp_path).items()


@pytest.mark.parametrize(
    "wanted",
    [
        Settings(),
        Settings(net="10.9", ports="2", wan="world", renew="no", backup_url="/mnt/my backups #1"),
        Settings(grace_s="5", limit=str(MAX_LIMIT), shards=str(MAX_SHARDS)),
        Settings(grafana="yes", backup_url="s3://bucket/vault", backup_keep="48"),
    ],
)
def test_plain_compose_gets_the_settings_of_make(tmp_path, wanted):
    path = tmp_path / ".env"
    path.write_text("# mine\nMINE=1\nQUORUMVAULT_NET=172.16")
    env_file.update(path, env_file.to_variables(wanted))
    assert merge(Settings(), env_file.to_settings(env_file.read(path))) == wanted
    assert path.read_text().startswith("# mine\nMINE=1\n")


def test_common_spellings_in_an_env_file_are_understood(tmp_path):
    path = tmp_path / ".env"
    path.write_bytes(b'\xef\xbb\xbfA=1\r\n#B=2\r\nexport C = "x y" # why\r\nD=3 # why\r\nE=\r\n')
    assert env_file.read(path) == {"A": "1", "C": "x y", "D": "3", "E": ""}


@pytest.mark.parametrize(
    ("line", "is_doubtful"),
    [
        ("COMPOSE_PROJECT_NAME: mine", True),
        ("COMPOSE_PROJECT_NAME=$USER", True),
        ('export QUORUMVAULT_PROBE_FOLDER = "${HOME}/probe"', True),
        ("QUORUMVAULT_BACKUP_URL='sftp://anna:pa$s@nas/x'", False),
        ("QUORUMVAULT_BACKUP_KEEP=48 # costs $5", False),
        ("MINE=${USER}", False),
    ],
)
def test_a_setting_that_compose_may_read_differently_gets_a_warning(tmp_path, line, is_doubtful):
    path = tmp_path / ".env"
    path.write_bytes(b"# Z\xfcrich\n" + line.encode())
    places = [each.partition(": make")[0] for each in env_file.warnings(path)]
    assert places == [f"warning: {path}, line 2"] * is_doubtful


@pytest.mark.parametrize("digit", "123456")
def test_every_port_of_the_compose_file_is_valid(digit):
    """Compose refuses the whole file for one invalid port, even in a profile that is off."""
    wanted = Settings(ports=digit, grafana="yes")
    variables = env_file.to_variables(wanted)
    text = (ROOT / "deploy/docker-compose.yml").read_text()
    published = re.findall(r'"127\.0\.0\.1:\$\{(\w+):-1\}(\d{4}):', text)
    ports = {int((variables[name] or "1") + rest) for name, rest in published}
    assert max(ports) <= 65535
    nodes = {port for seat in range(1, 6) for port in wanted.node_ports(seat)}
    assert ports == nodes | set(wanted.monitors.values())


def test_an_interrupted_restore_is_not_continued_in_the_name_of_other_options():
    plain, *others = runs = [
        describe_restore(storage, options)
        for storage in ("", "/mnt/second")
        for options in ((), ("--with-moved",), ("--backup", "older"))
    ]
    for interrupted in runs:
        check_same_restore(interrupted, plain)
        check_same_restore(interrupted, interrupted)
        for asked in {*others} - {interrupted}:
            with pytest.raises(StackError, match="finish it with a plain 'make restore'"):
                check_same_restore(interrupted, asked)
