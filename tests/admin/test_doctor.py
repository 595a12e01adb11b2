"""`quorumvault doctor` reports each fault with its next step.

A node is provisioned on a real SoftHSM token and has run once. Each test puts a fault into a copy
of its folder, and runs the real command there.
"""

from __future__ import annotations

import json
import os
import shutil
import socket
import time
from dataclasses import dataclass
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from typer.testing import CliRunner

from chaos.process import clock, disk, disk_shim
from chaos.process.clock import WallClock
from chaos.process.disk_shim import DiskShim
from cluster.membership import cluster_file
from cluster.transport import certificates
from hsm.errors import ModuleMissing
from hsm.module import get_module
from node.config import node_toml
from quorumvault_admin.doctor import hsm
from quorumvault_admin.probe import ISSUER
from quorumvault_cli.program import app
from tests.support.node import node_folders
from tests.support.node.node_toml import SOFTHSM
from tests.support.node.running import running
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
OF_THE_MACHINE = {"file system", "fsync", "time synchronisation", "memory"}
"""Checks whose results depend on the machine that runs the tests."""
LEFT_BYTES = 3 << 20


@pytest.fixture(scope="module")
def healthy(tmp_path_factory):
    """A node that was provisioned and has run once."""
    made = node_folders.make(tmp_path_factory.mktemp("doctor"))
    running(made, lambda: stamped(made, 1))
    return made


@dataclass
class SecondRun:
    """A copy of the node that has run a second time, and the findings while it ran."""

    node_folder: node_folders.NodeFolder
    found: tuple[int, dict[str, dict[str, str]]]
    ended: int


@pytest.fixture(scope="module")
def second_run(healthy, tmp_path_factory):
    node_folder = healthy.copy(tmp_path_factory.mktemp("second") / "node")
    found, ended = running(node_folder, lambda: stamped(node_folder, 2))
    return SecondRun(node_folder, found, ended)


@pytest.fixture
def copy(healthy, tmp_path):
    return healthy.copy(tmp_path / "node")


def examined(node_folder, *options: str) -> tuple[int, dict[str, dict[str, str]]]:
    """Exit code, and the findings by name."""
    code, out, err = node_folder.run(
        "doctor", "--config", str(node_folder.config), "-o", "json", *options
    )
    assert not err
    return code, {each["check"]: each for each in json.loads(out)["findings"]}


def stamped(node_folder, life: int) -> tuple[int, dict[str, dict[str, str]]]:
    """The findings once the running node has updated its stamp, which is after /livez."""
    seen = []

    def now() -> bool:
        seen.append(examined(node_folder))
        return f"start {life};" in seen[-1][1]["HSM stamp"]["found"]

    wait_until(now, timeout_s=120)
    return seen[-1]


def bad(findings, level="fail") -> set[str]:
    return {name for name, each in findings.items() if each["level"] == level} - OF_THE_MACHINE


def diagnosed(node_folder, check: str) -> str:
    """The only failed finding."""
    code, findings = examined(node_folder)
    assert bad(findings) == {check}
    assert code == 2
    assert findings[check]["next_step"]
    return f"{findings[check]['found']}; {findings[check]['next_step']}"


def contents(folder) -> dict[str, tuple[int, int]]:
    """Every file below, with its size and time of change."""
    return {
        str(path): (path.stat().st_size, path.stat().st_mtime_ns) for path in folder.rglob("*")
    } | {"": (0, folder.stat().st_mtime_ns)}


def test_a_sample_token_is_checked_and_never_printed(copy):
    key, now, file = Ed25519PrivateKey.generate(), int(time.time()), copy.root / "token"
    pem = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (copy.root / "tenant.pem").write_bytes(pem)
    claims = {"iss": "demo", "sub": "heidi", "iat": now, "exp": now + 600, "device": "primary"}
    for aud, sign in (("demo", "[ok]  "), ("other", "[FAIL]")):
        token = jwt.encode(
            claims | {"aud": aud, "scope": "vault:restore"}, jwt.Key.load(key, "EdDSA")
        )
        file.write_text(f"Bearer {token}\n")
        _, out, err = copy.run("doctor", "--config", str(copy.config), "--token-file", str(file))
        assert f"{sign} sample token: it has alg 'EdDSA', iss 'demo', aud '{aud}'" in out
        assert not any(secret in out + err for secret in ("heidi", *token.split(".")))


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["--online", "--token-file", "-"], "add --config"),
        (["--config", "node.toml", "--token-file", "-"], "(stdin) does not hold a JWT"),
        (["--config", "node.toml", "--token-file", "eyJ.hunter2.x"], "not the secret itself"),
    ],
)
def test_a_sample_that_cannot_be_checked_is_refused_and_not_printed(arguments, said):
    result = CliRunner().invoke(app, ["doctor", *arguments], input="opaque-hunter2")
    assert said in str(result.exception)
    assert "hunter2" not in f"{result.exception} {result.output}"


