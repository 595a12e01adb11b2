"""Parts of `quorumvault backup`: exit codes, settings, QR code and progress bars."""

from __future__ import annotations

import io
import json
import os
import re
import resource
import signal
import stat
import sys
import threading

import pytest
import segno
import typer
from rich.console import Console

from quorumvault import errors as vault_errors
from quorumvault.backup import errors
from quorumvault_cli import vault_access
from quorumvault_cli.backup import errors as command_errors
from quorumvault_cli.backup import output, prompts, qr, saved_settings
from quorumvault_cli.backup.saved_settings import Settings
from quorumvault_cli.exits import Exit
from quorumvault_cli.output import one_line, strict_line
from quorumvault_engines.text import size

DIGITS = "0123 4567 89ab cdef\n" * 3 + "fedc ba98 7654 3210"

# ---------------------------------------------------------------- how it ends

ENDS = {
    errors.WrongKey: 6,
    errors.NoBackup: 7,
    errors.Damaged: 4,
    errors.FutureVersion: 8,
    errors.RolledBack: 8,
    errors.AnotherWriter: 8,
    errors.StorageUnreachable: 3,
    errors.StorageDenied: 6,
    errors.StorageFull: 4,
    errors.NotThere: 3,
    errors.StorageError: 3,
    errors.SourceUnreadable: 6,
    errors.SourceChanged: 4,
    errors.SourceRefused: 2,
    errors.TargetExists: 8,
    errors.TargetRefused: 6,
    errors.NameNotPossible: 4,
    errors.NoSpace: 4,
    errors.KeyUnknown: 7,
    errors.NotEnabled: 7,
    errors.NoVerifier: 7,
    errors.NotInBackup: 7,
    errors.AlreadyEnabled: 8,
    errors.InUse: 8,
    errors.KeyReplaced: 8,
    errors.UnfinishedRestore: 8,
    errors.DeviceStateError: 8,
    errors.WeakPassword: 2,
    errors.MistypedDigits: 2,
    errors.Cancelled: 130,
}
"""The exit code of every error."""
BASES = {errors.BackupError, errors.SourceError, errors.TargetError}
"""Base classes, which are never raised."""


def _make(kind):
    return kind("what happened", score=1) if kind is errors.WeakPassword else kind("what happened")


def test_the_table_has_every_error_of_the_library():
    kinds = (one for one in vars(errors).values() if isinstance(one, type))
    assert set(ENDS) == set(kinds) - BASES


@pytest.mark.parametrize("kind", ENDS, ids=lambda kind: kind.__name__)
def test_every_error_has_its_exit_code(kind):
    assert command_errors.exit_code(_make(kind)) == Exit(ENDS[kind])


def test_vault_errors_have_the_same_exit_codes_as_in_the_record_commands():
    assert command_errors.exit_code(vault_errors.WrongPassword(3, verified=True)) == Exit.DENIED
    away = vault_errors.Unavailable("x", reason="no-quorum", charged="no")
    assert command_errors.exit_code(away) == Exit.NO_QUORUM


@pytest.mark.parametrize(
    ("error", "tells"),
    [
        (
            errors.Damaged("m", objects=("a",), files=("b", "c")),
            {"objects": ["a"], "files": ["b", "c"]},
        ),
        (errors.WeakPassword("m", score=1, advice=("x",)), {"score": 1, "advice": ["x"]}),
        (errors.MistypedDigits("m", positions=(3, 9)), {"positions": [3, 9]}),
        (
            vault_errors.WrongPassword(2, verified=False),
            {"guesses_remaining": 2, "verified": False, "charged": "yes"},
        ),
        (
            vault_errors.Unavailable("m", reason="busy", charged="unknown", retry_after=2.0),
            {"reason": "busy", "retry_after": 2.0, "charged": "unknown"},
        ),
    ],
)
def test_json_output_has_the_fields_of_an_error(error, tells):
    told = json.loads(json.dumps(command_errors.facts(error)))
    assert told["error"] == type(error).__name__
    assert told["message"] == str(error)
    assert {name: told[name] for name in tells} == tells


