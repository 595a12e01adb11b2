"""A prompt spends no guess on text that cannot be the password, and a script keeps the last one."""

from __future__ import annotations

import json
import re
import unicodedata
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaos.conformance.vault import HonestVault
from hsm.ceremony import split_seat_key
from quorumvault import Vault
from quorumvault.backup.key.digits import show_digits
from quorumvault.errors import Unavailable, WrongPassword
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from tests.support.sdk.served_vault import Served, lose_attempts
from tests.support.terminal import CTRL_C, Terminal

pytestmark = pytest.mark.slow

CTRL_V = "\x16"  # The terminal passes the next character on, whatever it is.
PASSWORD = "rowing-umbrella-83-tangent"
DIGITS = show_digits(bytes(range(100, 132)))
CONTROLS = [
    chr(n) for n in range(0xA0) if unicodedata.category(chr(n)) == "Cc" and n not in b"\r\n"
]


def pasted(text):
    return f"\x1b[200~{text}\x1b[201~"


def asking(question):
    return Terminal(question, module="tests.support.questions", columns=300)


def answer_on(screen):
    assert screen.end() == 0
    # "answer" is also a recovery word, but there it is never followed by the start of JSON.
    return json.loads(re.split(r'answer (?=["\[])', screen.screen)[-1])


@pytest.mark.parametrize("question", ["hidden", "visible"])
def test_no_control_character_becomes_part_of_a_secret(question):
    with asking(question) as screen:
        for text in (*(f"a{CTRL_V}{each}b" for each in CONTROLS), "a\x1b[Db"):
            screen.expect("Secret: ")
            screen.type(pasted(text))
            screen.expect("control character")
        screen.expect("Secret: ")
        screen.type(pasted(" ä\u200d[200~ "))
        assert answer_on(screen) == " ä\u200d[200~ "


@pytest.mark.parametrize("question", ["digits", "digits of stdin"])
def test_digits_can_be_pasted_in_lines_and_columns(question):
    with asking(question) as screen:
        screen.expect("Digits: ")
        screen.type("0123\x1b[D")
        screen.type(pasted(DIGITS.replace(" ", "\t")))
        assert answer_on(screen) == DIGITS.split()


def test_the_words_of_custodians_can_be_pasted():
    words = split_seat_key(bytes(range(32)))[:3]
    typed = words[0], f"{words[1]}\b", words[1], words[2].replace(" ", "\t")
    with asking("words") as screen:
        for custodian, text in zip("1223", typed, strict=True):
            screen.hidden(f"custodian {custodian} of 3: ", pasted(text))
        assert answer_on(screen) == words


def test_digits_and_refused_passwords_are_sent_only_after_a_yes():
    doubtful = {
        DIGITS.replace("\n", " "): "64 digits",
        "".join(DIGITS.split()).upper(): "64 digits",
        f"Key: {'-'.join(DIGITS.split())}": "64 digits",
        DIGITS.splitlines()[0]: "64 digits",  # A paste of all four lines ends after the first.
        "walnut": "refused",
        "cafe\u0301": "refused",
    }
    with asking("guess") as screen:
        for text, reason in doubtful.items():
            screen.hidden("Password: ", text)
            assert reason in screen.expect("[y/N]: ")
            screen.type("y" if text == [*doubtful][-1] else "")
        assert answer_on(screen) == "cafe\u0301"


@pytest.mark.parametrize("text", ["Walnut", "0123456789abcdef", "correct horse battery " * 3])
def test_any_other_password_needs_no_confirmation(text):
    with asking("guess") as screen:
        screen.hidden("Password: ", text)
        assert answer_on(screen) == text


# ---------------------------------------------------------------- whole commands


@pytest.fixture
def served(tmp_path_factory):
    """A vault that allows three guesses."""
    served = Served(HonestVault(limit=3), tmp_path_factory.mktemp("vault"))
    served.start()
    yield served
    served.stop()


