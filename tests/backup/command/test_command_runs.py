"""`quorumvault backup` without a terminal: output and exit codes."""

from __future__ import annotations

import filecmp
import json
import os
import shutil

import pytest

from chaos.conformance.wire import problem
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key import lock_state
from quorumvault.backup.key.digits import read_digits
from quorumvault_cli.exits import Exit
from tests.support.backup.devices import make_device
from tests.support.backup.storage_servers import PASSWORD as DAV_PASSWORD
from tests.support.backup.storage_servers import S3_KEY, S3_SECRET, USER

PASSWORD = "rowing-umbrella-83-tangent"


def _enable(shell):
    return shell.ok("enable", "--account", "alice", "--password-file", "-", typed=f"{PASSWORD}\n")


# ---------------------------------------------------------------- a life, by digits


def test_a_script_can_use_every_command_with_digits_and_json(shell):
    digits = shell.with_digits()
    assert digits.stat().st_mode & 0o777 == 0o600
    made = shell.ok("create", str(shell.files), "--exclude", "*.tmp")
    assert (made["generation"], made["files"], made["skipped"]) == (1, 2, [])
    (shell.files / "x.tmp").write_bytes(b"left out")
    again = shell.ok("create")  # the same paths, the same exclusions
    assert (again["generation"], again["files"]) == (2, 2)
    [listed, _] = shell.ok("list")["backups"]
    assert (listed["generation"], listed["files"], listed["bytes"]) == (2, 2, 3003)
    names = {each["path"] for each in shell.ok("list", "--files")["files"]}
    assert names == {"Photos", "Photos/one.jpg", "Photos/zwei \x1b[31m\n.jpg"}
    assert shell.ok("verify")["files"] == 2
    status = shell.ok("status")
    assert (status["mode"], status["generation"], status["key_present"]) == ("digits", 2, True)
    assert status["paths"] == [str(shell.files)]
    shell.device("phone-2")
    target = shell.folder / "new"
    restored = shell.ok("restore", str(target), "--digits-file", str(digits))
    assert (restored["files"], restored["bytes"]) == (2, 3003)
    assert not filecmp.dircmp(shell.files, target / "Photos", ignore=["x.tmp"]).diff_files
    one = shell.folder / "one"
    assert shell.ok("restore", str(one), "--only", "Photos/one.jpg")["files"] == 1
    assert (one / "Photos" / "one.jpg").read_bytes() == (shell.files / "one.jpg").read_bytes()
    shell.device("phone-1")
    ended = shell.ok("disable", "--delete-copies", "--no-other-device", "--yes")
    assert (ended["record_deleted"], ended["kept"]) == (False, [])
    assert ended["removed_objects"] == 7
    assert not [each for each in shell.storage.rglob("*") if each.is_file()]


@pytest.mark.parametrize(
    "name",
    ["9.41.07\u202fAM.png", "\u0645\u06cc\u200c\u0631\u0648\u0645", "\U0001f469\u200d\U0001f4bb"],
    ids=["screenshot", "Persian", "emoji"],
)
def test_a_name_with_a_special_space_or_a_joiner_is_shown_as_it_is(shell, name):
    shell.with_digits()
    (shell.files / name).write_text("a picture")
    (shell.files / "link").symlink_to(f"a\\{name}")
    shell.ok("create", str(shell.files))
    targets = {each["path"]: each["target"] for each in shell.ok("list", "--files")["files"]}
    assert (targets[f"Photos/{name}"], targets["Photos/link"]) == ("", f"a\\{name}")
    assert f"Photos/{name}\n" in shell.run("list", "--files", text=True).stdout
    target = str(shell.folder / "new")
    assert shell.ok("restore", target, "--only", f"Photos/{name}")["files"] == 1
    refused = shell.run("restore", target, "--only", f"Photos/{name}", text=True)
    assert name in str(refused.exception)


