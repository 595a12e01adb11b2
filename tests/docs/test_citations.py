"""Citations in code, tests, patches and pages are valid: `crypto.md, Keys` is a heading, `I5` a
rule.
"""

from __future__ import annotations

import re
import subprocess
from functools import cache

from tests.support.docs import pages

FILES = (".", ":!tests/docs/")
PAGE = re.compile(
    r"(?<![\w./-])(?<!\]\()((?:docs/(?:\w+/)?)?[\w-]+\.md)\b(?=, ([A-Z][^][,.;:()|\"`*]+)|)"
)
"""A citation stands on one line. Its section ends at the next punctuation mark."""
ADR = re.compile(r"ADR (\d+)")
RULE = re.compile(r"\bI\d+\b")


@cache
def headings(page: str) -> frozenset[str] | None:
    """The headings of a page, named by its path or its file name; None if there is none."""
    docs = pages.ROOT / "docs"
    for path in (docs / "spec" / page, *docs.glob(f"*/{page}"), pages.ROOT / page):
        if path.is_file():
            text = path.read_text(encoding="utf-8")
            return frozenset(re.findall(r"^#+ (.+)$", text, re.MULTILINE))
    return None


def lines_with(pattern: str) -> list[str]:
    """`file:line:text` of every tracked line that contains the pattern."""
    command = ("git", "grep", "-nIE", pattern, "--", *FILES)
    found = subprocess.run(command, cwd=pages.ROOT, capture_output=True, text=True, check=True)
    return found.stdout.splitlines()


def test_every_cited_page_and_section_exists():
    missing = []
    for line in lines_with(r"\.md\b"):
        for page, section in PAGE.findall(line.split(":", 2)[2]):
            known = headings(page)
            if known is None or (section and section.strip() not in known):
                missing.append(f"{page}, {section or 'no such page'}: {line}")
    assert not missing, "\n".join(missing)


def test_every_cited_rule_exists():
    rules = {heading.split()[0] for heading in headings("rules.md") or ()}
    cited = lines_with(r"\bI[0-9]+\b")
    unknown = [line for line in cited if not rules.issuperset(RULE.findall(line.split(":", 2)[2]))]
    assert not unknown, "\n".join(unknown)


def test_every_cited_decision_exists():
    titles = headings("decisions.md") or ()
    numbers = {int(found[1]) for title in titles if (found := re.match(r"(\d+)\. ", title))}
    cited = lines_with("ADR [0-9]")
    unknown = [line for line in cited if not numbers.issuperset(map(int, ADR.findall(line)))]
    assert not unknown, "\n".join(unknown)
