"""The report of a drill in words, for the terminal and as a page."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.page.document import Figure, Page, Section, Tone, service_figures
from chaos.timeline import describe_outages, duration

if TYPE_CHECKING:
    from chaos.drill.verdict import DrillReport

TONES: Final[dict[str, Tone]] = {
    "passed": "ok", "failed": "bad", "inconclusive": "warn",
    "no": "ok", "yes": "bad", "unknown": "warn",
}  # fmt: skip


def as_page(report: DrillReport) -> Page:
    """The content of the report."""
    began = report.began_at[:19].replace("T", " ")
    return Page(
        title="Drill",
        about=f"{began} UTC, tenant {report.tenant}, vault {report.cluster_id}",
        verdict=report.verdict.capitalize(),
        tone=TONES[report.verdict],
        summary=_summary(report),
        figures=(
            Figure(
                "Guess gained",
                report.guess_gained.capitalize(),
                f"Accounts stopped at the limit: {report.accounts_exhausted}",
                TONES[report.guess_gained],
            ),
            Figure(
                "Acknowledged key lost",
                report.key_lost.capitalize(),
                f"Keys recovered at the end: {report.keys_recovered}",
                TONES[report.key_lost],
            ),
            *service_figures(report.timeline),
        ),
        timeline=report.timeline,
        sections=(
            Section("Violations", report.violations, "bad"),
            Section("Missing evidence", report.inconclusive, "warn"),
            Section("Outages", describe_outages(report.timeline)),
            Section("Not checked", report.not_checked),
            Section("Left in the vault", report.left_behind),
        ),
    )


def _summary(report: DrillReport) -> str:
    if report.verdict == "failed":
        return "The vault gave answers that break its safety rules."
    if report.verdict == "inconclusive":
        return "No answer broke a rule, but the drill saw too little to pass the vault."
    down_ms = sum(each.length_ms for each in report.timeline.outages)
    service = f"The vault was down for {duration(down_ms)}." if down_ms else "There was no outage."
    return f"No guess was gained and no key was lost. {service}"


def as_text(report: DrillReport) -> str:
    """Return the report as text for the terminal. It is the HTML page without the chart."""
    page = as_page(report)
    lines = [f"{page.verdict.upper()}: {page.summary}", page.about, ""]
    lines += [f"  {each.label:<23}{each.value:<9}{each.note}" for each in page.figures]
    for section in page.sections:
        if section.items:
            lines += ["", f"{section.title}:", *(f"  - {each}" for each in section.shown)]
    return "\n".join(lines)
