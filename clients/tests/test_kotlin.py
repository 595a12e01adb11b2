"""The Kotlin package on the JVM. `make -C clients build-kotlin` builds it."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import zipfile
from pathlib import Path

import pytest

from clients.tests.languages import JAVA, KOTLIN, KOTLIN_BUILD
from clients.tests.real_proxies import forward_proxy
from clients.tests.support import (
    HOST_SCENARIOS,
    ROOT,
    check_program,
    check_remote,
    first_example,
    relay,
    tools,
)
from quorumvault_admin import app_file
from tests.support.tcp_proxy import Tunnel

pytestmark = pytest.mark.slow


def test_the_package_conforms_in_one_jvm():
    check_remote(lambda url: relay(url, KOTLIN), HOST_SCENARIOS)


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_the_package_passes_all_scenarios_with_a_jvm_for_each_task():
    check_program(shlex.join(KOTLIN), "*")


@pytest.mark.parametrize(("machine", "heap"), [("phone", "192m"), ("server", "2g")])
def test_the_streams_fit_the_heap(machine, heap):
    # Of the usual collectors, G1 needs the most room for a segment.
    options = "-XX:TieredStopAtLevel=1", "-XX:+UseG1GC", "-XX:+ExitOnOutOfMemoryError"
    libraries = f"{KOTLIN_BUILD}/*:{KOTLIN_BUILD}/lib/*"
    command = [JAVA[0], *options, f"-Xmx{heap}", "-cp", libraries, "tests.HeapChecksKt", machine]
    subprocess.check_call(command)


def status_through(prefix: str, port: int, vault, folder: Path) -> dict:
    """Ask for the status with a proxy in the JVM's settings that have this prefix."""
    task = vault.connection | {
        "operation": "status",
        "ca_pem": Path(vault.ca_file).read_text(),
        "token": vault.token("kotlin-proxy"),
        "state_dir": str(folder),
    }
    settings = [f"-D{prefix}Host=127.0.0.1", f"-D{prefix}Port={port}"]
    settings += ["-Dhttp.nonProxyHosts=", "-DsocksNonProxyHosts="]
    command = [KOTLIN[0], *settings, *KOTLIN[1:]]
    return json.loads(subprocess.check_output(command, input=json.dumps(task), text=True))


def test_requests_go_through_the_systems_proxy(vault, tmp_path):
    with Tunnel() as proxy:
        assert status_through("https.proxy", proxy.port, vault, tmp_path)["outcome"] == "ok"
    assert {request.split()[0].decode() for request in proxy.requests} == {"CONNECT"}


@pytest.mark.gate
@pytest.mark.parametrize(
    ("name", "prefix"), [("tinyproxy", "https.proxy"), ("microsocks", "socksProxy")]
)
def test_a_real_proxy_passes_requests_and_is_named_if_it_refuses(vault, tmp_path, name, prefix):
    with forward_proxy(name, tmp_path, wants_password=False) as port:
        assert status_through(prefix, port, vault, tmp_path)["outcome"] == "ok"
    with forward_proxy(name, tmp_path, wants_password=True) as port:
        assert status_through(prefix, port, vault, tmp_path)["message"].endswith("[PROXY]")


@pytest.mark.parametrize("name", ["LICENSE", "clients/THIRD-PARTY-NOTICES.txt"])
def test_the_jar_has_the_licence_notices(name):
    with zipfile.ZipFile(KOTLIN_BUILD / "quorumvault.jar") as jar:
        assert jar.read(f"META-INF/quorumvault/{(ROOT / name).name}") == (ROOT / name).read_bytes()


def test_the_jar_has_the_rules_for_r8_and_no_tests():
    with zipfile.ZipFile(KOTLIN_BUILD / "quorumvault.jar") as jar:
        assert b"quorumvault.Native" in jar.read("META-INF/proguard/quorumvault.pro")
        assert {name.split("/")[0] for name in jar.namelist()} == {"META-INF", "quorumvault"}


@pytest.mark.gate
def test_the_ten_lines_of_the_page_run_outside_the_checkout(vault, tmp_path):
    shutil.copytree(KOTLIN_BUILD / "lib", tmp_path / "lib")
    shutil.copy(KOTLIN_BUILD / "quorumvault.jar", tmp_path / "lib")
    connection = app_file.content(vault.connection_file)
    (tmp_path / "connection.json").write_text(json.dumps(connection))
    (tmp_path / "Main.kt").write_text(first_example("docs/apps/kotlin.md", "kotlin"))
    kotlinc = tools("kotlin") / "libexec/kotlin/bin/kotlinc"
    subprocess.check_call(
        [kotlinc, "-Werror", "-cp", "lib/quorumvault.jar", "-d", "lib/app.jar", "Main.kt"],
        cwd=tmp_path,
        env=os.environ | {"JAVA_OPTS": " ".join(JAVA[1:])},
    )
    environment = os.environ | {"TOKEN": vault.token("kotlin-page")}
    command = [*JAVA, "-cp", "lib/*", "MainKt"]
    assert subprocess.check_output(command, cwd=tmp_path, env=environment) == b"Hello"
