"""The product with a bug of the bug bank, for tests that must fail with it."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from tests.support import ROOT
from tools import bugbank

SHARE_BEFORE_CHARGE = "01"
"""No answer shows this bug. The witness files show it when a node cannot charge a guess."""
LEADER_FORGETS = "04"
"""A new leader starts with empty lists of attempts. Only an election shows this."""


def patched_cluster(folder: Path, number: str) -> Path:
    """Copy the package `cluster` into the folder, and give it the bug."""
    ignored = shutil.ignore_patterns("__pycache__")
    shutil.copytree(ROOT / "cluster", folder / "cluster", ignore=ignored)
    (bug,) = bugbank.bugs([number])
    assert bugbank.apply(bug, folder) == ""
    return folder / "cluster"


def command_with_bug(folder: Path, number: str) -> Path:
    """Return a program `quorumvault` whose nodes have the bug."""
    patched_cluster(folder, number)
    (folder / "quorumvault_engines").symlink_to(ROOT / "quorumvault_engines")
    command = folder / "quorumvault-with-bug"
    command.write_text(f'#!/bin/sh\nPYTHONPATH="{folder}" exec {sys.prefix}/bin/quorumvault "$@"\n')
    command.chmod(0o755)
    return command