def test_a_message_is_one_line_without_control_characters():
    assert one_line("a\nb\x1b[31mc\x07\udc80") == "a b?[31mc??"
    assert one_line("a\u202eb\u202fc\u200d") == "a?b\u202fc\u200d"


def test_a_line_about_an_account_also_marks_invisible_characters():
    assert strict_line("ali\u200bce\n\x1b") == "ali?ce ?"


# ---------------------------------------------------------------- what the profile keeps


def test_settings_are_saved_unchanged_whatever_bytes_a_path_has(tmp_path):
    profile = tmp_path / "a" / "b"
    kept = Settings(storage="s3://x", paths=("/x/\udcff", "/ü"), exclude=("*.tmp",), account="bob")
    saved_settings.save(profile, kept)
    assert saved_settings.load(profile) == kept
    assert stat.S_IMODE(profile.stat().st_mode) == 0o700
    assert stat.S_IMODE((profile / "app-settings.json").stat().st_mode) == 0o600
    assert [each.name for each in profile.iterdir()] == ["app-settings.json"]


def test_a_new_profile_has_default_settings(tmp_path):
    assert saved_settings.load(tmp_path / "none") == Settings()


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("{", "damaged"),
        ("[]", "damaged"),
        ('{"paths": 5}', "damaged"),
        ('{"format": "x"}', "damaged"),
        ("\xff", "damaged"),
        ("[" * 100_000, "damaged"),
        ('{"format": 2}', "newer version"),
    ],
)
def test_the_error_for_a_damaged_profile_has_its_file(tmp_path, text, says):
    path = tmp_path / "app-settings.json"
    path.write_text(text, encoding="latin-1")
    with pytest.raises(errors.DeviceStateError, match=says) as told:
        saved_settings.load(tmp_path)
    assert str(path) in str(told.value)


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", ".hidden", "a b", "x" * 65, "-x"])
def test_a_profile_name_cannot_be_a_path(name):
    with pytest.raises(typer.BadParameter, match="--profile"):
        saved_settings.folder(name)


