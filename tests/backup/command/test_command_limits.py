"""Inputs at and beyond the stated limits, and storages that are not ready."""

from __future__ import annotations

import os
import shutil
import threading

import pytest

from quorumvault.backup.format.entries import MAX_DEPTH
from quorumvault.backup.key import profile_storage
from quorumvault.backup.patterns import Patterns
from quorumvault_cli.exits import Exit
from tests.support.backup.damage_kit import harm


@pytest.fixture
def phone(shell, monkeypatch):
    monkeypatch.chdir(shell.folder)
    shell.with_digits()
    return shell


@pytest.mark.parametrize("form", ["photos/{}/cache", "photos/{}/*", "/home/*/{}/cache"])
def test_a_path_is_compared_only_with_the_patterns_that_name_a_part_of_it(monkeypatch, form):
    tried, real = [], Patterns._matches_path
    monkeypatch.setattr(Patterns, "_matches_path", lambda *given: tried.append(1) or real(*given))
    patterns = Patterns([form.format(number) for number in range(500)])
    assert patterns.matches((b"photos", b"7", b"cache"), b"/home", folder=True)
    assert not patterns.matches((b"photos", b"new", b"cache"), b"/home", folder=True)
    assert len(tried) == 1


@pytest.mark.slow
@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["names", "[", "[]", "/a", "*a"])
def test_an_exclude_file_of_the_largest_size_works_and_prints_little(phone, kind):
    names = "".join(f"{number:0200}\n" for number in range(6_000))
    text = "one.jpg\n" + (names if kind == "names" else kind * 2**20)
    (phone.folder / "list").write_text(text[: 2**20])
    for words in ("create Photos --exclude-file=list", "status", "restore out --exclude-file=list"):
        result = phone.run(*words.split(), text=True)
        assert result.exception is None
        assert "The pattern" in result.output
        assert len(result.output) < 20_000
    assert phone.ok("create")["files"] == 1


@pytest.mark.parametrize("depth", [17, 900, 50_000])
def test_deeply_nested_json_in_a_storage_option_is_refused(phone, depth):
    _, told = phone.fails("status", f"--storage-option=a:={'[' * depth}{']' * depth}")
    assert "more than 16 levels" in told["message"]


@pytest.mark.slow
def test_a_path_that_is_too_deep_costs_only_itself_even_in_a_first_backup(phone):
    (deepest := phone.files.joinpath(*"a" * (MAX_DEPTH - 1))).mkdir(parents=True)
    (deepest / "beyond").write_text("lost")
    (deepest.parent / "within").write_text("saved")
    code, made = phone.fails("create", "Photos")
    assert (code, made.get("skipped")) == (Exit.PARTIAL, [str(deepest / "beyond")]), made
    assert phone.ok("restore", "out")["files"] == 3


def test_status_answers_while_a_mounted_storage_is_frozen(phone, monkeypatch):
    phone.ok("create", "Photos")
    thawed = threading.Event()

    def frozen(call):
        def wait(path, *more, **options):
            if str(path).startswith(str(phone.storage)):
                assert threading.current_thread().daemon
                thawed.wait()
            return call(path, *more, **options)

        return wait

    with monkeypatch.context() as patch:
        patch.setattr(profile_storage, "ASK_TIMEOUT_S", 0.2)
        for name in ("open", "stat", "lstat"):
            patch.setattr(os, name, frozen(getattr(os, name)))
        assert phone.ok("status")["generation"] == 1
    thawed.set()


def test_a_backup_without_a_readable_manifest_has_no_date(phone):
    phone.ok("create", "Photos")
    for path in (*phone.storage.glob("*/manifests/*"), *phone.storage.glob("*/spares/*")):
        harm(path)
    assert phone.run("list", text=True).stdout.splitlines()[1].split()[:4] == ["1", "?", "?", "?"]


@pytest.mark.parametrize("command", ["restore out", "verify"])
def test_objects_that_have_arrived_since_no_longer_count_as_damaged(phone, command):
    for _ in range(2):
        phone.ok("create", "Photos")
    shutil.copytree(phone.storage, "whole")
    for path in (*phone.storage.glob("*/chunks/*/*"), *phone.storage.glob("*/spares/*")):
        path.unlink()
    for number in "12":
        phone.fails("verify", "--at", number)
    assert phone.ok("status")["damaged_objects"]
    shutil.copytree("whole", phone.storage, dirs_exist_ok=True)
    assert "damaged" not in phone.run(*command.split(), text=True).output
    assert not phone.ok("status")["damaged_objects"]
