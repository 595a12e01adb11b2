"""The report of a chaos run."""

from __future__ import annotations

from collections import Counter, defaultdict
from statistics import median
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from chaos.checkers.progress import Call, completed_per_second
from chaos.driver import Death  # noqa: TC001 - msgspec reads the annotations
from chaos.fault_text import describe
from chaos.faults import Cut, Fault, Partition, Schedule, kind
from chaos.page.chart import Mark
from chaos.page.document import Figure, Page, Section, Tone, service_figures
from chaos.timeline import Timeline, clock, describe_outages

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from chaos.history import Event
    from chaos.witness import Testimony
    from node.audit.lines import Line

CHARGES: Final = {"yes": "counted", "no": "not counted", "replayed": "already counted"}
SHOWN_LINE: Final = 400
"""The most characters of a node's last log line that a report quotes.

They are enough to include the advice in an error message.
"""


class Done(Struct, frozen=True):
    """A fault that was applied."""

    at_ms: int
    """When it took effect, in milliseconds since the load began."""
    fault: Fault
    seen: str
    """What the driver observed, or why the fault failed."""
    outage_ms: int
    """The length of the longest outage between this fault and the next one, or 0."""
    asked_ms: int | None = None
    """When the driver was asked to apply the fault.

    That can be seconds before `at_ms`, for example if a disk must be filled.
    """


class RunReport(Struct, frozen=True):
    """The results of a run, without its history."""

    name: str
    """The scenario, or `random`, `schedule` or `load`."""
    seed: int
    driver: str
    wan: str
    shards: int
    limit: int
    clients: int
    seconds: float
    """The time from the start of the load until the healing began."""
    healed_s: float
    """The time from the start of healing until every member was ready."""
    operations: dict[str, dict[str, int]]
    """Number of answers by operation and phase."""
    codes: dict[str, int]
    charges: dict[str, int]
    """The number of attempt requests for each value of `charged` in their answers."""
    attempts: int
    """Number of distinct attempts."""
    evaluated: int
    """Number of distinct attempts for which three seats gave shares."""
    shares_given: int
    shares_refused: int
    proofs: int
    schedule: Schedule
    done: tuple[Done, ...]
    impossible: dict[str, str]
    deaths: tuple[Death, ...]
    violations: tuple[str, ...]
    audit: dict[str, int] = {}
    """Number of lines in the members' audit trails by kind; an account event counts once."""
    workers: tuple[int, ...] = ()
    """The number of workers of each seat. It is empty if --workers was not given."""
    calls: tuple[Call, ...] = ()
    """The calls that users made during the faults, if the scenario has any."""
    notes: tuple[str, ...] = ()
    """Which faults of the scenario were replaced by gentler ones, and why."""
    skipped_checks: tuple[str, ...] = ()
    """A sentence for each check that did not run, with the reason."""

    @property
    def good(self) -> bool:
        """Whether no rule was broken."""
        return not self.violations

    @property
    def headline(self) -> str:
        """The verdict, as a clause."""
        if self.violations:
            return "the checks found violations"
        return "no rule was broken" + ", but some checks did not run" * bool(self.skipped_checks)

    @property
    def faults(self) -> dict[str, int]:
        """The number of applied faults by kind."""
        return dict(sorted(Counter(kind(each.fault) for each in self.done).items()))


def operations(history: Iterable[Event]) -> dict[str, dict[str, int]]:
    """Count the answers by operation and phase."""
    found: dict[str, Counter[str]] = defaultdict(Counter)
    for event in history:
        if event.phase != "invoke":
            found[event.op][event.phase] += 1
    return {op: dict(sorted(found[op].items())) for op in sorted(found)}


def counted(history: Sequence[Event], testimony: Testimony) -> dict[str, object]:
    """Return a report's counts of operations, error codes, charges, shares and proofs."""
    answers = [event for event in history if event.phase != "invoke"]
    attempts = [event for event in answers if event.op == "attempt"]
    charges = Counter(
        ("replayed" if event.replayed else "yes") if event.phase == "ok" else event.charged
        for event in attempts
    )
    return {
        "operations": operations(history),
        "codes": dict(sorted(Counter(event.code for event in answers if event.code).items())),
        "charges": dict(sorted(charges.items())),
        "attempts": len({event.attempt_id for event in attempts}),
        "evaluated": sum(map(len, testimony.evaluated().values())),
        "shares_given": sum(map(len, testimony.given.values())),
        "shares_refused": len(testimony.refused),
        "proofs": sum(event.op == "prove" and event.phase == "ok" for event in answers),
    }


def audit_counts(trails: Iterable[Sequence[Line]]) -> dict[str, int]:
    """Count the lines by kind."""
    kinds = {x.id if x.record else x.hash: x.kind for lines in trails for x in lines}
    return dict(sorted(Counter(kinds.values()).items()))


def as_json(report: RunReport) -> str:
    """The report as JSON."""
    return msgspec.json.format(msgspec.json.encode(report), indent=1).decode()


