"""Files with unusual times, sizes and names."""

from __future__ import annotations

import os
import shlex
import time
from pathlib import Path

import pytest

from quorumvault.backup.errors import SourceChanged, SourceRefused
from quorumvault.backup.format.keys import Keys
from quorumvault.storage.client import Storage
from quorumvault_cli.backup.advice import with_advice
from tests.support.backup.calls import create, restore
from tests.support.backup.devices import make_device

KEYS = Keys.of(bytes(range(32)))


@pytest.mark.parametrize("seconds", [1e10, -1.2e10])  # the years 2286 and 1589; NTFS begins in 1601
@pytest.mark.parametrize("folder", [True, False])
def test_times_outside_the_range_of_the_format_are_clamped(
    workdir: Path, seconds: float, folder: bool
) -> None:
    source = workdir / "phone"
    source.mkdir()
    (source / "note").write_bytes(b"text")
    os.utime(source if folder else source / "note", (seconds, seconds))
    with Storage(str(workdir / "storage")) as storage:
        create(storage, KEYS, [source], profile=workdir / "profile")
        restore(storage, KEYS, workdir / "target")
    assert (workdir / "target" / "phone" / "note").read_bytes() == b"text"


def test_a_backup_works_with_a_clock_before_1970(
    workdir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (workdir / "note").write_bytes(b"text")
    monkeypatch.setattr(time, "time", lambda: -86_400.0)
    with Storage(str(workdir / "storage")) as storage:
        assert create(storage, KEYS, [workdir / "note"], profile=workdir / "profile").created_s == 0


def test_a_file_that_falsely_reports_size_zero_is_never_stored_as_empty(workdir: Path) -> None:
    proc = Path("/proc/version")
    assert proc.stat().st_size == 0
    assert proc.read_bytes()
    with Storage(str(workdir / "storage")) as storage:
        with pytest.raises(SourceChanged, match="/proc/version changed each"):
            create(storage, KEYS, [proc], profile=workdir / "profile")
        (workdir / "note").write_bytes(b"text")
        made = create(
            storage,
            KEYS,
            [proc, workdir / "note"],
            profile=workdir / "profile",
            skip_unreadable=True,
        )
    assert (made.files, made.skipped) == (1, ("/proc/version",))


NAMES = ["it's", "'; touch owned; '", "[x]*?", "back\\slash", "new\nline", "caf\udce9", "$(x) `y`"]


@pytest.mark.parametrize("name", NAMES)
def test_the_suggested_exclude_pattern_matches_the_file_and_is_quoted_for_the_shell(
    workdir: Path, name: str
) -> None:
    source = workdir / "phone"
    source.mkdir()
    (source / "note").write_bytes(b"text")
    make_device(source / name)
    with Storage(str(workdir / "storage")) as storage:
        with pytest.raises(SourceRefused) as refused:
            create(storage, KEYS, [source], profile=workdir / "profile")
        said = with_advice(refused.value)
        option, pattern = shlex.split(said[said.index("--exclude ") :])
        assert option == "--exclude"
        assert (
            create(storage, KEYS, [source], profile=workdir / "profile", exclude=[pattern]).files
            == 1
        )
