"""Parses the Markdown pages of the repository: headings, links, and the commands that they show.

It supports only the Markdown that these pages use, so it parses all of them in a second.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

from tests.support import ROOT
from tools.manual.markdown import FENCE, slug

NOT_OURS = {"target", "node_modules", "run", "dist"}
"""Folders with pages of other projects, or with generated files."""

HEADING = re.compile(r"^#{1,6}\s+(.*?)\s*#*\s*$")
INLINE_CODE = re.compile(r"(`+)(.+?)\1")
LINK = re.compile(r"!?\[(?:[^\]\[]|\[[^\]]*\])*\]\(\s*<?([^)\s>]+)>?(?:\s+\"[^\"]*\")?\s*\)")
ANCHOR = re.compile(r"<a\s+(?:id|name)=\"([^\"]+)\"")


@dataclass(frozen=True)
class Shown:
    """One piece of code on a page."""

    line: int
    text: str
    language: str
    """The language of the code block, or "inline" for code within a sentence."""


@dataclass(frozen=True)
class Page:
    """One Markdown file."""

    path: Path
    anchors: frozenset[str]
    links: tuple[tuple[int, str], ...]
    """(line, target) of every link."""
    shown: tuple[Shown, ...]
    """The code on the page: each line of a fence (continued lines are joined), and inline code."""

    @property
    def name(self) -> str:
        """The path of the page, relative to the root."""
        return self.path.relative_to(ROOT).as_posix()


def all_pages() -> list[Page]:
    """Every page of the tree, in order."""
    found = []
    for path in sorted(ROOT.rglob("*.md")):
        parents = path.relative_to(ROOT).parts[:-1]
        if not any(part in NOT_OURS or part.startswith(".") for part in parents):
            found.append(parse(path, path.read_text(encoding="utf-8")))
    return found


def blocks(name: str) -> dict[str, list[str]]:
    """The fenced blocks of a page as they are written, by the heading above them."""
    found: dict[str, list[str]] = {}
    heading = ""
    text = (ROOT / name).read_text(encoding="utf-8")
    for part in re.finditer(r"(?ms)^```\w*\n(.*?)^```$|^#+ ([^\n]*)", text):
        heading = part[2] or heading
        if part[1]:
            found.setdefault(heading, []).append(part[1])
    return found


def parse(path: Path, text: str) -> Page:
    """Parse one page."""
    anchors: dict[str, int] = {}
    links: list[tuple[int, str]] = []
    shown: list[Shown] = []
    fence, language, held = "", "", ""
    for number, line in enumerate(text.splitlines(), start=1):
        mark = FENCE.match(line)
        if mark and (not fence or line.strip().startswith(fence)):
            fence, language = ("", "") if fence else (mark[1], mark[2])
            continue
        if fence:
            held += line.rstrip()
            if held.endswith("\\"):
                held = held[:-1] + " "
            else:
                shown.append(Shown(number, held, language))
                held = ""
            continue
        if heading := HEADING.match(line):
            name = slug(heading[1])
            anchors[name] = anchors.get(name, -1) + 1
            if anchors[name]:
                anchors[f"{name}-{anchors[name]}"] = 0
        anchors.update(dict.fromkeys(ANCHOR.findall(line), 0))
        shown += [Shown(number, code[1], "inline") for code in INLINE_CODE.findall(line)]
        links += [(number, target) for target in LINK.findall(INLINE_CODE.sub("", line))]
    return Page(path, frozenset(anchors), tuple(links), tuple(shown))
