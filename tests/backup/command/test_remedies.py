"""The library names no command and no flag; the command line adds them from one table."""

from __future__ import annotations

import ast
import copy
import inspect
import json
import pickle
import re
from dataclasses import fields

import pytest

from quorumvault.backup import Backup, Notice, SourceRefused, StorageUnreachable
from quorumvault.backup.messages import Message, Remedy
from quorumvault.backup.options import CreateOptions
from quorumvault.cli import COMMANDS, GROUPS
from quorumvault.cli.backup.advice import ADVICE, with_advice
from tests.support import ROOT

COMMAND_OR_FLAG = re.compile(rf"--[a-z]|quorumvault ({'|'.join([*COMMANDS, *GROUPS])})\b|=@FILE")


def library_nodes():
    for path in sorted((ROOT / "quorumvault" / "backup").rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            yield path.name, node


def test_no_string_of_the_library_names_a_command_or_a_flag():
    strings = [
        (name, node.value)
        for name, node in library_nodes()
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    ]
    assert len(strings) > 1000
    assert [each for each in strings if COMMAND_OR_FLAG.search(each[1])] == []


def test_every_remedy_has_advice_and_is_documented_with_its_fields():
    codes = {
        node.args[0].value
        for _, node in library_nodes()
        if isinstance(node, ast.Call) and getattr(node.func, "id", None) == "Remedy"
    }
    assert codes == ADVICE.keys()
    page = (ROOT / "docs" / "backup-sdk.md").read_text().partition("## Remedies")[2]
    for code, advice in ADVICE.items():
        [row] = [line for line in page.splitlines() if line.startswith("|") and f"`{code}`" in line]
        assert all(f"`{name}`" in row for name in inspect.signature(advice).parameters), code


def test_an_app_gets_the_remedy_as_data_and_the_command_line_as_a_flag(tmp_path):
    profile = tmp_path.resolve() / "home" / "profile"
    with Backup(str(tmp_path / "storage"), profile) as backup:
        backup.enable_with_digits(backup.make_digits())
        with pytest.raises(SourceRefused) as caught:
            backup.create([profile.parent])
        [remedy] = caught.value.remedies
        assert (remedy.code, remedy.fields) == ("exclude", {"patterns": (str(profile),)})
        assert str(caught.value).endswith("can't be backed up; exclude it")
        assert with_advice(caught.value) == f"{caught.value}: --exclude '{profile}'"
        assert backup.create([profile.parent], exclude=remedy.fields["patterns"]).generation == 1


def test_a_remedy_survives_wrapping_copying_and_pickling():
    remedy = Remedy("restore-older", " instead", {"generation": 7})
    error = StorageUnreachable(Message("failed: ", OSError(5, "disk"), "; restore it", remedy))
    wrapped = StorageUnreachable(Message(error, "."))
    for each in (wrapped, copy.deepcopy(wrapped), pickle.loads(pickle.dumps(wrapped))):  # noqa: S301
        assert each.remedies == (remedy,)
        assert str(each) == "failed: [Errno 5] disk; restore it instead."
        assert with_advice(each) == "failed: [Errno 5] disk; restore it with --at 7."


def test_a_message_with_a_remedy_is_a_string():
    notice = Notice("code", Message("Restore a part", Remedy("restore-part"), "."))
    assert notice == Notice("code", "Restore a part.")
    assert json.dumps(notice.message) == '"Restore a part."'
    assert [each.code for each in notice.remedies] == ["restore-part"]


def test_the_options_of_a_backup_are_the_arguments_of_create():
    """The command line passes them to `Backup.create` by name."""
    arguments = [*inspect.signature(Backup.create).parameters]
    names = [each.name for each in fields(CreateOptions)]
    assert arguments == ["self", *names, "workers", "progress", "stop"]
