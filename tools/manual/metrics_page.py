"""Generates docs/reference/metrics.md from the answers of running nodes at /metrics.

`tests/system/test_metrics_page.py` compares the page with five running nodes, and writes it on
request.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from prometheus_client.parser import text_string_to_metric_families

if TYPE_CHECKING:
    from collections.abc import Iterable

    from prometheus_client.core import Metric

OURS: Final = "quorumvault_"
RENEW: Final = (
    "run: QUORUMVAULT_WRITE_DOCS=1 .venv/bin/python -m pytest tests/system/test_metrics_page.py"
)

HEAD: Final = """# Metrics

<!-- Made by tests/system/test_metrics_page.py from what running nodes answer; see there. -->

Every node answers `GET /metrics` on its ops listener, in Prometheus' text format. Counters begin at
0 when the process starts. Times are in seconds, and sizes are in bytes. No label holds an account,
a record or a secret. The label `peer` is a node id, `route` is an operation of
[the client API](client-api.md), and `code` is its problem code or `ok`. [Alerts](alerts.md) lists
the alerts on these metrics, and [Monitor](../operate/monitor.md) shows how to collect them.

Every node reports the same totals for metrics that say "in the whole vault", so take their `max`
over the nodes. A client request is counted only by the node that answered it, so take the `sum` of
request metrics.

A metric whose name ends in `_total` is a counter. Any other is a gauge, unless the table gives
another type. Labels are shown in braces.

| Metric | Meaning |
|---|---|
"""
_TAIL: Final = """
These counters of the [Raft layer](../spec/raft-host.md) are for debugging: {internal}.

Prometheus' client library adds these metrics of the process: {names}.
"""


def families(answers: Iterable[str]) -> dict[str, Metric]:
    """The metric families in these answers of /metrics, by name, with the samples of all nodes."""
    found: dict[str, Metric] = {}
    for answer in answers:
        for family in text_string_to_metric_families(answer):
            known = found.setdefault(family.name, family)
            if known is not family:
                known.samples.extend(family.samples)
    return found


def names(family: Metric) -> set[str]:
    """The names that a query may use for this family."""
    match family.type:
        case "counter":
            return {f"{family.name}_total"}
        case "histogram":
            return {f"{family.name}_{part}" for part in ("bucket", "sum", "count")}
        case "summary":
            return {f"{family.name}_{part}" for part in ("sum", "count")}
        case _:
            return {family.name}


def page(answers: Iterable[str]) -> str:
    """The page in Markdown."""
    found = families(answers)
    ours = [found[name] for name in sorted(found) if name.startswith(OURS)]
    lines = [_line(each) for each in ours if not is_internal(each)]
    internal = ", ".join(f"`{shown(each)}`" for each in ours if is_internal(each))
    others = sorted(
        f"`{shown(family)}`" for name, family in found.items() if not name.startswith(OURS)
    )
    return HEAD + "\n".join(lines) + "\n" + _TAIL.format(internal=internal, names=", ".join(others))


def is_internal(family: Metric) -> bool:
    """Whether the help text only repeats the name, so that the page gives the name alone."""
    return family.documentation.startswith("Raft host: ")


def shown(family: Metric) -> str:
    """Return a metric's name for the page. Only a counter gets its suffix, `_total`."""
    return f"{family.name}_total" if family.type == "counter" else family.name


def _line(family: Metric) -> str:
    labels = sorted({label for sample in family.samples for label in sample.labels} - {"le"})
    braces = f"{{{','.join(labels)}}}" if labels else ""
    kind = "" if family.type in ("counter", "gauge") else f" ({family.type})"
    return f"| `{shown(family)}{braces}`{kind} | {family.documentation} |"
