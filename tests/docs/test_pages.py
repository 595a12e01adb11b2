"""Links, anchors, commands, options and make targets on the pages exist."""

from __future__ import annotations

import re

import pytest

from tests.support.docs import command_lines, pages

PAGES = pages.all_pages()
BY_PATH = {each.path: each for each in PAGES}
SHELL_LANGUAGES = ("", "sh", "bash", "console", "shell")
OUTSIDE = ("http://", "https://", "mailto:")
SOURCE_FILE = re.compile(
    r"(?<![\w./-])(?:cluster|node|hsm|quorumvault\w*|chaos|deploy|tests|tools)/[\w/.-]+\.(?:py|pyi|rs|c|js|sh)\b"
)


def _name(page: pages.Page) -> str:
    return page.name


@pytest.fixture(params=PAGES, ids=_name)
def page(request: pytest.FixtureRequest) -> pages.Page:
    found: pages.Page = request.param
    return found


def test_every_link_leads_to_a_file_and_every_anchor_to_a_heading(page):
    broken = []
    for line, target in page.links:
        if target.startswith(OUTSIDE):
            continue
        file, _, anchor = target.partition("#")
        path = (page.path.parent / file).resolve() if file else page.path
        if not path.is_relative_to(pages.ROOT) or not path.exists():
            broken.append(f"{page.name}:{line}: {target}: no such file")
        elif anchor and (path not in BY_PATH or anchor not in BY_PATH[path].anchors):
            broken.append(f"{page.name}:{line}: {target}: no such heading")
    assert not broken, "\n".join(broken)


def test_every_source_file_that_a_page_names_exists(page):
    missing = [
        f"{page.name}:{shown.line}: {name}"
        for shown in page.shown
        if shown.language == "inline"
        for name in SOURCE_FILE.findall(shown.text)
        if not (pages.ROOT / name).exists()
    ]
    assert not missing, "\n".join(missing)


def test_every_command_line_on_a_page_is_valid(page):
    wrong = []
    for shown in page.shown:
        inline = shown.language == "inline"
        if not inline and shown.language not in SHELL_LANGUAGES:
            continue
        if inline and not shown.text.startswith(("quorumvault ", "quorumvault-local ")):
            continue
        try:
            calls = command_lines.words_of(shown.text)
        except ValueError:
            # A fence without a language may contain output instead of commands.
            if f"{command_lines.PROGRAM} " in shown.text:
                wrong.append(f"{page.name}:{shown.line}: {shown.text}: an open quotation mark")
            continue
        for call in calls:
            whys = command_lines.complaints(call, full=not inline)
            wrong += [f"{page.name}:{shown.line}: {why}" for why in whys]
    assert not wrong, "\n".join(wrong)


def test_every_make_target_that_a_page_shows_exists(page):
    text = (pages.ROOT / "Makefile").read_text()
    rules = re.findall(r"^\.PHONY:(.*)$", text, re.MULTILINE)
    targets = {word for rule in rules for word in rule.split()}
    wrong = [
        f"{page.name}:{shown.line}: make {target}"
        for shown in page.shown
        if shown.language in (*SHELL_LANGUAGES, "inline")
        for target in re.findall(r"^(?:\$ )?make ([a-z][a-z-]*)", shown.text)
        if target not in targets
    ]
    assert not wrong, "\n".join(wrong)