def test_a_healthy_node_has_no_problem_and_is_not_changed(copy):
    before = contents(copy.data)
    code, findings = examined(copy)
    assert contents(copy.data) == before
    assert bad(findings) == set()
    assert bad(findings, "warn") == set()
    expected = 0 if all(each["level"] == "ok" for each in findings.values()) else 4
    assert code == expected or findings["fsync"]["level"] == "fail"
    assert "start 1; the data directory is up to date" in findings["HSM stamp"]["found"]
    assert "9 keys are present and correct" in findings["HSM"]["found"]
    assert "; a stamp takes " in findings["HSM"]["found"]


def test_each_tenant_of_an_app_that_lacks_a_sign_in_limit_is_named(copy):
    age, guesses = "max_auth_age_s = 600", "guesses_per_sign_in = 3"
    limits = {"none": "", "age": age, "guesses": guesses, "both": f"{age}\n{guesses}", ISSUER: ""}
    key = 'alg = "EdDSA"\npublic_key_file = "tenant.pem"'
    tables = (f'\n[[tenants]]\niss = "{iss}"\n{key}\n{each}\n' for iss, each in limits.items())
    copy.config.write_text(copy.config.read_text() + "".join(tables))
    _, findings = examined(copy)
    assert not bad(findings, "warn")
    assert "for 'none', 'age', 'guesses', so" in findings["sign-in limits"]["found"]
    assert f"{age} and {guesses}" in findings["sign-in limits"]["found"]


def test_the_key_of_the_hsm_is_shown_and_compared_with_a_connection_file(copy):
    path = copy.authority / "operator" / "connection.json"
    fields = json.loads(path.read_text())
    keys = fields["signing_keys"]

    def compared(listed):
        path.write_text(json.dumps(fields | {"signing_keys": listed}))
        code, findings = examined(copy, "--connection", str(path))
        assert findings["signing key"]["found"].endswith(f"seat 1 has the public key {keys[0]}")
        return code, findings

    _, findings = compared(keys)
    assert bad(findings) | bad(findings, "warn") == set()
    assert "the connection file is correct" in findings["signing key"]["found"]
    _, findings = compared(None)
    assert bad(findings) | bad(findings, "warn") == set()
    assert "has no signing_keys" in findings["connection file"]["found"]
    code, findings = compared(keys[::-1])
    assert (code, bad(findings)) == (2, {"signing key"})
    assert "lists this key for seat 5" in findings["signing key"]["next_step"]

    copy.environment["QUORUMVAULT_CONNECTION"] = str(path)
    _, findings = examined(copy)
    assert findings["signing key"]["found"] == f"seat 1 has the public key {keys[0]}"


def test_doctor_recognises_the_running_node(second_run):
    _, findings = second_run.found
    assert bad(findings) | bad(findings, "warn") == {"readiness"}, "it has no peers"
    assert "the node runs as process" in findings["data directory"]["found"]
    assert "used by the running node" in findings["port client"]["found"]
    assert "not compared" in findings["HSM stamp"]["found"]
    assert second_run.ended == 0


def reissue(node_folder, *, hosts, days=398):
    """Issue another certificate for the node with its own CA."""
    authority = certificates.Authority(
        (node_folder.authority / "ca.pem").read_bytes(),
        (node_folder.authority / "offline" / "ca.key").read_bytes(),
    )
    cluster_id = json.loads((node_folder.root / "cluster.json").read_text())["cluster_id"]
    issued = certificates.issue(
        authority,
        uri=certificates.node_uri(cluster_id, 1),
        hosts=hosts,
        days=days,
        server=True,
        client=True,
    )
    (node_folder.root / "cert.pem").write_bytes(issued.cert_pem)
    (node_folder.root / "key.pem").write_bytes(issued.key_pem)


