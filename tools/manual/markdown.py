"""How GitHub reads the fences and headings of a page."""

import re

from node.console.manual import anchor_of

FENCE = re.compile(r"^\s*(`{3,}|~{3,})\s*(\w*)")


def slug(heading: str) -> str:
    """The anchor that GitHub gives a heading in Markdown."""
    return anchor_of(re.sub(r"!?\[([^\]]*)\]\([^)]*\)", r"\1", heading))
