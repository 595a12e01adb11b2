"""Lets writes and syncs of one process fail or take longer.

`disk_shim.c` is loaded by LD_PRELOAD and reads its rules from a small shared file, which `DiskShim`
writes. It only affects files below one directory.
"""

from __future__ import annotations

import mmap
import shutil
import struct
import subprocess
import zlib
from pathlib import Path
from typing import Final, Literal

Call = Literal["write", "sync"]
"""The group of system calls that a rule affects.

"write" stands for write, pwrite, writev and pwritev, and "sync" for fsync, fdatasync and msync.
"""

FOREVER: Final = 0xFFFF_FFFF
SOURCE: Final = Path(__file__).with_name("disk_shim.c")
HEADER: Final = SOURCE.with_name("node_library.h")
_RULE: Final = struct.Struct("<IIII")
"""The layout of a rule, which must match `struct rule` in disk_shim.c.

Its fields are `error`, `left`, `delay_us` and `hits`.
"""
_AT: Final[dict[Call, int]] = {"write": 0, "sync": _RULE.size}
_LEFT: Final = struct.Struct("<I")
_LEFT_AT: Final = 4
_HITS: Final = 3
_SIZE: Final = _RULE.size * len(_AT)


class DiskShimError(Exception):
    """The library cannot be built; the message says why."""


def build(folder: Path, source: Path = SOURCE) -> Path:
    """Compile the library into `folder`, once; returns its path.

    Raises:
        DiskShimError: there is no C compiler, or it failed.
    """
    # The folder of a kept demo may have the library of the previous release.
    library = folder / f"{source.stem}-{zlib.crc32(source.read_bytes() + HEADER.read_bytes()):x}.so"
    if library.exists():
        return library
    compiler = shutil.which("cc") or shutil.which("gcc")
    if compiler is None:
        raise DiskShimError(f"{source.name} needs a C compiler: on Debian, apt-get install gcc")
    making = library.with_suffix(".new")
    options = ["-shared", "-fPIC", "-O1", "-Wall", "-Werror"]
    done = subprocess.run(
        [compiler, *options, "-o", str(making), str(source), "-ldl"],
        capture_output=True,
        check=False,
    )
    if done.returncode != 0:
        raise DiskShimError(f"{source.name} does not compile: {done.stderr.decode()[-500:]}")
    making.rename(library)
    return library


class DiskShim:
    """The rules that delay or fail the disk calls of one process. Call `close` at the end.

    Args:
        library: the path from `build`.
        rules: the rules file; it is created without rules.
        below: only files in this directory are affected, and those in `below`-N, which a node
            with N workers uses. A `*` in the path stands for any folder.
    """

    def __init__(self, library: Path, rules: Path, below: Path) -> None:
        rules.write_bytes(bytes(_SIZE))
        self._library = library
        self.file = rules
        self._below = below
        with rules.open("r+b") as file:
            self._map = mmap.mmap(file.fileno(), _SIZE)

    @property
    def environment(self) -> dict[str, str]:
        """Variables for the process's environment."""
        return {
            "LD_PRELOAD": str(self._library),
            "QUORUMVAULT_SHIM_RULES": str(self.file),
            "QUORUMVAULT_SHIM_BELOW": str(self._below.resolve()),
        }

    def set(
        self, call: Call, *, error: int = 0, times: int = FOREVER, delay_s: float = 0.0
    ) -> None:
        """Delay the next `times` calls, and let them fail with the errno `error` unless it is 0."""
        at = _AT[call]
        # `left` enables the rule, so it is written last.
        self._left(at, 0)
        hits = self.hits(call)
        self._map[at : at + _RULE.size] = _RULE.pack(error, 0, int(delay_s * 1e6), hits)
        self._left(at, times)

    def heal(self) -> None:
        """Remove all rules, and let the calls go on that are being delayed."""
        for call in _AT:
            self.set(call, times=0)

    def hits(self, call: Call) -> int:
        """How many calls a rule has affected."""
        return int(_RULE.unpack_from(self._map, _AT[call])[_HITS])

    def close(self) -> None:
        """Close the rules file."""
        self._map.close()

    def _left(self, at: int, times: int) -> None:
        _LEFT.pack_into(self._map, at + _LEFT_AT, times)
