"""Draws a timeline as SVG: a row for each kind of fault, a bar for each node, a dot for each call.

Times are percentages of the width and all other sizes are pixels, so the whole run fits any screen
and the letters keep their size.
"""

from __future__ import annotations

import math
from html import escape
from typing import TYPE_CHECKING, Final, NamedTuple

from chaos.timeline import Span, clock, duration
from node.monitoring.verdict import ranges

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from chaos.timeline import Timeline, Wait

LAYOUTS: Final = {"narrow": 180, "wide": 740}
"""The least width of the time axis, in pixels, in each layout of style.css.

The chart has a separate set of labels for each layout.
"""
ROW: Final = 28
BAR: Final = 22
DECADE: Final = 34
"""The height of a factor of ten in waiting time."""
LETTER: Final = 7
"""The width of a letter, for deciding whether a label fits."""
MAX_NAME: Final = 13
TICK_ROOM: Final = 45
DOT_COLUMNS: Final = 400
WAITS: Final = ("100 s", "10 s", "1 s", "100 ms", "10 ms", "1 ms")
TICKS_S: Final = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200, 28_800)
LEGEND: Final = {
    "serving": "Serving",
    "refusing": "Refusing",
    "no-answer": "No answer",
    "outage": "Outage",
    "dot first": "Call completed",
    "dot retried": "Completed after retries",
    "dot unfinished": "Not completed",
}


class Mark(NamedTuple):
    """A fault on the timeline."""

    at_ms: int
    kind: str
    node: int | None
    """None if the fault concerns no single node."""
    text: str


def chart(timeline: Timeline, faults: Sequence[Mark]) -> str:
    """The drawing, its legend, and the nodes' failures as text for those who have no mouse."""
    entries = ({"fault": "Fault, with the number of its node"} if faults else {}) | LEGEND
    legend = "".join(f'<span><i class="{kind}"></i>{text}</span>' for kind, text in entries.items())
    failures = "".join(
        f"<li>{escape(f'Node {lane.node} {lane.dc}'.strip())}, {_period(span, span.state)}</li>\n"
        for lane in timeline.nodes
        for span in lane.spans
        if span.state != "serving"
    )
    details = f"<details><summary>When nodes did not serve</summary><ul>{failures}</ul></details>"
    return (
        f'<div class="chart">{_Chart(timeline, faults).svg()}</div><p class="legend">{legend}</p>'
        + (details if failures else "")
    )


