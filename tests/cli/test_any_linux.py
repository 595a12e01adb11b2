"""What differs between systems: the kernel, the version of Rust, and Python's TLS."""

from __future__ import annotations

import os
import platform
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from typer.testing import CliRunner

from chaos.local.cluster import softhsm_module
from cluster.transport.certificates import Issued, to_pem
from quorumvault_admin.doctor import key_exchange
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from quorumvault_engines.tls import trusting
from tests.support import ROOT
from tests.support.abilities import skip_unless_mounting_is_allowed

COMPOSE = "cd deploy && docker compose up -d"
AUTHORITY = trustme.CA()
LEAF = AUTHORITY.issue_cert("127.0.0.1")


def beside(folder, program, says, *command):
    """Run `command` where `program` prints `says`."""
    (folder / program).write_text(f"#!/bin/sh\necho {says}\n")
    (folder / program).chmod(0o755)
    environment = {"PATH": f"{folder}:{os.environ['PATH']}", "PYTHON": sys.executable}
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("target", ["demo", "test", "package"])
def test_on_another_system_make_points_to_compose_and_builds_nothing(tmp_path, target):
    venv = tmp_path / "venv"
    done = beside(tmp_path, "uname", "Darwin", "make", "-C", ROOT, target, f"VENV={venv}")
    assert done.returncode != 0
    assert COMPOSE in done.stderr
    assert not venv.exists()


@pytest.mark.parametrize("words", [["demo"], ["node", "run", "--config", __file__]])
def test_on_another_system_a_node_points_to_compose(monkeypatch, words):
    monkeypatch.setattr(platform, "system", lambda: "Darwin")
    failure = CliRunner().invoke(app, words).exception
    assert COMPOSE in str(failure)
    assert failure.exit_code == Exit.USAGE


@pytest.mark.parametrize(("rust", "code"), [("1.99.0", 1), ("1.100.0", 0), ("1.101.0-nightly", 0)])
def test_a_rust_that_is_too_old_and_cannot_be_replaced_is_refused(tmp_path, rust, code):
    for installer in ("micromamba", "apt-get"):
        (tmp_path / installer).symlink_to("/bin/false")
    says = f"'cargo {rust} (f2d3ce0bd 2026-03-21)'"  # the line of cargo 1.95.0, with this number
    done = beside(tmp_path, "cargo", says, ROOT / "deploy/rust.sh", tmp_path)
    assert done.returncode == code
    assert (f"Rust 1.100 or newer is needed, and this system has {rust}" in done.stderr) == code
    assert ("https://rustup.rs" in done.stderr) == code
    assert not (tmp_path / "rust").exists()


def test_an_old_private_rust_gives_way_to_a_new_one_of_the_system(tmp_path):
    private = tmp_path / "rust/bin"
    private.mkdir(parents=True)
    for installer in ("micromamba", "apt-get"):
        (tmp_path / installer).symlink_to("/bin/false")
    script = f'PATH="{private}:$PATH" "{ROOT}/deploy/rust.sh" "{tmp_path}"'
    beside(private, "cargo", "cargo 1.93.1", "true")
    assert beside(tmp_path, "cargo", "cargo 1.100.1", "sh", "-c", script).returncode == 0
    assert not private.exists()


def test_no_base_image_is_made_from_a_rust_that_is_older_than_its_name(tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "docker").symlink_to("/bin/false")
    (tmp_path / "mmdebstrap").symlink_to("/bin/false")
    beside(tmp_path / "bin", "rustc", "rustc 1.99.0", "true")
    done = beside(tmp_path, "rustc", tmp_path, ROOT / "deploy/image/base.sh", "rust:1.100-slim-x")
    assert done.returncode == 1
    assert "needs Rust 1.100 or newer" in done.stderr


@pytest.mark.platform
@pytest.mark.parametrize("broken", ["micromamba", "apt-get"])
def test_either_installer_gives_a_private_rust_that_compiles_and_lints(tmp_path, broken):
    for program in (broken, "cargo", "rustc", "cargo-fmt", "rustfmt", "clippy-driver"):
        (tmp_path / program).symlink_to("/bin/false")
    with tempfile.TemporaryDirectory(" with space", dir=ROOT / "target") as folder:
        environment = os.environ | {"PATH": f"{folder}/rust/bin:{tmp_path}:{os.environ['PATH']}"}
        run = partial(subprocess.check_output, env=environment, cwd=tmp_path, text=True)
        # Both sources can lag behind a new Rust, so this project asks for a version that they have.
        Path(folder, "Cargo.toml").write_text('rust-version = "1.93"\n')
        Path(folder, "deploy").mkdir()
        run([shutil.copy(ROOT / "deploy/rust.sh", Path(folder, "deploy")), folder])
        run(["cargo", "init", "--name", "hello", "--vcs", "none"])
        assert run(["cargo", "run", "--target-dir", folder]) == "Hello, world!\n"
        run(["cargo", "fmt", "--check"])
        run(["clippy-driver", "-Dwarnings", "--out-dir", folder, "src/main.rs"])


