"""Operators' roles and withdrawals on real nodes (crypto.md, Operators)."""

from __future__ import annotations

import http.client
import json
import secrets
import subprocess
import time
from contextlib import closing, contextmanager
from typing import get_args

import pytest

from chaos.process import replacement
from cluster.levels import UNDO_LEVEL
from cluster.membership.cluster_file import at_level, save
from cluster.transport.certificates import Role, client_context
from node import withdrawals
from node.admin import REFUSALS_PER_MINUTE
from node.rights import RIGHTS
from tests.support import forked
from tests.support.releases import COMMITS, LATEST
from tests.support.system.harness import Vault5, vault5
from tests.support.system.membership import directory, until_linked
from tests.support.waiting import wait_until
from tools.bench.builds import Build

pytestmark = pytest.mark.system

BACKUP_CALLS = ("", "/shard", "/manifest", "/ended", "/compare", "/stored")
OPEN_TO = {
    "viewer": {"GET /v1/status", "GET /v1/events", "GET /v1/cluster"},
    "support": {"GET /v1/status", "GET /v1/audit/history"},
    "backup": {"GET /v1/status", "GET /v1/cluster", *(f"POST /v1/backup{x}" for x in BACKUP_CALLS)},
}
OMITTED = ("GET /v1/new", "POST /v1/status", "DELETE /v1/cluster", "GET /v1/status/")
ACCOUNT = "ab" * 16


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    root = tmp_path_factory.mktemp("access")
    with vault5(root, shards=2, workers=[2, 1, 1, 1, 1]) as running:
        until_linked(running)
        yield running


def run(*words, code=0):
    done = forked.run([str(each) for each in words])
    assert done.returncode == code, (words, done.stdout, done.stderr)
    return done.stdout + done.stderr


class Colleague:
    """An operator with a new certificate, and a connection file for it."""

    def __init__(self, vault, role, name=None):
        self.vault, self.name = vault, name or f"{role}-{secrets.token_hex(3)}"
        self.folder = vault.root / secrets.token_hex(6)
        options = (f"--operator={self.name}", f"--role={role}", f"--out={self.folder}")
        run("certs", "issue", directory(vault), *options)
        self.pair = self.folder / "cert.pem", self.folder / "key.pem"
        content = vault.connection
        content["admin"] |= {"cert_file": str(self.pair[0]), "key_file": str(self.pair[1])}
        (path := vault.root / f"{self.folder.name}.json").write_text(json.dumps(content))
        self.option = f"--connection={path}"

    def connect(self, node):
        context = client_context(directory(self.vault) / "ca.pem", *self.pair)
        address = self.vault.cluster.nodes[node].entry.admin
        return closing(http.client.HTTPSConnection(address, context=context, timeout=30))

    def ask(self, node, call, body=None):
        with self.connect(node) as connection:
            return ask(connection, call, body)

    def statuses(self):
        return {self.ask(node, "GET /v1/status")[0] for node in self.vault.ids}


def ask(connection, call, body=None):
    connection.request(*call.split(), body)
    answer = connection.getresponse()
    return answer.status, answer.read().decode()


def trail(vault, actor, kind):
    exported = run("audit", "export", f"--connection={vault.connection_file}")
    lines = [json.loads(each) for each in exported.splitlines() if each.startswith("{")]
    return [
        x["details"] for x in lines if (x.get("actor"), x["kind"]) == (f"operator {actor}", kind)
    ]


def withdraw(vault, *names, code=0):
    options = (f"--operator={name}" for name in names)
    return run("certs", "withdraw", directory(vault), *options, code=code)


def findings(option):
    done = forked.run(["doctor", "--online", option, "--output=json"])
    return {each["check"]: each for each in json.loads(done.stdout)["findings"]}


@pytest.mark.parametrize("role", get_args(Role))
def test_every_role_may_make_exactly_its_calls_and_each_refusal_is_recorded(vault, role):
    colleague, refused = Colleague(vault, role), []
    for number, call in enumerate((*RIGHTS, *OMITTED)):
        # The trail takes only so many refusals in a minute, so they go to different nodes.
        status, text = colleague.ask(1 if "drain" in call else vault.ids[number % 5], call)
        if role == "admin" or call in OPEN_TO[role]:
            assert status in ({404} if call in OMITTED else {200, 400}), (call, text)
        else:
            needed = " or ".join([*(x for x in OPEN_TO if call in OPEN_TO[x]), "admin"])
            assert (status, f"needs the role {needed}," in text) == (403, True), (call, text)
            refused.append(call)
    assert OPEN_TO.get(role, set()) <= RIGHTS.keys()
    lines = trail(vault, colleague.name, "refused")
    assert sorted(each["call"] for each in lines) == sorted(refused)
    assert all((each["role"], each["status"]) == (role, 403) for each in lines)


