"""The library names no command and no flag; the command line adds them from one table."""

from __future__ import annotations

import ast
import copy
import inspect
import json
import pickle
import re
import shutil
from dataclasses import asdict, fields, is_dataclass
from enum import Enum

import msgspec
import pytest
import yaml

import quorumvault.backup
from quorumvault.backup import (
    Backup,
    BackupError,
    Notice,
    SourceRefused,
    StorageUnreachable,
    TargetExists,
    WeakPassword,
)
from quorumvault.backup.options import CreateOptions
from quorumvault.storage.messages import Message, Remedy
from quorumvault_cli.backup.advice import ADVICE, with_advice
from quorumvault_cli.backup.output import as_dict
from quorumvault_cli.program import COMMANDS, GROUPS
from tests.support import ROOT
from tests.support.backup.devices import make_device

COMMAND_OR_FLAG = re.compile(rf"--[a-z]|quorumvault ({'|'.join([*COMMANDS, *GROUPS])})\b|=@FILE")


def library_nodes():
    packages = (ROOT / "quorumvault/backup", ROOT / "quorumvault/storage")
    for path in sorted(path for package in packages for path in package.rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            yield path.name, node


@pytest.mark.slow
def test_no_string_of_the_library_names_a_command_or_a_flag():
    strings = [
        (name, node.value)
        for name, node in library_nodes()
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    ]
    assert len(strings) > 1000
    assert [each for each in strings if COMMAND_OR_FLAG.search(each[1])] == []


@pytest.mark.slow
def test_every_remedy_has_advice_and_is_documented_with_its_fields():
    codes = {
        node.args[0].value
        for _, node in library_nodes()
        if isinstance(node, ast.Call) and getattr(node.func, "id", None) == "Remedy"
    }
    assert codes == ADVICE.keys()
    page = (ROOT / "docs/reference/python-api.md").read_text().partition("### Remedies")[2]
    for code, advice in ADVICE.items():
        [row] = [line for line in page.splitlines() if re.match(rf"\|[^|]*`{code}`", line)]
        assert all(f"`{name}`" in row for name in inspect.signature(advice).parameters), code


@pytest.mark.slow
def test_the_code_of_every_notice_is_documented():
    codes = {
        node.args[0].value
        for _, node in library_nodes()
        if isinstance(node, ast.Call) and getattr(node.func, "id", None) == "Notice"
        if node.args and isinstance(node.args[0], ast.Constant)
    }
    assert len(codes) > 10
    assert codes - set(re.findall(r"[\w-]+", Notice.__doc__)) == set()


def test_an_app_gets_the_remedy_as_data_and_the_command_line_as_a_flag(tmp_path):
    device = tmp_path.resolve() / "home" / "device"
    device.parent.mkdir()
    make_device(device)
    with Backup(str(tmp_path / "storage"), tmp_path / "profile") as backup:
        backup.enable_with_digits(backup.make_digits())
        (device.parent / "notes").write_text("text")
        with pytest.raises(SourceRefused) as caught:
            backup.create([device.parent])
        [remedy] = caught.value.remedies
        assert (remedy.code, remedy.fields) == ("exclude", {"patterns": (str(device),)})
        assert str(caught.value).endswith("can't be backed up; exclude it")
        assert with_advice(caught.value) == f"{caught.value}: --exclude '{device}'"
        assert backup.create([device.parent], exclude=remedy.fields["patterns"]).generation == 1


def test_a_remedy_survives_wrapping_copying_and_pickling():
    remedy = Remedy("select-backup", " instead", {"generation": 7, "device": None})
    error = StorageUnreachable(Message("failed: ", OSError(5, "disk"), "; restore it", remedy))
    wrapped = StorageUnreachable(Message(error, "."))
    for each in (wrapped, copy.deepcopy(wrapped), pickle.loads(pickle.dumps(wrapped))):  # noqa: S301
        assert each.remedies == (remedy,)
        assert str(each) == "failed: [Errno 5] disk; restore it instead."
        assert with_advice(each) == "failed: [Errno 5] disk; restore it: --at 7."


def test_a_message_with_a_remedy_is_a_string():
    notice = Notice("code", Message("Restore a part", Remedy("restore-part"), "."))
    assert notice == Notice("code", "Restore a part.")
    assert json.dumps(notice.message) == '"Restore a part."'
    assert [each.code for each in notice.remedies] == ["restore-part"]


def types_of_strings(value):
    """The types of all strings in a value, except the members of enumerations."""
    if isinstance(value, BaseException):
        public = [each for name, each in vars(value).items() if not name.startswith("_")]
        value = [value.args, public, value.remedies, str(value)]
    elif is_dataclass(value):
        value = [getattr(value, each.name) for each in fields(value)]
    elif isinstance(value, dict):
        value = [*value.items()]
    if isinstance(value, list | tuple):
        return {kind for each in value for kind in types_of_strings(each)}
    return {type(value)} if isinstance(value, str) and not isinstance(value, Enum) else set()


class Phases(list):
    def phase(self, name, total):
        self.append((name, total))

    def advance(self, count):
        pass


@pytest.fixture(scope="module")
def seen(tmp_path_factory):
    """What an app gets from calls whose messages advise a step."""
    home, phases, seen = tmp_path_factory.mktemp("app"), Phases(), {}
    sources = [home / "notes", home / "photos"]
    for each in sources:
        each.mkdir()
        (each / "file").write_text(each.name)
    with Backup(str(home / "storage"), home / "profile") as backup:
        seen["secured"] = backup.enable_with_digits(backup.make_digits())
        backup.create(sources)
        shutil.rmtree(home / "photos")
        seen["made"] = backup.create(sources, exclude=["*.nothing"], progress=phases)
        digits = backup.make_digits()
        seen["status"] = backup.status()
        seen["new key"] = backup.new_key(sources[:1], digits=digits, progress=phases)
        seen["verified"] = backup.verify(progress=phases)
        seen["restored"] = backup.restore(home / "target", progress=phases)
        with pytest.raises(TargetExists) as caught:
            backup.restore(home / "target")
        seen["lists"] = [backup.list(), [*backup.files()], backup.devices()]
        seen["disabled"] = backup.disable(delete_copies=False)
    return seen | {"error": caught.value, "phases": phases}


def test_every_string_that_an_app_gets_is_a_plain_str(seen):
    assert [name for name, each in seen.items() if types_of_strings(each) - {str}] == []


@pytest.mark.parametrize("name", ["made", "status", "new key"])
def test_a_result_with_remedies_can_be_serialized(seen, name):
    result = seen[name]
    assert msgspec.json.encode(result) == msgspec.json.encode(asdict(result))
    assert yaml.safe_load(yaml.safe_dump(asdict(result))).keys() == asdict(result).keys()


@pytest.mark.parametrize(
    "clone",
    [copy.copy, copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each))],  # noqa: S301
)
def test_the_copy_of_a_result_has_plain_strings_and_the_same_remedies(seen, clone):
    made = seen["made"]
    for result, field, code, advice in (
        (made.kept[0], "message", "drop", "create --drop"),
        (made.notices[0], "message", "fix-pattern", "Each --exclude takes"),
        (seen["status"], "unfinished", "finish-or-abandon", "new-key --abandon"),
    ):
        other = clone(result)
        assert other == result
        assert types_of_strings(other) == {str}
        assert [each.code for each in other.remedies] == [code]
        assert advice in as_dict(other)[field]
        assert advice not in getattr(other, field)


@pytest.mark.parametrize(
    "kind",
    [
        kind
        for kind in (getattr(quorumvault.backup, name) for name in quorumvault.backup.__all__)
        if isinstance(kind, type) and issubclass(kind, BackupError)
    ],
)
def test_every_error_has_plain_strings_and_keeps_its_remedies(kind):
    remedy = Remedy("restore-part")
    error = kind(Message("Restore a part", remedy), **{"score": 0} if kind is WeakPassword else {})
    for each in (error, pickle.loads(pickle.dumps(error))):  # noqa: S301
        assert types_of_strings(each) == {str}
        assert (each.args, each.remedies) == (("Restore a part",), (remedy,))


def test_an_error_whose_message_was_replaced_shows_the_new_one():
    error = BackupError(Message("Restore a part", Remedy("restore-part")))
    error.args = ("something else",)
    assert (with_advice(error), error.remedies) == ("something else", ())


def test_the_options_of_a_backup_are_the_arguments_of_create():
    """The command line passes them to `Backup.create` by name."""
    arguments = [*inspect.signature(Backup.create).parameters]
    names = [each.name for each in fields(CreateOptions)]
    assert arguments == ["self", *names, "workers", "progress", "stop", "on_notice"]
