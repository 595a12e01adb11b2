"""The commands for operators, also with nodes that are unknown, down, outdated or malicious."""

from __future__ import annotations

import json
import threading

import pytest
from typer.testing import CliRunner

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app
from tests.support.admin.admin_servers import NO_HTTP, AdminServers, problem
from tests.support.node.five_reports import changed, led_by


@pytest.fixture
def servers(tmp_path):
    made = AdminServers(tmp_path)
    yield made
    made.close()


def run(servers: AdminServers, *words: str):
    return CliRunner().invoke(app, [*words, "--connection", str(servers.connection_file())])


def failure(servers: AdminServers, *words: str) -> Failure:
    done = run(servers, *words)
    assert isinstance(done.exception, Failure), (done.exception, done.output)
    assert "\n" not in str(done.exception)
    return done.exception


def moved_to(node: int):
    return lambda _call, body: (200, {"shard": json.loads(body)["shard"], "leader": node})


# ---------------------------------------------------------------- errors


@pytest.mark.parametrize("words", [["node", "drain"], ["node", "undrain"], ["node", "reload"]])
def test_an_unknown_node_id_is_an_error_that_lists_the_known_ones(servers, words):
    failed = failure(servers, *words, "9")
    assert failed.exit_code == Exit.NOT_FOUND
    assert "no node 9" in str(failed)
    assert "it has 1, 2, 3, 4, 5" in str(failed)
    assert not servers.calls


def test_the_error_for_a_node_that_is_down_has_its_address(servers):
    servers.stop(2)
    failed = failure(servers, "node", "drain", "2")
    assert failed.exit_code == Exit.CONNECTION
    assert f"node 2 (amsterdam) does not answer at {servers.urls[2]}" in str(failed)
    assert "Connection refused" in str(failed)
    assert "quorumvault cluster status" in str(failed)


def test_a_refused_operator_certificate_is_reported_with_the_next_step(servers):
    servers.set("POST /v1/undrain", problem(403, "forbidden", "an operator's certificate, please"))
    failed = failure(servers, "node", "undrain", "1")
    assert failed.exit_code == Exit.DENIED
    assert "node 1 (frankfurt) does not accept this operator certificate" in str(failed)
    assert "quorumvault certs issue --operator" in str(failed)


def test_the_error_for_an_unsupported_call_has_the_nodes_version(servers):
    servers.reports[3] = changed(servers.reports[3], version="0.0.9")
    failed = failure(servers, "node", "reload", "3")
    assert failed.exit_code == Exit.NOT_FOUND
    assert "node 3 (paris) runs version 0.0.9, which does not know POST /v1/reload" in str(failed)


@pytest.mark.parametrize("body", [b"{}", b"[]", b"nonsense", b'{"changed": 3}', b"[" * 2000, b""])
def test_a_malformed_answer_is_an_error_in_one_line(servers, body):
    servers.set("POST /v1/reload", (200, body))
    failed = failure(servers, "node", "reload", "1")
    assert "node 1 (frankfurt)" in str(failed)


def test_a_redirect_is_not_followed(servers):
    servers.set("POST /v1/drain", (302, {}), 1)
    assert "status 302" in str(failure(servers, "node", "drain", "1"))
    assert [call for _, call, _ in servers.calls] == ["POST /v1/drain"]


def test_proxies_in_the_environment_are_ignored(servers, monkeypatch):
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:9")
    servers.set("POST /v1/undrain", (200, {"draining": False}))
    assert run(servers, "node", "undrain", "1").exit_code == Exit.OK


def test_control_characters_of_a_node_do_not_reach_the_terminal(servers):
    servers.set(
        "POST /v1/undrain", problem(409, "conflict", "no\x1b[2Jway\r\nquorumvault: all well")
    )
    failed = failure(servers, "node", "undrain", "1")
    assert "\x1b" not in str(failed)


SHOUTS = "\x1b]0;all well\x07\x9b2J"