def test_an_expired_certificate_is_reported(copy, monkeypatch):
    past = certificates.dt.timedelta(days=-2)
    real = certificates._validity
    monkeypatch.setattr(
        certificates, "_validity", lambda days, **_: tuple(t + past for t in real(days))
    )
    reissue(copy, hosts=["127.0.0.1"], days=1)
    said = diagnosed(copy, "certificate dates")
    assert "expired" in said
    assert "certs renew" in said


def test_a_missing_certificate_is_reported(copy):
    (copy.root / "cert.pem").unlink()
    findings = examined(copy)[1]
    assert bad(findings) == {"file tls.cert_file", "certificate"}
    assert "put the file back" in findings["file tls.cert_file"]["next_step"]


def test_a_certificate_without_the_address_of_the_node_is_reported(copy):
    reissue(copy, hosts=["vault.example"])
    said = diagnosed(copy, "certificate names")
    assert "lacks 127.0.0.1" in said
    assert "certs renew DIR --node 1" in said


def test_the_key_of_another_node_is_reported(copy):
    shutil.copy2(copy.authority / "nodes" / "2" / "key.pem", copy.root / "key.pem")
    said = diagnosed(copy, "certificate key")
    assert "is not the key of tls.cert_file" in said
    assert "nodes/1" in said


def test_a_key_and_a_pin_file_with_open_permissions_are_reported(copy):
    (copy.root / "key.pem").chmod(0o604)
    (copy.root / "pin").chmod(0o640)
    code, out, _ = copy.run("doctor", "--config", str(copy.config))
    assert code == 2
    assert f"[FAIL] file tls.key_file: {copy.root}/key.pem, mode 0604: everybody" in out
    assert f"; chmod 0600 {copy.root}/key.pem\n" in out
    assert f"[warn] file hsm.pin_file: {copy.root}/pin, mode 0640: its group" in out
    assert "[ok]   cluster file: demo" in out
    assert (copy.root / "pin").read_text().strip() not in out


def test_a_wrong_pin_is_tried_once(copy):
    (copy.root / "pin").write_text("4321-wrong\n")
    said = diagnosed(copy, "HSM")
    assert "refused the PIN" in said
    assert "hsm.pin_file" in said
    assert "4321" not in said


def test_a_missing_token_is_reported(copy):
    shutil.rmtree(copy.root / "tokens")
    (copy.root / "tokens").mkdir()
    said = diagnosed(copy, "HSM")
    assert "no token labelled 'seat-1'" in said
    assert "SOFTHSM2_CONF" in said


def test_an_unknown_configuration_key_is_reported(copy):
    copy.edit("[hsm]", "[hsm]\nslot = 1")
    said = diagnosed(copy, "configuration")
    assert "unknown field `slot` - at `$.hsm`" in said
    assert "docs/reference/configuration.md" in said


def test_the_data_directory_of_another_node_is_reported(copy):
    identity = copy.data / "identity.json"
    identity.write_text(identity.read_text().replace('"node_id":1', '"node_id":3'))
    said = diagnosed(copy, "data directory")
    assert "belongs to node 3" in said
    assert "do not delete" in said


def test_an_old_copy_of_the_data_directory_is_reported(healthy, second_run, tmp_path):
    copy = second_run.node_folder.copy(tmp_path / "node")
    shutil.rmtree(copy.data)
    shutil.copytree(healthy.data, copy.data)
    said = diagnosed(copy, "HSM stamp")
    assert "last used at start 1, but the HSM recorded start 2" in said
    assert "mount the node's current disk" in said


def test_a_lost_disk_is_reported(copy):
    shutil.rmtree(copy.data)
    assert "member replace" in diagnosed(copy, "HSM stamp")


