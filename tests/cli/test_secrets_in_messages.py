"""No command repeats a secret that was typed in the wrong place, or is in the wrong file (I11)."""

from __future__ import annotations

import functools
import re
import shutil
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from typer.main import get_command
from typer.testing import CliRunner

from quorumvault_cli.program import app
from quorumvault_engines.inputs import InputError, files
from quorumvault_engines.inputs.keys import private_pem, read_private_key
from tests.support.node.node_toml import SOFTHSM
from tests.support.sdk.served_vault import skip_argon2
from tools.manual import commands_page

PASSWORD = "Xq7hunter2Zv"
KEY = private_pem(Ed25519PrivateKey.from_private_bytes(bytes(range(32)))).decode()
COMMANDS = dict(commands_page.commands())
SECRET_FILE = re.compile(r"--(.*(password|pin|token|words|digits|key)-file|(authority-)?key)")
LONG_RUNNING = {"demo", "conformance", "chaos run", "chaos sim"}
"""Their files are outputs, so they would begin their work."""
REQUIRED = {
    **dict.fromkeys(("--node", "node", "old", "--to", "--shard"), "1"),
    **dict.fromkeys(("url", "--from"), "copies"),
    **dict.fromkeys(("--pin-file", "--new-pin-file"), "pin"),
    "--module": str(SOFTHSM),
    "shell": "bash",
}
LEAVES_OUT = {
    "--digits-file": ["--password-file"],
    "--token-file": ["--account"],
    "--previous-token-file": ["--account"],
    "--key": ["--account"],
}
"""The options with which a command would not read that file."""