def test_text_output_has_results_on_stdout_and_messages_on_stderr(shell):
    shell.with_digits()
    made = shell.run("create", str(shell.files), text=True)
    assert made.stdout == ""
    assert "Backup 1 is complete and verified: 2 files, 2.9 KiB" in made.stderr
    listed = shell.run("list", "--files", text=True)
    assert [line.split()[-1] for line in listed.stdout.splitlines()] == [
        "Photos/",
        "Photos/one.jpg",
        r"\x1b[31m\x0a.jpg",
    ]
    assert "\x1b" not in listed.stdout
    shown = shell.run("status", text=True).stdout
    assert "on, with 64 digits" in shown
    assert "last backup:  " in shown


def test_new_key_creates_new_digits_and_invalidates_the_old_ones(shell):
    old = shell.with_digits()
    shell.ok("create", str(shell.files))
    new = shell.folder / "new digits"
    made = shell.ok("new-key", "--leaked", "--yes", "--digits-file", str(new))
    assert made["files"] == 2
    assert new.read_text() != old.read_text()
    [folder] = shell.storage.glob("*/chunks")
    assert folder.parent.name == Keys.of(read_digits(new.read_text())).folder
    shell.device("phone-2")
    target = shell.folder / "restored"
    assert shell.ok("restore", str(target), "--digits-file", str(new))["files"] == 2


def test_an_unfinished_new_key_can_be_abandoned(shell):
    old = shell.with_digits()
    shell.ok("create", str(shell.files))
    missing = str(shell.folder / "none")
    new = str(shell.folder / "new")
    code, _ = shell.fails("new-key", missing, "--yes", "--digits-file", new)
    assert code == Exit.DENIED
    assert "new key" in shell.ok("status")["unfinished"]
    # The same command continues.
    code, _ = shell.fails("new-key", missing, "--yes", "--digits-file", new)
    assert code == Exit.DENIED
    assert shell.ok("new-key", "--abandon")["unfinished"] is None
    assert shell.ok("create")["generation"] == 2
    shell.device("phone-2")
    target = shell.folder / "restored"
    assert shell.ok("restore", str(target), "--digits-file", str(old))["files"] == 2


