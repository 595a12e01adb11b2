"""Writes the new package of a seat and the words of its new custodians.

The package is written last and atomically, so there is never a package whose words are incomplete.
No file is overwritten, because an existing file may be the only copy of another package's words.
"""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING

from hsm.ceremony import CUSTODIANS
from quorumvault_admin.create import words_file
from quorumvault_admin.errors import ConflictError, InvalidInputError
from quorumvault_engines.durable_file import replace_file, sync_directory, write_new

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path


class RepackFiles:
    """The new package of a seat, and the words of its custodians."""

    def __init__(self, out: Path, shares_dir: Path, seat: int) -> None:
        self._out = out
        self._shares_dir = shares_dir
        self._words = [words_file(shares_dir, seat, n) for n in range(1, CUSTODIANS + 1)]

    def check(self) -> None:
        """Check that none of the files exists, and that their folders can be used."""
        if self._out.exists():
            raise ConflictError(f"--out {self._out} exists: choose a new file")
        for path in self._words:
            if path.exists():
                raise ConflictError(f"{path} exists: choose a new --shares-dir")
        if self._shares_dir.is_file() or self._out in {self._shares_dir, *self._words}:
            raise InvalidInputError(f"--shares-dir {self._shares_dir}: give a folder of its own")
        if not (self._out.parent.is_dir() or self._out.parent == self._shares_dir):
            raise InvalidInputError(
                f"--out {self._out}: its folder does not exist; create it first"
            )

    def write(self, package: bytes, mnemonics: Sequence[str]) -> None:
        """Write all files durably; after an OSError none of them is left."""
        self.check()  # Minutes may have passed since the first check, while words were typed.
        self._shares_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        with ExitStack() as undo:
            for path, mnemonic in zip(self._words, mnemonics, strict=True):
                write_new(path, mnemonic.encode() + b"\n")
                undo.callback(path.unlink)
            sync_directory(self._shares_dir)
            sync_directory(self._shares_dir.parent)
            undo.callback(self._out.unlink, missing_ok=True)
            replace_file(self._out, package)
            undo.pop_all()