def test_each_role_can_run_the_commands_of_its_job(vault, tmp_path):
    viewer, support = Colleague(vault, "viewer"), Colleague(vault, "support")
    wait_until(lambda: not forked.run(["cluster", "status", viewer.option]).returncode, "healthy")
    run("cluster", "members", viewer.option)
    run("events", viewer.option)
    run("debug", "bundle", viewer.option, f"--output={tmp_path}/bundle.tar.gz")
    assert findings(viewer.option)["withdrawals"]["level"] == "ok"
    assert "needs the role admin" in run("node", "drain", 1, viewer.option, code=6)
    refusal = run("audit", "show", f"--account={ACCOUNT}", viewer.option, code=6)
    assert "support or admin" in refusal
    assert "no event matches" not in refusal
    run("audit", "show", f"--account={ACCOUNT}", support.option)
    assert {each["account"] for each in trail(vault, support.name, "request")} == {ACCOUNT}
    for command in ("show", "export"):
        assert "needs the role admin" in run("audit", command, support.option, code=6)
    services = Colleague(vault, "backup", "services")
    for _ in range(2):  # The second backup is compared with the first.
        run("cluster", "backup", tmp_path / "storage", services.option)
    assert trail(vault, "services", "refused") == []


def test_a_flood_of_refusals_is_counted_instead_of_filling_the_trail(vault):
    viewer, began = Colleague(vault, "viewer"), time.monotonic()
    with viewer.connect(2) as connection:
        assert {ask(connection, "POST /v1/drain")[0] for _ in range(300)} == {403}
    minutes = (time.monotonic() - began) // 60 + 2
    assert 0 < len(trail(vault, viewer.name, "refused")) <= REFUSALS_PER_MINUTE * minutes


def test_a_body_that_is_declared_too_long_is_refused_before_it_arrives(vault):
    with Colleague(vault, "admin").connect(1) as connection:
        connection.request("PUT", "/v1/cluster", headers={"Content-Length": str(10**12)})
        assert connection.getresponse().status == 413


@pytest.mark.parametrize("node", [1, 2], ids=["two workers", "one worker"])
def test_a_withdrawal_also_holds_on_open_connections_and_spares_later_certificates(vault, node):
    ada, other = Colleague(vault, "admin"), Colleague(vault, "viewer")
    earlier = Colleague(vault, "viewer", ada.name)
    offline = (directory(vault) / "offline").rename(vault.root / "offline")
    with ada.connect(node) as idle, ada.connect(node) as sending:
        assert ask(idle, "GET /v1/status")[0] == 200
        sending.request("POST", "/v1/drain", headers={"Content-Length": "2"})
        try:
            assert len(withdraw(vault, ada.name).splitlines()) == 5, "one line for each node"
        finally:
            offline.rename(directory(vault) / "offline")
        later = Colleague(vault, "admin", ada.name)
        sending.send(b"{}")
        answer = sending.getresponse()
        assert (answer.status, b"is withdrawn" in answer.read()) == (403, True)
        assert ask(idle, "GET /v1/status")[0] == 403
    assert ada.statuses() == earlier.statuses() == {403}
    assert later.statuses() == other.statuses() == {200}
    assert "is withdrawn" in run("cluster", "status", ada.option, code=6)
    assert "POST /v1/drain" in {each["call"] for each in trail(vault, ada.name, "refused")}


def test_no_call_shortens_the_list_or_shuts_out_the_future(vault):
    ada, thief = Colleague(vault, "viewer"), Colleague(vault, "admin")
    withdraw(vault, ada.name)
    for body, status in (
        ({}, 200),
        ({ada.name: 1}, 200),
        ({ada.name: 0}, 400),
        ({"a b": 1}, 400),
        ([ada.name], 400),
        ({"operator": int(time.time()) + 3600}, 409),
        ({f"n{n}": 1 for n in range(withdrawals.MAX_NAMES)}, 409),
    ):
        assert thief.ask(1, "POST /v1/withdrawals", json.dumps(body))[0] == status
    assert ada.statuses() == {403}
    assert findings(thief.option)["withdrawals"]["level"] == "ok"


