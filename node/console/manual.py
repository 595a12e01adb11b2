"""Serves the manual of this version under the console, so that an alarm can link to its runbook.

The pages are the Markdown files of docs/, which the wheel has beside its packages. A request can
only choose among the names that were found there.
"""

from __future__ import annotations

import asyncio
import html
import re
from collections import Counter
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import Final

from aiohttp import web

from node.console.files import HEADERS, TYPES

FOLDER: Final = Path(__file__).parents[2] / "docs"
PREFIX: Final = "docs/"
"""The path of the manual under the console, which is also how messages name its pages."""


async def answer(name: str) -> web.Response:
    """Return a page such as `runbooks/NodeDown.md` as HTML, or 404."""
    body = await asyncio.to_thread(_page, name)
    if body is None:
        text = "this node has only the manual's pages; other files are in the source repository\n"
        return web.Response(status=404, text=text, headers=HEADERS)
    return web.Response(body=body, headers=HEADERS | {"Content-Type": TYPES["html"]})


def anchor_of(heading: str) -> str:
    """The anchor that GitHub gives a heading with this plain text."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def _page(name: str) -> bytes | None:
    return _render(name) if name in _names() else None


@cache
def _names() -> frozenset[str]:
    return frozenset(path.relative_to(FOLDER).as_posix() for path in FOLDER.rglob("*.md"))


@cache
def _render(name: str) -> bytes:
    from markdown_it import MarkdownIt  # noqa: PLC0415 - most nodes never need it

    markdown = MarkdownIt("commonmark", {"html": False}).enable("table")
    text = re.sub(r"<!--.*?-->", "", (FOLDER / name).read_text("utf-8"), flags=re.DOTALL)
    tokens, seen = markdown.parse(text), Counter[str]()
    for opening, heading in pairwise(tokens):
        if opening.type == "heading_open":
            words = "".join(part.content for part in heading.children or ())
            anchor = anchor_of(words)
            opening.attrSet("id", f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
            seen[anchor] += 1
    console = "../" * (name.count("/") + 1)
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<title>{html.escape(Path(name).stem)} · Quorumvault</title>"
        f'<link rel="icon" href="{console}icon.svg">'
        f'<link rel="stylesheet" href="{console}manual.css">'
        f"<main>{markdown.renderer.render(tokens, markdown.options, {})}</main></html>"
    ).encode()