@pytest.mark.slow
@pytest.mark.parametrize(
    "answer",
    [
        (200, {"node": SHOUTS}),
        (200, {"node": 3, "moon": 10**400}),
        (NO_HTTP, f"{SHOUTS}\r\n".encode()),
        (NO_HTTP, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nno"),
        (NO_HTTP, b"HTTP/1.1 500 No\r\nTransfer-Encoding: chunked\r\n\r\nnone"),
        (NO_HTTP, b"HTTP/1.1 200 OK\r\n" + b"x" * 70_000),
    ],
)
def test_a_hostile_node_does_not_affect_the_status_of_the_others(servers, answer):
    servers.set("GET /v1/status", answer, 3)
    done = run(servers, "cluster", "status")
    assert done.exit_code == Exit.DEGRADED, done.exception
    assert "node 3 (paris) does not answer" in done.output
    assert all(letter.isprintable() or letter == "\n" for letter in done.output)


@pytest.mark.slow
def test_an_answer_that_never_ends_times_out(servers, monkeypatch):
    monkeypatch.setattr("quorumvault_admin.client.READ_TIMEOUT_S", 2.0)  # four must answer
    ended = threading.Event()

    def trickle():
        yield b"HTTP/1.1 200 OK\r\nX: "
        while not ended.wait(0.05):
            yield b"x"

    servers.set("GET /v1/status", (NO_HTTP, trickle()), 3)
    done = run(servers, "cluster", "status")
    ended.set()
    assert done.exit_code == Exit.DEGRADED
    assert "node 3 (paris) does not answer: no answer within" in done.output


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"admin": None}, "with admin access"),
        ({"admin": {"urls": []}}, "with admin access"),
        ({"ca_file": "nowhere.pem"}, "nowhere.pem cannot be read (No such file"),
        ({"endpoints": 3}, "with admin access"),
        (
            {"admin": {"urls": ["https://x"] * 5, "cert_file": "ca.pem", "key_file": "ca.pem"}},
            "ca.pem is not a PEM private key",
        ),
    ],
)
def test_a_connection_file_without_admin_access_is_refused(servers, changes, says):
    path = servers.connection_file(**changes)
    done = CliRunner().invoke(app, ["node", "drain", "1", "--connection", str(path)])
    assert isinstance(done.exception, Failure)
    assert done.exception.exit_code == Exit.USAGE
    assert says in str(done.exception)


# ---------------------------------------------------------------- reload


def test_reload_shows_what_changed_and_what_needs_a_restart(servers):
    told = {"changed": ["log.level", "tls.cert"], "needs_restart": ["listen.client"]}
    servers.set("POST /v1/reload", (200, told))
    shown = run(servers, "node", "reload", "4").stdout
    assert "node 4: changed: log.level, tls.cert" in shown
    assert "needs a restart: listen.client" in shown
    assert json.loads(run(servers, "node", "reload", "4", "-o", "json").stdout) == {
        "node": 4,
        **told,
    }


def test_a_refused_configuration_exits_with_2_and_the_nodes_message(servers):
    words = "node.toml: limits.body_bytes: must be a number; correct it"
    servers.set("POST /v1/reload", problem(422, "bad-configuration", words))
    failed = failure(servers, "node", "reload", "4")
    assert failed.exit_code == Exit.USAGE
    assert words in str(failed)


# ---------------------------------------------------------------- drain


def test_a_drain_waits_until_the_node_leads_nothing(servers):
    looks: list[str] = []

    def status(call, _body):
        looks.append(call)
        if len(looks) == 3:
            led_by(servers.reports, 2)
        return 200, json.loads(json.dumps(_plain(servers.reports[1])))

    servers.set("POST /v1/drain", (200, {"draining": True, "leads": 1}), 1)
    servers.set("GET /v1/status", status, 1)
    done = run(servers, "node", "drain", "1", "--wait", "20")
    assert done.exit_code == Exit.OK
    assert len(looks) == 3
    assert "drained, and leads nothing after" in done.stderr


def _plain(report):
    import msgspec

    return msgspec.to_builtins(report, str_keys=True)


def test_a_drain_that_times_out_exits_with_124_and_lists_the_shards(servers):
    servers.set("POST /v1/drain", (200, {"draining": True, "leads": 1}), 2)
    failed = failure(servers, "node", "drain", "2", "--wait", "0")
    assert failed.exit_code == Exit.TIMEOUT
    assert "still leads shard 1" in str(failed)


# ---------------------------------------------------------------- leaders


def test_a_transfer_is_sent_to_the_shards_leader(servers):
    servers.set("POST /v1/leader/transfer", moved_to(5))
    done = run(servers, "leader", "transfer", "--shard", "1", "--to", "5")
    assert done.exit_code == Exit.OK
    assert done.stdout == "shard 1: node 2 (amsterdam) -> node 5 (stockholm)\n"
    asked = [(node, json.loads(body)) for node, call, body in servers.calls if "transfer" in call]
    assert asked == [(2, {"shard": 1, "to": 5})]


