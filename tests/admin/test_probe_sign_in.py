"""The probe's token commands: bad commands, bad options, and answers that say nothing."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import httpx
import pytest
from typer.testing import CliRunner

from chaos.conformance.wire import Reply, problem
from chaos.local.workers import has_ended
from node.problems import Code, Problem
from quorumvault.connection import load
from quorumvault.errors import Denied
from quorumvault_admin.probe.sign_in import SignIn, SignInStep
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from quorumvault_cli.token_command import TokenCommand, fetch_token
from tests.support.sdk.served_vault import skip_pauses
from tests.support.waiting import wait_until


@pytest.fixture
def connection(served, monkeypatch):
    skip_pauses(monkeypatch)
    monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(served.connection_file()))
    return load(Path(os.environ["QUORUMVAULT_CONNECTION"]))


@pytest.mark.parametrize(
    ("text", "limit_s", "cause"),
    [
        ("echo hidden; echo hidden >&2; exit 3", 60, "failed with exit code 3"),
        ("echo hidden", 60, "printed something other than one JWT"),
        ("yes hidden", 60, "printed over 64 KiB"),
        ("true", 60, "printed nothing"),
        ("echo hidden; sleep 600", 0.1, "did not end within 0.1 s"),
    ],
)
def test_a_command_without_a_token_fails_and_its_output_is_shown_nowhere(
    connection, capfd, text, limit_s, cause
):
    sign_in = SignIn("app", partial(fetch_token, TokenCommand.here(text), limit_s))
    result = asyncio.run(sign_in.round(connection, 10))
    assert result.failed is SignInStep.COMMAND
    assert cause in result.text
    assert "hidden" not in f"{result}{capfd.readouterr()}"


@pytest.mark.parametrize(
    ("status", "code", "check"),
    [
        (503, "issuer-unavailable", "issuer-unavailable"),
        (401, "token", "other"),
        (503, "no-quorum", None),
        (503, "hsm-unavailable", None),
        (503, "draining", None),
    ],
)
def test_only_an_unavailable_issuer_counts_as_a_refusal(served, connection, status, code, check):
    served.vault.interfere = lambda call, answer: (
        answer() if call.path == "/v1/vault" else problem(status, code)
    )
    result = asyncio.run(SignIn("app", lambda _: connection.token("test")).round(connection, 10))
    assert (result and (result.failed, result.check)) == (check and (SignInStep.TOKEN, check))


@pytest.mark.parametrize(("named", "label"), [("aud", "aud"), ("a.leaked.token", "other")])
def test_the_label_is_a_known_check_from_the_field_of_the_refusal(served, connection, named, label):
    refusal = Reply(401, Problem(Code.TOKEN, "exp: any text", claim=named).body())
    served.vault.interfere = lambda call, answer: answer() if call.path == "/v1/vault" else refusal
    result = asyncio.run(SignIn("app", lambda _: connection.token("test")).round(connection, 10))
    assert result.check == label


def test_a_cached_token_keeps_showing_that_the_issuer_is_unavailable(served, connection):
    served.vault.interfere = lambda call, answer: (
        answer() if call.path == "/v1/vault" else problem(503, "issuer-unavailable")
    )
    token = connection.token("test")
    sign_in = SignIn("app", lambda _: token)
    failed = [asyncio.run(sign_in.round(connection, 10)).failed for _ in range(3)]
    assert failed == [SignInStep.TOKEN] * 3


def test_a_failing_command_runs_ever_more_seldom_until_it_works(connection):
    runs = []

    def fetch(_stop):
        runs.append(number)
        if number != 180:
            raise Denied("refused")
        return connection.token("test")

    sign_in, failed = SignIn("app", fetch, lambda: time.time() + 1000 * number), []
    for number in range(186):
        result = asyncio.run(sign_in.round(connection, 10))
        failed += [number] * (result is not None and result.failed is SignInStep.COMMAND)
    assert runs == [0, 1, 2, 4, 8, 16, 32, 60, 120, 180, 181, 182, 183, 185]
    assert failed == [each for each in runs if each != 180]


@pytest.mark.parametrize("wrapper", ["", "timeout 600"])  # `timeout` makes a process group.
@pytest.mark.parametrize("ending", ["exit 1", "echo rubbish", "echo $TOKEN", "yes"])
def test_a_command_leaves_no_child_behind(connection, tmp_path, monkeypatch, wrapper, ending):
    monkeypatch.setenv("TOKEN", connection.token("test"))
    monkeypatch.chdir(tmp_path)
    os.mkfifo("started")
    child = f"{wrapper} sh -c 'echo $$ >pid; echo >started; exec sleep 600'"
    command = TokenCommand.here(f"{child} & read _ <started; {ending}")
    asyncio.run(SignIn("app", partial(fetch_token, command, 60)).round(connection, 10))
    wait_until(lambda: has_ended(int((tmp_path / "pid").read_text())), "the child has ended", 10)


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        (["--token-command=app=echo hidden"], "add --listen"),
        (["--listen=127.0.0.1:1", "--token-command=echo hidden"], "write TENANT=COMMAND"),
        (["--listen=127.0.0.1:1", "--token-command=curl -d hidden=1"], "write TENANT=COMMAND"),
        (["--listen=127.0.0.1:1", *["--token-command=app=hidden"] * 2], "give each one command"),
    ],
)
@pytest.mark.usefixtures("connection")
def test_a_bad_option_is_refused_without_repeating_the_command(options, advice):
    failure = CliRunner().invoke(app, ["probe", *options]).exception
    assert failure.exit_code == Exit.USAGE
    assert advice in str(failure)
    assert "hidden" not in str(failure)


@pytest.mark.slow
def test_hanging_commands_delay_no_other_work_and_end_with_the_probe(connection, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    pids = tmp_path / "pids"
    commands = [f"stuck-{n}=echo $$ >>{pids}; exec sleep 600" for n in range(40)]
    commands.append(f"app=echo {connection.token('test')}")
    argv = [sys.executable, "-m", "quorumvault_cli", "probe", "--listen", address]

    def has_results():
        with suppress(httpx.TransportError):
            text = httpx.get(f"http://{address}/metrics", trust_env=False).text
            assert "stuck" not in text, "the other work has waited for a command"
            return 'sign_ins_total{tenant="app"} 1' in text and "probe_success{" in text

    with subprocess.Popen([*argv, *(f"--token-command={each}" for each in commands)]) as running:
        try:
            wait_until(has_results, "the nodes and the other tenant are probed")
            wait_until(lambda: len(pids.read_text().split()) == 40, "every command runs")
        finally:
            running.terminate()
    assert not any(Path("/proc", pid).exists() for pid in pids.read_text().split())
