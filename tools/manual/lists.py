"""Rewrites the lists of a page from GitHub's Markdown to that of MkDocs."""

from __future__ import annotations

import re

from tools.manual.markdown import FENCE

ITEM = re.compile(r"(?:[-*+]|\d{1,2}\.) +")


def indent_lists(text: str) -> str:
    """Indent the content of each item by four spaces, and put a blank line before a block.

    On GitHub, the content of an item begins in the column of its first word. MkDocs needs four
    spaces for each level, and a blank line before an item that follows a block of another item.
    """
    lines: list[str] = []
    columns: list[int] = []
    fence, had_block = "", False
    for line in text.splitlines():
        words = line.lstrip(" ")
        indent = len(line) - len(words)
        if not words:
            lines.append("")
            had_block = True
            continue
        mark = FENCE.match(line)
        item = None if fence else ITEM.match(words)
        if item and lines and lines[-1] and _continues_a_sentence(item, indent, columns):
            lines[-1] += f" {words}"
            continue
        depth = len(columns)
        if not fence and (item or mark or not (lines and lines[-1])):
            columns = [column for column in columns if column <= indent]
        if item and (had_block or not depth) and lines and lines[-1]:
            lines.append("")
        lines.append(" " * (4 * len(columns) + indent - (columns or [0])[-1]) + words)
        if item:
            columns.append(indent + item.end())
            had_block = False
        if mark and (not fence or words.startswith(fence)):
            fence, had_block = "" if fence else mark[1], True
    return "\n".join(lines) + "\n"


def _continues_a_sentence(item: re.Match[str], indent: int, columns: list[int]) -> bool:
    """On GitHub, a numbered list can interrupt a paragraph only if it begins with 1."""
    begins_a_list = not columns or indent >= columns[-1]
    return begins_a_list and item[0][0].isdigit() and not item[0].startswith("1.")