class _Chart:
    def __init__(self, timeline: Timeline, faults: Sequence[Mark]) -> None:
        self._timeline = timeline
        self._faults: dict[str, list[Mark]] = {}
        for each in faults:
            self._faults.setdefault(each.kind, []).append(each)
        self._vault_y = ROW * len(self._faults) + 10 * bool(faults)
        self._nodes_y = self._vault_y + ROW + 10
        self._calls_y = self._nodes_y + ROW * (len(timeline.nodes) + 1) + 10
        self._axis_y = self._calls_y + DECADE * (len(WAITS) - 1)

    def svg(self) -> str:
        parts = "\n".join((*self._axes(), *self._marks(), *self._bars(), *self._calls()))
        return (
            f'<svg width="100%" height="{self._axis_y + 26}" role="img" '
            f'aria-label="The state of each node and the wait of each call over time">{parts}</svg>'
        )

    def _share(self, ms: float) -> float:
        return ms / max(self._timeline.length_ms, 1)

    def _x(self, ms: float) -> str:
        return f"{self._share(ms):.2%}"

    def _axes(self) -> Iterator[str]:
        for each in self._timeline.outages:
            yield self._box(each, 0, self._axis_y, "shade")
        for layout, width in LAYOUTS.items():
            fitting = (s for s in TICKS_S if self._share(s * 1000) * width >= TICK_ROOM)
            for ms in range(0, self._timeline.length_ms + 1, next(fitting, TICKS_S[-1]) * 1000):
                x = self._x(ms)
                yield f'<line class="grid {layout}" x1="{x}" x2="{x}" y2="{self._axis_y + 4}"/>'
                yield _text(x, self._axis_y + 16, clock(ms), f"tick middle {layout}")
        for place, label in enumerate(WAITS):
            y = self._calls_y + DECADE * place
            yield _rule(y) + _name(y, label, "tick")
        yield _text("4", self._calls_y - 14, "How long each call took", "")

    def _marks(self) -> Iterator[str]:
        for place, (kind, marks) in enumerate(self._faults.items()):
            y = ROW * place
            yield _rule(y + BAR) + _name(y + BAR - 6, kind)
            for each in marks:
                yield (
                    f'<rect class="fault" x="{self._x(each.at_ms)}" y="{y + BAR - 9}" width="3" '
                    f'height="9"><title>{clock(each.at_ms)} {escape(each.text)}</title></rect>'
                )
            for layout, width in LAYOUTS.items():
                for at_ms, nodes in self._groups(marks, width):
                    yield _text(self._x(at_ms), y + 5, ranges(sorted(nodes)), f"nodes {layout}")

    def _groups(self, marks: Sequence[Mark], width: int) -> list[tuple[int, set[int]]]:
        """Group the marks whose labels would overlap, and return each group's time and nodes."""
        groups: list[tuple[int, set[int]]] = []
        free_from = -math.inf
        for each in marks:
            if each.node is None:
                continue
            if self._share(each.at_ms) * width >= free_from:
                groups.append((each.at_ms, set()))
            at_ms, nodes = groups[-1]
            nodes.add(each.node)
            free_from = self._share(at_ms) * width + LETTER * (len(ranges(sorted(nodes))) + 1)
        return groups

    def _bars(self) -> Iterator[str]:
        yield _name(self._vault_y + BAR // 2, "Vault", "strong")
        yield self._box(Span(0, self._timeline.length_ms), self._vault_y, BAR, "serving")
        for outage in self._timeline.outages:
            yield self._bar(outage, self._vault_y, "outage")
        for place, lane in enumerate(self._timeline.nodes):
            y = self._nodes_y + ROW * place
            yield _name(y + BAR // 2, f"{lane.node} {lane.dc}")
            for span in lane.spans:
                yield self._bar(span, y, span.state)

    def _bar(self, span: Span, y: int, state: str) -> str:
        """Draw a box for a period of one state, with as much of its label as fits.

        The label is there so that no meaning depends on colour alone.
        """
        kind, middle = state.replace(" ", "-"), self._x((span.begin_ms + span.end_ms) / 2)
        labels = () if state == "serving" else (f"{state}, {duration(span.length_ms)}", state)
        parts = [f"<title>{_period(span, state)}</title>", self._box(span, y, BAR, kind)]
        for layout, width in LAYOUTS.items():
            room = self._share(span.length_ms) * width
            label = next((each for each in labels if len(each) * LETTER < room), "")
            parts.append(_text(middle, y + BAR // 2, label, f"middle on-{kind} {layout}"))
        return f"<g>{''.join(parts)}</g>"

    def _box(self, span: Span, y: int, height: int, kind: str) -> str:
        x, width = self._x(span.begin_ms), max(self._share(span.length_ms), 1 / DOT_COLUMNS)
        return f'<rect class="{kind}" x="{x}" y="{y}" width="{width:.2%}" height="{height}"/>'

    def _calls(self) -> Iterator[str]:
        """Yield an SVG dot for each call.

        Dots in the same place are drawn once, which limits the size of a long run's file.
        """
        for kind, column, y in sorted(set(map(self._dot, self._timeline.calls))):
            x, radius = column / DOT_COLUMNS, 2.5 if kind == "first" else 4
            yield f'<circle class="{kind}" cx="{x:.2%}" cy="{y}" r="{radius}"/>'

    def _dot(self, call: Wait) -> tuple[str, int, int]:
        kind = "unfinished" if not call.completed else "retried" if call.requests > 1 else "first"
        y = max(self._calls_y, self._axis_y - DECADE * math.log10(max(call.length_ms, 1)))
        return kind, int(self._share(call.begin_ms) * DOT_COLUMNS), int(y) // 2 * 2


def _period(span: Span, state: str) -> str:
    return f"{clock(span.begin_ms)} to {clock(span.end_ms)}: {state}, {duration(span.length_ms)}"


def _rule(y: int) -> str:
    return f'<line class="grid" x2="100%" y1="{y}" y2="{y}"/>'


def _name(y: int, name: str, kind: str = "") -> str:
    """The label of a row, in the margin on the left."""
    shown = name if len(name) <= MAX_NAME else f"{name[: MAX_NAME - 1]}…"
    return _text("-8", y, shown, f"end {kind}")


def _text(x: str, y: int, text: str, kind: str) -> str:
    return f'<text class="{kind}" x="{x}" y="{y}">{escape(text)}</text>' if text else ""