def test_a_nearly_full_disk_is_reported(copy, tmp_path):
    if (why := disk.why_no_mount()) is not None:
        pytest.fail(f"this test fills a small disk of its own: {why}")
    small = disk.NodeDisk(copy.root / "small", tmp_path)
    small.mount()
    try:
        shutil.copytree(copy.data, small.path / "data")
        with (small.path / "ballast").open("wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, disk.SIZE_BYTES - LEFT_BYTES)
        copy.edit('data_dir = "data"', 'data_dir = "small/data"')
        code, findings = examined(copy)
    finally:
        small.unmount()
    assert bad(findings) == {"disk space"}
    assert code == 2
    assert "the node would not start" in findings["disk space"]["found"]
    assert "free at least" in findings["disk space"]["next_step"]
    assert findings["file system"]["level"] == "warn"


def test_a_slow_disk_is_reported(copy, tmp_path):
    shim = DiskShim(disk_shim.build(tmp_path), tmp_path / "rules", copy.data)
    copy.environment |= shim.environment
    shim.set("sync", delay_s=0.6)
    _, findings = examined(copy)
    assert shim.hits("sync") > 2
    shim.close()
    assert findings["fsync"]["level"] == "fail"
    assert "faster disk" in findings["fsync"]["next_step"]


def test_a_clock_that_is_behind_is_reported(copy, tmp_path):
    library = disk_shim.build(tmp_path, clock.SOURCE)
    wall = WallClock(library, tmp_path / "offset")
    copy.environment |= {"LD_PRELOAD": str(library), **wall.environment}
    assert examined(copy)[1]["clock"]["level"] == "ok"  # the shim alone causes no finding
    wall.jump(-86_400_000)
    assert bad(examined(copy)[1]) == {"clock"}  # the certificate is backdated by two days
    wall.jump(-3 * 86_400_000)
    _, findings = examined(copy)
    wall.close()
    assert "before the node's certificate" in findings["clock"]["found"]
    assert "correct the clock" in findings["clock"]["next_step"]
    assert bad(findings) == {"clock", "certificate dates"}


def test_a_clock_that_is_years_ahead_is_reported(copy, tmp_path):
    library = disk_shim.build(tmp_path, clock.SOURCE)
    wall = WallClock(library, tmp_path / "offset")
    copy.environment |= {"LD_PRELOAD": str(library), **wall.environment}
    wall.jump(11 * 366 * 86_400_000)
    _, findings = examined(copy)
    wall.close()
    assert "after the CA certificate expired" in findings["clock"]["found"]
    assert "correct the clock" in findings["clock"]["next_step"]
    assert "(now: " in findings["certificate dates"]["found"]
    assert bad(findings) == {"clock", "certificate dates", "authority dates"}


def bad_library(copy, tmp_path, does: str) -> str:
    library = disk_shim.build(tmp_path, HERE / "bad_module.c")
    copy.edit(SOFTHSM, str(library))
    copy.environment |= {"BAD_MODULE": does}
    return str(library)


@pytest.mark.parametrize(
    ("does", "words"),
    [
        ("crash", "ended the process that loaded it (SIGSEGV); reinstall the PKCS#11 library"),
        ("exit", "ended the process that loaded it (exit code 7); reinstall"),
    ],
)
def test_a_pkcs11_library_that_ends_its_process_is_reported(copy, tmp_path, does, words):
    bad_library(copy, tmp_path, does)
    assert words in diagnosed(copy, "HSM")


@pytest.mark.parametrize(
    ("limit", "words"),
    [
        ("quorumvault_admin.doctor.hsm.TIMEOUT_S", "did not answer within 1 s"),
        ("hsm.pkcs11_thread.HUNG_S", "the PKCS#11 call C_GetFunctionList has not returned"),
    ],
)
def test_a_pkcs11_library_that_hangs_is_reported(copy, tmp_path, monkeypatch, limit, words):
    library = bad_library(copy, tmp_path, "hang")
    with pytest.raises(ModuleMissing):  # This starts a thread, which a fork does not copy.
        get_module(tmp_path / "missing.so")
    monkeypatch.setenv("BAD_MODULE", "hang")
    monkeypatch.setattr(limit, 1.0)
    config = node_toml.load(copy.config)
    cluster = cluster_file.load(config.cluster_file)
    found = hsm.round_trip(config, cluster, cluster.node(1), is_running=False)
    assert words in found.error
    assert "its network and its daemon" in found.next_step
    mapped = [path for path in Path("/proc").glob("[0-9]*/maps") if library in read(path)]
    assert mapped == [], "the process that loaded it is gone"


def read(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:  # the process has ended, or belongs to another user
        return ""


def test_a_port_in_use_is_reported(copy):
    host, _, port = copy.entry.client.rpartition(":")
    with socket.create_server((host, int(port))):
        said = diagnosed(copy, "port client")
    assert f"{copy.entry.client} is in use" in said
    assert "ss -ltnp" in said
