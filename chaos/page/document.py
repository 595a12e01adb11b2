"""The page around the chart. It has no script, loads nothing, and escapes every text."""

from __future__ import annotations

from dataclasses import dataclass
from html import escape
from importlib.resources import files
from statistics import median
from typing import TYPE_CHECKING, Final, Literal

from chaos.page.chart import Mark, chart
from chaos.timeline import duration

if TYPE_CHECKING:
    from collections.abc import Sequence

    from chaos.timeline import Timeline

MAX_VIOLATIONS: Final = 20

Tone = Literal["ok", "warn", "bad", "none"]


@dataclass(frozen=True)
class Figure:
    """A result that is shown in large type."""

    label: str
    value: str
    note: str
    tone: Tone = "none"


@dataclass(frozen=True)
class Section:
    """A list under a heading; it is left out if it is empty."""

    title: str
    items: Sequence[str]
    tone: Tone = "none"

    @property
    def shown(self) -> Sequence[str]:
        """The items. A list of violations is cut short, because one bug can cause thousands."""
        more = len(self.items) - MAX_VIOLATIONS
        if self.tone != "bad" or more <= 0:
            return self.items
        return [*self.items[:MAX_VIOLATIONS], f"… and {more} more, which --output json lists."]


@dataclass(frozen=True)
class Page:
    """The content of a report, as plain text."""

    title: str
    about: str
    verdict: str
    tone: Tone
    summary: str
    figures: Sequence[Figure]
    timeline: Timeline
    sections: Sequence[Section]
    faults: Sequence[Mark] = ()
    """The faults in the order of their times, if they are known."""


def service_figures(timeline: Timeline) -> tuple[Figure, Figure]:
    """Return the report's two figures on service: the outages, and the completed calls."""
    down, waits = [each.length_ms for each in timeline.outages], timeline.waits_ms
    outages = Figure("Outages", "None", "At least three nodes kept serving", "ok")
    if down:
        outages = Figure("Outages", str(len(down)), f"Longest: {duration(max(down))}", "warn")
    note = f"Median {duration(median(waits))}, longest {duration(max(waits))}" if waits else ""
    return outages, Figure("Calls completed", f"{len(waits):,}", note)


def as_html(page: Page) -> str:
    """The whole file, in the colours of the web console."""
    sheets = files("node.console") / "static" / "colours.css", files("chaos.page") / "style.css"
    return f"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>{escape(page.verdict)} · {escape(page.title)} · Quorumvault</title>
<style>{"".join(each.read_text("utf-8") for each in sheets)}</style>
</head>
<body>
<header><span><b>Quorumvault</b> {escape(page.title)}</span><p>{escape(page.about)}</p></header>
<main>
<section class="verdict" data-tone="{page.tone}">
<h1>{escape(page.verdict)}</h1><p>{escape(page.summary)}</p>
</section>
<dl>{"".join(map(_figure, page.figures))}</dl>
<section id="timeline"><h2>What clients saw</h2>{chart(page.timeline, page.faults)}</section>
{"".join(_section(each) for each in page.sections if each.items)}
</main>
</body>
</html>
"""


def _figure(figure: Figure) -> str:
    return (
        f'<div data-tone="{figure.tone}"><dt>{escape(figure.label)}</dt>'
        f'<dd class="value">{escape(figure.value)}</dd><dd>{escape(figure.note)}</dd></div>\n'
    )


def _section(section: Section) -> str:
    items = "".join(f"<li>{escape(each)}</li>\n" for each in section.shown)
    heading = f"<h2>{escape(section.title)}</h2>"
    return f'<section data-tone="{section.tone}">{heading}<ul>{items}</ul></section>\n'
