"""The commands that messages suggest work in a real shell, whatever the names in them are."""

import ast
import os
import re
import subprocess

import pytest

from quorumvault.backup.archiver.sources import local_text
from quorumvault_admin.doctor import judge
from quorumvault_admin.doctor.facts import FileFacts
from quorumvault_cli import doctor, pasting, terminal
from quorumvault_cli.backup.advice import ADVICE
from quorumvault_cli.backup.output import print_line
from quorumvault_cli.console import console
from tests.support import PACKAGES, ROOT, forked

NAMES = ["a b", "a  b", "it's", "-R", "$(id);*", "~", "a\\x41", "a\n\x1b[2J1", "é\udcff", ":key:"]


def words(command):
    done = subprocess.run(
        ["/bin/bash", "-c", rf"printf '%s\0' {command}"], capture_output=True, check=True
    )
    return os.fsdecode(done.stdout).split("\0")[:-1]


@pytest.fixture(autouse=True)
def _no_remembered_option():
    yield
    pasting.remember([])


@pytest.mark.parametrize("name", NAMES, ids=ascii)
def test_the_doctors_advice_repairs_the_file(name, tmp_path):
    (tmp_path / name).touch(0o644)
    line = doctor.line(judge.file(FileFacts(name, name, secret=True, mode=0o644), me=0))
    assert line.isprintable()
    subprocess.run(["/bin/bash", "-c", line[line.index("chmod") :]], cwd=tmp_path, check=True)
    assert (tmp_path / name).stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("name", NAMES, ids=ascii)
def test_another_program_gets_the_real_name_of_a_file(name):
    with console.capture() as printed:
        terminal.say(ADVICE["snapshot-database"](local_text(os.fsencode(f"/data/{name}"))))
    assert words(printed.get()) == [":", "sqlite3", f"/data/{name}", ".backup COPY"]


@pytest.mark.parametrize("name", NAMES, ids=ascii)
def test_a_suggested_command_acts_on_the_same_vault(name):
    pasting.remember(["node", "drain", "3", f"--connection={name}"])
    suggested = pasting.completed(pasting.completed("then quorumvault node undrain 3"))
    assert words(suggested)[2:] == ["node", "undrain", "--connection", name, "3"]


def test_a_file_that_is_named_like_a_command_keeps_its_name(capsys):
    pasting.remember(["backup", "list", "--profile", "work"])
    name = "/old quorumvault backup list.txt"
    suggested = words(pasting.completed(ADVICE["drop"](name)))
    assert suggested[3:] == ["create", "--profile", "work", "--drop", name]
    print_line("damaged: quorumvault backup notes")
    assert capsys.readouterr().out == "damaged: quorumvault backup notes\n"


@pytest.mark.slow
@pytest.mark.parametrize("command", ["status", "show-digits"])
def test_a_suggested_command_acts_on_the_same_profile(command, tmp_path):
    arguments = ["backup", command, "--profile", "work", "--storage", tmp_path / "storage"]
    done = forked.run(arguments, os.environ | {"XDG_STATE_HOME": str(tmp_path)})
    assert "`quorumvault backup enable --profile work`" in done.stdout + done.stderr


PROGRAM = r"\b(?:quorumvault(?:-local)?|chmod|chown|cp|mv|rm|mkdir|sqlite3|docker|sudo|systemctl) "
RAW_NAME = r"\{[\w.]*(?:path|folder|directory|file|account|device|url)\}"


@pytest.mark.slow
def test_no_message_puts_an_unquoted_path_into_a_command():
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for package in (*PACKAGES, "deploy/stackctl")
        for path in (ROOT / package).rglob("*.py")
        if re.search(PROGRAM, source := path.read_text()) and re.search(RAW_NAME, source)
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.JoinedStr)
        and re.search(rf"{PROGRAM}(?!command)[^;:,`'()]*{RAW_NAME}", ast.unparse(node))
    ]
    assert not found, "use shell_word"
