"""`quorumvault backup` on a terminal."""

from __future__ import annotations

import filecmp
import re

import pytest

from chaos.conformance.vault import HonestVault
from tests.support.sdk.served_vault import Served
from tests.support.terminal import CTRL_C, Terminal

PASSWORD = "rowing-umbrella-83-tangent"
GROUPS = re.compile(r"(?:[0-9a-f]{4} ){3}[0-9a-f]{4}")


class Person:
    """A user with files, a storage, and one phone after the other."""

    def __init__(self, served: Served, folder) -> None:
        self.served = served
        self.folder = folder
        self.storage = folder / "cloud"
        self.environment = {
            "QUORUMVAULT_CONNECTION": str(served.connection_file()),
            "QUORUMVAULT_STORAGE": str(self.storage),
            "XDG_STATE_HOME": str(folder / "phone-1"),
        }
        self.files = folder / "Messages"
        (self.files / "voice").mkdir(parents=True)
        (self.files / "msgstore.db").write_bytes(b"hello " * 5000)
        (self.files / "voice" / "note 1.opus").write_bytes(bytes(range(256)) * 40)

    def at(self, *arguments: str, columns: int = 100, **environment: str) -> Terminal:
        return Terminal(
            "backup", *arguments, columns=columns, **{**self.environment, **environment}
        )

    def new_phone(self) -> None:
        self.environment["XDG_STATE_HOME"] = str(self.folder / "phone-2")

    def create(self) -> None:
        with self.at("create", str(self.files)) as screen:
            screen.expect("is complete and verified: 2 files")
            assert screen.end() == 0

    def same(self, target) -> bool:
        compared = filecmp.dircmp(self.files, target / "Messages")
        assert not compared.left_only
        assert not compared.right_only
        pairs = ["msgstore.db", "voice/note 1.opus"]
        equal, *_ = filecmp.cmpfiles(self.files, target / "Messages", pairs, shallow=False)
        return equal == pairs


@pytest.fixture
def person(served, tmp_path):
    return Person(served, tmp_path)


@pytest.mark.slow
def test_a_password_is_chosen_typed_twice_and_opens_the_backup_on_a_new_phone(person):
    with person.at("enable", "--account", "alice") as screen:
        screen.expect("How is the backup's key to be protected?")
        screen.expect("Which (password or key): ")
        screen.type("pass")
        screen.expect("lost the backup")
        screen.hidden("New password: ", "alice2026")
        screen.expect("too easy to guess")
        screen.hidden("New password: ", PASSWORD)
        screen.expect("strong")
        screen.hidden("Repeat the password: ", "something else")
        screen.expect("passwords differ")
        screen.hidden("New password: ", PASSWORD)
        screen.hidden("Repeat the password: ", PASSWORD)
        screen.expect("Backups are on, by password.")
        assert screen.end() == 0
        assert PASSWORD not in screen.screen
    person.create()
    person.new_phone()
    target = person.folder / "Restored"
    with person.at("restore", str(target), "--account", "alice") as screen:
        screen.expect("Which (password or key): ")
        screen.type("password")
        screen.hidden("Password: ", "wrong-umbrella-83-tangent")
        screen.expect("9 guesses remain")
        screen.hidden("Password: ", PASSWORD)
        screen.expect("is restored: 2 files")
        assert screen.end() == 0
        assert PASSWORD not in screen.screen
    assert person.same(target)


def _digits(shown: str) -> list[str]:
    found = GROUPS.findall(shown)
    assert len(found) == 4
    return found


def _mistyped(lines: list[str], at: int) -> list[str]:
    """The same lines, but the first one has a wrong digit."""
    wrong = lines[0][:at] + ("0" if lines[0][at] != "0" else "1") + lines[0][at + 1 :]
    return [wrong, *lines[1:]]


@pytest.mark.slow
def test_the_64_digits_are_confirmed_without_a_vault_and_typos_are_located(person):
    with person.at("enable", "--key") as screen:
        lines = _digits(screen.expect("Type them back"))
        assert "█" in screen.screen
        for line in _mistyped(lines, 7):  # "0123 4x67 …": the third digit of group 2
            screen.expect(": ")
            screen.type(line)
        screen.expect("group 2, digit 3 is wrong")
        screen.expect(f"  {lines[0]}\n         ^\n")
        screen.expect("Group 2 again: ")
        screen.type(lines[0].split()[1].upper())
        screen.expect("Clear the screen? [y/N]: ")
        screen.type("y")
        screen.expect("Backups are on, by digits.")
        assert screen.end() == 0
        assert "\x1b[2J" in screen.raw
    person.create()
    person.new_phone()
    target = person.folder / "Restored"
    with person.at("restore", str(target), "--key") as screen:
        screen.expect("Digits: ")
        screen.type("Key: " + " ".join(_mistyped(lines, 7)).replace("0", "O"))
        screen.expect("group 2, digit 3 is wrong")
        screen.expect("Group 2 again: ")
        screen.type(lines[0].split()[1])
        screen.expect("is restored: 2 files")
        assert screen.end() == 0
    assert person.same(target)
    assert person.served.tokens == []
    assert person.served.vault.calls == []


