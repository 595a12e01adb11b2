"""The summaries of a trail's full blocks of lines, with which a search skips most blocks."""

from __future__ import annotations

import time
import zlib
from functools import partial
from typing import TYPE_CHECKING, Final

from node.audit.database import BLOCK_LINES, Database, Summary
from node.audit.lines import LOSSES, Line, parse_line

if TYPE_CHECKING:
    from node.audit.trail import Trail

SUMMARIZE_S: Final = 0.1
"""The longest time that one call of `summarize` works. Only a trail that an older release wrote
lacks so many summaries that this limit is reached."""


async def summarize(trail: Trail) -> bool:
    """Summarize full blocks for a short time; return whether all are done. Raises TrailError."""
    deadline, summaries = time.monotonic() + SUMMARIZE_S, []
    for block in (due := await trail.run(Database.unsummarized)):
        summaries.append(await trail.run(partial(_summary, block)))
        if time.monotonic() >= deadline:
            break
    if summaries:
        await trail.run(lambda database: database.add_summaries(summaries))
    return len(summaries) == len(due)


def _summary(block: int, database: Database) -> Summary:
    lines, is_whole = read_block(database, block)
    texts = {x for line in lines for x in (line.kind, line.tenant, line.account, line.record) if x}
    if not is_whole:  # Every search must read this block, and report it.
        texts.update(LOSSES)
    latest = max((line.date for line in lines), default="")
    return Summary(block, latest, b"".join(map(term, texts)))


def read_block(database: Database, block: int) -> tuple[list[Line], bool]:
    """Return the lines of a block, and whether none of them is damaged."""
    rows = database.read_block(block)
    numbers = range(block * BLOCK_LINES, (block + 1) * BLOCK_LINES)
    lines = [line for line in map(parse_line, rows) if line and line.seq in numbers]
    return lines, len(lines) == len(rows)


def term(text: str) -> bytes:
    """Return the hash under which a summary lists an account, a kind or a tenant.

    Four bytes are enough, because a collision only makes a search read one more block.
    """
    return zlib.crc32(text.encode(errors="replace")).to_bytes(4)
