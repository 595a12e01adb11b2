"""Hooks of mkdocs.yml, which turn pages that are written for the repository into a site.

They add the files outside docs/ that pages link to, expand the patterns of the navigation, give
headings and lists the meaning that they have on GitHub, and serve Mermaid from the site itself.
"""

from __future__ import annotations

import posixpath
import re
import subprocess
from collections import Counter
from fnmatch import fnmatchcase
from pathlib import Path

from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, InclusionLevel

from deploy.debian.manual import TARGET, linked_path, reachable
from tools import ROOT
from tools.manual.lists import indent_lists
from tools.manual.markdown import slug

DOCS = ROOT / "docs"
MERMAID = "assets/mermaid.min.js"
AS_THEY_ARE = {".md", ".png", ".svg", ".txt"}
"""Files with these suffixes keep their names. Others get .txt, so that a browser shows them."""


def on_files(files, config):
    pages = [DOCS / each.src_uri for each in files.documentation_pages()] + [*ROOT.glob("*.md")]
    for path in reachable(pages):
        if (path / "README.md").exists():
            continue  # the README stands for its folder
        uri = _uri(path)
        if known := files.get_file_from_path(uri):
            files.remove(known)
        if uri.endswith(".md"):
            file = File.generated(config, uri, content=_page(path))
        else:
            file = File.generated(config, uri, abs_src_path=str(path))
        if path.is_dir():
            file.inclusion = InclusionLevel.NOT_IN_NAV
        files.append(file)
    files.append(File.generated(config, MERMAID, abs_src_path=_mermaid_script()))
    listed = files.documentation_pages(inclusion=lambda level: level != InclusionLevel.NOT_IN_NAV)
    config.nav = _expand(config.nav, sorted(each.src_uri for each in listed))
    return files


def on_page_markdown(markdown, page, config, files):
    seen = Counter()

    def slugify(heading, separator):
        name = slug(heading)
        seen[name] += 1
        return name if seen[name] == 1 else f"{name}-{seen[name] - 1}"

    config.mdx_configs["toc"]["slugify"] = slugify
    if page.file.inclusion is InclusionLevel.NOT_IN_NAV and not page.parent:
        page.meta["search"] = {"exclude": True}
    return indent_lists(markdown)


def on_page_content(html, page, config, files):
    """Load Mermaid before the theme looks for it; the theme would fetch it from another host."""
    # In a table, GitHub reads \| as | also inside code.
    html = re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
    if 'class="mermaid"' not in html:
        return html
    source = files.get_file_from_path(MERMAID).url_relative_to(page.file)
    return f'{html}<script src="{source}"></script>'


def _mermaid_script() -> str:
    try:
        folder = subprocess.check_output([ROOT / "clients/tools.sh", "mermaid"], text=True)
    except subprocess.CalledProcessError:
        raise PluginError("The diagrams need Mermaid; the message above says what to do.") from None
    return f"{folder.strip()}/mermaid.min.js"


def _uri(path: Path) -> str:
    """Where a file or folder of the repository stands in the site."""
    inside = path.is_relative_to(DOCS)
    name = path.relative_to(DOCS) if inside else "repository" / path.relative_to(ROOT)
    if path.is_dir():
        return f"{name.as_posix()}/README.md"
    return name.as_posix() + ("" if path.suffix in AS_THEY_ARE else ".txt")


def _page(path: Path) -> str:
    """The text of a page or folder with its links for the site."""
    folder = path if path.is_dir() else path.parent

    def moved(found: re.Match[str]) -> str:
        target = linked_path(folder, found[0])
        if target is None:
            return found[0]  # MkDocs reports the broken link
        return posixpath.relpath(_uri(target), posixpath.dirname(_uri(path)) or ".")

    return TARGET.sub(moved, _listing(path) if path.is_dir() else path.read_text(encoding="utf-8"))


def _listing(folder: Path) -> str:
    """A page for a folder. Only the files of the manual are copied into the site."""
    names = sorted(each.name for each in folder.iterdir() if each.name[0] not in "._")
    item = "- [{0}]({0})" if folder.is_relative_to(DOCS) else "- `{0}`"
    title = f"# {folder.relative_to(ROOT)}/\n\nThis folder of the repository contains:\n"
    return "\n".join([title, *map(item.format, names)])


def _expand(entries: list, left: list[str]) -> list:
    """The navigation, with each pattern replaced by the pages of `left` that it matches."""
    found = []
    for entry in entries:
        title, below = next(iter(entry.items())) if isinstance(entry, dict) else (None, entry)
        if isinstance(below, list):
            found.append({title: _expand(below, left)})
            continue
        for uri in [each for each in left if fnmatchcase(each, below)]:
            left.remove(uri)
            found.append({title: uri} if title else uri)
    return found
