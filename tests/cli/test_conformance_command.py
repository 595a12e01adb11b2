"""`quorumvault conformance`: both ways to drive a client, the report, the exit codes."""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import shlex
import socket
import subprocess
import sys
from urllib.parse import urlsplit

import pytest

from quorumvault_cli import main
from tests.support import ROOT

EXAMPLE = ROOT / "docs/examples/conformance_client.py"
SDK = shlex.join([sys.executable, str(EXAMPLE)])
SEVEN = """echo '{"outcome": "ok", "guesses_remaining": 7}'"""

pytestmark = pytest.mark.slow


@pytest.fixture
def run(monkeypatch, capsys):
    def run(*words):
        monkeypatch.setattr("sys.argv", ["quorumvault", "conformance", *map(str, words)])
        with pytest.raises(SystemExit) as ended:
            main()
        return ended.value.code, *capsys.readouterr()

    return run


def test_the_example_client_continues_after_it_is_killed(run):
    code, out, _ = run(
        "--exec", SDK, "--only", "killed-at-proof,busy", "--skip", "b*", "-o", "json"
    )
    report = json.loads(out)
    assert (code, report["passed"], report["failed"], report["skipped"]) == (0, 1, 0, 1)
    assert "result: unavailable" in report["scenarios"][1]["trace"]  # it had no time for a message


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_the_example_client_passes_every_scenario_in_real_time(run):
    code, out, _ = run("--exec", SDK)
    assert code == 0, out
    assert out.endswith(" passed, 0 failed, 0 skipped\n")


@pytest.mark.gate
def test_a_client_of_the_released_contract_is_driven_and_told_what_it_lacks(run):
    client = shlex.join([sys.executable, str(ROOT / "tests/support/chaos/released_client.py")])
    only = "password-second-form,change-password,succession-move"
    code, out, _ = run("--exec", client, "--only", only, "-o", "json")
    report = json.loads(out)
    assert code == 4
    assert [each["result"] for each in report["scenarios"]] == ["passed", "failed", "skipped"]
    assert "lack `password-change`" in report["scenarios"][1]["mistake"]
    assert [name for name, declared in report["features"].items() if declared] == ["second-form"]


def test_a_client_that_crashes_is_not_taken_for_one_without_optional_features(run):
    code, out, _ = run("--exec", "exit 3", "--only", "succession-move")
    assert code == 4
    assert "printed nothing" in out


@pytest.mark.parametrize(
    ("client", "says"),
    [
        ("echo boom >&2; exit 3", "printed nothing; exit code 3, stderr: boom"),
        ("""echo '{"outcome": "fine"}'""", "$.outcome"),
        (r"printf '\377\033[2J'", "is no result"),
        ("""echo log; echo '{"outcome": "locked"}'""", "ended with `locked`, expected `ok`"),
        (SEVEN, "no request reached the vault"),
    ],
)
def test_a_failure_is_reported_with_its_rule(run, client, says):
    code, out, _ = run("--exec", client, "--only", "status")
    assert code == 4
    assert says in out
    assert re.search(r"rule: +\w.*\n +see: +docs/protocol/\w+\.md#", out)
    assert "\033" not in out


@pytest.mark.parametrize(("words", "expected"), [(("--exec", "yes"), 4), ((), 124)])
def test_a_client_that_never_finishes_times_out(run, words, expected):
    code, out, err = run(*words, "--only", "register", "--timeout", 1)
    assert code == expected
    assert "--timeout" in out + err


@pytest.mark.parametrize(
    "words",
    [
        ("--only", "nothing"),
        ("--skip", "*"),
        ("--no-tls", "--only", "certificate-*"),
        ("--exec", ""),
        ("--exec", "./no-such-client"),
        ("--host", "http://localhost"),
    ],
)
def test_a_bad_option_is_named(run, words):
    code, out, err = run(*words)
    assert (code, out) == (2, "")
    assert words[0] in err


def test_a_port_in_use_is_named(run):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        code, _, err = run("--port", port - 1)
    assert code == 8
    assert f"port {port}" in err


def test_the_authority_is_kept_and_a_damaged_one_refused(run, tmp_path):
    tasks, certificate = tmp_path / "tasks", tmp_path / "ca/conformance-ca.pem"
    words = ("--ca-dir", certificate.parent, "--only", "register", "--exec", f"cat >> {tasks}")
    run(*words)
    run(*words)
    given = [json.loads(line)["ca_pem"] for line in tasks.read_text().splitlines()]
    assert given == [certificate.read_text()] * 2
    certificate.write_text("damaged")
    code, _, err = run(*words)
    assert code == 2
    assert "--ca-dir" in err


def fetch(method, url, body=None, **headers):
    parts = urlsplit(url)
    with contextlib.closing(http.client.HTTPConnection(parts.netloc)) as connection:
        connection.request(method, parts.path, body, headers)
        response = connection.getresponse()
        assert response.headers["Access-Control-Allow-Origin"] == "*"
        return response.status, response.read().decode()


def test_a_browser_and_a_person_get_tasks_over_http():
    words = [
        "conformance",
        "--no-tls",
        "--only",
        "status,register,certificate-host,succession-move",
        "-o",
        "json",
    ]
    command = [sys.executable, "-m", "quorumvault_cli", *words]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as server:
        try:
            url = re.search(r"(http://\S+)/task", server.stderr.readline())[1]
            task = json.loads(fetch("GET", f"{url}/task")[1])
            record = task["endpoints"][0]["url"] + "/v1/record"
            assert fetch("OPTIONS", record)[0] == 204
            assert fetch("GET", record, Authorization=f"Bearer {task['token']}")[0] == 200
            form = url + re.search(r'action="(.*?)"', fetch("GET", f"{url}/")[1])[1]
            assert fetch("POST", form, "outcome=ok&backup_key=&guesses_remaining=7")[0] == 303
            task = json.loads(fetch("GET", f"{url}/task")[1])
            assert fetch("POST", form, "outcome=ok")[0] == 409
            assert fetch("POST", f"{url}/result/{task['id']}", "{}")[0] == 400
            assert fetch("POST", f"{url}/result/{task['id']}", '{"outcome": "error"}')[0] == 204
            task = json.loads(fetch("GET", f"{url}/task")[1])
            assert (task["scenario"], task["operation"]) == ("features", "status")
            assert fetch("GET", record, Authorization=f"Bearer {task['token']}")[0] == 200
            declaration = "outcome=ok&features=sign-in+unknown+if-absent"
            assert fetch("POST", f"{url}/form/{task['id']}", declaration)[0] == 303
            assert fetch("GET", f"{url}/task")[0] == 204
            report = json.loads(server.communicate()[0])
        finally:
            server.kill()
    assert [each["result"] for each in report["scenarios"]] == [
        "passed",
        "failed",
        "skipped",
        "skipped",
    ]
    assert [name for name, has in report["features"].items() if has] == ["sign-in", "if-absent"]
    assert server.returncode == 4