def test_an_older_copy_of_the_profile_removes_no_backup_and_can_be_brought_up_to_date(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    new = str(shell.folder / "new")
    shell.fails("new-key", str(shell.folder / "none"), "--yes", "--digits-file", new)
    shutil.copytree(shell.folder / "phone-1", shell.folder / "copy")
    shell.ok("new-key", str(shell.files), "--yes", "--digits-file", new)
    shell.device("copy")
    code, told = shell.fails("new-key", "--abandon")
    assert (code, told["error"]) == (Exit.CONFLICT, "DeviceStateError")
    assert "nothing was removed" in told["message"]
    assert shell.ok("restore", str(shell.folder / "a"), "--digits-file", new)["files"] == 2
    assert shell.ok("create")["generation"] == 3


@pytest.mark.slow
def test_an_interrupted_disable_is_finished_or_cancelled_only_by_disable(vault_shell):
    _enable(vault_shell)
    vault_shell.ok("create", str(vault_shell.files))
    assert vault_shell.fails("disable", "--cancel")[0] == Exit.CONFLICT
    vault_shell.served.vault.down = {1, 2, 3, 4, 5}
    code, _ = vault_shell.fails(
        "disable", "--delete-copies", "--delete-vault-key", "--yes", "--timeout", "10"
    )
    assert code in {Exit.CONNECTION, Exit.TIMEOUT}
    vault_shell.served.vault.down = set()
    made = vault_shell.run("create", text=True)
    assert "Backup 2 is complete" in made.stderr
    assert "`quorumvault backup disable`, or `disable --cancel`" in made.stderr
    assert vault_shell.fails("new-key", "--abandon")[0] == Exit.CONFLICT
    after = vault_shell.ok("disable", "--cancel")
    assert (after["mode"], after["disabling"], after["lock"]["code"]) == ("password", False, "held")
    assert vault_shell.ok("create")["generation"] == 3


# ---------------------------------------------------------------- storages of other kinds


@pytest.mark.slow
@pytest.mark.gate
def test_s3_works_with_its_secret_in_a_file(shell, s3_server):
    (shell.folder / "secret").write_text(f"{S3_SECRET}\n")
    shell.monkeypatch.setenv("QUORUMVAULT_STORAGE", f"s3://phones/{shell.folder.name}")
    options = [f"key={S3_KEY}", f"secret=@{shell.folder / 'secret'}", f"endpoint_url={s3_server}"]
    given = [word for each in options for word in ("--storage-option", each)]
    digits = str(shell.folder / "digits")
    shell.ok("enable", "--key", "--digits-file", digits, *given)
    assert shell.ok("create", str(shell.files))["files"] == 2
    shell.device("phone-2")
    target = shell.folder / "new"
    assert shell.ok("restore", str(target), "--digits-file", digits, *given)["files"] == 2
    (shell.folder / "secret").unlink()
    code, told = shell.fails("verify")
    assert (code, told["error"]) == (2, "Usage")


def test_webdav_works_with_its_password_in_a_file(shell, webdav_server):
    (shell.folder / "word").write_text(f"{DAV_PASSWORD}\n")
    host = webdav_server.removeprefix("http://")
    shell.monkeypatch.setenv("QUORUMVAULT_STORAGE", f"webdav://{host}/{shell.folder.name}")
    user = ("--storage-option", f"username={USER}", "--storage-option")
    shell.ok(
        "enable", "--key", "--digits-file", str(shell.folder / "digits"),
        *user, f"password=@{shell.folder / 'word'}",
    )  # fmt: skip
    assert shell.ok("create", str(shell.files))["files"] == 2
    (shell.folder / "word").write_text("another\n")
    result = shell.run("create", str(shell.files))
    assert (result.exception.exit_code, json.loads(result.stdout)["error"]) == (6, "StorageDenied")
    assert DAV_PASSWORD not in result.output
    assert "another" not in result.output


# ---------------------------------------------------------------- a life, by password


@pytest.mark.slow
def test_the_warning_about_an_unconfirmed_key_names_a_command_that_checks_it(vault_shell):
    options = ("--account", "alice", "--password-file", "-")
    vault_shell.served.vault.down = {2, 4}
    enabled = vault_shell.run("enable", *options, typed=f"{PASSWORD}\n")
    assert "not yet confirmed" in enabled.stderr
    assert "run `quorumvault backup recover`" in enabled.stderr
    vault_shell.served.vault.down = set()
    # The device has the key already, and must ask the vault all the same.
    assert vault_shell.fails("recover", *options, typed="wrong\n")[1]["guesses_remaining"] == 9
    assert vault_shell.ok("recover", *options, typed=f"{PASSWORD}\n")["mode"] == "password"


@pytest.mark.slow
def test_a_script_can_enable_change_and_switch_a_password(vault_shell):
    enabled = _enable(vault_shell)
    assert (enabled["mode"], enabled["doubts"]) == ("password", [])
    assert "lost the backup" in enabled["warning"]
    vault_shell.ok("create", str(vault_shell.files))
    stored = sorted(vault_shell.storage.rglob("*"))
    vault_shell.ok("change-password", "--password-file", "-", typed="another-Umbrella-83-lake\n")
    vault_shell.device("phone-2")
    guess = ("restore", str(vault_shell.folder / "a"), "--account", "alice", "--password-file", "-")
    code, told = vault_shell.fails(*guess, typed=f"{PASSWORD}\n")
    assert (code, told["error"], told["guesses_remaining"]) == (6, "WrongPassword", 9)
    assert told["charged"] == "yes"
    assert vault_shell.ok(*guess, typed="another-Umbrella-83-lake\n")["files"] == 2
    digits = vault_shell.folder / "digits"
    assert vault_shell.ok("switch", "--digits-file", str(digits))["mode"] == "digits"
    assert vault_shell.served.vault.record.active is None
    vault_shell.device("phone-3")
    code, told = vault_shell.fails(*guess, typed="another-Umbrella-83-lake\n")
    assert (code, told["error"]) == (7, "NotRegistered")
    assert vault_shell.ok("restore", str(vault_shell.folder / "b"), "--digits-file", str(digits))
    back = vault_shell.ok(
        "switch", "--account", "alice", "--password-file", "-", typed=f"{PASSWORD}\n"
    )
    assert back["mode"] == "password"
    stored = sorted([*stored, *vault_shell.storage.glob("*/registration")])
    assert sorted(vault_shell.storage.rglob("*")) == stored
    ended = vault_shell.ok("disable", "--keep-copies", "--yes")
    assert (ended["record_deleted"], ended["removed_objects"]) == (False, 0)
    assert len(ended["others"]) == 1  # the first phone
    assert ended["kept"] == [each.name for each in vault_shell.storage.iterdir()]
    assert vault_shell.served.vault.record.active is not None
    assert sorted(vault_shell.storage.rglob("*")) == stored


@pytest.mark.slow
def test_with_three_guesses_left_a_script_needs_yes(vault_shell):
    vault_shell.served.vault.rules = type(vault_shell.served.vault.rules)(
        vault_shell.served.vault.rules.cluster_id, 3
    )
    vault_shell.served.vault.limit = 3
    _enable(vault_shell)
    vault_shell.ok("create", str(vault_shell.files))
    vault_shell.device("phone-2")
    guess = ("restore", str(vault_shell.folder / "a"), "--account", "alice", "--password-file", "-")
    code, told = vault_shell.fails(*guess, typed="wrong-Umbrella-83-lake\n")
    assert code == Exit.DENIED
    assert "--yes" in told["message"]
    assert vault_shell.ok("status", "--account", "alice", "--guesses")["guesses_remaining"] == 3
    code, told = vault_shell.fails(*guess, "--yes", typed="wrong-Umbrella-83-lake\n")
    assert (code, told["guesses_remaining"]) == (Exit.DENIED, 2)


@pytest.mark.slow
def test_an_unknown_outcome_says_that_the_same_password_repeats_the_same_attempt(vault_shell):
    _enable(vault_shell)
    vault_shell.ok("create", str(vault_shell.files))
    vault_shell.device("phone-2")

    def lose_the_answer(call, answer):
        reply = answer()
        return None if call.path == "/v1/attempts" else reply

    vault_shell.served.vault.interfere = lose_the_answer
    guess = ("restore", str(vault_shell.folder / "a"), "--account", "alice", "--password-file", "-")
    code, told = vault_shell.fails(*guess, "--timeout", "10", typed=f"{PASSWORD}\n")
    assert code in {Exit.CONNECTION, Exit.TIMEOUT}
    assert told["charged"] == "unknown"
    assert "the same password again repeats the same attempt" in told["message"]
    vault_shell.served.vault.interfere = None
    assert vault_shell.ok(*guess, typed=f"{PASSWORD}\n")["files"] == 2


@pytest.mark.slow
def test_a_key_in_the_vault_is_replaced_only_with_the_replace_option(vault_shell):
    _enable(vault_shell)
    first = vault_shell.served.vault.record.active
    vault_shell.device("phone-2")
    enable = ("enable", "--account", "alice", "--password-file", "-")
    code, told = vault_shell.fails(*enable, typed=f"{PASSWORD}\n")
    assert code == Exit.CONFLICT
    assert "--replace" in told["message"]
    assert vault_shell.served.vault.record.active == first
    assert vault_shell.ok(*enable, "--replace", typed=f"{PASSWORD}\n")["mode"] == "password"
    assert vault_shell.served.vault.record.active != first


@pytest.mark.slow
def test_status_says_when_the_vault_has_lost_the_key(vault_shell):
    _enable(vault_shell)
    vault_shell.ok("create", str(vault_shell.files))
    assert "on, with a password" in vault_shell.run("status", text=True).stdout
    assert vault_shell.ok("status")["lock"]["code"] == "held"
    vault = vault_shell.served.vault  # another device turns backups off
    assert vault.serve(1, "DELETE", f"/v1/record?era={vault.era}", None).status == 200
    assert vault_shell.ok("status")["lock"]["code"] == "gone"
    shown = vault_shell.run("status", text=True).stdout
    assert "with a password" not in shown
    assert "no longer has the key" in shown


@pytest.mark.slow
def test_create_needs_no_vault_and_says_since_when_the_lock_is_unknown(vault_shell, monkeypatch):
    _enable(vault_shell)
    monkeypatch.setattr(lock_state, "ASK_TIMEOUT_S", 0.3)
    vault_shell.served.vault.down = {1, 2, 3, 4, 5}
    made = vault_shell.run("create", str(vault_shell.files), text=True)
    assert made.exception is None
    assert "Backup 1 is complete" in made.stderr
    assert "has not said whether it still has the key since 20" in made.stderr


def test_no_quorum_exits_with_5(vault_shell):
    vault_shell.served.vault.interfere = lambda call, answer: (
        problem(503, "no-quorum") if call.path != "/v1/vault" else answer()
    )
    enable = ("enable", "--account", "alice", "--password-file", "-", "--timeout", "10")
    code, told = vault_shell.fails(*enable, typed=f"{PASSWORD}\n")
    assert (code, told["reason"]) == (Exit.NO_QUORUM, "no-quorum")


# ---------------------------------------------------------------- what goes wrong


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("enable",), "--password or --key"),
        (("enable", "--key"), "--digits-file"),
        (("enable", "--password"), "--connection"),
        (("enable", "--password", "--account", "x", "--connection", "/nowhere"), "/nowhere"),
        (("enable", "--password-file", "-", "--digits-file", "x"), "exclude"),
        (("enable", "--key", "--storage", "dav://a:b@c/d"), "password"),
        (("enable", "--key", "--storage-option", "secret=x"), "@FILE"),
        (("enable", "--key", "--profile", "../x"), "--profile"),
        (("restore", "x"), "--password-file or --digits-file"),
        (("restore", "x", "--key"), "--digits-file"),
        (("restore", "x", "--digits-file", "/nowhere.txt"), "/nowhere.txt"),
    ],
)
def test_wrong_usage_exits_with_2_and_says_what_to_do(shell, arguments, says):
    code, told = shell.fails(*arguments)
    assert code == Exit.USAGE
    assert says in told["message"]
    assert not (shell.storage / "chunks").exists()


