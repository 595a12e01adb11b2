"""Commands with options as people type them: done as meant, or refused before anything happens."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from cluster.membership import cluster_file
from node.config import tls_files
from quorumvault import Vault, errors
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.members.plan import change_of
from quorumvault_admin.restore.next_life import move_seats
from quorumvault_cli import chaos
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app
from quorumvault_cli.record import work
from quorumvault_engines.encoding import b64u_decode
from quorumvault_engines.inputs import InputError
from tests.support.admin.admin_servers import AdminServers
from tests.support.admin.directory_commands import read_tls_files
from tests.support.node.node_toml import SOFTHSM
from tests.support.sdk.served_vault import skip_argon2


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("QUORUMVAULT_CONNECTION", "connection.json")


@pytest.fixture
def servers(tmp_path):
    made = AdminServers(tmp_path)
    yield made
    made.close()


@pytest.fixture
def phone(served, monkeypatch):
    skip_argon2(monkeypatch)
    with Vault.from_connection(served.connection_file(), "alice", state_file=None) as vault:
        yield vault


def run(command):
    return CliRunner().invoke(app, command, catch_exceptions=False)


def refused(command, code=Exit.USAGE):
    with pytest.raises(Failure) as caught:
        run(command)
    assert caught.value.exit_code == code, caught.value
    return str(caught.value)


def process(command, **environment):
    return subprocess.run(
        [sys.executable, "-m", "quorumvault_cli", *command.split()],
        env=os.environ | environment,
        capture_output=True,
        check=False,
    )


def record(command, password, name="password"):
    Path(name).write_bytes(password)
    return f"record {command} --account alice --password-file {name}"


def test_a_password_saved_by_notepad_and_a_hex_key_are_read_as_intended(phone):
    Path("key").write_text("ab" * 32)
    command = record("register --key-file key", "cafe\u0301\r\n".encode("utf-8-sig"))
    assert "write hex: or base64url:" in refused(command)
    Path("key").write_text("hex:" + "ab" * 32)
    assert "byte-order mark" in run(command).stderr
    assert phone.recover("caf\xe9".encode()) == b"\xab" * 32


def test_an_ambiguous_password_file_is_refused_before_the_vault_is_asked(served):
    served.connection_file()
    calls = []
    served.vault.interfere = lambda call, answer: calls.append(call) or answer()
    for data in (b"pw\n\n", b"pw\nnote", b"caf\xe9", "pw".encode("utf-16")):
        for command in ("recover", "register"):
            assert "--password-file password" in refused(record(command, data))
    assert not calls


def test_a_key_registered_with_raw_file_bytes_can_get_a_typable_password(phone):
    old = b"\xef\xbb\xbfcaf\xe9\n"
    key = phone.register(old).backup_key
    Path("new").write_text("typable\n")
    done = run(record("change-password --new-password-file new", old + b"\n", "old.verbatim"))
    assert (done.exit_code, done.stdout) == (0, "")
    assert b64u_decode(run(record("recover", b"typable")).stdout.strip()) == key


def test_a_key_that_appears_after_the_question_is_not_replaced(phone, monkeypatch):
    confirm = work._confirm_replacement

    def overtaken(vault, options):
        answer = confirm(vault, options)
        phone.register("theirs", b"their key")
        return answer

    monkeypatch.setattr(work, "_confirm_replacement", overtaken)
    assert "--replace" in refused(record("register", b"mine"), Exit.CONFLICT)
    assert phone.recover("theirs") == b"their key"


@pytest.mark.slow
def test_an_exhausted_key_is_not_replaced_without_a_question(served):
    path = served.connection_file()
    with Vault.from_connection(path, "alice", state_file=None, hazmat_identity_ksf=True) as vault:
        vault.register("right")
        for number in range(10):
            with pytest.raises(errors.WrongPassword):
                vault.recover(f"wrong {number}")
        assert vault.status().state == "exhausted"
    assert "--replace" in refused(record("register", b"another"), Exit.CONFLICT)


def test_nothing_is_sent_to_another_node_than_the_one_named(servers):
    servers.urls = dict(reversed(servers.urls.items()))
    servers.connection_file()
    for command in ("drain", "undrain", "reload"):
        assert "node 1 answers" in refused(f"node {command} 5", Exit.CONFLICT)
    assert run("events --node 5").exit_code == Exit.CONFLICT
    assert not servers.calls
    run("debug bundle")
    assert {node for node, _, _ in servers.calls} == {3}


def test_a_connection_file_with_fewer_endpoints_than_admin_urls_is_refused(servers):
    endpoints = json.loads(servers.connection_file().read_text())["endpoints"]
    servers.connection_file(endpoints=endpoints[:3])
    assert "3 endpoints and 5 admin.urls" in refused("cluster status")


@pytest.mark.slow
def test_a_name_that_the_terminal_cannot_show_is_escaped(servers):
    path = servers.connection_file()
    path.write_text(path.read_text().replace("amsterdam", "Łódź"))
    servers.stop(2)
    assert b"\\u0141\xf3d" in process("cluster status", PYTHONIOENCODING="latin-1").stdout


def create(name, *hosts):
    nodes = " ".join(f"--node 'dc-{n}@{host}'" for n, host in enumerate(hosts))
    return f"cluster create c --name '{name}' {nodes}"


def test_all_mistakes_in_the_options_of_a_new_cluster_are_reported_together():
    said = refused(create("my vault", "10.1.0.256", "a.test", "A.test.", "::", "b..test"))
    assert said.count("--node") == 4
    assert "--name 'my vault'" in said
    assert not Path("c").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("host", "reason"),
    [
        ("224.0.0.1", "multicast"),
        ("[ff02::1]", "multicast"),
        ("[::ffff:224.0.0.1]", "multicast"),
        ("255.255.255.255", "broadcast"),
        ("169.254.7.7", "link-local"),
        ("[fe80::1]", "link-local"),
        ("[2001:db8::1%eth0]", "names an interface"),
        ("[::]", "all addresses"),
    ],
)
def test_a_host_that_cannot_work_is_refused_but_a_vault_that_has_it_opens(host, reason):
    others = ("10.0.0.255", "fd00::1", "100.64.0.1", "::1")
    assert reason in refused(create("v", host, *others))
    run(create("v", "a.test", *others))
    path = Path("c/cluster.json")
    path.write_text(path.read_text().replace("a.test", host))
    cluster = cluster_file.load(path)
    assert change_of(cluster, 1, None, {"ops": f"{host}:1"}).new == 6
    with pytest.raises(InvalidInputError, match=reason):
        change_of(cluster, 2, None, {"ops": f"{host}:1"})
    with pytest.raises(InputError, match=reason):
        move_seats(cluster, [f"2={host}"])


def test_hosts_are_stored_in_their_usual_form():
    run(create("v", "[2001:db8::1]", "2001:DB8:0::2", " 10.1.0.3 ", "A.Test.", "b"))
    hosts = [each.peer[:-5] for each in cluster_file.load(Path("c/cluster.json")).nodes]
    assert hosts == ["[2001:db8::1]", "[2001:db8::2]", "10.1.0.3", "a.test.", "b"]


def test_a_final_dot_reaches_an_app_but_no_certificate():
    run(create("v", "a.test.", "localhost.", "10.1.0.3.", "b", "c"))
    run("cluster app-file app.json --connection c/operator/connection.json")
    hosts = [each.peer[:-5] for each in cluster_file.load(Path("c/cluster.json")).nodes]
    assert hosts[:3] == ["a.test.", "localhost", "10.1.0.3"]
    assert "https://a.test.:8443" in Path("c/operator/connection.json").read_text()
    assert "https://a.test.:8443" in Path("app.json").read_text()
    assert "a.test" in tls_files.hosts(read_tls_files(Path("c"), "nodes/1").own)


@pytest.mark.parametrize(
    ("command", "says"),
    [
        ("certs issue c --out o --operator 'Anna Smith'", "--operator 'Anna Smith'"),
        ("certs show /dev/zero", "over 1 MiB"),
        ("member replace 1 --cluster c --peer 10.1.0.256:1", "--peer '10.1.0.256:1'"),
        (f"hsm destroy --yes --module m --pin-file p --token-label {'é' * 17}", "--token-label"),
        ("record status --endpoint 127.0.0.1:1 --ca c --token-file t", "--endpoint"),
    ],
)
def test_an_error_message_quotes_what_the_user_typed(command, says):
    assert says in refused(command)


def test_a_range_of_seeds_can_be_written_with_a_hyphen():
    assert list(chaos._seeds("1-3")) == [1, 2, 3]


@pytest.mark.slow
def test_a_pin_with_a_byte_order_mark_works_only_from_a_verbatim_file(tmp_path):
    Path("tokens").mkdir()
    Path("conf").write_text(f"directories.tokendir = {tmp_path}/tokens\n")
    init = ["--init-token", "--free", "--label", "t", "--so-pin", "5678", "--pin", "\ufeff1234"]
    conf = {"SOFTHSM2_CONF": str(tmp_path / "conf")}
    subprocess.run(["/usr/bin/softhsm2-util", *init], env=conf, check=True)
    for name, code, says in (("pin", 6, b"refused the PIN"), ("pin.verbatim", 0, b"0 objects")):
        Path(name).write_bytes("1234\r\n".encode("utf-8-sig"))
        command = f"hsm destroy --yes --module {SOFTHSM} --token-label t --pin-file {name}"
        done = process(command, **conf)
        assert (done.returncode, says in done.stderr) == (code, True), done.stderr