def test_a_write_error_leaves_the_settings_unchanged(tmp_path, monkeypatch):
    saved_settings.save(tmp_path, Settings(account="old"))

    def refuse(_: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", refuse)
    with pytest.raises(errors.DeviceStateError, match="No space left"):
        saved_settings.save(tmp_path, Settings(account="new"))
    assert saved_settings.load(tmp_path).account == "old"
    assert [each.name for each in tmp_path.iterdir()] == ["app-settings.json"]


# ---------------------------------------------------------------- options of the storage


def test_storage_options_are_text_json_or_from_files(tmp_path):
    (tmp_path / "word").write_text("12345\n")
    (tmp_path / "pair").write_text('["bob", "pa\\u0073s"]\n')
    given = [
        "anon:=false",
        "region=eu-west-1",
        'client_kwargs:={"endpoint_url": "http://author.example"}',
        f"secret=@{tmp_path / 'word'}",
        f"auth:=@{tmp_path / 'pair'}",
    ]
    kept = saved_settings.storage_options(given)
    assert "12345" not in str(kept)
    assert saved_settings.option_values(kept) == {
        "anon": False,
        "region": "eu-west-1",
        "client_kwargs": {"endpoint_url": "http://author.example"},
        "secret": "12345",
        "auth": ["bob", "pass"],
    }


@pytest.mark.parametrize(
    "given",
    [
        "secret=hunter2",
        "aws_secret_access_key=hunter2",
        "PASSWORD=hunter2",
        'auth:=["bob", "hunter2"]',
        'x:={"deep": {"password": "hunter2"}}',
        'client_kwargs:={"aws_secret_access_key": "hunter2"}',
        "token=hunter2",
    ],
)
def test_a_secret_on_the_command_line_is_refused_and_not_repeated(given):
    with pytest.raises(typer.BadParameter, match="@FILE") as told:
        saved_settings.storage_options([given])
    assert "hunter2" not in str(told.value)


@pytest.mark.parametrize("given", ["word", "=x", ":=5", "a b=c"])
def test_a_storage_option_has_a_name_and_a_value(given):
    with pytest.raises(typer.BadParameter, match="KEY=TEXT"):
        saved_settings.storage_options([given])


def test_the_error_for_a_missing_option_file_has_its_name(tmp_path):
    kept = saved_settings.storage_options([f"secret=@{tmp_path}/none.txt"])
    with pytest.raises(typer.BadParameter, match=r"--storage-option secret .*none"):
        saved_settings.option_values(kept)


def test_the_error_for_a_binary_option_file_does_not_quote_it(tmp_path):
    (tmp_path / "binary").write_bytes(b"hunter2\xff")
    with pytest.raises(typer.BadParameter, match="not UTF-8") as told:
        saved_settings.option_values(saved_settings.storage_options([f"secret=@{tmp_path}/binary"]))
    assert "hunter2" not in str(told.value)


def test_a_url_with_a_password_is_refused_and_not_repeated():
    with pytest.raises(typer.BadParameter, match="password") as told:
        saved_settings.check_url("webdav://bob:hunter2@example.org/x")
    assert "hunter2" not in str(told.value)
    saved_settings.check_url("webdav://bob@example.org/x")
    saved_settings.check_url("/mnt/stick")


# ---------------------------------------------------------------- the QR code


def _terminal(*, width=80, colour=False, encoding="utf-8"):
    file = io.TextIOWrapper(io.BytesIO(), encoding=encoding)
    return Console(
        file=file, width=width, force_terminal=True, no_color=not colour,
        color_system="standard" if colour else None,
    )  # fmt: skip


def _scanned(lines):
    """The modules of the QR code as a scanner reads them; True is light."""
    light = {"█": (1, 1), "▀": (1, 0), "▄": (0, 1), " ": (0, 0)}
    rows = []
    for line in lines:
        pairs = [light[each] for each in line]
        rows += [[upper for upper, _ in pairs], [lower for _, lower in pairs]]
    return rows


@pytest.mark.parametrize("colour", [False, True])
def test_the_qr_code_has_the_64_digits_and_a_light_border(colour):
    *lines, empty = qr.qr_lines(DIGITS, _terminal(colour=colour))
    assert empty == ""
    assert all(("\x1b[" in line) is colour for line in lines)
    seen = _scanned([re.sub(r"\x1b\[[0-9;]*m", "", line) for line in lines])
    wanted = segno.make("".join(DIGITS.split()).upper(), error="l", micro=False)
    rows = [[int(not dark) for dark in row] for row in wanted.matrix_iter(border=2)]
    assert seen[: len(rows)] == rows
    assert all(all(row) for row in seen[len(rows) :])
    assert len(lines) < 24


@pytest.mark.parametrize(
    ("terminal", "says"),
    [(_terminal(width=20), "narrow"), (_terminal(encoding="latin-1"), "character set")],
)
def test_a_terminal_that_cannot_show_the_qr_code_says_why(terminal, says):
    assert says in " ".join(qr.qr_lines(DIGITS, terminal))


# ---------------------------------------------------------------- bars and figures


@pytest.mark.parametrize(("width", "has_size"), [(100, True), (40, False)])
def test_bars_fit_the_terminal_and_leave_nothing_behind(width, has_size):
    console = Console(file=io.StringIO(), width=width, force_terminal=True, no_color=True)
    with output.Bars(console) as bars:
        bars.phase("upload", 1000)
        bars.advance(400)
        bars._drawn.refresh()
        shown = console.file.getvalue()
        bars.phase("check", None)
        bars.advance(10)
    assert "Uploading" in shown
    assert "40%" in shown
    assert ("400 B of 1000 B" in shown) is has_size
    lines = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", shown).replace("\r", "\n").split("\n")
    assert max(len(line) for line in lines) <= width
    assert bars.moved == {"upload": 400, "check": 10}
    assert console.file.getvalue().endswith("\x1b[2K")


def test_without_a_terminal_no_bar_is_drawn():
    console = Console(file=io.StringIO(), force_terminal=False)
    with output.Bars(console) as bars:
        bars.phase("restore", 10)
        bars.advance(10)
    assert console.file.getvalue() == ""
    assert bars.moved == {"restore": 10}


def test_sizes_and_times_are_human_readable():
    assert [size(n) for n in (0, 1023, 1536, 1 << 30)] == [
        "0 B",
        "1023 B",
        "1.5 KiB",
        "1.0 GiB",
    ]
    assert output.plural(1, "file") == "1 file"
    assert output.plural(12345, "file") == "12,345 files"
    assert output.local_time(1e300).startswith("@1")


def test_the_first_ctrl_c_asks_the_work_to_stop():
    before = signal.getsignal(signal.SIGINT)
    with output.stoppable(Console(file=io.StringIO())) as stop:
        signal.raise_signal(signal.SIGINT)
        assert stop.is_set()
    assert signal.getsignal(signal.SIGINT) is before


@pytest.mark.parametrize("second", [signal.SIGINT, signal.SIGTERM])
def test_a_second_signal_ends_the_process_even_while_threads_wait_for_a_provider(second):
    child = os.fork()
    if not child:
        # Python would join this thread at a normal exit.
        threading.Thread(target=threading.Event().wait).start()
        with output.stoppable(Console(file=io.StringIO())):
            signal.raise_signal(signal.SIGINT)
            signal.raise_signal(second)
        os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == Exit.CANCELLED


def test_a_long_list_is_one_json_object(capsys):
    output.print_stream("files", ({"n": n} for n in range(3)))
    assert json.loads(capsys.readouterr().out) == {"files": [{"n": 0}, {"n": 1}, {"n": 2}]}
    output.print_stream("files", ())
    assert json.loads(capsys.readouterr().out) == {"files": []}


def test_a_name_that_stdout_cannot_show_is_escaped(monkeypatch):
    held = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(held, encoding="ascii"))
    output.print_line("Zoë")
    sys.stdout.flush()
    assert held.getvalue() == b"Zo\\xeb\n"


