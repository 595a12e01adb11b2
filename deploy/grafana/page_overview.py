"""The first page to look at: health, tolerated failures, requests of clients."""

from __future__ import annotations

from typing import Any

from panels import GREEN, MUST_BE_0, ORANGE, RED, Panel, dashboard, stat, states
from queries import here, quantile, rate, rate_here


def page() -> dict[str, Any]:
    """The overview dashboard."""
    return dashboard(
        "quorumvault-overview",
        "Quorumvault: overview",
        "Health, tolerated failures and client requests.",
        [
            [
                stat(
                    "Tolerated failures",
                    "How many more nodes may fail before the vault stops: 2 when all five are healthy. Counts connected Raft members that clients can use and working HSMs, and shows the smaller result.",
                    "quorumvault:failures_tolerated:min",
                    ((None, RED), (1, ORANGE), (2, GREEN)),
                ),
                stat(
                    "Nodes up",
                    "Nodes that answer Prometheus.",
                    'sum(up{job="quorumvault"})',
                    ((None, RED), (4, ORANGE), (5, GREEN)),
                ),
                stat(
                    "Nodes ready",
                    "Nodes that pass every check, leaders and followers.",
                    "sum(quorumvault_ready) or vector(0)",
                    ((None, RED), (4, ORANGE), (5, GREEN)),
                ),
                stat(
                    "Share servers",
                    "Seats that can give shares, for the shard with the fewest, as seen by the best-connected node. An evaluation needs three.",
                    "max(quorumvault_share_givers) or vector(0)",
                    ((None, RED), (4, ORANGE), (5, GREEN)),
                ),
                stat(
                    "Shards without a leader",
                    "Accounts in these shards are unavailable. No data means that no node answers.",
                    "sum(1 - max by (shard) (quorumvault_raft_leader_known))",
                    MUST_BE_0,
                ),
                stat(
                    "Pages firing",
                    "Alerts that page the operator on call. docs/reference/alerts.md explains each.",
                    'count(ALERTS{alertstate="firing",severity="page"}) or vector(0)',
                    MUST_BE_0,
                ),
            ],
            [
                states(
                    "Ready",
                    "The node can serve requests. A node that is down has no bar.",
                    here("quorumvault_ready"),
                    "{{node}} {{dc}}",
                ),
                Panel(
                    "Failing checks",
                    "Number of nodes that fail each check of /readyz.",
                    (("sum by (check) (1 - quorumvault_check)", "{{check}}"),),
                    steps=MUST_BE_0,
                ),
                Panel(
                    "Shards led",
                    "Healthy nodes share the leaderships. A node that is draining or short of disk space leads none.",
                    ((f"sum by (node) ({here('quorumvault_raft_leader')})", "node {{node}}"),),
                ),
            ],
            [
                states(
                    "Probe",
                    "A real client recovers a key through this node.",
                    here("quorumvault_probe_success"),
                    "{{node}} {{dc}}",
                ),
                Panel(
                    "Probe latency, p90",
                    "A whole recovery as a client sees it, without Argon2id.",
                    (
                        (
                            quantile(0.9, "quorumvault_probe_recovery_seconds", "node"),
                            "node {{node}}",
                        ),
                    ),
                    unit="s",
                ),
                Panel(
                    "Clock offset",
                    "Distance from the median clock. ClockSkew opens a ticket above 10 s.",
                    ((f"abs({here('quorumvault_clock_offset_seconds')})", "node {{node}}"),),
                    unit="s",
                    steps=((None, GREEN), (10, RED)),
                ),
            ],
            [
                Panel(
                    "Requests by outcome",
                    "Client requests at all nodes, by problem code; ok means no problem.",
                    ((rate("quorumvault_requests_total", "code"), "{{code}}"),),
                    unit="reqps",
                ),
                Panel(
                    "Failed requests",
                    "Share of all requests that end as internal, no-quorum, hsm-unavailable, ledger-full or busy. ErrorsHigh pages above 5 %.",
                    ((here("instance:quorumvault_requests_failed:ratio_rate5m"), "node {{node}}"),),
                    unit="percentunit",
                    steps=((None, GREEN), (0.05, RED)),
                ),
                Panel(
                    "Requests in flight",
                    "Requests that run or wait for their turn.",
                    ((here("quorumvault_requests_in_flight"), "node {{node}}"),),
                ),
            ],
            [
                Panel(
                    "Calls turned away, by short resource",
                    "Requests and connections that got no turn. The resource log stands for disks and links. Overloaded pages if this lasts.",
                    ((rate_here("quorumvault_turned_away_total", "resource"), "{{resource}}"),),
                    unit="reqps",
                ),
                Panel(
                    "Latency, median by route",
                    "Over all nodes.",
                    ((quantile(0.5, "quorumvault_request_seconds", "route"), "{{route}}"),),
                    unit="s",
                ),
                Panel(
                    "Latency, p99 by route",
                    "Over all nodes. SlowRequests opens a ticket above 3.2 s.",
                    ((quantile(0.99, "quorumvault_request_seconds", "route"), "{{route}}"),),
                    unit="s",
                    steps=((None, GREEN), (3.2, RED)),
                ),
            ],
            [
                Panel(
                    "Attempts by outcome",
                    "Charges proposed at all nodes. done: a guess was counted; replayed: the same attempt was sent again.",
                    ((rate("quorumvault_charges_total", "outcome"), "{{outcome}}"),),
                    unit="ops",
                ),
                Panel(
                    "Lockouts in 15 minutes",
                    "A lost account is locked when its grace period ends, so a restart makes many locks coincide. LockoutSpike pages if the lost accounts are 20 more than four times the usual number.",
                    (
                        ("quantile(0.5, increase(quorumvault_lockouts_total[15m]))", "lockouts"),
                        ("quorumvault:accounts_lost:increase15m", "lost"),
                        ("quorumvault:accounts_lost:usual15m", "usual"),
                    ),
                ),
                Panel(
                    "Records by state",
                    "Sum over all shards.",
                    (
                        (
                            "sum by (state) (max by (shard, state) (quorumvault_records))",
                            "{{state}}",
                        ),
                    ),
                ),
            ],
            [
                Panel(
                    "Tokens by tenant and result",
                    "The result is accepted, or the check that failed. A stranger can cause token, alg, kid and signature.",
                    (
                        (
                            rate("quorumvault_tenant_tokens_total", "tenant, result"),
                            "{{tenant}}: {{result}}",
                        ),
                    ),
                    unit="ops",
                ),
                Panel(
                    "Recoveries by tenant",
                    "Logins with the right password, and attempts for accounts that have no key.",
                    (
                        (rate("quorumvault_tenant_proofs_total", "tenant"), "{{tenant}}: logins"),
                        (
                            rate("quorumvault_tenant_not_registered_total", "tenant"),
                            "{{tenant}}: no key",
                        ),
                    ),
                    unit="ops",
                ),
                Panel(
                    "Lost accounts by tenant, 15 minutes",
                    "Accounts whose last guess was wrong. GuessesRunningOut pages at 12 more than four times the usual number.",
                    (
                        ("tenant:quorumvault_accounts_lost:increase15m", "{{tenant}}: lost"),
                        ("tenant:quorumvault_accounts_lost:usual15m", "{{tenant}}: usual"),
                    ),
                ),
            ],
            [
                Panel(
                    "Deletions, replacements and undos",
                    "Without moves and the accounts of the probe and the load tools. MassDeletion pages if there are far more than usual.",
                    (
                        (
                            rate("quorumvault_tenant_key_changes_total", "tenant, change"),
                            "{{tenant}}: {{change}}",
                        ),
                    ),
                    unit="ops",
                    width=12,
                ),
                Panel(
                    "Hidden keys",
                    "Deleted keys that an undo can still bring back. Each is purged after a week.",
                    (("sum(max by (shard) (quorumvault_hidden_keys))", "keys"),),
                    width=12,
                ),
            ],
            [
                Panel(
                    "Age of the newest backup",
                    "BackupOld opens a ticket above three hours. Decades mean that there is none.",
                    (("time() - quantile(0.5, quorumvault_backup_timestamp_seconds)", "age"),),
                    unit="s",
                    width=12,
                    steps=((None, GREEN), (3 * 3600, RED)),
                ),
                Panel(
                    "Age of the lists of ended registrations",
                    "A restore would undo later locks and deletions. EndedListsOld opens a ticket above ten minutes.",
                    (
                        (
                            "time() - quantile(0.5, quorumvault_backup_ended_timestamp_seconds)",
                            "age",
                        ),
                    ),
                    unit="s",
                    width=12,
                    steps=((None, GREEN), (600, RED)),
                ),
            ],
        ],
    )
