"""`quorumvault-local` finds everything in node.toml, and acts on a real node and its token."""

from __future__ import annotations

import fcntl
import shutil
import socket
import subprocess
import sys

import pytest

from node.monitoring.verdict import Silent
from quorumvault_admin import https, local_node
from quorumvault_admin.certs import key_pair
from tests.support import ROOT, forked
from tests.support.abilities import skip_unless_mounting_is_allowed
from tests.support.node import node_folders
from tests.support.node.running import running

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def provisioned(tmp_path_factory):
    return node_folders.make(tmp_path_factory.mktemp("local") / "node")


@pytest.fixture
def node_folder(provisioned, tmp_path):
    return provisioned.copy(tmp_path / "node")


@pytest.fixture
def blank(node_folder):
    """A machine with the node's files, but without a token and PINs."""
    shutil.rmtree(node_folder.root / "tokens")
    for name in ("pin", "so-pin"):
        (node_folder.root / name).unlink()
    node_folder.write()
    shutil.copy(node_folder.authority / "seats/seat-1.package", node_folder.root / "seat.package")
    return node_folder


def local(node_folder, *arguments: str) -> tuple[int, str]:
    variables = node_folder._variables() | {"QUORUMVAULT_LOCAL_CONFIG": str(node_folder.config)}
    done = forked.run(arguments, variables, module="quorumvault_cli.local")
    return done.returncode, done.stdout + done.stderr


def words(node_folder) -> list[str]:
    return [f"--words-file={each}" for each in sorted(node_folder.root.glob("words-*"))]


def files(node_folder) -> dict[str, bytes]:
    return {str(each): each.read_bytes() for each in node_folder.root.rglob("*") if each.is_file()}


def test_a_resumed_provisioning_does_only_what_is_left(blank):
    assert local(blank, "provision", "--resume", "--needs-pins") == (0, "yes\n")
    assert "has the keys of seat 1" in local(blank, "provision", "--resume", *words(blank))[1]
    (blank.root / "so-pin").unlink()
    assert "has this node's keys already" in local(blank, "provision", "--resume")[1]
    assert local(blank, "provision", "--init-token", "--needs-pins")[0] == 8
    assert not (blank.root / "so-pin").exists()


def test_a_token_is_provisioned_gets_a_new_pin_and_is_destroyed(blank):
    pin, new = blank.root / "pin", blank.root / "pin.new"
    before = files(blank)
    assert local(blank, "provision", "--check", "--init-token", *words(blank))[0] == 0
    assert files(blank) == before

    code, said = local(blank, "provision", "--init-token", *words(blank))
    assert (code, said.count("wrote a random PIN")) == (0, 2), said
    assert pin.stat().st_mode & 0o077 == 0
    assert pin.read_text().strip() not in said

    new.write_text("another PIN\n")
    assert local(blank, "change-pin") == (
        0,
        f"token 'seat-1' now has the new PIN, and so has {pin}\n",
    )
    assert (pin.read_text(), new.exists()) == ("another PIN\n", False)
    assert pin.stat().st_mode & 0o077 == 0

    code, said = local(blank, "destroy", "--yes")
    assert (code, "objects destroyed on token 'seat-1'" in said) == (0, True), said
    assert "belongs to node 1 (" in said
    code, said = local(blank, "doctor")
    assert (code, "quorumvault-local provision" in said) == (2, True), said


@pytest.mark.parametrize("missing", ["node.toml", "cluster.json", "seat.package", "library.so"])
def test_provision_names_a_missing_file_and_creates_nothing(blank, missing):
    path = blank.root / missing
    path.unlink(missing_ok=True)
    if missing == "library.so":
        blank.edit(node_folders.SOFTHSM, str(path))
    before = files(blank)
    code, said = local(blank, "provision", "--init-token", *words(blank))
    assert (code, str(path) in said) == (2, True), said
    assert files(blank) == before


@pytest.mark.parametrize("name", ["pin", "so-pin"])
def test_no_pin_is_made_up_for_a_token_that_exists(node_folder, name):
    """The operator would take it for the token's PIN, and the node would try it."""
    (node_folder.root / name).unlink()
    before = files(node_folder)
    package = f"--package={node_folder.authority}/seats/seat-1.package"
    code, said = local(node_folder, "provision", "--init-token", package, *words(node_folder))
    assert (code, "exists already" in said) == (8, True), said
    assert files(node_folder) == before


@pytest.mark.parametrize("arguments", [["provision"], ["destroy", "--yes"], ["doctor"]])
def test_a_missing_pin_file_is_named(blank, arguments):
    code, said = local(blank, *arguments)
    assert (code, f"{blank.root / 'pin'} cannot be read" in said) == (2, True), said


