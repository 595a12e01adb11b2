"""`quorumvault probe` against the honest vault: its calls, output and exit codes."""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import jwt
import pytest
import trustme
from typer.testing import CliRunner

from chaos.conformance.wire import problem
from cluster.state_machine.record import Rules
from quorumvault.connection import load
from quorumvault.errors import Denied, Unavailable
from quorumvault_admin.probe.exporter import ProbeMetrics
from quorumvault_admin.probe.rounds import (
    Probe,
    ProbeResult,
    ProbeStep,
    WrongAnswer,
    load_connection,
)
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.probe import output
from quorumvault_cli.program import app
from quorumvault_engines.identifiers import is_probe
from tests.support.name_server import name_server
from tests.support.sdk.served_vault import skip_pauses
from tests.support.waiting import wait_until


class Prober:
    def __init__(self, served, monkeypatch):
        self.served, self.vault = served, served.vault
        self.path = served.connection_file()
        monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(self.path))

    def run(self, *options: str):
        return CliRunner().invoke(app, ["probe", "--timeout", "10", *options])

    def calls(self, method: str, path: str) -> list:
        return [c for c in self.vault.calls if c.method == method and c.path.startswith(path)]


@pytest.fixture
def prober(served, monkeypatch):
    skip_pauses(monkeypatch)
    return Prober(served, monkeypatch)


@pytest.mark.slow
def test_every_step_works_through_every_node_and_no_record_is_left(prober, caplog):
    done = prober.run("-o", "json")
    assert done.exit_code == Exit.OK
    told = json.loads(done.stdout)
    assert told["well"] == 5
    assert told["account"].startswith("probe-")
    for node in told["nodes"]:
        assert list(node["ms"]) == ["look", "register", "wrong", "right", "delete"]
        assert all(0 < took < 6000 for took in node["ms"].values())
    guesses = prober.calls("POST", "/v1/attempts")
    assert {call.node for call in guesses if "/proof" not in call.path} == {1, 2, 3, 4, 5}
    token = guesses[0].token.removeprefix("Bearer ")
    assert is_probe("demo", told["account"], jwt.decode(token, options={"verify_signature": False}))
    assert len({attempt for attempt, _, _ in prober.vault.evaluated}) == 10
    assert (prober.vault.active, prober.vault.hidden) == (None, None)
    deletions = [(each.node, "final=true" in each.path) for each in prober.calls("DELETE", "/")]
    assert deletions == [(node, True) for node in range(1, 6)]
    assert "No second data center" not in caplog.text