@pytest.fixture
def few(tmp_path, tmp_path_factory):
    """A vault that allows three guesses."""
    served = Served(HonestVault(limit=3), tmp_path_factory.mktemp("vault"))
    served.start()
    yield Person(served, tmp_path)
    served.stop()


@pytest.mark.slow
def test_it_asks_before_each_of_the_last_guesses_and_says_what_is_lost_after_them(few):
    wrong = "wrong-umbrella-83-tangent"
    with few.at("enable", "--password", "--account", "alice") as screen:
        screen.hidden("New password: ", PASSWORD)
        screen.hidden("Repeat the password: ", PASSWORD)
        assert screen.end() == 0
    few.create()
    few.new_phone()
    target = few.folder / "Restored"
    restore = ("restore", str(target), "--password", "--account", "alice")
    with few.at(*restore) as screen:
        screen.expect("3 guesses remain; at 0 the key is destroyed permanently")
        screen.expect("Try a password now? [y/N]: ")
        screen.type("y")
        screen.hidden("Password: ", wrong)
        screen.expect("2 guesses remain; at 0 the key is destroyed permanently")
        screen.expect("Try a password now? [y/N]: ")
        screen.type("")
        screen.expect("no guess was made")
        assert screen.end() == 130
    with few.at("status", "--guesses", "--account", "alice") as screen:
        screen.expect("guesses left: 2")
        assert screen.end() == 0
    with few.at(*restore, columns=300) as screen:
        for number in range(2):
            screen.expect("Try a password now? [y/N]: ")
            screen.type("y")
            screen.hidden("Password: ", f"{wrong}-{number}")
        screen.expect("wrong password; all guesses are used, and the vault destroys the key")
        assert screen.end() == 6
    with few.at(*restore, columns=300) as screen:
        screen.expect("without a device that still has the key, the backup is lost")
        assert "[y/N]" not in screen.screen
        assert screen.end() == 6
    with few.at("status", "--guesses", "--account", "alice", columns=300) as screen:
        screen.expect("guesses left: 0; all guesses are used")
        assert screen.end() == 0
    assert not target.exists()


@pytest.mark.slow
def test_ctrl_c_at_a_question_exits_with_130_and_a_next_step(person):
    with person.at("enable", "--password", "--account", "alice") as screen:
        screen.expect("New password: ")
        screen.until_it_blocks()
        screen.press(CTRL_C)
        screen.expect("\nquorumvault: stopped. The same command")
        assert screen.end() == 130
        assert "Traceback" not in screen.screen
    assert person.served.vault.record is None


@pytest.mark.slow
def test_a_message_with_a_command_has_no_line_break(person):
    with person.at("create", str(person.files), columns=60) as screen:
        screen.expect("on this device: run `quorumvault backup enable` first")
        assert screen.end() == 7


@pytest.mark.slow
def test_the_key_of_another_phone_is_destroyed_only_after_a_confirmation(person):
    with person.at("enable", "--password", "--account", "alice") as screen:
        screen.hidden("New password: ", PASSWORD)
        screen.hidden("Repeat the password: ", PASSWORD)
        assert screen.end() == 0
    record = person.served.vault.record
    person.new_phone()
    with person.at("enable", "--password", "--account", "alice") as screen:
        screen.expect("The vault has a key for this account already")
        screen.expect("Destroy it? [y/N]: ")
        screen.type("n")
        assert screen.end() == 130
    assert person.served.vault.record == record


@pytest.mark.slow
def test_a_narrow_terminal_without_colours_shows_complete_groups_of_digits(person):
    with person.at("enable", "--key", columns=30, NO_COLOR="1") as screen:
        shown = screen.expect("Digits: ")
        lines = _digits(shown)
        assert "narrow" in screen.screen
        assert max(len(row) for row in shown.splitlines()) <= 30, "a word is cut at the edge"
        screen.type(" ".join(lines))
        screen.expect("[y/N]: ")
        screen.type("")
        assert screen.end() == 0
        assert not re.search(r"\x1b\[[0-9;]*m", screen.raw)
    with person.at("create", str(person.files), columns=30, NO_COLOR="1") as screen:
        assert screen.end() == 0
        assert not re.search(r"\x1b\[(?:3|4|9)[0-9;]*m", screen.raw)


@pytest.mark.slow
def test_an_interrupted_backup_can_be_continued(person):
    with person.at("enable", "--key", "--digits-file", str(person.folder / "digits")) as screen:
        assert screen.end() == 0
    video = person.files / "video.mp4"
    with video.open("wb") as file:
        file.truncate(8 << 40)  # It takes no disk space, and over ten seconds to search for data.
    with person.at("create", str(person.files)) as screen:
        screen.expect("Uploading")
        screen.expect("iB/s")
        screen.press(CTRL_C)
        screen.expect("Stopping ...")
        screen.expect(
            "stopped. The previous backup is complete. The same command uploads only what"
        )
        assert screen.end() == 130
        assert "Traceback" not in screen.screen
    video.unlink()
    person.create()
