"""Every patch of the bug bank applies to this tree, and the checks detect its bug."""

from __future__ import annotations

import pytest

from tools import bugbank

ALL = bugbank.bugs()


def test_the_bank_has_enough_bugs_and_covers_the_main_safety_rules():
    assert len(ALL) >= 26
    assert {bug.breaks for bug in ALL} >= {
        f"I{number}" for number in (1, 2, 3, 4, 5, 6, 7, 8, 12, 13, 14)
    }


@pytest.mark.parametrize("bug", ALL, ids=[bug.name for bug in ALL])
def test_every_patch_applies_to_the_current_tree(bug):
    where = bugbank.raft_source() if bug.crate else bugbank.ROOT
    assert not bugbank.apply(bug, where, check=True)


def test_a_patch_without_its_header_is_refused(tmp_path, monkeypatch):
    (tmp_path / "01-nameless.patch").write_text("Bug: something\n\n--- a/x\n+++ b/x\n")
    monkeypatch.setattr(bugbank, "BUGS", tmp_path)
    with pytest.raises(bugbank.BugError, match="Origin"):
        bugbank.bugs()


@pytest.mark.slow
def test_an_outdated_patch_is_reported_and_not_counted_as_caught(tmp_path, monkeypatch):
    text = (
        "Bug: b\nOrigin: o\nBreaks: I1\n\n--- a/Makefile\n+++ b/Makefile\n@@ -1 +1 @@\n-gone\n+x\n"
    )
    (tmp_path / "01-rotted.patch").write_text(text)
    monkeypatch.setattr(bugbank, "BUGS", tmp_path)
    row = bugbank.tried(bugbank.bugs()[0], seeds=1)
    assert row.wrong
    assert not bugbank.good(row)


@pytest.mark.parametrize(
    "name", ["01-", *(pytest.param(name, marks=pytest.mark.search) for name in ("12-", "22-"))]
)
@pytest.mark.search
def test_the_first_seeds_of_the_simulator_detect_a_bug(name):
    (bug,) = bugbank.bugs([name])
    row = bugbank.tried(bug, seeds=3, simulator_only=True)
    assert row.caught.startswith("simulator: ")
    assert bugbank.good(row)


@pytest.mark.search
def test_the_tree_without_a_patch_passes_the_checks():
    row = bugbank.tried(None, seeds=1, simulator_only=True)
    assert bugbank.good(row), row


def test_an_unknown_patch_name_is_refused_before_anything_runs(capsys):
    with pytest.raises(SystemExit) as ended:
        bugbank.main(["01", "nosuch"])
    assert ended.value.code == 2
    assert "no patch begins with 'nosuch'" in capsys.readouterr().err


def test_the_parts_together_try_the_control_and_every_patch_once(monkeypatch):
    tried = []

    def note(bug, _seeds, **_options):
        tried.append(bug.name if bug else "control")
        return bugbank.BugResult(tried[-1], "")

    monkeypatch.setattr(bugbank, "tried", note)
    monkeypatch.setattr(bugbank.signal, "signal", lambda *_: None)
    for part in ("1", "2"):
        bugbank.main(["--part", part, "2"])
    assert sorted(tried) == sorted(["control", *(bug.name for bug in ALL)])


@pytest.mark.parametrize("words", ["0 2", "3 2", "1 0", "1 2 --write"])
def test_a_part_that_does_not_exist_or_would_shorten_the_table_is_refused(words, capsys):
    with pytest.raises(SystemExit):
        bugbank.main(["--part", *words.split()])
    assert "--part" in capsys.readouterr().err.splitlines()[-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "is_caught", "is_untested"),
    [
        ("def test_it(): pass", False, False),
        ("def test_it(): assert False", True, False),
        ("import os\ndef test_it(): os._exit(70)", True, False),
        ("import a_renamed_module", False, True),
        ("", False, True),
        (None, False, True),
    ],
    ids=["passes", "fails", "crashes", "cannot be imported", "has no test", "is missing"],
)
def test_only_a_test_that_runs_can_catch_a_bug(tmp_path, source, is_caught, is_untested):
    if source is not None:
        (tmp_path / "test_it.py").write_text(source)
    row = bugbank.BugResult("a bug", "I1")
    bugbank.ask_tests(tmp_path, row, "unit test", ["test_it.py"])
    assert (bool(row.caught), bool(row.wrong)) == (is_caught, is_untested)