_get_command = functools.cache(get_command)


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("typer.testing._get_command", _get_command)
    monkeypatch.setattr("typer.core.HAS_RICH", False)  # it takes most of the time
    for name in ("HOME", "XDG_STATE_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("QUORUMVAULT_CONNECTION", "QUORUMVAULT_STORAGE"):
        monkeypatch.delenv(name, raising=False)
    Path("pin").write_text("1234")
    Path("pem").write_text(KEY)
    Path("word").write_text(PASSWORD)


def told(*words) -> str:
    """Run a command, and check that it repeats no secret. Returns its messages."""
    result = CliRunner().invoke(app, words)
    text = f"{result.output} {result.exception}"
    pieces = (PASSWORD[1:9].lower(), KEY.split("\n")[1][:20].lower())
    assert not any(piece in text.lower() for piece in pieces), (words, text)
    return text


def line(words: str, parameter=None, value=""):
    """A command with a value for one parameter, and a harmless one for each that it requires."""
    arguments = words.split()
    for each in COMMANDS[words].params:
        name = each.opts[0]
        if each is parameter or each.required:
            given = value if each is parameter else REQUIRED.get(name, "absent")
            arguments.append(f"{name}={given}" if name.startswith("-") else given)
    return arguments


def with_values(words: str):
    return [each for each in COMMANDS[words].params if not getattr(each, "is_flag", False)]


@pytest.mark.slow
@pytest.mark.parametrize("words", COMMANDS)
def test_a_password_that_no_parameter_takes_is_not_repeated(words):
    parameters = COMMANDS[words].params
    if all(each.nargs == 1 for each in parameters):
        optional = [each for each in parameters if not each.required and each.opts[0][0] != "-"]
        assert "unexpected" in told(*line(words), *["absent"] * len(optional), PASSWORD)
    for option in ("--password", "--key", "--pin"):
        if not any(option in each.opts for each in with_values(words)):
            for typed in ([f"{option}={PASSWORD}"], [option, f"--{PASSWORD}"]):
                assert "Error" in told(*line(words), *typed)


@pytest.mark.parametrize("read", [files.read_pin, files.read_token, read_private_key])
def test_a_missing_secret_file_is_named_only_as_far_as_it_exists(read, tmp_path):
    with pytest.raises(InputError, match=f"^option cannot be read .* beyond {tmp_path}$"):
        read(Path(f"{PASSWORD}/{PASSWORD}"), "option")


def test_a_password_after_its_flag_gets_advice():
    assert "--password takes no value" in told("backup", "enable", "--password", PASSWORD)
    assert "--acount" in told("backup", "enable", "--replace", "--acount", "bob")


@pytest.mark.parametrize("flag", ["--password", "--key"])
@pytest.mark.parametrize("word", [PASSWORD, f"{PASSWORD}/7"])
def test_a_secret_after_its_flag_is_not_taken_for_the_target_of_a_restore(flag, word):
    assert f"{flag} takes no value" in told("backup", "restore", flag, word)


@pytest.mark.parametrize(
    "words",
    [
        "new --password",
        "--password ./new",
        "--password /new/folder",
        "--password old",
        "--password old/new",
        "--password new --password-file word",
        "--key new --digits-file word",
    ],
)
def test_an_evident_folder_may_follow_the_flag(words):
    Path("old").mkdir()
    assert "where are the backups" in told("backup", "restore", *words.split())


@pytest.mark.sample(6)
@pytest.mark.parametrize("words", COMMANDS)
def test_every_parameter_refuses_a_private_key_and_a_url_with_a_password(words):
    for each in with_values(words):
        assert "private key" in told(*line(words, each, f" {KEY}"))
        text = told(*line(words, each, f"https://anna:{PASSWORD}@127.0.0.1:1/x"))
        assert "password" in text or "absent" in text


@pytest.mark.parametrize(
    ("option", "message"),
    [
        (f"--from=sftp://anna:{PASSWORD}@127.0.0.1:1/x", "=@FILE"),
        (f"--from=simplecache::sftp://anna:{PASSWORD}@127.0.0.1:1/x", "can't be chained"),
        ("--from=https://127.0.0.1:1/x", "is not writable"),
        ("--from=s3://", "names no bucket"),
        ("--from=s4://bucket", "unknown protocol"),
        ("--from=copies", "a folder takes no options"),
        ("--from=webdavs://127.0.0.1:1/x", "needs the option username"),
        (f"--storage-option=secret={PASSWORD}", "=@FILE"),
        (f"--storage-option=client_kwargs:={{secret:{PASSWORD}}}", "is not valid JSON"),
        ("--storage-option=use_ssl=maybe", "--storage-option use_ssl"),
    ],
)
def test_a_secret_or_an_invalid_storage_is_refused_before_a_site_plans_its_steps(option, message):
    words = ("site", "apply", "--storage-option=password=@absent", option)
    assert message in told(*words)
    assert CliRunner().invoke(app, words).exit_code == 2


@pytest.mark.parametrize(
    "storage",
    [
        "copies",
        "s3://bucket key=a secret=@absent client_kwargs:=@absent",
        "sftp://anna@127.0.0.1:1/x passphrase=@absent",
        "webdav://nas.invalid/x username=anna password=@absent plain_http=@absent",
        "gdrive://copies credentials=@absent",
    ],
)
def test_a_site_accepts_a_storage_whose_secrets_exist_only_in_the_container(storage, monkeypatch):
    def plan():
        raise RuntimeError("the planning begins")

    monkeypatch.setattr("quorumvault_cli.site._machine", plan)
    url, *options = storage.split()
    options = [f"--storage-option={each}" for each in options]
    assert "the planning begins" in told("site", "apply", f"--from={url}", *options)


@pytest.mark.sample(6)
@pytest.mark.parametrize("words", sorted(COMMANDS.keys() - LONG_RUNNING))
def test_a_file_with_a_secret_is_not_quoted_where_another_file_belongs(words):
    for each in with_values(words):
        if re.search("(?i)path|file", each.display_type(None)) or each.opts[0].endswith("-file"):
            for name in ("pem", "word"):
                told(*line(words, each, name))


@pytest.mark.gate
def test_a_secret_in_place_of_its_file_is_not_repeated(served, created_vault, monkeypatch):
    skip_argon2(monkeypatch)
    shutil.copytree(created_vault / "cluster", "absent")
    usable = {
        "--connection": served.connection_file(),
        "--account": "alice",
        "--storage": "copies",
        "--password-file": "word",
        "--new-password-file": "word",
        "--cluster-file": "absent/cluster.json",
        "--package": "absent/seats/seat-1.package",
        "--module": SOFTHSM,
        "--token-label": "vault",
        "--pin-file": "pin",
        "--out": "new",
        "--shares-dir": "new-words",
    }
    read = set()
    for words in COMMANDS:
        options = {each.opts[0]: each for each in with_values(words)}
        for name in filter(SECRET_FILE.fullmatch, options):
            if name == "--digits-file" and options[name].help.startswith("Write"):
                continue
            left_out = {name, *LEAVES_OUT.get(name, ())}
            others = [f"{each}={usable[each]}" for each in (options.keys() & usable) - left_out]
            if "not the secret itself" in told(*line(words, options[name], PASSWORD), *others):
                read.add(name.removeprefix("--").removesuffix("-file"))
    assert read >= {"password", "new-password", "digits", "key", "token", "pin", "new-pin", "words"}