@pytest.fixture
def vault(served, tmp_path, monkeypatch):
    """The client of the account that the commands use."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(served.connection_file()))
    monkeypatch.setenv("QUORUMVAULT_STORAGE", str(tmp_path / "cloud"))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "xdg"))
    Path("right").write_text(PASSWORD)
    Path("wrong").write_text("last year's password")
    with Vault.from_connection(served.folder / "connection.json", "al", state_file=None) as client:
        yield client


def at_terminal(line):
    return Terminal(*line.split(), "--account", "al", columns=300)


def run(line):
    """The exit code, and what the command has printed."""
    result = CliRunner().invoke(app, f"{line} --account al")
    return getattr(result.exception, "exit_code", result.exit_code), result.stdout


@pytest.mark.sample(2)
@pytest.mark.parametrize("source", ["", "--password-file -"])
@pytest.mark.parametrize("command", ["record register", "backup enable --password"])
def test_a_pasted_password_is_stored_without_the_markers(vault, command, source):
    with at_terminal(f"{command} {source}") as screen:
        screen.hidden("assword: ", f"{PASSWORD}\x1b[D")
        screen.expect("control character")
        screen.hidden("assword: ", pasted(PASSWORD))
        screen.hidden("Repeat the password: ", pasted(PASSWORD))
        assert screen.end() == 0
        assert PASSWORD not in screen.screen
    assert len(vault.recover(PASSWORD)) == 32


@pytest.mark.parametrize(
    "command", ["record recover", "record change-password", "backup recover --password --yes"]
)
def test_neither_an_arrow_key_nor_the_digits_cost_a_guess(vault, command):
    vault.register(PASSWORD)
    with at_terminal(command) as screen:
        screen.hidden("assword: ", f"{PASSWORD}\x1b[D")
        screen.hidden("assword: ", DIGITS.replace("\n", " "))
        screen.expect("[y/N]: ")
        screen.type("")
        screen.expect("assword: ")
        screen.until_it_blocks()
        screen.press(CTRL_C)
        assert screen.end() == Exit.CANCELLED
    assert vault.status().guesses_remaining == 3


def test_a_refused_password_is_sent_again_only_after_a_yes(vault):
    assert run("backup enable --password-file right --profile old")[0] == 0
    with at_terminal("backup recover --password --yes") as screen:
        screen.hidden("Password: ", "walnut")
        screen.expect("2 guesses remain")
        for answer in ("", "y"):
            screen.hidden("Password: ", pasted("walnut"))
            screen.expect("has just refused this password")
            screen.expect("[y/N]: ")
            screen.type(answer)
        screen.expect("1 guess remains")
        screen.hidden("Password: ", PASSWORD)
        assert screen.end() == 0


def test_the_owner_of_a_password_with_markers_is_told_to_use_a_file(vault):
    vault.register(pasted(PASSWORD))
    with at_terminal("record recover") as screen:
        screen.hidden("Password: ", pasted(PASSWORD))
        screen.expect("--password-file")
        assert screen.end() == Exit.DENIED
    Path("marked").write_text(f"{pasted(PASSWORD)}\n")
    assert run("record recover --password-file marked")[0] == 0


@pytest.mark.parametrize(
    "text", ["".join(DIGITS.split()), "".join(CONTROLS[1:])], ids=["digits", "control characters"]
)
def test_a_password_from_a_file_is_sent_as_it_is(vault, text):
    Path("odd").write_text(text)
    assert run("record register --password-file odd")[0] == 0
    assert run("record recover --password-file odd")[0] == 0
    assert len(vault.recover(text.encode())) == 32


def leave_one_guess(vault):
    vault.register(PASSWORD)
    for _ in range(2):
        with pytest.raises(WrongPassword):
            vault.recover("wrong")


@pytest.mark.parametrize("command", ["recover", "change-password --new-password-file right"])
def test_a_script_uses_the_last_guess_only_with_yes(vault, command):
    vault.register(PASSWORD)
    line = f"record {command} --password-file wrong -o json"
    assert [run(line)[0] for _ in range(4)] == [Exit.DENIED] * 2 + [Exit.USAGE] * 2
    refusal = json.loads(run(line)[1])
    assert (refusal["error"], refusal["charged"]) == ("LastGuesses", "no")
    assert "--yes" in refusal["message"]
    assert vault.status().guesses_remaining == 1
    assert run(f"{line} --yes")[0] == Exit.DENIED
    assert json.loads(run(line)[1])["error"] == "Exhausted"


def test_an_interrupted_last_guess_is_repeated_without_yes(vault, served, monkeypatch):
    leave_one_guess(vault)
    with monkeypatch.context() as lossy:
        lossy.setattr(served.vault, "interfere", lose_attempts)
        failed = json.loads(run("record recover --password-file right --yes -o json")[1])
    assert (failed["error"], vault.status().guesses_remaining) == (Unavailable.__name__, 0)
    assert run("record recover --password-file right")[0] == 0


def test_a_loop_on_a_terminal_is_asked_before_the_last_guess(vault):
    leave_one_guess(vault)
    for file, answer, code in (("wrong", "", Exit.CANCELLED), ("right", "y", Exit.OK)):
        with at_terminal(f"record recover --password-file {file}") as screen:
            screen.expect("1 guess remains")
            screen.expect("[y/N]: ")
            screen.type(answer)
            assert screen.end() == code
