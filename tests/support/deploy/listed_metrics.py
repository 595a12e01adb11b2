"""The metrics in metrics.md; tests/system/test_metrics_page.py compares it with real nodes."""

from __future__ import annotations

import re

from quorumvault_admin.probe.exporter import ProbeMetrics
from tests.support import ROOT
from tools.manual import metrics_page

PAGE = ROOT / "docs/reference/metrics.md"
PARTS = {"histogram": ("_bucket", "_sum", "_count"), "summary": ("_sum", "_count")}
"""The suffixes that a query adds to a metric's name, for the types of metric that have any."""


def names() -> set[str]:
    """Every name that a query may use, with those of the probe."""
    text = PAGE.read_text()
    rows = re.findall(r"^\| `(\w+)\S*`(?: \((\w+)\))? \|", text, re.MULTILINE)
    assert len(rows) > 50
    found = {name + part for name, kind in rows for part in PARTS.get(kind, ("",))}
    found = found.union(*map(metrics_page.names, ProbeMetrics().registry.collect()))
    return found | set(re.findall(r"`((?:process|quorumvault_host)_\w+)`", text))