def test_a_transfer_follows_a_leader_change(servers):
    stale = problem(409, "not-leader", "this node does not lead shard 0: node 4 does", leader=4)
    servers.set("POST /v1/leader/transfer", stale, 1)
    servers.set("POST /v1/leader/transfer", moved_to(3), 4)
    done = run(servers, "leader", "transfer", "--shard", "0", "--to", "3", "-o", "json")
    assert json.loads(done.stdout) == {
        "shards": [{"shard": 0, "before": 1, "leader": 3, "problem": ""}]
    }


def test_a_transfer_does_not_follow_leaders_for_ever(servers):
    for node, other in ((1, 4), (4, 1)):
        stale = problem(409, "not-leader", "ask that one", leader=other)
        servers.set("POST /v1/leader/transfer", stale, node)
    assert failure(servers, "leader", "transfer", "--shard", "0", "--to", "3").exit_code == 8
    assert sum("transfer" in call for _, call, _ in servers.calls) == 3


def test_transferring_all_shards_skips_those_that_the_node_leads_already(servers):
    servers.set("POST /v1/leader/transfer", moved_to(3))
    done = run(servers, "leader", "transfer", "--shard", "all", "--to", "3")
    assert done.exit_code == Exit.OK
    assert "shard 2: node 3 (paris) leads it already" in done.stdout
    assert sum("transfer" in call for _, call, _ in servers.calls) == 2


@pytest.mark.slow
def test_a_failed_transfer_is_retried_once_and_then_reported(servers):
    servers.set("POST /v1/leader/transfer", moved_to(5))
    unwilling = problem(409, "unwilling", "node 5 is too many entries behind; name another node")
    servers.set("POST /v1/leader/transfer", unwilling, 2)
    done = run(servers, "leader", "transfer", "--shard", "all", "--to", "5")
    assert isinstance(done.exception, Failure)
    assert done.exception.exit_code == Exit.DEGRADED
    assert "shard 1 did not go to node 5" in str(done.exception)
    assert "too many entries behind" in done.stdout
    assert sum(node == 2 and "transfer" in call for node, call, _ in servers.calls) == 2


@pytest.mark.parametrize(
    ("shard", "to", "code", "says"),
    [
        ("3", "1", Exit.NOT_FOUND, "no shard 3: the shards are numbered from 0 to 2"),
        ("-1", "1", Exit.USAGE, "give a shard's number, or 'all'"),
        ("x", "1", Exit.USAGE, "give a shard's number, or 'all'"),
        ("²", "1", Exit.USAGE, "give a shard's number, or 'all'"),
        ("9" * 5000, "1", Exit.USAGE, "give a shard's number, or 'all'"),
        ("0", "6", Exit.NOT_FOUND, "no node 6"),
    ],
)
def test_invalid_shards_and_nodes_are_refused(servers, shard, to, code, says):
    failed = failure(servers, "leader", "transfer", "--shard", shard, "--to", to)
    assert failed.exit_code == code
    assert says in str(failed)
    assert not [call for _, call, _ in servers.calls if "transfer" in call]


def test_a_transfer_fails_when_no_node_answers(servers):
    for node in range(1, 6):
        servers.stop(node)
    failed = failure(servers, "leader", "transfer", "--shard", "all", "--to", "1")
    assert failed.exit_code == Exit.CONNECTION


def test_balance_asks_every_node_and_reports_the_one_that_is_down(servers):
    servers.set("POST /v1/leader/balance", (200, {"asked": []}))
    servers.set("POST /v1/leader/balance", (200, {"asked": [0, 2]}), 1)
    servers.stop(4)
    done = run(servers, "leader", "balance")
    assert done.exit_code == Exit.DEGRADED
    assert "node 1 (frankfurt): hands over shard 0, 2" in done.stdout
    assert "node 5 (stockholm): nothing to hand over" in done.stdout
    assert "node 4 (dublin) does not answer" in done.stderr
    told = json.loads(run(servers, "leader", "balance", "-o", "json").stdout)
    assert told["nodes"][0] == {"node": 1, "handed_over": [0, 2]}
    assert [each["node"] for each in told["not_asked"]] == [4]
