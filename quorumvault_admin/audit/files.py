"""Reads the lines of audit trails from the files of exports and sinks."""

from __future__ import annotations

import gzip
import io
import zlib
from graphlib import CycleError, TopologicalSorter
from typing import TYPE_CHECKING, Any, Final

from node.audit.lines import parse_line
from quorumvault_admin.errors import InvalidInputError
from quorumvault_engines.inputs.files import MARK, open_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

MAX_LINE: Final = 1 << 16
MAX_OTHER_LINES: Final = 20
"""A file is refused if more than this many other lines precede its first audit line. This is also
how many such lines are reported individually."""
_GZIP: Final = b"\x1f\x8b"
_ADVICE: Final = "give a file of 'quorumvault audit export' or of a sink, as text or in gzip"


def read_file(path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the position (`FILE:NUMBER`) and the content of each line of a file.

    Lines that are not audit lines come last. After MAX_OTHER_LINES of them, one more item gives the
    number of the rest.

    Raises:
        InvalidInputError: the file cannot be read, or is not an audit trail. An empty file counts
            as a trail.

    """
    others, count, is_trail = [], 0, False
    for place, data in _rows(path):
        if parse_line(data):
            is_trail = True
            yield place, data
        elif (count := count + 1) <= MAX_OTHER_LINES:
            others.append((place, data))
        elif not is_trail:
            break
    if others and not is_trail:
        raise InvalidInputError(f"no audit line was found at the start of {path}: {_ADVICE}")
    yield from others
    if count > len(others):
        yield f"{path}, {count - len(others):,} more", b""


def _rows(path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield `FILE:NUMBER` and each line, without any text before the JSON (a syslog header)."""
    try:
        with path.open("rb") as file:
            plain: io.BufferedReader[Any] = file
            if file.peek(len(_GZIP)).startswith(_GZIP):
                plain = io.BufferedReader(gzip.GzipFile(fileobj=file))
            with open_text(plain, "replace") as text:
                for number, row in enumerate(iter(lambda: text.readline(MAX_LINE), ""), 1):
                    if len(row) == MAX_LINE:
                        raise InvalidInputError(f"{path}:{number} is too long for an audit line")
                    if row.lstrip(MARK).strip():
                        yield f"{path}:{number}", row[max(0, row.find("{")) :].strip().encode()
    except (OSError, EOFError, zlib.error) as error:
        reason = getattr(error, "strerror", None) or error
        raise InvalidInputError(f"{path} cannot be read ({reason}): {_ADVICE}") from error


def oldest_first(paths: Sequence[Path]) -> Sequence[Path]:
    """Sort files by the sequence numbers of their audit lines, since names and clocks may be wrong.

    The given order stays if no order fits all trails, or if a file is a pipe, which can be read
    only once.
    """
    if len(paths) == 1 or not all(path.is_file() for path in paths):
        return paths
    starts: dict[Path, dict[tuple[str, int], int]] = {path: {} for path in paths}
    for path, own in starts.items():
        for line in filter(None, (parse_line(data) for _, data in read_file(path))):
            own.setdefault((line.life, line.node), line.seq)
    older = {
        path: [x for x in paths if any(starts[x].get(key, seq) < seq for key, seq in own.items())]
        for path, own in starts.items()
    }
    try:
        return list(TopologicalSorter(older).static_order())
    except CycleError:
        return paths
