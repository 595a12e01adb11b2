"""Skips the tests that need more than an ordinary user or a container has.

Root on a machine of its own, as in CI, has all of it, so nothing is skipped there.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

CAP_SYS_ADMIN = 21
TMPFS = Path("/dev/shm")
TMPFS_BYTES = 1 << 30

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")


def skip_unless_mounting_is_allowed() -> None:
    (capabilities,) = re.findall(r"CapEff:\s*(\w+)", Path("/proc/self/status").read_text())
    if not int(capabilities, 16) >> CAP_SYS_ADMIN & 1:
        pytest.skip("only root outside a container can mount")


def mount(*arguments: str | Path) -> None:
    """Run mount(8), or skip the test if this process may not."""
    skip_unless_mounting_is_allowed()
    subprocess.run(["/bin/mount", *arguments], check=True)


def skip_on_an_overlay(folder: Path) -> None:
    """A container's own file system may lack holes, very long paths and counts of disk reads.

    It also reserves the device number 0. Do not probe for that: after one attempt to make such a
    device, fuse-overlayfs fails later calls of `syncfs`.
    """
    command = ["stat", "--file-system", "--format=%T", folder]
    if subprocess.check_output(command, text=True).startswith(("overlay", "fuse")):
        pytest.skip("needs an ordinary file system, not a container's overlay")


def memory_folder() -> Path | None:
    """The `dir` for temporary files in memory, if there is room. Docker gives only 64 MiB."""
    if not TMPFS.is_dir():
        return None
    disk = os.statvfs(TMPFS)
    return TMPFS if disk.f_bavail * disk.f_frsize >= TMPFS_BYTES else None
