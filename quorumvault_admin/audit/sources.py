"""Reads the lines of audit trails from files and from running nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.audit.lines import Line, parse_line
from quorumvault_admin.client import NodeDiskError
from quorumvault_admin.errors import AdminError, InvalidInputError
from quorumvault_engines.inputs.files import MARK, open_text

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from quorumvault_admin.client import AdminClient

PAGE_LINES: Final = 400
"""Lines per request. Even this many of the longest lines fit into one HTTP answer."""
PAGE_S: Final = 600.0
"""Enough for a page at 2 kB/s. Without a limit, a faulty node could send for ever."""
MAX_LINE: Final = 1 << 16


class _Signed(Struct):
    seq: int


def read_file(path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield `FILE:NUMBER` and each line, without any text before the JSON (a syslog header)."""
    try:
        with path.open("rb") as file, open_text(file, "replace") as text:
            for number, row in enumerate(iter(lambda: text.readline(MAX_LINE), ""), 1):
                if len(row) == MAX_LINE:
                    raise InvalidInputError(f"{path}:{number} is too long for an audit line")
                if row.lstrip(MARK).strip():
                    yield f"{path}:{number}", row[max(0, row.find("{")) :].strip().encode()
    except OSError as error:
        raise InvalidInputError(
            f"{path} cannot be read ({error.strerror}): give a file of 'quorumvault audit export'"
            " or of a sink"
        ) from error


def read_page(client: AdminClient, node: int, after: int) -> list[bytes]:
    """Fetch one page of the lines that follow line number `after` from a node."""
    path = f"/v1/audit?after={after}&limit={PAGE_LINES}"
    return client.fetch(node, "GET", path, total_s=PAGE_S).splitlines()


def parsed(rows: list[bytes]) -> list[Line]:
    """Parse the rows, and leave out those that are not audit lines."""
    return [line for line in map(parse_line, rows) if line is not None]


def checkpoint(client: AdminClient, node: int) -> int:
    """Ask a node to sign its trail, and return the number of the signed line."""
    return client.ask(node, "POST", "/v1/audit/checkpoint", _Signed).seq


def read_node(client: AdminClient, node: int, after: int = 0) -> Iterator[bytes]:
    """Ask a node to add a signed checkpoint to its trail, and yield the lines up to it."""
    try:
        end = checkpoint(client, node)
    except NodeDiskError:  # a node with a full disk cannot sign, but it can still be read
        end = None
    while page := read_page(client, node, after):
        before = after
        for data in page:
            yield data
            if line := parse_line(data):
                after = line.seq
            if after == end:
                return
        if after <= before:
            raise AdminError(
                f"{client.label(node)}: its audit trail is damaged after line {before}"
            )
