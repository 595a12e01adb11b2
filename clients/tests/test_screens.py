"""Runs the tables of sdks.md, The screens, in each language against five real nodes.

Each cell goes unchanged into the language's program in screens/, which serves all tests.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re
import ssl
import subprocess
import sys
import uuid
from pathlib import Path

import pytest

from chaos.local.forwarder import forward
from clients.tests.languages import JAVA, KOTLIN_BUILD
from clients.tests.support import ROOT, tools
from clients.tests.typescript_project import install
from quorumvault import Vault, backup_key
from quorumvault_admin import app_file

pytestmark = pytest.mark.slow

FIRST, SECOND, THIRD = "cobalt ferry nine", "walnut harbour six", "violet anchor two"
RESET = "Reset a forgotten password"
FIELDS = ("password", "old", "key", "id", "text", "name", "check")
"""The values that a program reads after the row, the connection file, the state and the token."""
SWIFT_MANIFEST = """// swift-tools-version: 6.0
import PackageDescription

let package = Package(
    name: "Screens",
    platforms: [.macOS(.v13)],
    dependencies: [.package(path: "Quorumvault")],
    targets: [.executableTarget(name: "Screens", dependencies: ["Quorumvault"], path: "Sources")]
)
"""


def column(language):
    """The code of each row in this language."""
    page = (ROOT / "docs/apps/sdks.md").read_text()
    section = page.partition("## The screens\n")[2].partition("\n## ")[0]
    header, *rows = (line[2:-2].split(" | ") for line in re.findall(r"(?m)^\| .*", section))
    at = header.index(language)
    return {row[0]: row[at].strip("`") for row in rows if row[at] != language}


def write_program(path, language, form):
    cells = (form.format(row=row, code=code) for row, code in column(language).items())
    template = (Path(__file__).with_name("screens") / path.name).read_text()
    path.write_text(re.sub(r"(//|#) CELLS", lambda _: "\n".join(cells), template))
    return path


def build_python(folder):
    return [sys.executable, write_program(folder / "screens.py", "Python", "{row!r}: {code!r},")]


def build_typescript(folder):
    install(folder)
    form = 'case "{row}": return {code};'
    return ["node", write_program(folder / "screens.mjs", "TypeScript", form)]


def build_kotlin(folder):
    source = write_program(folder / "Screens.kt", "Kotlin", '"{row}" -> {code}')
    jar, kotlinc = KOTLIN_BUILD / "quorumvault.jar", tools("kotlin") / "libexec/kotlin/bin/kotlinc"
    environment = os.environ | {"JAVA_OPTS": " ".join(JAVA[1:])}
    subprocess.check_call([kotlinc, "-cp", jar, "-d", folder, source], env=environment)
    return [*JAVA, "-cp", f"{folder}:{jar}:{KOTLIN_BUILD}/lib/*", "ScreensKt"]


def build_swift(folder):
    package = folder / "Quorumvault"
    make = ["make", "-s", "-C", ROOT / "clients"]
    subprocess.check_call([*make, "package-swift", f"SWIFT_PACKAGE={package}"])
    (folder / "Package.swift").write_text(SWIFT_MANIFEST)
    (folder / "Sources").mkdir()
    write_program(folder / "Sources/main.swift", "Swift", 'case "{row}": return try await {code}')
    with_swift = tools("swift") / "bin/with-swift"
    subprocess.check_call(
        [with_swift, "swift", "build", "-Xlinker", f"-L{package}/lib"], cwd=folder
    )
    return [with_swift, folder / ".build/debug/Screens"]


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(build_python, id="python"),
        pytest.param(build_typescript, id="typescript"),
        pytest.param(build_kotlin, id="kotlin"),
        pytest.param(
            build_swift, id="swift", marks=[pytest.mark.platform, pytest.mark.timeout(1800)]
        ),
    ],
)
def program(request, vault, tmp_path_factory):
    """The running program of one language, and its connection file."""
    folder = tmp_path_factory.mktemp("screens")
    command = request.param(folder)
    connection, forwarders = app_file.content(vault.connection_file), contextlib.AsyncExitStack()
    if request.param is build_swift:  # On Linux it cannot pin the vault's CA.
        tls = ssl.create_default_context(cafile=vault.ca_file)
        for each in connection["endpoints"]:
            forwarder = forward(each["url"].removeprefix("https://"), tls)
            each["url"] = vault.call(forwarders.enter_async_context(forwarder))
    (folder / "app.json").write_text(json.dumps(connection))
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, **pipes) as process:
        yield process, folder / "app.json"
    vault.call(forwarders.aclose())


class Phone:
    """Keeps what the manual tells a device to keep."""

    def __init__(self, program, state, token):
        self._process, file = program
        self._vault = str(file), str(state), token
        self.key = self.id = ""

    def ask(self, row, **values):
        values = {"key": self.key, "id": self.id} | values
        fields = row, *self._vault, *(values.get(name, "") for name in FIELDS)
        print(*fields, sep="\t", file=self._process.stdin, flush=True)
        return self._process.stdout.readline().removesuffix("\n").split("\t")

    def do(self, row, **values):
        outcome, value = self.ask(row, **values)
        assert outcome == "ok", value
        return value

    def keep(self, row, **values):
        self.do(row, **values)
        self.key, self.id = self.do("Take the key"), self.do("Take the id")
        return self.key

    def refusal(self, row, **values):
        return self.ask(row, **values)[0]


@pytest.fixture
def account():
    return uuid.uuid4().hex


@pytest.fixture
def phones(program, vault, account, tmp_path):
    """Two phones of one account. The first has turned backups on."""
    old, new = (Phone(program, tmp_path / name, vault.token(account)) for name in ("old", "new"))
    old.keep("Turn backups on", password=FIRST)
    return old, new


@pytest.fixture
def backend(vault, account):
    with Vault.from_connection(vault.connection_file, account, state_file=None) as client:
        yield client


def test_a_new_phone_restores_after_a_change_of_the_password(phones):
    old, new = phones
    key = old.key
    assert old.keep("Change the password", old=FIRST, password=SECOND) == key
    assert new.refusal("Restore", password=FIRST) == "WrongPassword"
    assert new.keep("Restore", password=SECOND) == key
    assert new.id == old.id


def test_a_phone_that_has_registered_or_recovered_the_key_resets_the_password(phones):
    old, new = phones
    key = old.key
    assert old.keep(RESET, password=SECOND) == key
    assert new.keep("Restore", password=SECOND) == key
    assert new.keep(RESET, password=THIRD) == key
    assert old.keep("Restore", password=THIRD) == key


def test_a_user_switches_to_digits_and_back(phones, backend):
    old, new = phones
    digits, name = old.do("Show the digits"), old.do("Name the key")
    typo = ("1" if digits[0] == "0" else "0") + digits[1:]
    assert bytes.fromhex(digits) == base64.b64decode(old.key)
    assert name == backup_key.key_id(base64.b64decode(old.key))
    assert old.refusal("Confirm the digits", text=typo) == "MistypedDigits"
    old.do("Confirm the digits", text=digits)
    old.do("Switch to digits")
    status = backend.status()
    assert (status.state, status.undo_until) == ("none", None)

    assert new.refusal("Restore with digits", text=typo, name=name) == "MistypedDigits"
    new.key = new.do("Restore with digits", text=digits, name=name)
    assert new.keep(RESET, password=SECOND) == old.key
    assert backend.recover(SECOND) == base64.b64decode(old.key)


def test_practising_costs_no_guess_and_its_check_fits_python(phones, backend):
    phone, _ = phones
    check = phone.do("Make the check", password=FIRST)
    assert phone.do("Practise the password", password=FIRST, check=check) == "true"
    assert phone.do("Practise the password", password=SECOND, check=check) == "false"
    assert backend.status().guesses_remaining == 10
    assert backup_key.check_password(FIRST, base64.b64decode(phone.key), base64.b64decode(check))


def test_a_phone_that_has_restored_turns_backups_off(phones, backend):
    _, new = phones
    new.keep("Restore", password=FIRST)
    new.do("Turn backups off")
    assert backend.status().state == "none"
    assert new.refusal("Restore", password=FIRST) == "NotRegistered"


def test_no_screen_destroys_the_key_of_another_device(phones, backend):
    phone, _ = phones
    other = backend.register(SECOND, replace=True)
    refusals = {
        "Turn backups on": "AlreadyRegistered",
        "Change the password": "WrongPassword",
        RESET: "AlreadyRegistered",
        "Switch to digits": "Conflict",
        "Turn backups off": "Conflict",
    }
    assert {row: phone.refusal(row, old=FIRST, password=THIRD) for row in refusals} == refusals
    assert backend.recover(SECOND) == other.backup_key


@pytest.mark.parametrize("row", ["Switch to digits", "Turn backups off"])
def test_a_phone_without_an_id_deletes_no_key(phones, backend, row):
    """Kotlin and Swift get an empty id instead, because a null one would not compile."""
    old, new = phones
    new.key = old.key
    assert new.refusal(row) != "ok"
    assert backend.status().state == "active"


def test_a_phone_does_not_destroy_its_own_key_with_another(phones, backend):
    phone, _ = phones
    other_key = base64.b64encode(os.urandom(32)).decode()
    assert phone.refusal("Turn backups on", password=SECOND) == "AlreadyRegistered"
    assert phone.refusal(RESET, password=SECOND, key=other_key) == "AlreadyRegistered"
    assert backend.recover(FIRST) == base64.b64decode(phone.key)


def test_each_screen_that_sets_a_password_refuses_a_weak_one(phones):
    phone, _ = phones
    for row in ("Turn backups on", "Change the password", RESET):
        assert phone.refusal(row, old=FIRST, password="1234") == "WeakPassword", row
