"""`quorumvault record`: output and exit codes."""

from __future__ import annotations

import json

import pytest
from typer.testing import CliRunner

from chaos.conformance.wire import problem
from quorumvault import errors
from quorumvault_cli import record
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.record import work
from quorumvault_cli.vault_errors import exit_code
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from tests.support.sdk.recoveries import serve
from tests.support.sdk.served_vault import skip_argon2, skip_pauses


class Shell:
    def __init__(self, served, folder, monkeypatch):
        self.served, self.folder = served, folder
        monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(served.connection_file()))
        monkeypatch.setenv("XDG_STATE_HOME", str(folder / "xdg"))
        monkeypatch.setenv("NO_COLOR", "1")

    def run(self, *arguments, password="right"):  # noqa: S107
        command = [arguments[0], "--account", "alice", "-o", "json", *arguments[1:]]
        if arguments[0] in {"register", "recover"}:
            command += ["--password-file", "-"]
        return CliRunner().invoke(record.app, command, input=f"{password}\n")

    def code(self, *arguments, password="right"):  # noqa: S107
        error = self.run(*arguments, password=password).exception
        assert isinstance(error, Failure), error
        return error.exit_code


@pytest.fixture
def shell(served, tmp_path, monkeypatch):
    skip_argon2(monkeypatch)
    skip_pauses(monkeypatch)
    return Shell(served, tmp_path, monkeypatch)


def test_a_key_can_be_registered_recovered_inspected_and_deleted(shell):
    registered = json.loads(shell.run("register").stdout)
    assert registered["confirmed"] is True
    assert len(b64u_decode(registered["backup_key"])) == 32
    recovered = json.loads(shell.run("recover").stdout)
    assert recovered == {"backup_key": registered["backup_key"]}
    status = json.loads(shell.run("status").stdout)
    assert (status["state"], status["guesses_remaining"]) == ("active", 10)
    assert json.loads(shell.run("delete", "--yes").stdout) == {"state": "none", "had_key": True}
    assert json.loads(shell.run("status").stdout)["record_id"] == shell.served.vault.record_id.hex()
    assert shell.code("recover") == Exit.NOT_FOUND


def test_a_deletion_says_whether_there_was_a_key(shell):
    def deleted():
        result = shell.run("delete", "--yes", "-o", "text")
        assert result.exit_code == 0
        return " ".join(result.stderr.split())

    assert "has never had one" in deleted()
    shell.run("register")
    assert deleted() == "Deleted."
    assert "deleted earlier, or has moved" in deleted()
    assert json.loads(shell.run("delete", "--yes").stdout) == {"state": "none", "had_key": False}


def test_in_text_only_the_key_is_on_stdout(shell):
    key = b64u_encode(b"my own key")
    (shell.folder / "key").write_text(key + "\n")
    result = shell.run("register", "-o", "text", "--key-file", str(shell.folder / "key"))
    assert result.stdout == key + "\n"
    assert "Registered" in result.stderr
    assert shell.run("recover", "-o", "text").stdout == key + "\n"
    assert "state: active" in shell.run("status", "-o", "text").stdout


def test_a_weak_password_needs_an_option(shell):
    refusal = shell.run("register", password="123456")
    assert (refusal.exception.exit_code, shell.served.vault.record) == (Exit.USAGE, None)
    assert "--allow-weak-password" in str(refusal.exception)
    assert json.loads(refusal.stdout)["reason"] == "common"
    assert shell.run("register", "--allow-weak-password", password="123456").exit_code == 0


def test_a_weak_password_that_is_typed_is_asked_for_again(shell, monkeypatch):
    typed = ["1", "1", "right", "right", "qwertz", "qwertz", "a better one", "a better one"]
    monkeypatch.setattr(work, "_read_password", lambda *_: None)
    monkeypatch.setattr(work, "ask_secret", lambda _: typed.pop(0))
    monkeypatch.setattr(work, "ask_guess", lambda _: "right")
    assert "fewer than four characters" in " ".join(shell.run("register").stderr.split())
    assert "most common ones" in " ".join(shell.run("change-password").stderr.split())
    assert typed == []
    monkeypatch.setattr(work, "ask_guess", lambda _: "a better one")
    assert shell.run("recover").exit_code == 0


def test_a_refused_password_does_not_abandon_the_interrupted_registration(shell):
    serve(shell.served.vault, put=lambda _: problem(503, "no-quorum", retry_after=600))
    assert isinstance(shell.run("register").exception.__cause__, errors.Unavailable)
    serve(shell.served.vault)
    assert shell.code("register", "--abandon", password="123456") == Exit.USAGE
    assert isinstance(shell.run("register").exception.__cause__, errors.Unfinished)
    assert "is discarded" in shell.run("register", "--abandon", password="another").stderr
    assert shell.run("recover", password="another").exit_code == 0


