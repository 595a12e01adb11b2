"""What `record undo` reads, and what it refuses before it asks a vault."""

from __future__ import annotations

import pytest
from typer.testing import CliRunner

from quorumvault_cli.program import app
from quorumvault_cli.record.undoing import read_accounts
from quorumvault_engines.inputs import InputError

NAMES = ["007", "7", "+4915112345678", "1e5", "Zoë", "Zoe\u0308", "#1", "Jo  Doe", "a\u2028b"]
TEXT = "\n".join(NAMES)


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode(),
        TEXT.encode("utf-8-sig") + b"\n" + TEXT.encode("utf-8-sig"),
        TEXT.replace("\n", "\r\n").encode("utf-16"),
        f"\ufeff{TEXT}".encode("utf-16-be"),
        TEXT.replace("\n", "\r").encode(),
        TEXT.replace("\n", " \t\n\n\u00a0").encode(),
        "".join(f'"{name}"\r\n""\r\n' for name in NAMES).encode(),
    ],
    ids=["plain", "joined", "windows", "big-endian", "cr", "spaces", "quoted"],
)
def test_a_list_is_read_as_people_save_it(tmp_path, content):
    (path := tmp_path / "accounts.txt").write_bytes(content)
    assert read_accounts(str(path)) == NAMES


def test_a_name_in_quotes_may_have_separators_and_spaces(tmp_path):
    (path := tmp_path / "accounts.txt").write_text('"CN=Doe, John"\n" a;""b"" "')
    assert read_accounts(str(path)) == ["CN=Doe, John", ' a;"b" ']


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b" \r\n", "has no account"),
        (b"anna,2027-01-09\n", "line 1 seems to have several columns"),
        (b'"anna";"2027-01-09"\n', "line 1 seems to have several columns"),
        (b"anna\nbob\t2027-01-09\n", "line 2 has a tab"),
        (b"anna\n" + "é".encode() * 128, "line 2 .* over 255 bytes"),
        ("anna\nZoë".encode("cp1252"), r"not UTF-8 text \(line 2\)"),
        ("anna".encode("utf-16-le"), "not UTF-8 text"),
    ],
)
def test_a_list_that_could_be_misread_is_refused(tmp_path, content, cause):
    (path := tmp_path / "accounts.txt").write_bytes(content)
    with pytest.raises(InputError, match=cause):
        read_accounts(str(path))


@pytest.mark.parametrize(
    ("words", "cause"),
    [
        ("--accounts=list", "needs --since"),
        ("--account=a --since=2026-12-24T18:30", "with its zone"),
        ("--account=a --since=2026-12-24", "with its zone"),
        ("--account=a --since=2999-12-24T18:30Z", "this computer's clock, which shows 2"),
        ("--account=a --since=0001-01-01T00:00+01:00", "a past time"),
        ("--accounts=list --since=2026-12-24T18:30Z --account=a", "excludes --account"),
        ("--accounts=list --since=2026-12-24T18:30Z --token-file=t", "token files"),
        ("--account=a", "missing.json cannot be read"),
    ],
)
def test_options_that_cannot_work_are_refused(tmp_path, monkeypatch, words, cause):
    monkeypatch.chdir(tmp_path)
    done = CliRunner().invoke(app, ["record", "undo", "--connection=missing.json", *words.split()])
    assert getattr(done.exception, "exit_code", done.exit_code) == 2
    assert cause in f"{done.exception} {done.stderr}"
    assert done.stdout == ""
