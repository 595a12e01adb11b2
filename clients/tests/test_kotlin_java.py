"""The Kotlin package as Java programs and their build tools use it."""

from __future__ import annotations

import json
import os
import re
import subprocess
import zipfile
from pathlib import Path

import pytest

from clients.tests.languages import JAVA, KOTLIN_BUILD
from clients.tests.support import ROOT, first_example
from quorumvault._constants import VERSION
from quorumvault_admin import app_file

pytestmark = pytest.mark.slow

JAR = KOTLIN_BUILD / "quorumvault.jar"
SOURCES = ROOT / "clients/kotlin/src/main/kotlin/quorumvault"
WORKS = "Hello, mistyped"


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    """The command that runs the manual's program, or one of the folder java/."""
    folder = tmp_path_factory.mktemp("java")
    (folder / "Main.java").write_text(first_example("docs/apps/kotlin.md", "java"))
    sources = [folder / "Main.java", *Path(__file__).with_name("java").glob("*.java")]
    path = f"{folder}:{JAR}:{KOTLIN_BUILD}/lib/*"
    options = [f"-J{each}" for each in JAVA[1:]]
    lines("javac", *options, "-Werror", "-cp", path, "-d", folder, *sources)
    return [*JAVA, "-cp", path]


@pytest.fixture
def device(vault, tmp_path):
    """The folder and the environment of a program with a new account."""
    (tmp_path / "connection.json").write_text(json.dumps(app_file.content(vault.connection_file)))
    environment = os.environ | {"TOKEN": vault.token(tmp_path.name)}
    return {"cwd": tmp_path, "env": environment, "text": True}


@pytest.fixture(scope="module")
def processor():
    with zipfile.ZipFile(JAR) as jar:
        return re.search(r"native/\w+-(\w+)/", " ".join(jar.namelist()))[1]


def lines(*command):
    return subprocess.check_output(command, text=True).splitlines()


@pytest.mark.gate
def test_the_program_of_the_manual_registers_recovers_and_catches_an_error(java, device):
    assert subprocess.check_output([*java, "Main"], **device) == "true\n9 guesses are left\n"


@pytest.mark.gate
def test_a_call_closes_its_tls_sockets(java, device):
    """Conscrypt keeps two descriptors for each open one. The JDK's log shows the closing."""
    command = [*java, "-Djavax.net.debug=ssl", "Lingering"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, **device) as app:
        assert any("duplex close of SSLSocket" in line for line in app.stderr)


@pytest.mark.gate
@pytest.mark.parametrize(
    ("setting", "cause"),
    [
        ("ssl.TrustManagerFactory.algorithm=missing", "missing"),
        ("jdk.tls.disabledAlgorithms=TLSv1.3", "jdk.tls.disabledAlgorithms"),
    ],
)
def test_a_platform_whose_tls_is_broken_gives_a_vault_exception(
    java, device, tmp_path, setting, cause
):
    (tmp_path / "security").write_text(f"{setting}\n")
    command = [*java, "-Djava.security.properties=security", "Main"]
    done = subprocess.run(command, capture_output=True, check=False, **device)
    assert re.search(rf"VaultException\$Internal: cannot set up TLS .*{cause}", done.stderr)


@pytest.mark.gate
def test_a_shutdown_hook_can_make_the_first_call(java):
    assert lines(*java, "LastMoment") == ["49"]


@pytest.mark.gate
def test_the_module_declaration_of_the_manual_is_enough(tmp_path):
    page = (ROOT / "docs/apps/kotlin.md").read_text()
    needs = " ".join(re.findall(r"requires [\w.]+;", page))
    program = Path(__file__).with_name("java") / "Offline.java"
    (tmp_path / "module-info.java").write_text(f"module app {{ {needs} }}")
    (tmp_path / program.name).write_text(f"package app; {program.read_text()}")
    path = f"{JAR}:{KOTLIN_BUILD}/lib"
    lines("javac", "-p", path, "-d", tmp_path / "out", *tmp_path.glob("*.java"))
    assert lines(*JAVA, "-p", f"{tmp_path}/out:{path}", "-m", "app/app.Offline") == [WORKS]


@pytest.mark.gate
def test_the_core_of_another_release_is_refused(java, processor, tmp_path):
    (core,) = (ROOT / "target/clients").glob("libquorumvault.[sd]*")
    other = core.read_bytes().replace(VERSION.encode(), b"0" * len(VERSION))
    (tmp_path / core.name).write_bytes(other)
    options = f"-Djava.io.tmpdir={tmp_path}/missing", f"-Djava.library.path={tmp_path}"
    errors = lines(*java, *options, "Offline", processor)
    assert [f"not that of release {VERSION}" in each for each in errors] == [True, True]


def test_a_missing_core_is_explained_and_looked_for_again(java, processor):
    other_name = processor.replace("amd64", "x86_64")
    error, second = lines(*java, "-Dos.arch=unknown", "Offline", other_name)
    assert re.match(r"cannot load the core for \w+-unknown .* java.library.path", error)
    assert second == WORKS


@pytest.mark.gate
def test_the_core_comes_from_the_library_path_if_it_cannot_be_unpacked(java, processor, tmp_path):
    options = f"-Djava.io.tmpdir={tmp_path}/missing", f"-Djava.library.path={ROOT}/target/clients"
    assert lines(*java, *options, "Offline", processor) == [WORKS]


def test_java_has_each_suspend_function_of_a_vault_and_a_key():
    text = (SOURCES / "Vault.kt").read_text() + (SOURCES / "BackupKey.kt").read_text()
    suspending = set(re.findall(r"public (?:open )?suspend fun (\w+)", text))
    listing = "\n".join(lines("javap", "-cp", JAR, "quorumvault.BlockingVault"))
    assert "recover" in suspending
    assert suspending <= set(re.findall(r"(\w+)\(.*\) throws quorumvault.VaultException", listing))


@pytest.mark.parametrize(
    ("file", "setting"),
    [
        ("build.gradle.kts", "-Xjdk-release"),
        ("build.gradle.kts", "failOnNoDiscoveredTests = false"),
        ("build.gradle.kts", "check(!cores.isEmpty)"),
        ("src/main/resources/META-INF/proguard/quorumvault.pro", "enum quorumvault.**"),
    ],
)
def test_the_settings_that_gradle_and_proguard_need_are_kept(file, setting):
    """The tests cannot run these tools. Without any one setting, a real build went wrong."""
    assert setting in (ROOT / "clients/kotlin" / file).read_text()