@pytest.mark.parametrize("new", [None, "1234-pin\n"])
def test_a_missing_or_unchanged_new_pin_is_refused(node_folder, new):
    if new:
        (node_folder.root / "pin.new").write_text(new)
    before = files(node_folder)
    code, said = local(node_folder, "change-pin")
    assert (code, "pin.new" in said) == (2, True), said
    assert files(node_folder) == before


def test_a_running_node_shows_its_state_reloads_and_keeps_its_keys(node_folder):
    def check() -> None:
        code, failing = local(node_folder, "ready")
        assert (code, "[-]" in failing, "[+]" in failing) == (4, True, False), failing
        assert failing.endswith("not ready\n")
        assert "[+]" in local(node_folder, "ready", "--verbose")[1]
        assert local(node_folder, "destroy", "--yes") == (
            2,
            "quorumvault: the node is running: stop it first\n",
        )

        renewed = node_folder.run(
            "certs", "renew", str(node_folder.authority), "--node=1", "--days=200"
        )
        assert "'quorumvault-local reload'" in renewed[2]
        for name in ("cert.pem", "key.pem"):
            shutil.copy(node_folder.authority / "nodes/1" / name, node_folder.root)
        expiry = key_pair.certificate(node_folder.root / "cert.pem").not_valid_after_utc
        code, said = local(node_folder, "reload")
        assert (code, f"valid until {expiry:%Y-%m-%d}" in said) == (0, True), said

        node_folder.edit("concurrent_requests", "misspelt")
        code, said = local(node_folder, "reload")
        assert (code, "misspelt" in said) == (2, True), said
        code, said = local(
            node_folder, "metrics", "configuration_refused", "quorumvault_tls_not_after"
        )
        samples = dict(line.rsplit(" ", 1) for line in said.splitlines())
        assert float(samples.pop("quorumvault_configuration_refused")) == 0
        assert all(name.startswith("quorumvault_tls_not_after") for name in samples)
        assert str(int(expiry.timestamp())) in samples.values()
        code, said = local(node_folder, "metrics", "build_info", "no_such")
        assert (code, "'no_such'" in said) == (7, True), said

    running(node_folder, check)


def test_a_reload_fails_if_only_the_node_refuses_the_change(node_folder):
    """The command checks the files offline, but the node also contacts a new sink."""

    def check() -> None:
        accepted = node_folder.config.read_text()
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            address = f"tcp://127.0.0.1:{closed.getsockname()[1]}"
            node_folder.config.write_text(
                f'{accepted}\n[[sinks]]\nname = "a"\nsyslog = "{address}"\n'
            )
            code, said = local(node_folder, "reload")
        assert (code, "the node has refused" in said) == (2, True), said
        node_folder.config.write_text(accepted)
        assert local(node_folder, "reload")[0] == 0

    running(node_folder, check)


def test_a_reload_waits_for_a_node_that_is_too_busy_for_one_request(node_folder, monkeypatch):
    silences, get_all = [[Silent("no answer within 5 s")]], https.get_all
    monkeypatch.setattr(
        https, "get_all", lambda *given: silences.pop() if silences else get_all(*given)
    )
    expiry, _ = running(
        node_folder, lambda: local_node.reload(local_node.configuration(node_folder.config))
    )
    assert expiry == key_pair.certificate(node_folder.root / "cert.pem").not_valid_after_utc
    assert not silences


@pytest.mark.parametrize("name", ["ready", "metrics", "reload"])
def test_a_stopped_node_is_reported(node_folder, name):
    code, said = local(node_folder, name)
    assert (code, "the node does not" in said) == (3, True), said


@pytest.mark.parametrize("name", ["doctor", "reload"])
def test_a_node_in_another_container_is_not_taken_for_a_stopped_one(node_folder, name):
    skip_unless_mounting_is_allowed()
    node_folder.data.mkdir()
    variables = node_folder._variables() | {"QUORUMVAULT_LOCAL_CONFIG": str(node_folder.config)}
    apart = ["unshare", "--map-root-user", "--pid", "--fork", "--mount-proc"]
    with (node_folder.data / "node.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        done = subprocess.run(
            [*apart, sys.executable, "-m", "quorumvault_cli.local", name],
            cwd=ROOT,
            env=variables,
            capture_output=True,
            text=True,
            check=False,
        )
    assert (done.returncode, "runs in another container" in done.stderr) == (8, True), done.stderr


def test_options_reach_the_command_that_does_the_work(node_folder):
    assert local(node_folder, "validate", "--offline")[0] == 0
    code, said = local(node_folder, "restore", "--from", str(node_folder.root))
    assert (code, "names no restore" in said) == (2, True), said
    code, said = local(node_folder, "renew", "--if-due", "--sign-command", "false")
    assert (code, "is not due" in said) == (0, True), said
