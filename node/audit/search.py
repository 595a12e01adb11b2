"""Searches a node's trail, newest line first (audit.md, Searching).

A block without a summary is read, so no result depends on how far the summaries have got. All work
is done in steps of one block, between which the trail's thread is free to write.
"""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import Meta, Struct

from cluster.types import HostStopped
from node.audit import acts
from node.audit.database import BLOCK_LINES, Database, TrailError
from node.audit.lines import KINDS, LOSSES, MAX_TEXT, Line, parse_line
from node.audit.summaries import read_block, term
from node.monitoring.events import BadQuery
from node.monitoring.untrusted import cut

if TYPE_CHECKING:
    from aiohttp import web

    from node.audit.recorder import Recorder
    from node.audit.trail import Trail

MAX_LINES: Final = 2000
PAGE_S: Final = 1.0
"""After this time a node answers with what it has found so far."""


class Search(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The query of a search."""

    account: Annotated[str, Meta(pattern=r"^([0-9a-f]{32}){1,2}\Z")] | None = None
    """A record id or an account hash."""
    kind: Annotated[tuple[str, ...], Meta(max_length=len(KINDS))] = ()
    tenant: str | None = None
    since: Annotated[str, Meta(pattern=r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z\Z")] = ""
    before: Annotated[int, Meta(ge=0)] = 0
    """Only lines with a lower number; 0 begins at the end of the trail."""
    limit: Annotated[int, Meta(ge=1, le=MAX_LINES)] = 100
    brief: bool = False
    """Leave out the fields of account events that a count does not need."""

    def matches(self, line: Line) -> bool:
        """Whether the line passes all filters."""
        return (
            (self.account is None or self.account in (line.account, line.record))
            and (line.kind in self.kind if self.kind else line.kind not in ("checkpoint", ""))
            and self.tenant in (None, line.tenant)
            and line.date >= self.since
        )

    def needs(self, line: Line) -> bool:
        """Whether the line matches the search, or reports a loss that may include matches."""
        return self.matches(line) or (line.kind in LOSSES and line.date >= self.since)

    def terms(self) -> list[list[bytes]]:
        """Return one list of terms for each filter of the search.

        The search must read a block only if its summary has a term from every list.
        """
        filters = filter(any, ([self.account], self.kind, [self.tenant]))
        return [[term(text) for text in (*each, *LOSSES) if text] for each in filters]


class Page(Struct):
    """The answer to a search."""

    lines: list[Line] = []
    first: Line | None = None
    """The number and time of the trail's first line. Its `kind` is empty, so that it is not
    mistaken for a result."""
    before: int = 0
    """Continues the search; 0 if it is complete."""
    problem: str = ""
    """Why lines may be missing, apart from the losses that the trail has recorded."""


async def answer(
    recorder: Recorder, request: web.BaseRequest, actor: str, certificate: bytes
) -> bytes:
    """Answer an operator's search of the audit trail with one page of results in JSON.

    A request for the history of one account is itself recorded in the trail first. Raises BadQuery
    and TrailError.
    """
    query = {**request.query, "kind": request.query.getall("kind", [])}
    try:
        search = msgspec.convert(query, Search, strict=False)
    except msgspec.ValidationError as error:
        raise BadQuery(f"the query is invalid: {cut(str(error), MAX_TEXT)}") from error
    if (search.account is not None) != (request.path == acts.HISTORY_PATH):
        raise BadQuery(f"{acts.HISTORY_PATH} needs ?account=ID, and no other call takes it")
    if search.account is not None:
        details = acts.describe_request(request, certificate)
        await recorder.record(actor, details | {"account": search.account})
    if not search.before:
        with suppress(TrailError, HostStopped):  # The recorder reports a trail that fails.
            await recorder.flush()
    page = await find(recorder.trail, search)
    page.problem = page.problem or recorder.failure
    return msgspec.json.encode(page)


async def find(trail: Trail, search: Search) -> Page:
    """Return the next lines that the search needs. Raises TrailError."""
    deadline, end = time.monotonic() + PAGE_S, trail.head + 1
    page = Page(before=min(search.before or end, end))
    while page.before and len(page.lines) < search.limit:
        await trail.run(partial(_search_block, search, page))
        if time.monotonic() >= deadline:
            break
    for _, data in await trail.read(0, 1):
        page.first = (line := parse_line(data)) and _beginning(line)
    return page


def _beginning(line: Line) -> Line:
    """Return a copy of the trail's first line with only the fields that describe the trail.

    The account and the operator are left out.
    """
    epoch = (line.details or {}).get("epoch")
    details = {"epoch": epoch} if epoch else None
    return Line(
        kind="", seq=line.seq, time=line.time, life=line.life, node=line.node, details=details
    )


def _search_block(search: Search, page: Page, database: Database) -> None:
    block = database.find_block((page.before - 1) // BLOCK_LINES, search.since, search.terms())
    if block is None:
        page.before = 0
        return
    lines, is_whole = read_block(database, block)
    if not is_whole:
        page.problem = "some lines are damaged: check them with 'quorumvault audit verify'"
    found = [line for line in lines if line.seq < page.before and search.needs(line)]
    found.sort(key=lambda line: -line.seq)
    room = search.limit - len(page.lines)
    page.lines += map(_brief, found[:room]) if search.brief else found[:room]
    page.before = found[room - 1].seq if len(found) > room else block * BLOCK_LINES


def _brief(line: Line) -> Line:
    if line.record is None:
        return line
    issuer = (line.details or {}).get("issuer")
    details = {"issuer": issuer} if issuer else None
    return Line(
        kind=line.kind,
        life=line.life,
        id=line.id,
        tenant=line.tenant,
        at=line.date,
        details=details,
    )
