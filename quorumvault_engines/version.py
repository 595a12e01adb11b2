"""The commit of this program, which tells apart two builds of one version.

The builds of image and package write it to the file COMMIT, after the crate is compiled. Only a
program that runs in a clone asks git.
"""

from __future__ import annotations

import functools
from pathlib import Path
from typing import Final

DIGITS: Final = 12
GIT_TIMEOUT_S: Final = 30
_GIT_STATUS: Final = ("git", "--no-optional-locks", "status", "--porcelain=v2", "--branch")


@functools.cache
def commit(package: Path = Path(__file__).parent) -> str:
    """The short id, with `-changed` if the tree had uncommitted changes; empty if unknown."""
    try:
        name = (package / "COMMIT").read_text().strip()
    except FileNotFoundError:
        name = _ask_git(package.parent) if (package.parent / ".git").exists() else ""
    digits, dash, suffix = name.partition("-")
    return "" if digits == "unknown" else digits[:DIGITS] + dash + suffix


def describe(version: str, commit_id: str) -> str:
    """Join a version and a commit id as semantic versions name a build: 0.4.0+ef448d8a41c2."""
    return f"{version}+{commit_id}" if commit_id else version


def _ask_git(clone: Path) -> str:
    import subprocess  # noqa: PLC0415 - an installed program starts faster without it

    try:
        status = subprocess.run(
            _GIT_STATUS, cwd=clone, capture_output=True, check=True, timeout=GIT_TIMEOUT_S
        )
    except (OSError, subprocess.SubprocessError):
        return ""
    head, *lines = status.stdout.splitlines()
    changed = any(not line.startswith(b"#") for line in lines)
    return head.removeprefix(b"# branch.oid ").decode() + ("-changed" if changed else "")