@pytest.mark.gate
def test_a_first_address_that_stalls_is_reported_but_does_not_fail_its_node(prober, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    prober.served.certify(2, host="vault.test")
    url = prober.served.urls[2]
    port = int(url.rpartition(":")[2])
    prober.path.write_text(prober.path.read_text().replace(url, f"https://vault.test:{port}"))
    with name_server(monkeypatch) as dns, socket.create_server(("127.0.0.2", port)):
        dns.answer = "127.0.0.2 127.0.0.1"
        done = prober.run("--node=2", "-o", "json")
    (node,) = json.loads(done.stdout)["nodes"]
    assert (done.exit_code, node["well"]) == (Exit.DEGRADED, True)
    assert [each["state"] for each in node["addresses"]] == ["ok", "failed"]


@pytest.mark.slow
def test_a_pin_that_apps_would_fail_on_fails_the_probe_too(prober):
    pinned = json.loads(prober.path.read_text()) | {"opaque_public_key": "A" * 43}
    prober.path.write_text(json.dumps(pinned))
    assert json.loads(prober.run("-o", "json").stdout)["well"] == 0


@pytest.mark.slow
def test_a_table_has_a_line_for_each_node(prober):
    prober.served.kill(2)
    done = prober.run()
    assert done.exit_code == Exit.DEGRADED
    head, *rows = done.stdout.splitlines()
    assert head.split() == ["node", "DC", "look", "register", "wrong", "right", "delete", "ms"]
    assert len(rows) == 5
    assert rows[1].split(maxsplit=2) == ["2", "dc-2", "does not answer"]
    assert all(len(row.split()) == 7 for row in (rows[0], *rows[2:]))
    assert max(map(len, done.stdout.splitlines())) <= 80
    assert done.stderr.endswith("failed at node 2: 4 of 5 nodes completed every step\n")


@pytest.mark.slow
def test_a_wrong_guess_is_one_attempt_whatever_fails_after_it(prober):
    """The proof fails at every node; still no record is locked."""
    prober.vault.interfere = lambda call, answer: (
        problem(503, "no-quorum") if call.path.endswith("/proof") else answer()
    )
    done = prober.run("-o", "json")
    assert done.exit_code == Exit.NO_QUORUM
    told = json.loads(done.stdout)["nodes"]
    assert [(line["failed"], line["why"]) for line in told] == [("right", "has no quorum")] * 5
    listed = [len(life.attempts) for life in [prober.vault.record] if life.active]
    assert not listed, "the last life was deleted, too"


@pytest.mark.slow
def test_a_failed_deletion_is_repeated_at_the_end(prober):
    refused: list[int] = []

    def interfere(call, answer):
        if call.method == "DELETE" and len(refused) < 5:
            refused.append(call.node)
            return problem(409, "stale")
        return answer()

    prober.vault.interfere = interfere
    done = prober.run("-o", "json")
    assert done.exit_code == Exit.CONFLICT
    assert refused == [1, 2, 3, 4, 5]
    assert prober.vault.record.active is None
    assert done.stderr == ""


@pytest.mark.slow
def test_a_key_that_cannot_be_deleted_is_reported_with_the_command_for_it(prober):
    prober.vault.interfere = lambda call, answer: (
        problem(409, "stale") if call.method == "DELETE" else answer()
    )
    done = prober.run("--account", "probe-mine")
    assert "run the probe once more with --account probe-mine" in done.stderr
    prober.vault.interfere = lambda _call, answer: answer()
    assert prober.run("--account", "probe-mine", "--node", "1").exit_code == Exit.OK
    assert prober.vault.record.active is None


def test_a_proxy_that_fails_is_named_instead_of_the_nodes(prober, monkeypatch):
    content = json.loads(prober.path.read_text())
    for each in content["endpoints"]:
        each["url"] = f"https://node-{each['node']}.invalid"
    prober.path.write_text(json.dumps(content))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{closed.getsockname()[1]}")
        monkeypatch.setenv("no_proxy", "")
        done = prober.run()
    assert done.stdout.count("the proxy of HTTPS_PROXY") == 5


@pytest.mark.slow
def test_a_refused_certificate_is_named_instead_of_a_missing_answer(prober, tmp_path):
    other = tmp_path / "other-ca.pem"
    trustme.CA().cert_pem.write_to_path(other)
    content = json.loads(prober.path.read_text())
    prober.path.write_text(json.dumps(content | {"ca_file": str(other)}))
    nodes = json.loads(prober.run("-o", "json").stdout)["nodes"]
    assert {each["why"] for each in nodes} == {
        "has a certificate for another name or from another CA"
    }


@pytest.mark.slow
def test_a_wrong_count_of_guesses_exits_with_1(prober):
    def interfere(call, answer):
        told = answer()
        if call.node == 3 and call.path == "/v1/attempts" and told.status == 200:
            return told.but(guesses_remaining=10)
        return told

    prober.vault.interfere = interfere
    done = prober.run()
    assert done.exit_code == Exit.UNEXPECTED
    assert "WRONG ANSWER: 10 guesses are left after the first wrong one of 10" in done.stdout


@pytest.mark.slow
def test_two_data_centers_are_too_few_to_register(prober):
    for node in (1, 2, 3):
        prober.served.kill(node)
    done = prober.run("-o", "json")
    assert done.exit_code == Exit.NO_QUORUM
    told = json.loads(done.stdout)["nodes"]
    assert [line["failed"] for line in told] == ["look", "look", "look", "register", "register"]
    assert "2 data centers answer" in told[4]["detail"]


def test_when_no_node_answers_the_exit_code_is_3(prober):
    for node in range(1, 6):
        prober.served.kill(node)
    assert prober.run().exit_code == Exit.CONNECTION


@pytest.mark.parametrize("name", ["alice", "Probe-1", "probe-" + "x" * 250])
def test_the_probe_refuses_accounts_without_its_prefix(prober, name):
    done = prober.run("--account", name)
    assert isinstance(done.exception, Failure)
    assert done.exception.exit_code == Exit.USAGE
    assert "probe-" in str(done.exception)
    assert not prober.vault.calls


def test_a_connection_file_without_the_tenants_key_is_refused(prober, tmp_path):
    told = json.loads(prober.path.read_text())
    bare = tmp_path / "bare.json"
    bare.write_text(json.dumps(told | {"tenant": None}))
    done = prober.run("--connection", str(bare))
    assert isinstance(done.exception, Failure)
    assert done.exception.exit_code == Exit.USAGE
    assert "no tenant key" in str(done.exception)


@pytest.mark.slow
def test_forever_ends_on_ctrl_c_with_a_summary_and_leaves_no_record(prober):
    with subprocess.Popen(
        [sys.executable, "-m", "quorumvault_cli", "probe", "--forever", "--every", "1"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as running:
        assert running.stdout is not None
        first = running.stdout.readline()
        running.send_signal(signal.SIGINT)
        running.send_signal(signal.SIGINT)
        rest, limit = "", threading.Timer(30, running.kill)
        limit.start()
        for line in running.stdout:  # A further Ctrl-C may come while the process is ending.
            running.send_signal(signal.SIGINT)
            rest += line
        _, talk = running.communicate()
        limit.cancel()
    assert "5 of 5 nodes well, slowest: " in first
    assert "without a failure" in rest
    assert [row.split()[0] for row in rest.splitlines()[-5:]] == [
        "look", "register", "wrong", "right", "delete",
    ]  # fmt: skip
    assert running.returncode == Exit.OK
    assert talk == ""
    assert prober.vault.record.active is None


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.parametrize("blocked", ["summary", "round"])
def test_a_further_signal_ends_a_probe_whose_pipe_is_full(prober, blocked, number):
    reader, writer = os.pipe()
    filling = bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ))
    if blocked == "round":
        os.write(writer, filling)
    argv = [sys.executable, "-m", "quorumvault_cli", "probe", "--forever", "--every", "3600"]
    with subprocess.Popen(argv, stdout=writer, stderr=subprocess.PIPE) as running:

        def has_ended() -> bool:
            running.send_signal(number)
            return running.returncode is not None

        try:
            if blocked == "summary":
                assert b"5 of 5 nodes well" in os.read(reader, len(filling))
                os.write(writer, filling)
            wchan = Path(f"/proc/{running.pid}/wchan")
            wait_until(lambda: blocked == "summary" or "pipe_write" in wchan.read_text())
            wait_until(has_ended, "the probe ends")
        finally:
            running.kill()
            os.close(reader)
            os.close(writer)
        assert (running.returncode, running.stderr.read()) == (Exit.OK, b"")
    assert prober.vault.record.active is None


def test_a_signal_that_reaches_another_thread_ends_the_wait_for_the_next_round(prober):
    """When a suspended process goes on, the first thread that wakes gets its pending signal."""
    main, rounds = threading.get_ident(), []

    def take_signal() -> None:
        wait_until(lambda: sys._current_frames()[main].f_code.co_name == "select")
        signal.pthread_kill(threading.get_ident(), signal.SIGTERM)

    async def waiting() -> None:
        next_round = asyncio.get_running_loop().call_later(30, rounds.append, "began")
        threading.Thread(target=take_signal).start()
        try:
            await asyncio.Event().wait()
        finally:
            next_round.cancel()

    one = Probe(load_connection(prober.path, None, None), "probe-test", 5.0, None)
    assert asyncio.run(one.run_until_signal(waiting(), pytest.fail)) == signal.SIGTERM
    assert rounds == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_caller_that_goes_on_gets_its_signal_handlers_back(prober, number):
    async def interrupted():
        signal.raise_signal(number)
        await asyncio.Event().wait()

    before = signal.getsignal(number)
    one = Probe(load_connection(prober.path, None, None), "probe-test", 5.0, None)
    assert asyncio.run(one.run_until_signal(interrupted(), pytest.fail)) == number
    assert signal.getsignal(number) == before


# ---------------------------------------------------------------- what is made of the lines


def result(code: Exit) -> ProbeResult:
    error = {
        Exit.UNEXPECTED: WrongAnswer("wrong"),
        Exit.CONNECTION: Unavailable("down", reason="unreachable", charged="no"),
        Exit.NO_QUORUM: Unavailable("down", reason="no-quorum", charged="no"),
        Exit.TIMEOUT: Unavailable("down", reason="timeout", charged="no"),
        Exit.DENIED: Denied("refused"),
    }.get(code)
    return ProbeResult(1, "dc", failed=None if error is None else ProbeStep.LOOK, error=error)


@pytest.mark.parametrize(
    ("codes", "ends"),
    [
        ([0, 0, 0], 0),
        ([0, 3, 0], 4),
        ([3, 3, 3], 3),
        ([3, 3, 5], 5),
        ([124, 124, 3], 124),
        ([6, 6, 6], 6),
        ([0, 0, 1], 1),
        ([5, 5, 1], 1),
        ([], 0),
    ],
)
def test_the_exit_code_summarises_all_results(codes, ends):
    assert output.verdict([Exit(code) for code in codes]) == ends
    totals = output.ProbeTotals()
    for code in codes:
        totals.add([result(Exit(code))])
    assert totals.exit_code == ends


@pytest.mark.parametrize(
    ("values", "q", "is_"),
    [
        ([], 0.5, None),
        ([7.0], 0.01, 7.0),
        ([4.0, 1.0, 3.0, 2.0], 0.5, 2.0),
        ([4.0, 1.0, 3.0, 2.0], 0.99, 4.0),
        ([float(n) for n in range(1, 101)], 0.9, 90.0),
        ([float(n) for n in range(1, 101)], 1.0, 100.0),
    ],
)
def test_quantiles_are_measured_values(values, q, is_):
    assert output.quantile(values, q) == is_


def test_the_exporter_registers_once_and_drops_the_series_of_a_former_node(prober):
    one, metrics = Probe(load(prober.path), "probe-kept", 10), ProbeMetrics()

    async def recover():
        return [each async for each in one.round(keep_key=True)]

    results = asyncio.run(recover())
    assert [ProbeStep.REGISTER in each.times_ms for each in results] == [True, *[False] * 4]
    metrics.add(results)
    metrics.add([*results[:4], ProbeResult(6, "dc-5", failed=ProbeStep.LOOK)])
    success = next(iter(metrics.registry.collect())).samples
    assert {int(s.labels["node"]): s.value for s in success} == {1: 1, 2: 1, 3: 1, 4: 1, 6: 0}


def hide_the_record(prober, _older):
    prober.vault.record = None


def roll_the_record_back(prober, older):
    prober.vault.record = older


def restore_an_empty_backup(prober, _older):
    prober.vault.restore(None)


def run_another_probe(prober, _older):
    assert prober.run("--account", "probe-kept", "--node", "1").exit_code == Exit.OK


@pytest.mark.slow
@pytest.mark.parametrize(
    ("event", "is_shared", "pages"),
    [
        (hide_the_record, True, True),
        (roll_the_record_back, True, True),
        (restore_an_empty_backup, False, False),
        (run_another_probe, True, False),
        (run_another_probe, False, True),
    ],
)
def test_the_exporter_reports_a_key_that_is_gone_and_goes_on(prober, event, is_shared, pages):
    one = Probe(load(prober.path), "probe-kept", 10, 1, is_shared=is_shared)
    metrics = ProbeMetrics()

    async def rounds(count):
        for _ in range(count):
            metrics.add(results := [each async for each in one.round(keep_key=True)])
        return results

    asyncio.run(rounds(1))
    older = prober.vault.record
    asyncio.run(rounds(2))
    assert metrics.registry.get_sample_value("quorumvault_probe_key_gone") == 0
    event(prober, older)
    assert all(each.well for each in asyncio.run(rounds(2)))
    assert metrics.registry.get_sample_value("quorumvault_probe_key_gone") == pages


def test_a_key_whose_only_guess_the_exporter_has_used_is_not_reported_as_gone(prober):
    vault, one = prober.vault, Probe(load(prober.path), "probe-kept", 10, 1)
    vault.limit, vault.rules = 1, Rules(vault.cluster_id, 1)

    async def failed_steps():
        return [each.failed async for each in one.round(keep_key=True)]

    assert asyncio.run(failed_steps()) == [None]
    vault.interfere = lambda call, answer: (
        problem(503, "no-quorum") if call.path.endswith("/proof") else answer()
    )
    assert asyncio.run(failed_steps()) == [ProbeStep.RIGHT]
    vault.interfere = lambda _call, answer: answer()
    assert asyncio.run(failed_steps()) == [None]


def test_an_unknown_node_is_refused_instead_of_passing_without_a_request(prober):
    failure = prober.run("--node", "9").exception
    assert failure.exit_code == Exit.USAGE
    assert "has the nodes 1, 2, 3, 4, 5" in str(failure)


@pytest.mark.slow
def test_the_exporter_prints_a_line_only_when_the_outcome_changes(prober):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    with subprocess.Popen(
        [sys.executable, "-m", "quorumvault_cli", "probe", "--listen", address, "--every", "1"],
        stdout=subprocess.PIPE,
        text=True,
    ) as running:
        try:
            first = running.stdout.readline()
            # Five attempts are one round, so the eleventh shows that the second round has ended.
            wait_until(lambda: len({each[0] for each in [*prober.vault.evaluated]}) > 10, "rounds")
            prober.served.kill(2)
            second = running.stdout.readline()
        finally:
            running.terminate()
            running.communicate(timeout=30)
    assert "5 of 5 nodes well" in first
    assert "node 2 (dc-2)" in second
    assert running.returncode == Exit.OK
