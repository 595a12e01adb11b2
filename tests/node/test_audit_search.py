"""A search finds what reading the whole trail would find, but reads only a little of it."""

import asyncio
import random
import sqlite3
import time
from contextlib import closing
from itertools import product

import msgspec
import pytest
from aiohttp.test_utils import make_mocked_request
from msgspec.structs import replace

from node.audit import search, summaries
from node.audit.database import BLOCK_LINES, Database, TrailError
from node.audit.lines import Line, decode_line
from node.audit.search import Page, Search
from node.monitoring.events import BadQuery
from quorumvault_engines.text import timestamp

RARE = "ab" * 32
GAP = Line(kind="gap", shard=0, after=1, index=8)


def event(number, kind="key-released", tenant="shop", record=None):
    names = {"account": f"{number:032x}", "record": record or f"{number:064x}"}
    return Line(kind=kind, tenant=tenant, id=f"0-0-{number}-0", at=timestamp(number), **names)


async def fill(trail, blocks, special=()):
    """Append ordinary events, and the lines of `special` at their numbers."""
    numbers, special = range(trail.head + 1, blocks * BLOCK_LINES + 10), dict(special)
    await trail.append([special.get(number) or event(number) for number in numbers])


async def summarize(trail):
    while not await summaries.summarize(trail):
        pass


async def found(trail, query):
    lines = []
    while True:
        page = await search.find(trail, query)
        assert len(page.lines) <= query.limit
        lines += page.lines
        if not page.before:
            return lines
        query = replace(query, before=page.before)


@pytest.fixture
def blocks_read(monkeypatch):
    read, real = [], Database.read_block
    monkeypatch.setattr(Database, "read_block", lambda db, n: read.append(n) or real(db, n))
    return read


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
async def test_every_search_agrees_with_a_reading_of_all_lines(audited, monkeypatch, seed):
    monkeypatch.setattr("node.audit.database.SKIP_BLOCKS", 3)
    monkeypatch.setattr(search, "PAGE_S", seed)
    trail, chance = audited.trail, random.Random(seed)
    edges = [block * BLOCK_LINES + step for block in range(1, 12) for step in (-1, 0, 1)]
    special = {
        n: event(n, chance.choice(("deleted", "locked")), chance.choice(("shop", "é")), RARE)
        for n in chance.sample(edges, 12)
    } | {5 * BLOCK_LINES + 9: GAP}
    queries = [
        Search(account=account, kind=kind, tenant=tenant, since=since, limit=chance.choice((1, 7)))
        for account, kind, tenant, since in product(
            (None, RARE, f"{min(special):032x}"),
            ((), ("deleted",), ("locked", "pruned")),
            (None, "é"),
            ("", timestamp(sorted(special)[6])),
        )
        if account or kind or tenant
    ] + [Search(limit=333)]
    for step in (
        lambda: fill(trail, 8, special),
        lambda: summarize(trail),
        lambda: fill(trail, 12, special),
        lambda: trail.run(Database.prune),
        lambda: summarize(trail),
    ):
        await step()
        lines = [decode_line(data) for _, data in await trail.read(0, 100_000)]
        for query in queries:
            assert await found(trail, query) == [*filter(query.needs, lines[::-1])], query


@pytest.mark.parametrize(
    "query",
    [
        Search(account=RARE),
        Search(kind=("deleted",)),
        Search(tenant="bank"),
        Search(since=timestamp(1e6)),
    ],
)
async def test_a_search_reads_the_ends_and_the_blocks_with_a_match(audited, blocks_read, query):
    rare = replace(event(1, "deleted", "bank", RARE), at=timestamp(1e6))
    await fill(audited.trail, 9, {4 * BLOCK_LINES: rare})
    await summarize(audited.trail)
    blocks_read.clear()
    assert RARE in [line.record for line in await found(audited.trail, query)]
    assert blocks_read == [9, 4, 0]


async def test_a_write_waits_for_one_block_of_a_search(audited, blocks_read, monkeypatch):
    monkeypatch.setattr(search, "PAGE_S", 600)
    await fill(audited.trail, 9)
    searching = asyncio.create_task(search.find(audited.trail, Search(account=RARE)))
    await asyncio.sleep(0)
    assert await audited.trail.run(lambda _: len(blocks_read)) == 1
    await searching
    assert len(blocks_read) == 10


async def test_pruning_leaves_no_summary_of_its_lines_whoever_does_it(audited, tmp_path):
    """0.10.0 knows no summaries, and deletes lines with this statement."""
    with closing(Database(tmp_path, "life", 1, bytes(32))) as database:
        database.append(map(event, range(5 * BLOCK_LINES)))
        database.add_summaries([summaries._summary(n, database) for n in database.unsummarized()])
    with closing(sqlite3.connect(tmp_path / "trail.sqlite")) as db:
        db.execute("DELETE FROM lines WHERE seq <= ?", (2 * BLOCK_LINES,))
        assert db.execute("SELECT block FROM summaries").fetchall() == [(3,), (4,)]
    await fill(audited.trail, 3)
    late = [summaries._summary(block, audited.database) for block in (1, 2)]
    audited.database.prune_before(timestamp(time.time() + 1))
    audited.database.add_summaries(late)
    assert not audited.database._db.execute("SELECT * FROM summaries").fetchall()


@pytest.mark.parametrize("damage", [b"\xff{", b'{"seq":1,"kind":"x"}'])
async def test_a_damaged_line_is_reported_by_every_search(audited, damage):
    await fill(audited.trail, 3)
    with audited.database._db as db:
        db.execute("UPDATE lines SET line = ? WHERE seq = 300", (damage,))
    await summarize(audited.trail)
    assert "damaged" in (await search.find(audited.trail, Search(account=RARE))).problem


async def ask(audited, query):
    request = make_mocked_request("GET", f"/v1/audit/{query}")
    answer = await search.answer(audited.recorder, request, "operator ada", b"certificate")
    return msgspec.json.decode(answer, type=Page)


async def test_a_history_is_recorded_and_has_nothing_about_other_accounts(audited):
    act = Line(kind="request", actor="operator bob")
    await fill(audited.trail, 1, {7: event(7, record=RARE), 8: GAP, 9: act})
    page = await ask(audited, f"history?account={RARE}")
    assert [line.seq for line in page.lines] == [8, 7]
    assert msgspec.to_builtins(page.first).keys() == {"kind", "seq", "time", "life", "node"}
    reading = (await audited.lines())[-1]
    assert (reading.actor, reading.details["account"]) == ("operator ada", RARE)


async def test_a_trail_that_cannot_be_written_is_searched_but_gives_no_history(audited):
    await fill(audited.trail, 0)
    audited.set_writable(writable=False)
    with pytest.raises(TrailError):
        await ask(audited, f"history?account={RARE}")
    page = await ask(audited, "search?kind=key-released&kind=locked")
    assert (len(page.lines), "check disk space" in page.problem) == (9, True)


@pytest.mark.parametrize(
    "query",
    [
        "history",
        "history?account=",
        "history?account=null",
        "history?account=ab",
        f"history?account={RARE}%0A",
        f"search?account={RARE}",
        *(f"search?{x}" for x in ("limit=0", "limit=2001", "before=-1", "since=today", "other=1")),
        "search?" + "kind=x&" * 99,
    ],
)
async def test_a_bad_query_is_refused(audited, query):
    with pytest.raises(BadQuery):
        await ask(audited, query)
