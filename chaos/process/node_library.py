"""Checks that a node can load, and has loaded, the C libraries that inject faults.

`node_library.h` is the C side of this module.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import struct
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from pathlib import Path

ANOTHER_FOLDER: Final = "set TMPDIR to another folder, or give another --root"
_MICROSECONDS: Final = struct.Struct("=I")


def why_no_library(folder: Path) -> str | None:
    """Why no library can be built in this folder and loaded from it; None if one can."""
    if shutil.which("cc") is None and shutil.which("gcc") is None:
        return "a C compiler is needed; on Debian, run apt-get install gcc libc6-dev"
    folder = folder.resolve()
    existing = next(each for each in (folder, *folder.parents) if each.exists())
    if os.statvfs(existing).f_flag & os.ST_NOEXEC:
        return f"nodes cannot load a library from {folder}, which is noexec; {ANOTHER_FOLDER}"
    return None


def is_loaded(shared_file: Path) -> bool:
    """Whether a running process has the library that maps this file."""
    with shared_file.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


class Delay:
    """A delay for a node's fault-injecting C library, which reads it from a shared file.

    The file is created with a delay of 0.
    """

    def __init__(self, file: Path) -> None:
        file.write_bytes(_MICROSECONDS.pack(0))
        self.file = file

    def set(self, delay_s: float) -> None:
        """Change the delay, also for the calls that are waiting."""
        with self.file.open("r+b") as file:
            file.write(_MICROSECONDS.pack(round(delay_s * 1e6)))
