"""The patterns of `--exclude` and `--exclude-file`, and how they are remembered.

The profile remembers an exclude file by its path, and every backup reads it again. It also
remembers the values of the environment variables in the patterns, because cron sets hardly any
variables.
"""

from __future__ import annotations

import glob
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from msgspec import Struct
from msgspec.structs import replace

from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import place, read_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_VARIABLE: Final = re.compile(r"(?<!\\)\$(?:\{(\w+)\}|([A-Za-z]\w*))", re.ASCII)
_DESCRIPTORS: Final = ("/dev/stdin", "/dev/fd/", "/proc/")


class Exclusions(Struct, frozen=True):
    """Patterns as they were typed, the absolute paths of files, and the values of variables."""

    patterns: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    variables: dict[str, str] = {}

    @classmethod
    def given(cls, patterns: Iterable[str], files: Iterable[Path]) -> Self:
        """Return the exclusions that the command line gives.

        An exclude file is remembered by its path. A pipe can be read only once, so its patterns are
        remembered instead.
        """
        paths = [os.path.abspath(each) for each in files]  # noqa: PTH100 - keeps links
        again = [each for each in paths if _can_be_read_again(each)]
        lines = read_files(Path(each) for each in paths if each not in again)
        return cls((*patterns, *lines), tuple(again))

    def __or__(self, other: Exclusions) -> Exclusions:
        return Exclusions(
            tuple(dict.fromkeys(self.patterns + other.patterns)),
            tuple(dict.fromkeys(self.files + other.files)),
            self.variables | other.variables,
        )

    def resolve(self) -> tuple[Self, tuple[str, ...]]:
        """Read the files and replace the variables; returns what to remember, and the patterns.

        A variable that has never been set stays as it is, like the name `$RECYCLE.BIN`. If its
        value has changed, the pattern applies with both the saved and the present value.

        Raises:
            InputError: a file cannot be read.

        """
        try:
            lines = [*read_files(map(Path, self.files))]
        except InputError as error:
            raise InputError(
                f"{error}. No backup was made, because it might upload excluded files. To stop"
                " using that file, give all PATHS… again with the exclusions that you want"
            ) from error
        texts = (*self.patterns, *lines)
        names = {found[1] or found[2] for each in texts for found in _VARIABLE.finditer(each)}
        now = {name: os.environ[name] for name in sorted(names) if os.environ.get(name)}
        saved = now | {name: value for name, value in self.variables.items() if name in names}
        patterns = (_expand(each, values) for each in texts for values in (saved, saved | now))
        return replace(self, variables=saved), tuple(dict.fromkeys(patterns))


def _expand(pattern: str, values: dict[str, str]) -> str:
    def value_of(variable: re.Match[str]) -> str:
        value = values.get(variable[1] or variable[2])
        return variable[0] if value is None else glob.escape(value)

    return _VARIABLE.sub(value_of, pattern)


def _can_be_read_again(path: str) -> bool:
    return os.path.isfile(path) and not path.startswith(_DESCRIPTORS)  # noqa: PTH113 - never raises


def read_files(paths: Iterable[Path]) -> Iterator[str]:
    """The patterns in these exclude files; raises InputError.

    Each line has one pattern, with or without quotes. Blank lines and lines that begin with `#` are
    skipped, and `!pattern` is refused.
    """
    for path in paths:
        lines = map(str.strip, read_text(path, "--exclude-file").split("\n"))
        for number, line in enumerate(lines, start=1):
            if line.startswith("!"):  # in a .gitignore it keeps files, which would be left out
                raise InputError(
                    f"{place(path, '--exclude-file')}, line {number}: ! makes no exception"
                    " here; narrow the other patterns, or quote a name that begins with it"
                )
            if line and not line.startswith("#"):
                yield line[1:-1] if line[0] + line[-1] in {'""', "''"} else line