def test_options_that_exclude_each_other_are_refused(shell):
    for arguments in (
        ("enable", "--key", "--password"),
        ("disable", "--delete-copies", "--keep-copies"),
        ("disable", "--delete-vault-key", "--cancel"),
    ):
        result = shell.run(*arguments)
        assert result.exit_code == Exit.USAGE
        assert "exclude" in result.stderr


def test_the_error_for_a_missing_storage_has_the_option(shell, monkeypatch):
    monkeypatch.delenv("QUORUMVAULT_STORAGE")
    code, told = shell.fails("create", str(shell.files))
    assert code == Exit.USAGE
    assert "--storage" in told["message"]


@pytest.mark.parametrize(
    "arguments",
    [("create",), ("list",), ("verify",), ("change-password",), ("switch",), ("new-key", "--yes"),
     ("disable", "--keep-copies", "--yes")],
)  # fmt: skip
def test_commands_fail_while_backups_are_off(shell, arguments):
    code, told = shell.fails(*arguments)
    assert (code, told["error"]) in {(7, "NotEnabled"), (7, "KeyUnknown")}


def test_destructive_commands_need_confirmation(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    for arguments in (
        ("disable", "--delete-copies"),
        ("new-key", "--digits-file", str(shell.folder / "n")),
    ):
        code, told = shell.fails(*arguments)
        assert code == Exit.USAGE
        assert "--yes" in told["message"]
    code, told = shell.fails("disable", "--yes")
    assert "--keep-copies" in told["message"]
    assert shell.ok("verify")["files"] == 2


@pytest.mark.parametrize(("storage", "warns"), [("backup", False), ("unplugged/backup", True)])
def test_enabling_says_if_the_folder_for_the_storage_is_missing(shell, storage, warns):
    files = "--storage", str(shell.folder / storage), "--digits-file", str(shell.folder / "digits")
    result = shell.run("enable", "--key", *files, text=True)
    assert (result.exit_code, "Before the first backup" in result.output) == (0, warns)


def test_enabling_twice_is_refused_with_the_commands_that_change_it(shell):
    shell.with_digits()
    code, told = shell.fails("enable", "--key", "--digits-file", str(shell.folder / "more"))
    assert (code, told["error"]) == (8, "AlreadyEnabled")
    assert "switch" in told["message"]


def test_a_weak_password_from_a_file_is_refused_before_the_vault_is_asked_to_keep_it(vault_shell):
    enable = ("enable", "--account", "alice", "--password-file", "-")
    code, told = vault_shell.fails(*enable, typed="alice1234\n")
    assert (code, told["error"]) == (2, "WeakPassword")
    assert told["score"] < 3
    assert vault_shell.served.vault.record is None


def test_an_existing_digits_file_is_not_overwritten(shell):
    there = shell.folder / "digits"
    there.write_text("mine")
    code, told = shell.fails("enable", "--key", "--digits-file", str(there))
    assert (code, "other contents" in told["message"]) == (Exit.USAGE, True)
    assert there.read_text() == "mine"
    there.write_text("00" * 32)
    code, told = shell.fails("enable", "--key", "--digits-file", str(there))
    assert (code, "other contents" in told["message"]) == (Exit.USAGE, True)
    assert there.read_text() == "00" * 32
    assert shell.ok("status")["mode"] == "off"


SAVED_AS = {
    "Notepad": lambda text: b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode(),
    "PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16, big-endian": lambda text: b"\xfe\xff" + text.encode("utf-16-be"),
    "spreadsheet": lambda text: "\r\n".join(
        f'"{x}"' for x in ["Schl\xfcssel", *text.split()]
    ).encode("latin-1"),
}


@pytest.mark.parametrize("program", SAVED_AS)
def test_a_digits_file_is_read_as_any_program_saves_it(shell, program):
    digits = shell.with_digits()
    shell.ok("create", str(shell.files))
    digits.write_bytes(SAVED_AS[program](digits.read_text()))
    shell.device("phone-2")
    target = str(shell.folder / "a")
    assert shell.ok("restore", target, "--digits-file", str(digits))["files"] == 2


def test_a_digits_file_among_the_backups_is_refused(shell):
    shell.storage.mkdir()
    (shell.folder / "link").symlink_to(shell.storage)
    for folder in (shell.storage, shell.storage / "..", shell.folder / "link"):
        name = folder / "digits" if folder.name != ".." else folder / "cloud" / "digits"
        code, told = shell.fails("enable", "--key", "--digits-file", str(name))
        assert (code, "folder of the backups" in told["message"]) == (Exit.USAGE, True)
    assert not list(shell.storage.iterdir())
    assert shell.ok("status")["mode"] == "off"
    digits = shell.with_digits()
    shell.ok("create", str(shell.files))
    moved = digits.rename(shell.storage / "digits")
    shell.device("phone-2")
    restored = shell.run("restore", str(shell.folder / "a"), "--digits-file", str(moved))
    assert "Move it to another device" in restored.stderr


def test_mistyped_digits_of_a_file_are_located(shell):
    digits = shell.with_digits()
    shell.ok("create", str(shell.files))
    text = digits.read_text()
    digits.write_text(("1" if text[0] == "0" else "0") + text[1:])
    shell.device("phone-2")
    code, told = shell.fails("restore", str(shell.folder / "a"), "--digits-file", str(digits))
    assert (code, told["error"], told["positions"]) == (2, "MistypedDigits", [1])


def _data_chunk(shell):
    """The other chunk is a page, which is larger."""
    return min(shell.storage.glob("qv2-*/chunks/*/*"), key=lambda each: each.stat().st_size)


def test_damage_names_the_files_in_json_and_in_text(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    chunk = _data_chunk(shell)
    raw = bytearray(chunk.read_bytes())
    raw[100] ^= 1
    chunk.write_bytes(raw)
    code, told = shell.fails("verify")
    assert (code, told["error"]) == (4, "Damaged")
    assert told["objects"]
    assert any("one.jpg" in each for each in told["files"])
    result = shell.run("verify", text=True)
    assert "damaged: Photos/one.jpg" in result.stderr
    assert "\x1b" not in result.stderr
    code, told = shell.fails("restore", str(shell.folder / "x"))
    assert (code, told["error"]) == (4, "Damaged")
    assert not (shell.folder / "x" / "Photos" / "one.jpg").exists()


def test_create_with_check_all_repairs_damage(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    chunk = _data_chunk(shell)
    chunk.write_bytes(bytes(chunk.stat().st_size))
    assert shell.fails("verify")[0] == Exit.DEGRADED
    shell.ok("create", "--check", "all")
    assert shell.ok("verify")["files"] == 2


def test_another_storage_gets_a_complete_backup(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    shell.monkeypatch.delenv("QUORUMVAULT_STORAGE")
    result = shell.run("create", "--storage", str(shell.folder / "second"), text=True)
    assert "another storage than last time" in result.stderr
    # The files of the second storage, which the profile now uses.
    assert shell.ok("verify")["files"] == 2
    assert shell.ok("status")["storage"] == str(shell.folder / "second")
    assert list(shell.storage.glob("qv2-*/manifests/*"))


def test_the_environment_names_a_storage_only_for_a_profile_without_one(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    shell.monkeypatch.setenv("QUORUMVAULT_STORAGE", str(shell.folder / "elsewhere"))
    result = shell.run("create", text=True)
    assert "$QUORUMVAULT_STORAGE is ignored" in result.stderr
    assert shell.ok("status")["storage"] == str(shell.storage)
    assert not (shell.folder / "elsewhere").exists()
    shell.monkeypatch.setenv("QUORUMVAULT_STORAGE", f"file://{shell.storage}/")
    assert "$QUORUMVAULT_STORAGE" not in shell.run("status", text=True).stderr


def test_another_spelling_of_a_storage_names_the_same_storage(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    result = shell.run("create", "--storage", f"file://{shell.storage}/", text=True)
    assert "another storage" not in result.stderr
    assert shell.ok("status")["storage"] == str(shell.storage)


def test_a_rolled_back_storage_is_reported_and_can_be_listed(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    shutil.copytree(shell.storage, shell.folder / "old")
    (shell.files / "three").write_text("3")
    shell.ok("create")
    shutil.rmtree(shell.storage)
    (shell.folder / "old").rename(shell.storage)
    for command in (("verify",), ("restore", str(shell.folder / "x"))):
        code, told = shell.fails(*command)
        assert (code, told["error"]) == (8, "RolledBack")
    [found] = shell.ok("list")["backups"]
    older = ("restore", str(shell.folder / "x"), "--backup", str(found["generation"]))
    assert shell.ok(*older)["files"] == 2
    assert [each["code"] for each in shell.ok("create")["notices"]] == ["last-backup-missing"]


def test_no_key_is_made_for_a_storage_that_does_not_exist(shell):
    digits = shell.folder / "digits"
    enable = ("enable", "--key", "--digits-file", str(digits), "--storage", "nonsense://phone")
    code, told = shell.fails(*enable)
    assert (code, told["error"]) == (3, "StorageError")
    assert "nonsense://" in told["message"]
    assert not digits.exists()
    assert shell.ok("status")["mode"] == "off"


@pytest.mark.slow
def test_a_mistyped_account_does_not_block_the_right_one(vault_shell, monkeypatch):
    _enable(vault_shell)
    vault_shell.ok("create", str(vault_shell.files))
    vault_shell.device("phone-2")
    guess = ("restore", str(vault_shell.folder / "a"), "--password-file", "-")
    with monkeypatch.context() as elsewhere:  # another account, another shard
        elsewhere.setattr("chaos.conformance.vault.SHARD", 3)
        elsewhere.setattr(vault_shell.served.vault, "record", None)
        code, told = vault_shell.fails(*guess, "--account", "alcie", typed=f"{PASSWORD}\n")
        assert (code, told["error"]) == (7, "NotRegistered")
    assert vault_shell.ok(*guess, "--account", "alice", typed=f"{PASSWORD}\n")["files"] == 2
    assert vault_shell.ok("status", "--guesses")["account"] == "alice"


@pytest.mark.slow
def test_a_profile_with_a_password_belongs_to_one_account(vault_shell):
    _enable(vault_shell)
    code, told = vault_shell.fails("status", "--guesses", "--account", "bob")
    assert code == 8
    assert "alice" in told["message"]
    assert "--profile" in told["message"]


def test_the_error_for_a_missing_file_has_its_name(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    code, told = shell.fails("restore", str(shell.folder / "x"), "--only", "Photos/none")
    assert (code, told["error"]) == (7, "NotInBackup")
    assert not (shell.folder / "x").exists()


def test_an_empty_storage_has_no_backup(shell):
    shell.with_digits()
    code, told = shell.fails("verify")
    assert code == 7
    assert "check its address, and that its disk is connected" in told["message"]
    assert shell.fails("list")[0] in {0, 7}
    assert shell.fails("restore", str(shell.folder / "x"))[0] == 7


def test_a_device_file_is_refused_and_can_be_skipped(shell):
    shell.with_digits()
    make_device(shell.files / "queue")
    code, told = shell.fails("create", str(shell.files))
    assert (code, told["error"]) == (2, "SourceRefused")
    assert "queue" in told["message"]
    made = shell.ok("create", str(shell.files), "--skip-unreadable")
    assert len(made["skipped"]) == 1
    assert shell.ok("create")["skipped"] == made["skipped"]
    assert shell.ok("status")["skip_unreadable"]
    assert "unreadable files" in shell.run("status", text=True).stdout


def test_an_unreadable_file_stops_the_backup(shell):
    if os.geteuid() == 0:
        code, told = _without_rights(shell)
    else:
        shell.with_digits()
        (shell.files / "one.jpg").chmod(0)
        code, told = shell.fails("create", str(shell.files))
    assert (code, told["error"]) == (6, "SourceUnreadable")


def _without_rights(shell):
    """Root can read everything, so the file is missing instead."""
    shell.with_digits()
    return shell.fails("create", str(shell.folder / "does not exist"))


def test_existing_files_in_the_target_are_not_changed(shell):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    target = shell.folder / "full"
    (target / "Photos").mkdir(parents=True)
    (target / "Photos" / "one.jpg").write_bytes(b"mine")
    code, told = shell.fails("restore", str(target))
    assert (code, told["error"]) == (8, "TargetExists")
    assert (target / "Photos" / "one.jpg").read_bytes() == b"mine"


def test_a_file_as_storage_is_refused(shell):
    shell.with_digits()
    (shell.folder / "file").write_text("x")
    code, told = shell.fails("create", str(shell.files), "--storage", str(shell.folder / "file"))
    assert code in {2, 3, 6}
    assert "file" in told["message"]


# ---------------------------------------------------------------- secrets


@pytest.mark.slow
def test_no_secret_is_printed_or_saved(vault_shell, tmp_path):
    shown = [
        vault_shell.run(
            "enable", "--account", "alice", "--password-file", "-", typed=f"{PASSWORD}\n"
        ).output,
        vault_shell.run("create", str(vault_shell.files), text=True).output,
        vault_shell.run("status", text=True).output,
        vault_shell.run("switch", "--digits-file", str(tmp_path / "digits")).output,
        vault_shell.run("restore", str(tmp_path / "r"), text=True).output,
    ]
    digits = "".join((tmp_path / "digits").read_text().split())
    state = tmp_path / "phone-1"
    kept = [each for each in state.rglob("*") if each.is_file() and "key" not in each.name]
    assert kept
    texts = [*(each.encode() for each in shown), *(each.read_bytes() for each in kept)]
    needles = (PASSWORD.encode(), digits.encode(), digits[:16].encode(), bytes.fromhex(digits))
    for text in texts:
        assert not [each for each in needles if each in text]
