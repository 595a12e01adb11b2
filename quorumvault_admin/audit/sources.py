"""Reads and searches the audit trails of running nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.audit.acts import HISTORY_PATH, SEARCH_PATH
from node.audit.lines import Line, parse_line
from node.audit.search import MAX_LINES, Page
from quorumvault_admin.client import NodeDiskError
from quorumvault_admin.errors import AdminError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from node.audit.search import Search
    from quorumvault_admin.client import AdminClient

PAGE_LINES: Final = 400
"""Lines per request. Even this many of the longest lines fit into one HTTP answer."""
PAGE_S: Final = 600.0
"""The time limit for fetching one page, which is enough at 2 kB/s. Without a limit, a faulty node
could keep sending for ever."""
EXTRA_LINES: Final = 20
"""A search for the newest N lines asks for this many extra lines, which usually saves a second
request."""


class _Signed(Struct):
    seq: int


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


def read_node(
    client: AdminClient, node: int, after: int = 0, warn: Callable[[str], object] = lambda _: None
) -> Iterator[bytes]:
    """Ask a node to add a signed checkpoint to its trail, and yield the lines up to it.

    If the node prunes lines before they are read, the end moves to a new checkpoint, so that it
    includes the signed line which records that pruning.
    """
    end = first_end = _end(client, node)
    while page := read_page(client, node, after):
        before = after
        if (first := parse_line(page[0])) and first.seq > after + 1:
            if first_end and after >= first_end and end != first_end:
                raise AdminError(
                    f"{client.label(node)} prunes its trail faster than it is read, so this copy"
                    " is useless: repeat the command with a faster link or output"
                )
            if after:
                warn(f"{client.label(node)} no longer has lines {after + 1} to {first.seq - 1}")
            end = _end(client, node)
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


def _end(client: AdminClient, node: int) -> int | None:
    try:
        return checkpoint(client, node)
    except NodeDiskError:  # a node with a full disk cannot sign, but it can still be read
        return None


def search_node(client: AdminClient, node: int, search: Search, last: int) -> Iterator[Page]:
    """Search a node's trail from its end, and yield each page of results.

    The search stops once it has the newest `last` matching lines. If `last` is 0, it reads all
    pages.

    Raises:
        NotFoundError: the node's release does not support searching.

    """
    limit = min(PAGE_LINES, last + EXTRA_LINES) if last else PAGE_LINES
    search, dates = replace(search, limit=MAX_LINES if search.brief else limit), list[str]()
    path = SEARCH_PATH if search.account is None else HISTORY_PATH
    while True:
        query = urlencode(msgspec.to_builtins(search), doseq=True)
        data = client.fetch(node, "GET", f"{path}?{query}", total_s=PAGE_S)
        try:
            page = msgspec.json.decode(data, type=Page)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise AdminError(f"{client.label(node)} answers a search with bad JSON") from error
        if 0 < search.before <= page.before:
            raise AdminError(f"{client.label(node)} makes no progress in its search")
        yield page
        if not page.before:
            return
        if last and page.lines:
            # Events are logged with a delay, and shard by shard, so they are not in time order.
            # But no event is newer than the line that records it.
            dates = sorted([*dates, *(x.date for x in page.lines if search.matches(x))])[
                -last - 1 :
            ]
            if len(dates) > last and page.lines[-1].time < dates[0]:
                return
        search = replace(search, before=page.before)