def test_a_second_registration_destroys_a_key_only_when_told_to(shell):
    first = json.loads(shell.run("register").stdout)["backup_key"]
    assert shell.code("register") == Exit.CONFLICT
    advice = str(shell.run("register").exception)
    assert advice.index("record recover") < advice.index("--replace")
    assert json.loads(shell.run("recover").stdout)["backup_key"] == first
    second = json.loads(shell.run("register", "--replace").stdout)["backup_key"]
    assert second != first
    assert json.loads(shell.run("recover").stdout)["backup_key"] == second


def test_a_wrong_password_shows_the_remaining_guesses_and_exits_with_6(shell):
    shell.run("register")
    result = shell.run("recover", password="wrong")
    assert result.exception.exit_code == Exit.DENIED
    told = json.loads(result.stdout)
    assert told["error"] == "WrongPassword"
    assert told["guesses_remaining"] == 9
    assert told["charged"] == "yes"
    assert "9 guesses remain" in str(result.exception)


@pytest.mark.parametrize(
    ("status", "code", "ends"),
    [
        (423, "locked", Exit.DENIED),
        (401, "token", Exit.DENIED),
        (404, "not-registered", Exit.NOT_FOUND),
        (409, "superseded", Exit.CONFLICT),
        (400, "malformed", Exit.UNEXPECTED),
    ],
)
def test_every_final_refusal_has_its_exit_code(shell, monkeypatch, status, code, ends):
    skip_pauses(monkeypatch)
    shell.served.vault.interfere = lambda call, answer: (
        problem(status, code) if call.path == "/v1/attempts" else answer()
    )
    assert shell.code("recover") == ends


def test_no_connection_exits_with_3(shell):
    for node in range(1, 6):
        shell.served.kill(node)
    assert shell.code("status", "--timeout", "10") == Exit.CONNECTION


def test_no_quorum_exits_with_5_and_says_that_nothing_was_counted(shell):
    # Without this wait, a last try could be under way at the deadline, and might have counted.
    shell.served.vault.interfere = lambda call, answer: (
        problem(503, "no-quorum", retry_after=60) if call.path == "/v1/attempts" else answer()
    )
    result = shell.run("recover", "--timeout", "10")
    assert result.exception.exit_code == Exit.NO_QUORUM
    assert json.loads(result.stdout)["charged"] == "no"


@pytest.mark.parametrize(
    ("reason", "ends"),
    [
        ("unreachable", Exit.CONNECTION),
        ("timeout", Exit.TIMEOUT),
        ("no-quorum", Exit.NO_QUORUM),
        ("hsm-unavailable", Exit.NO_QUORUM),
        ("ledger-full", Exit.DEGRADED),
        ("draining", Exit.DEGRADED),
        ("busy", Exit.DEGRADED),
    ],
)
def test_every_reason_of_unavailability_has_its_exit_code(reason, ends):
    assert exit_code(errors.Unavailable("x", reason=reason, charged="no")) == ends


def test_every_error_of_the_sdk_has_an_exit_code():
    for kind in errors.VaultError.__subclasses__():
        if kind not in {errors.WrongPassword, errors.Unavailable}:
            assert exit_code(kind("x")) in Exit


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["status"], "--account"),
        (["status", "--endpoint", "https://x"], "--ca"),
        (["recover", "--account", "a"], "--password-file"),
        (["recover", "--account", "a", "--password-file", "/nowhere"], "cannot be read"),
        (["recover", "--account", "a", "--password-file", "/dev/null"], "password"),
        (["delete", "--account", "a"], "--yes"),
        (["register", "--account", "a", "--resume", "--abandon"], "exclude"),
        (["register", "--account", "a", "--resume"], "no interrupted"),
    ],
)
def test_wrong_usage_exits_with_2_and_says_what_to_do(shell, arguments, says):
    assert shell.folder.exists()
    result = CliRunner().invoke(record.app, arguments)
    failure = result.exception if isinstance(result.exception, Failure) else result
    assert failure.exit_code == Exit.USAGE
    assert says in f"{result.stderr}{result.exception}"


def test_a_broken_connection_file_is_a_usage_error(shell, tmp_path):
    path = tmp_path / "broken.json"
    path.write_text("{}")
    assert shell.code("status", "--connection", str(path)) == Exit.USAGE
    assert shell.code("status", "--connection", str(tmp_path / "none")) == Exit.USAGE


def test_endpoint_and_token_file_work_without_the_tenants_key(shell, served):
    from quorumvault import connection

    token = connection.load(served.folder / "connection.json").token("alice")
    (shell.folder / "token").write_text(token)
    command = ["status", "-o", "json", "--ca", str(served.ca)]
    command += ["--token-file", str(shell.folder / "token")]
    for url in served.urls.values():
        command += ["--endpoint", url]
    assert json.loads(CliRunner().invoke(record.app, command).stdout)["state"] == "none"


def test_the_state_file_names_no_account(shell):
    shell.run("register")
    names = [p.name for p in (shell.folder / "xdg").rglob("*")]
    assert names
    assert not [name for name in names if "alice" in name]