def as_text(report: RunReport, timeline: Timeline, *more: Section) -> str:
    """The report for the terminal. Its figures and lists are those of the HTML page."""
    page = as_page(report, timeline)
    lines = [f"Chaos run {report.name}, seed {report.seed}: {report.headline}", ""]
    rows = [(each.label, f"{each.value}. {each.note}".strip()) for each in page.figures]
    lines += [f"  {label:<17}{text}" for label, text in (*rows, *_details(report, timeline))]
    lines += ["", "  All requests, including retries and the probes' reads:"]
    lines += [f"  {'':<10}{'succeeded':>16}{'refused':>9}{'outcome unknown':>17}"]
    for op, phases in report.operations.items():
        done, refused, unknown = (phases.get(phase, 0) for phase in ("ok", "fail", "info"))
        lines.append(f"  {op:<10}{done:>16}{refused:>9}{unknown:>17}")
    # The violations come last, where a terminal still shows them.
    for section in sorted((*page.sections, *more), key=lambda each: each.tone == "bad"):
        if section.items:
            lines += ["", f"{section.title}:", *(f"  {each}" for each in section.shown)]
    return "\n".join(lines) + "\n"


def _details(report: RunReport, timeline: Timeline) -> list[tuple[str, str]]:
    workers = f", workers {','.join(map(str, report.workers))}" if report.workers else ""
    end = clock(timeline.length_ms)
    shares = f"{report.shares_given} given, {report.shares_refused} refused"
    return [
        ("Vault", f"driver {report.driver}, WAN {report.wan}, shards {report.shards}{workers}"),
        ("Load", f"clients {report.clients}, guess limit {report.limit}"),
        ("Times", f"healing began at {clock(report.seconds * 1000)}, and the load ended at {end}"),
        ("Kinds of faults", _pairs(report.faults)),
        ("Guesses", f"{report.attempts} sent, {report.proofs} proofs of a password accepted"),
        ("Guess requests", _pairs({CHARGES.get(k, k): n for k, n in report.charges.items()})),
        ("Key shares", shares if report.shares_given else "none recorded"),
        ("Error codes", _pairs(report.codes)),
        ("Audit events", _pairs(report.audit)),
    ]


def as_page(report: RunReport, timeline: Timeline) -> Page:
    """The report for the HTML file."""
    tone: Tone = "ok" if report.good else "bad"
    faults = [_mark(each) for each in report.done]
    evaluated = f"Guesses evaluated: {report.evaluated:,}" if report.shares_given else ""
    return Page(
        title="Chaos run",
        about=f"{report.name}, seed {report.seed}, driver {report.driver}, WAN {report.wan}, "
        f"shards {report.shards}, clients {report.clients}",
        verdict="Passed" if report.good else "Failed",
        tone=tone,
        summary=f"{report.headline.capitalize()}.",
        figures=(
            Figure("Violations", str(len(report.violations) or "None"), evaluated, tone),
            Figure("Faults", str(len(faults)), f"Healing took {report.healed_s:.1f} s"),
            *service_figures(timeline),
        ),
        timeline=timeline,
        faults=faults,
        sections=(
            Section("Violations of the rules in docs/spec/rules.md", report.violations, "bad"),
            Section("Gentler faults than the scenario names", report.notes),
            Section("Checks that did not run", report.skipped_checks),
            Section("Outages", describe_outages(timeline)),
            Section("Faults", [f"{clock(each.at_ms)} {each.text}" for each in faults]),
            Section("Users with the SDK", _calls(report.calls)),
            Section("Nodes that exited by themselves", [_exit(each) for each in report.deaths]),
            Section("Faults that are not available in this setup", _unavailable(report.impossible)),
        ),
    )


def _mark(done: Done) -> Mark:
    fault = done.fault
    node = fault.sender if isinstance(fault, Cut) else getattr(fault, "node", None)
    row = "reconnect" if isinstance(fault, Partition) and len(fault.sides) == 1 else kind(fault)
    return Mark(done.at_ms, row, node, f"{describe(fault)} ({done.seen})")


def _exit(death: Death) -> str:
    cause = (
        f"as expected after {death.expected_after}"
        if death.expected_after
        else "for no known reason"
    )
    return (
        f"Node {death.node} exited with code {death.exit_code}, {cause}. "
        f"Its log ends with: {death.line[:SHOWN_LINE]}"
    )


def _unavailable(reasons: Mapping[str, str]) -> list[str]:
    """Return a line for each reason why faults are unsupported, with those faults' names."""
    names: dict[str, list[str]] = defaultdict(list)
    for name, reason in sorted(reasons.items()):
        names[reason].append(name)
    return [f"{', '.join(each)}: {reason}" for reason, each in names.items()]


def _calls(calls: Sequence[Call]) -> list[str]:
    if not calls:
        return []
    waits_s = [(each.ended_ms - each.began_ms) / 1000 for each in calls]
    failed, costly = sum(bool(each.error) for each in calls), sum(each.cost_guess for each in calls)
    return [
        f"Of their {len(calls)} calls, {failed} failed and {costly} cost a guess.",
        f"In the run's second half, {completed_per_second(calls):.2f} calls a second succeeded.",
        f"The median wait was {median(waits_s):.1f} s, and the longest {max(waits_s):.1f} s.",
    ]


def _pairs(counts: dict[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items()) or "none"
