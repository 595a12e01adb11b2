"""Shortens the durations in the deployment's monitoring files, so that alerts fire sooner in tests.

The `for` clauses, rate windows and group waits are all divided by the same factor. The rest of each
rule stays the same. A window always covers at least four scrapes, because a rate needs that many.
Long windows are capped, by default at LONGEST_WINDOW_MS.
"""

from __future__ import annotations

import copy
import re
from typing import Any

UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
SCRAPE_MS = 1_000
"""The shortest interval at which five nodes on two busy cores reliably answer a scrape."""
EVALUATE_MS = 500
WINDOW_MS = 4 * SCRAPE_MS
LONGEST_WINDOW_MS = 30_000
DURATION = r"(\d+)(ms|s|m|h|d)"


def milliseconds(duration: str) -> int:
    found = re.fullmatch(DURATION, duration)
    assert found, f"{duration} is no duration of one unit"
    return int(found[1]) * UNITS_MS[found[2]]


def shorter(duration: str, factor: int) -> str:
    return f"{milliseconds(duration) // factor}ms"


def window(duration: str, factor: int, longest_ms: int) -> str:
    return f"[{min(max(milliseconds(duration) // factor, WINDOW_MS), longest_ms)}ms]"


def subquery(duration: str, step: str, factor: int, longest_ms: int) -> str:
    """The step is at most the shortened window, so that the window always has a sample."""
    length = window(duration, factor, longest_ms).strip("[]")
    return f"[{length}:{min(milliseconds(step) // factor, milliseconds(length))}ms]"


def rules(
    document: dict[str, Any], factor: int, longest_ms: int = LONGEST_WINDOW_MS
) -> dict[str, Any]:
    """rules.yml with every `for` and every window divided by the factor."""
    quick = copy.deepcopy(document)
    for group in quick["groups"]:
        for rule in group["rules"]:
            if "for" in rule:
                rule["for"] = shorter(rule["for"], factor)
            rule["expr"] = re.sub(
                rf"\[({DURATION})\]",
                lambda found: window(found[1], factor, longest_ms),
                rule["expr"],
            )
            rule["expr"] = re.sub(
                rf"\[({DURATION}):({DURATION})\]",
                lambda found: subquery(found[1], found[4], factor, longest_ms),
                rule["expr"],
            )
            # `x - x offset 1m` is a window too.
            rule["expr"] = re.sub(
                rf"( - \w+ offset )({DURATION})",
                lambda found: found[1] + window(found[2], factor, longest_ms).strip("[]"),
                rule["expr"],
            )
    return quick


def prometheus(
    document: dict[str, Any], nodes: dict[str, str], alertmanager: str, probe: str
) -> dict[str, Any]:
    """prometheus.yml, with its targets at these addresses; `nodes` maps seats to host:port."""
    quick = copy.deepcopy(document)
    quick["global"] = {
        "scrape_interval": f"{SCRAPE_MS}ms",
        "scrape_timeout": f"{SCRAPE_MS}ms",
        "evaluation_interval": f"{EVALUATE_MS}ms",
    }
    quick["alerting"]["alertmanagers"] = [{"static_configs": [{"targets": [alertmanager]}]}]
    vault = next(job for job in quick["scrape_configs"] if job["job_name"] == "quorumvault")
    for seat, group in enumerate(vault["static_configs"], 1):
        group["targets"] = [nodes[str(seat)]]
    probes = next(job for job in quick["scrape_configs"] if job["job_name"] == "quorumvault-probe")
    probes["static_configs"] = [{"targets": [probe]}]
    quick["scrape_configs"] = [vault, probes]
    return quick


def alertmanager(document: dict[str, Any], factor: int, url: str) -> dict[str, Any]:
    """alertmanager.yml with every wait divided by the factor; each receiver posts to `url`/NAME."""
    quick = copy.deepcopy(document)
    for route in (quick["route"], *quick["route"]["routes"]):
        for wait in ("group_wait", "group_interval", "repeat_interval"):
            if wait in route:
                route[wait] = shorter(route[wait], factor)
    for receiver in quick["receivers"]:
        assert receiver.keys() == {"name"}, "as shipped nobody is called"
        receiver["webhook_configs"] = [{"url": f"{url}/{receiver['name']}", "send_resolved": True}]
    return quick