def test_a_new_certificate_is_the_way_back_after_a_thief_has_withdrawn_everybody(vault, tmp_path):
    thief = Colleague(vault, "admin")
    body = json.dumps({"operator": (before := int(time.time()) + 1)})
    assert {thief.ask(node, "POST /v1/withdrawals", body)[0] for node in vault.ids} == {200}
    assert "is withdrawn" in withdraw(vault, thief.name, code=6)
    restore = ("cluster", "restore", directory(vault), f"--from={tmp_path}")
    assert "is withdrawn" in run(*restore, code=6), "a healthy vault must not look lost"
    wait_until(lambda: time.time() >= before, "the second of the withdrawal has passed")
    run("certs", "renew", directory(vault), "--operator=operator")
    assert "also withdrawn operator" in withdraw(vault, thief.name)
    assert thief.statuses() == {403}
    assert withdrawals.read(directory(vault))["operator"] == before


@contextmanager
def backup_service(colleague, storage, build=Build()):  # noqa: B008 - it is frozen
    argv = [*build.program, "cluster", "backup", storage, "--service", "--pace=0", colleague.option]
    with subprocess.Popen(argv, env=build.environment()) as service:
        try:
            yield
        finally:
            service.terminate()


def test_doctor_names_a_backup_service_that_is_admin_but_no_single_backup(vault, tmp_path):
    admin = Colleague(vault, "admin")
    run("cluster", "backup", tmp_path, admin.option)
    assert "backup service" not in findings(admin.option)
    with backup_service(admin, tmp_path):
        found = wait_until(lambda: findings(admin.option).get("backup service"), "it is named", 600)
    assert (found["level"], admin.name in found["found"]) == ("warn", True)
    with backup_service(Colleague(vault, "backup", "services"), tmp_path):
        wait_until(lambda: "backup service" not in findings(admin.option), "it is mended", 600)


def test_a_node_that_was_down_is_named_and_gets_the_list_later(vault):
    ada, earlier, viewer = (Colleague(vault, "viewer") for _ in range(3))
    withdraw(vault, earlier.name)
    vault.kill(3)
    said = withdraw(vault, ada.name, code=4)
    assert ("node 3 may still accept" in said, said.count("has the list")) == (True, 4)
    vault.restart(3)
    assert earlier.statuses() == {403}, "the list outlasts a crash"
    assert findings(viewer.option)["withdrawals"]["found"].endswith("node 1-2, 4-5 and node 3")
    withdraw(vault)
    assert ada.statuses() == {403}
    assert findings(viewer.option)["withdrawals"]["level"] == "ok"


class Unfinalized(Vault5):
    def prepare(self):
        cluster = self.cluster
        cluster.cluster_file = at_level(cluster.cluster_file, UNDO_LEVEL - 1)
        save(directory(self) / "cluster.json", cluster.cluster_file)
        for node in cluster.nodes.values():
            save(node.cluster_file, cluster.cluster_file)
            node.config.write_text(node.config.read_text().replace("allow_undo = true", ""))


@pytest.mark.gate
def test_the_last_release_works_beside_this_one_and_after_the_way_back(tmp_path):
    old = Build.of(COMMITS[LATEST], tmp_path / "released")

    def run_old(*words):
        subprocess.run([*old.program, *map(str, words)], env=old.environment(), check=True)

    with closing(Unfinalized(tmp_path / "vault", shards=2, wan="none")) as vault:
        services, ada = Colleague(vault, "backup", "services"), Colleague(vault, "admin")
        viewer, support = Colleague(vault, "viewer"), Colleague(vault, "support")
        with backup_service(services, tmp_path / "storage", old):
            status = lambda: json.loads(viewer.ask(1, "GET /v1/status")[1])  # noqa: E731
            wait_until(lambda: status()["backup_at_s"], "the old service has a backup", 600)
        assert trail(vault, "services", "refused") == []
        withdraw(vault, ada.name)
        assert ada.statuses() == {403}
        assert support.ask(5, f"GET /v1/audit/history?account={ACCOUNT}")[0] == 200
        assert support.ask(5, "POST /v1/drain")[0] == 403
        vault.terminate(5)
        old.install_on(vault.cluster.nodes[5])
        vault.restart(5)
        answers = [each.ask(5, "GET /v1/status")[0] for each in (viewer, support, services, ada)]
        assert answers == [403, 403, 200, 200]
        said = withdraw(vault, code=4)
        assert ("upgrade it" in said, "node 5 may still accept" in said) == (True, True)
        option = f"--connection={vault.connection_file}"
        assert findings(option)["withdrawals"]["found"].endswith("node 1-4 and node 5")
        for command in ("show", "verify"):
            run_old("audit", command, option)
        run_old("certs", "renew", directory(vault), "--operator=operator")


def test_a_replacement_refuses_withdrawn_certificates_from_its_start(vault):
    ada = Colleague(vault, "admin")
    withdraw(vault, ada.name)
    until_linked(vault)
    vault.call(replacement.replace(vault.cluster, 4))
    assert 6 in vault.ids
    assert ada.statuses() == {403}