def _broken_off(rows):
    yield from ({"n": n} for n in range(rows))
    raise errors.Damaged("cut off", objects=("x",))


def test_an_interrupted_list_is_one_object_with_the_error(capsys):
    with pytest.raises(command_errors.Reported, match="cut off") as ended:
        output.print_stream("files", _broken_off(2))
    assert ended.value.exit_code == Exit.DEGRADED
    told = json.loads(capsys.readouterr().out)
    assert told["files"] == [{"n": 0}, {"n": 1}]
    assert (told["error"], told["objects"]) == ("Damaged", ["x"])


def test_a_list_that_fails_at_once_prints_nothing(capsys):
    with pytest.raises(errors.Damaged):
        output.print_stream("files", _broken_off(0))
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize(
    "option",
    ["account_key=x", "connection_string=x", "passphrase=x", "pwd=x", 'kwargs:={"api_key": "x"}'],
)
def test_options_that_hold_a_secret_come_from_a_file_only(option):
    with pytest.raises(typer.BadParameter, match="can be read by others"):
        saved_settings.storage_options([option])


def test_core_dumps_are_off_and_the_last_guess_can_be_repeated(capsys, monkeypatch):
    vault_access.disable_core_dumps()
    assert resource.getrlimit(resource.RLIMIT_CORE) == (0, 0)
    asked = []
    monkeypatch.setattr(prompts, "can_ask", lambda: True)
    monkeypatch.setattr(prompts, "confirm", lambda question: asked.append(question) or True)
    prompts.confirm_guess(0, yes=False)
    assert asked == ["Repeat that guess now?"]
    assert "the last one of this device got no answer" in " ".join(capsys.readouterr().err.split())
