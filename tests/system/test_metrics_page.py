"""metrics.md lists the metrics of running nodes; names and labels keep the conventions.

`QUORUMVAULT_WRITE_DOCS=1 python -m pytest tests/system/test_metrics_page.py` writes the page.
"""

from __future__ import annotations

import os
import re
import urllib.request
from typing import TYPE_CHECKING

import pytest

from tests.support import ROOT
from tests.support.system.accounts import Account
from tests.support.waiting import wait_until
from tools.manual import metrics_page

if TYPE_CHECKING:
    from tests.support.system.harness import Vault5

pytestmark = pytest.mark.system

PAGE = ROOT / "docs/reference/metrics.md"
LABELS = {
    *(
        "setting",
        "digest",
        "certificate",
        "commit",
        "check",
        "duty",
        "code",
        "kind",
        "le",
        "listener",
        "operation",
        "outcome",
        "peer",
    ),
    *(
        "reason",
        "resource",
        "result",
        "room",
        "route",
        "seat",
        "shard",
        "state",
        "verified",
        "version",
    ),
    *("change", "charged", "limit", "tenant", "window"),
}
"""The labels that our metrics may have; each has a small closed set of values."""


def scrape(vault: Vault5) -> list[str]:
    """The /metrics of every node."""
    answers = []
    for node in vault.ids:
        url = f"{vault.ops_url(node)}/metrics"
        with urllib.request.urlopen(url, timeout=5) as answer:  # noqa: S310 - loopback http
            answers.append(answer.read().decode())
    return answers


def complete(answers: list[str]) -> list[str] | None:
    """The answers, once every family in them has a sample."""
    found = metrics_page.families(answers)
    return answers if all(family.samples for family in found.values()) else None


@pytest.fixture(scope="module")
def answers(shared_vault: Vault5) -> list[str]:
    account = Account(shared_vault, "metrics")
    account.look(1)
    account.close()
    return wait_until(lambda: complete(scrape(shared_vault)), "every family has a sample")


def test_the_page_lists_the_metrics_of_running_nodes(answers):
    page = metrics_page.page(answers)
    if os.environ.get("QUORUMVAULT_WRITE_DOCS"):
        PAGE.write_text(page)
    assert PAGE.read_text() == page, metrics_page.RENEW


def test_names_and_labels_keep_prometheus_conventions(answers):
    for family in metrics_page.families(answers).values():
        if not family.name.startswith(metrics_page.OURS):
            continue
        assert re.fullmatch(r"quorumvault_[a-z][a-z_]*[a-z]", family.name)
        assert family.documentation.endswith("."), family.name
        assert "_ms" not in family.name
        assert metrics_page.shown(family).endswith("_total") == (family.type == "counter")
        for sample in family.samples:
            assert sample.labels.keys() <= LABELS, sample
            assert all(len(value) <= 64 for value in sample.labels.values()), sample


def test_counters_that_alerts_watch_begin_at_0_and_not_at_their_first_increase(answers):
    found = metrics_page.families(answers[:1])
    for name in (
        "wrong_shares",
        "broken_seals",
        "share_disagreements",
        "budget_violations",
        "exhaustions",
        "exhaustions_undone",
        "lockouts",
        "tenant_key_changes",
        "hsm_errors",
        "charges",
        "evaluations",
        "shares",
        "connections_cut",
    ):
        assert [s.value for s in found[f"quorumvault_{name}"].samples if s.name.endswith("_total")]
    seats = {s.labels["seat"] for s in found["quorumvault_wrong_shares"].samples}
    assert seats == {"1", "2", "3", "4", "5"}


def test_disk_event_loop_hsm_and_links_are_measured(answers):
    for answer in answers:
        values = {
            (sample.name, *sample.labels.values()): sample.value
            for family in metrics_page.families([answer]).values()
            for sample in family.samples
        }
        assert 0 < values["quorumvault_disk_commit_seconds_sum",] < 60
        assert values["quorumvault_disk_commit_writes_count",] >= 1
        assert values["quorumvault_loop_late_seconds_count",] >= 1
        assert values["quorumvault_hsm_request_seconds_count", "write_stamp"] >= 1
        peers = [key[1] for key in values if key[0] == "quorumvault_peer_sent_bytes_total"]
        assert len(peers) == 4
        for peer in peers:
            assert values["quorumvault_peer_sent_bytes_total", peer] > 0
            assert values["quorumvault_peer_received_bytes_total", peer] > 0
        now = values["process_start_time_seconds",]
        assert values["quorumvault_tls_not_after_timestamp_seconds", "node"] > now + 86_400
        assert values["quorumvault_tls_not_after_timestamp_seconds", "authority"] > now + 86_400
