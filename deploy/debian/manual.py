"""Copies the manual, and every file that its pages link to, into the Debian package.

Usage: manual.py FOLDER. The files keep their places relative to each other, so all links work.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ROOT: Final = Path(__file__).resolve().parents[2]
TARGET: Final = re.compile(r'(?:(?<=\]\()|(?<=src=")|(?<=srcset="))[\w./-]+(?=[#)"])')
"""The path in a relative link or image."""


def linked_path(folder: Path, link: str) -> Path | None:
    """What a link on a page in `folder` leads to; None if the repository has no such thing."""
    path = Path(os.path.normpath(folder / link))
    return path if path.exists() and path.is_relative_to(ROOT) else None


def reachable(pages: Iterable[Path]) -> Iterator[Path]:
    """Yield the pages and all that their links lead to. A folder leads only to its README."""
    waiting, seen = list(pages), set[Path]()
    while waiting:
        path = waiting.pop()
        if path in seen:
            continue
        seen.add(path)
        yield path
        if path.is_dir():
            waiting += path.glob("README.md")
        elif path.suffix == ".md":
            links = TARGET.findall(path.read_text("utf-8"))
            # Links that lead nowhere are examples in code blocks.
            waiting += filter(None, (linked_path(path.parent, link) for link in links))


def copy_manual(folder: Path) -> None:
    """Copy the pages of docs/ and what they link to."""
    for path in reachable((ROOT / "docs").rglob("*.md")):
        copy = folder / path.relative_to(ROOT)
        if path.is_dir():
            copy.mkdir(parents=True, exist_ok=True)
        else:
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)


if __name__ == "__main__":
    copy_manual(Path(sys.argv[1]))
