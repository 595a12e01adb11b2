"""The roles in operators' certificates, and the list of withdrawals, without running nodes."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path
from typing import get_args

import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from typer.testing import CliRunner

from cluster.transport.certificates import APPLE_MAX_DAYS, Role, issued_at
from node import withdrawals
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import AdminClient
from quorumvault_admin.directory import load
from quorumvault_cli.program import app
from quorumvault_engines.inputs import InputError
from tests.support.admin.directory_commands import (
    ROTATION_STEPS,
    file_contents,
    run,
    take_rotation_steps,
)
from tests.support.admin.external_ca import ExternalCa


def issue(directory, name, *options, out="ada"):
    return run("certs", "issue", directory, "--operator", name, "--out", directory / out, *options)


def role_in(directory, folder="ada"):
    return key_pair.operator_of(directory / folder / "cert.pem", load(directory).cluster_id).role


@pytest.mark.parametrize(
    ("name", "wanted", "role", "word"),
    [
        ("ada", None, "viewer", "viewer"),
        ("ada", "support", "support", "support"),
        ("ada", "backup", "backup", "backup"),
        ("ada", "admin", "admin", "operator"),
        ("services", None, "backup", "operator"),
        ("services", "backup", "backup", "operator"),
    ],
)
def test_the_role_is_in_the_uri_and_the_subject_has_only_the_name(
    directory, name, wanted, role, word
):
    assert issue(directory, name, *(["--role", wanted] if wanted else []))[0] == 0
    found = key_pair.certificate(directory / "ada/cert.pem")
    assert key_pair.uris(found) == [f"quorumvault://{load(directory).cluster_id}/{word}/{name}"]
    assert (found.subject.rfc4514_string(), role_in(directory)) == (f"CN={name}", role)
    assert f'"role":"{role}"' in (directory / "audit.jsonl").read_text()


@pytest.mark.parametrize(
    "options",
    [("--operator=services", "--role=admin"), ("--node=1", "--role=admin"), ("--role=admin",)],
)
def test_a_role_that_cannot_apply_is_refused(directory, options):
    before = file_contents(directory)
    assert run("certs", "issue", directory, "--out", directory / "new", *options)[0] == 2
    assert file_contents(directory) == before


def test_only_the_same_operators_certificate_is_replaced(directory):
    issue(directory, "ada", "--role=admin")
    before = (directory / "ada/key.pem").read_bytes()
    assert issue(directory, "bob")[0] == 8
    assert (directory / "ada/key.pem").read_bytes() == before
    assert issue(directory, "ada", "--role=viewer")[0] == 0
    assert role_in(directory) == "viewer"


@pytest.mark.parametrize("role", get_args(Role))
def test_every_kind_of_renewal_keeps_the_role(directory, tmp_path, role):
    assert issue(directory, "operator", "--role", role, out="operator")[0] == 0
    external = ExternalCa(tmp_path)
    connection = ("--connection", directory / "operator/connection.json")
    keys = set()

    def check(code=0):
        keys.add((directory / "operator/key.pem").read_bytes())
        assert (code, role_in(directory, "operator")) == (0, role)

    check(issue(directory, "operator", out="operator")[0])
    check(run("certs", "renew", directory, "--all")[0])
    take_rotation_steps(directory, *ROTATION_STEPS)
    check()
    external.trust(directory / "ca.pem")
    check(run("certs", "renew", *connection, "--sign-command", external.command())[0])
    assert len(keys) == 4


@pytest.mark.parametrize("days", [1, APPLE_MAX_DAYS - 1, APPLE_MAX_DAYS, APPLE_MAX_DAYS + 1])
def test_a_withdrawal_goes_by_the_second_of_issue_and_not_by_the_backdating(directory, days):
    began = int(time.time())
    issue(directory, "ada", "--days", days)
    found = key_pair.certificate(directory / "ada/cert.pem")
    second = int(issued_at(found).timestamp())
    assert began <= second <= time.time()
    for before, is_covered in ((second, False), (second + 1, True)):
        withdrawals.add(directory, {"ada": before})
        running, der = withdrawals.RunningWithdrawals(directory), found.public_bytes(Encoding.DER)
        assert (running.covers("ada", der), running.covers("Ada", der)) == (is_covered, False)


@pytest.mark.parametrize("text", ["", "[]", '{"ada": "soon"}', '{"ada": 1', '{"a b": 1}'])
def test_a_damaged_list_is_never_taken_for_an_empty_one(directory, text):
    (directory / withdrawals.FILE_NAME).write_text(text)
    with pytest.raises(InputError, match="copy that file from a node"):
        withdrawals.RunningWithdrawals(directory)
    assert run("certs", "withdraw", directory)[0] == 2


async def test_a_withdrawal_that_cannot_be_stored_is_enforced_and_stored_by_the_next(tmp_path):
    running = withdrawals.RunningWithdrawals(folder := Path(tmp_path, "missing"))
    with pytest.raises(FileNotFoundError):
        await running.extend({"ada": 5})
    assert running.current == {"ada": 5}
    await asyncio.to_thread(folder.mkdir)
    await asyncio.gather(*(running.extend({f"n{n}": 1}) for n in range(20)))
    assert withdrawals.read(folder) == {"ada": 5} | {f"n{n}": 1 for n in range(20)}


@pytest.fixture
def lists(monkeypatch):
    """The lists of five nodes that merge what they are sent."""
    found = {node: {} for node in range(1, 6)}

    def call(_client, node, _method, _path, body, _timeout_s):
        found[node] = withdrawals.merge(found[node], json.loads(body))
        return json.dumps(found[node]).encode()

    monkeypatch.setattr(AdminClient, "call", call)
    monkeypatch.setattr(AdminClient, "statuses", lambda _: {})
    return found


def test_an_old_directory_learns_what_two_nodes_have_but_not_what_one_claims(directory, lists):
    lists[1], lists[2] = {"ada": 7, "operator": 9}, {"ada": 5}
    assert run("certs", "withdraw", directory)[0] == 0
    assert withdrawals.read(directory) == lists[5] == {"ada": 5}


@pytest.mark.parametrize(
    ("name", "is_external", "warning"),
    [
        ("Ada", False, "check the spelling"),
        ("ada", True, "at the external CA first"),
        ("operator", False, "certs renew"),
        ("services", False, "backups stop"),
    ],
)
def test_a_withdrawal_that_needs_another_step_says_so(
    directory, tmp_path, lists, name, is_external, warning
):
    issue(directory, "ada")
    if is_external:
        ExternalCa(tmp_path).trust(directory / "ca.pem")
    done = CliRunner().invoke(app, ["certs", "withdraw", str(directory), "--operator", name])
    (line,) = (each for each in done.stderr.splitlines() if "has the list" not in each)
    assert (done.exit_code, warning in line) == (0, True)
    assert all(each.keys() == {name} for each in lists.values())


def test_the_default_role_is_said_with_the_option_for_more(directory):
    words = ["certs", "issue", str(directory), "--operator=ada", f"--out={directory}/ada"]
    said = CliRunner().invoke(app, words).stderr
    assert ("has the role viewer" in said, "--role admin" in said) == (True, True)


def test_a_restore_gives_every_node_the_list(lost):
    withdrawals.add(lost.directory, {"ada": 5})
    lost.backup()
    lost.prepare()
    assert [withdrawals.read(each) for each in lost.directory.glob("nodes/*")] == [{"ada": 5}] * 5