def against_server(ask, curve=None):
    """The result of `ask(port)`, while a TLS server accepts one connection there."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    LEAF.configure_cert(context)
    context.num_tickets = 0
    if curve:
        context.set_ecdh_curve(curve)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(30)
        result = pool.submit(ask, listener.getsockname()[1])
        with listener.accept()[0] as channel, suppress(OSError):
            context.wrap_socket(channel, server_side=True).close()
        return result.result()


def test_an_authority_without_key_usage_is_trusted_on_every_python():
    old = x509.load_pem_x509_certificate(AUTHORITY.cert_pem.bytes())
    key = serialization.load_pem_private_key(AUTHORITY.private_key_pem.bytes(), None)
    kept = [each for each in old.extensions if each.oid != x509.KeyUsage.oid]
    dates = old.not_valid_before_utc, old.not_valid_after_utc
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), old.serial_number, *dates, kept
    )
    context = trusting(to_pem([builder.sign(key, hashes.SHA256())]).decode())

    def version(port):
        channel = socket.create_connection(("127.0.0.1", port))
        with context.wrap_socket(channel, server_hostname="127.0.0.1") as tls:
            return tls.version()

    assert against_server(version) == "TLSv1.3"


@pytest.mark.parametrize(("curve", "name"), [("prime256v1", "P-256"), ("secp384r1", "P-384")])
def test_doctor_names_the_group_that_the_server_chose(curve, name):
    def ask(port):
        return key_exchange.with_listener(f"https://127.0.0.1:{port}")

    assert against_server(ask, curve) == name


@pytest.mark.slow
def test_doctor_names_the_hybrid_exchange_where_openssl_has_it():
    pair = Issued(LEAF.cert_chain_pems[0].bytes(), LEAF.private_key_pem.bytes())
    program = (
        "from quorumvault_admin.doctor.key_exchange import on_this_machine\n"
        "from cluster.transport.certificates import Issued\n"
        f"print(on_this_machine(Issued({pair.cert_pem}, {pair.key_pem}))[0].found)"
    )
    # A system's openssl.cnf may choose other groups, and OpenSSL reads it once in a process.
    environment = {"OPENSSL_CONF": os.devnull}
    found = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    hybrid = ssl.OPENSSL_VERSION_INFO >= (3, 5)
    assert found.startswith("X25519MLKEM768 with" if hybrid else "X25519 with")
    assert ("needs OpenSSL 3.5 on both sides" in found) != hybrid


@pytest.mark.parametrize("answer", [b"", b"\x02\x28", b"HTTP/1.1 400" * 9, b"\x02" + bytes(99)])
def test_an_answer_other_than_a_server_hello_names_no_group(answer):
    assert key_exchange._group(answer) is None


def with_own_mounts(script, **options):
    skip_unless_mounting_is_allowed()
    argv = ["unshare", "--mount", "sh", "-ec", script]
    return subprocess.run(argv, capture_output=True, text=True, check=False, **options)


@pytest.mark.slow
@pytest.mark.parametrize("place", ["/usr/local/lib/softhsm", None], ids=["elsewhere", "missing"])
def test_the_set_up_and_the_demo_agree_on_where_softhsm_is(tmp_path, place):
    """The machine has no apt-get, and its own SoftHSM is hidden."""
    module = softhsm_module()
    shutil.copy(module, tmp_path)
    (tmp_path / "dirname").symlink_to(shutil.which("dirname"))
    script = "".join(
        f"mount -t tmpfs x {each}; " for each in {module.parent, module.resolve().parent}
    )
    script += "mount -t tmpfs x /usr/local/lib; "
    if place:
        script += f"mkdir {place}; cp {tmp_path / module.name} {place}; "
    setup = with_own_mounts(f"{script} PATH={tmp_path} {ROOT}/deploy/system-packages.sh")
    find = "from chaos.local.cluster import softhsm_module; print(softhsm_module().parent)"
    command = f"-c '{find}'" if place else "-m quorumvault_cli demo"
    demo = with_own_mounts(f"{script} {sys.executable} {command}")
    if place:
        assert (setup.returncode, demo.stdout) == (0, f"{place}\n")
    else:
        assert "SoftHSM is not installed" in setup.stderr
        assert "SoftHSM is not installed: install the package" in demo.stderr


@pytest.mark.slow
def test_the_command_of_a_site_is_installed_from_a_file_as_the_install_of_uutils_needs(tmp_path):
    """The stand-in imitates Ubuntu 26.04. Debian's uutils 0.0.30 and 0.12.0 also accept a pipe."""
    installer = CliRunner().invoke(app, ["site", "script", "--install"]).stdout
    real = shutil.which("install")
    (tmp_path / "install").write_text(f'#!/bin/sh\nrealpath -e "$2" && exec {real} "$@"\n')
    (tmp_path / "install").chmod(0o755)
    script = f"mount -t tmpfs x /usr/local/bin; PATH={tmp_path}:/usr/local/bin:$PATH sh"
    done = with_own_mounts(f"{script}; test -x /usr/local/bin/quorumvault", input=installer)
    assert done.returncode == 0, done.stderr
