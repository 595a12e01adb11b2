"""HSMs, shares and process resources."""

from __future__ import annotations

from typing import Any

from panels import GREEN, MUST_BE_0, ORANGE, RED, Panel, dashboard, stat, states
from queries import here, rate, rate_here


def page() -> dict[str, Any]:
    """The HSM dashboard."""
    mean = (
        f"{rate_here('quorumvault_hsm_request_seconds_sum', 'operation')}"
        f" / {rate_here('quorumvault_hsm_request_seconds_count', 'operation')}"
    )
    return dashboard(
        "quorumvault-hsm",
        "Quorumvault: HSM and process",
        "HSMs, shares, certificates and process resources.",
        [
            [
                states(
                    "HSM available",
                    "HSMDown opens a ticket after one minute.",
                    here("quorumvault_hsm_up"),
                    "{{node}} {{dc}}",
                ),
                Panel(
                    "HSM latency, mean by operation",
                    "From request to answer, including the time in the queue.",
                    ((mean, "{{operation}}"),),
                    unit="s",
                ),
                Panel(
                    "HSM errors",
                    "HSMErrors opens a ticket above 0.05 per second for five minutes.",
                    (
                        (
                            rate_here("quorumvault_hsm_errors_total", "node, operation"),
                            "{{node}} {{operation}}",
                        ),
                    ),
                    unit="ops",
                    steps=((None, GREEN), (0.05, RED)),
                ),
            ],
            [
                Panel(
                    "HSM sessions lost and reopened",
                    "Since the node started.",
                    (
                        (here("quorumvault_hsm_sessions_lost_total"), "lost {{node}}"),
                        (here("quorumvault_hsm_sessions_reopened_total"), "reopened {{node}}"),
                    ),
                ),
                Panel(
                    "HSM queue length",
                    "Requests that wait for the HSM. One thread sends them in order.",
                    ((here("quorumvault_hsm_waiting"), "node {{node}}"),),
                ),
                Panel(
                    "Requests rejected, HSM queue full",
                    "Rejected because the queue of the HSM was full.",
                    ((rate_here("quorumvault_hsm_busy_total"), "node {{node}}"),),
                    unit="ops",
                ),
            ],
            [
                Panel(
                    "Shares by result",
                    "Share requests at all nodes: given, or the reason for declining.",
                    ((rate("quorumvault_shares_total", "result"), "{{result}}"),),
                    unit="ops",
                ),
                Panel(
                    "Evaluations",
                    "Combined from three shares, or verified with four or five.",
                    (
                        (
                            rate("quorumvault_evaluations_total", "kind, verified"),
                            "{{kind}} verified {{verified}}",
                        ),
                    ),
                    unit="ops",
                ),
                Panel(
                    "Hedged share requests",
                    "The nearest peers were slow, so the node asked further ones.",
                    ((rate_here("quorumvault_share_hedges_total"), "node {{node}}"),),
                    unit="ops",
                ),
            ],
            [
                stat(
                    "Wrong shares",
                    "Must be 0. A seat has wrong keys, or an attacker controls it.",
                    "sum(quorumvault_wrong_shares_total)",
                    MUST_BE_0,
                ),
                stat(
                    "Inconsistent shares",
                    "Must be 0. Shares did not match, and the wrong one could not be identified.",
                    "sum(quorumvault_share_disagreements_total)",
                    MUST_BE_0,
                ),
                stat(
                    "Broken seals",
                    "Must be 0. A sealed registration did not open.",
                    "sum(quorumvault_broken_seals_total)",
                    MUST_BE_0,
                ),
                stat(
                    "Versions",
                    "More than one is normal only during an upgrade.",
                    "count(count by (version, commit) (quorumvault_build_info))",
                    ((None, GREEN), (2, ORANGE)),
                ),
                stat(
                    "Certificate days left",
                    "Until the first certificate expires. Opens a ticket below 30 days, pages below 7.",
                    "min(quorumvault_tls_not_after_timestamp_seconds - time()) / 86400",
                    ((None, RED), (7, ORANGE), (30, GREEN)),
                    least=None,
                ),
                stat(
                    "Configuration refused",
                    "Nodes that refused the last reload and keep the previous configuration.",
                    "sum(quorumvault_configuration_refused)",
                    MUST_BE_0,
                ),
            ],
            [
                Panel(
                    "Event loop delay, p99",
                    "Delay of a timer that fires every 100 ms. EventLoopSlow opens a ticket above 0.25 s.",
                    ((here("instance:quorumvault_loop_late_seconds:p99_rate5m"), "node {{node}}"),),
                    unit="s",
                    steps=((None, GREEN), (0.25, RED)),
                ),
                Panel(
                    "CPU",
                    "Number of cores in use.",
                    (
                        (
                            rate(
                                "process_cpu_seconds_total",
                                "node",
                                'job="quorumvault",node=~"$node"',
                            ),
                            "node {{node}}",
                        ),
                    ),
                ),
                Panel(
                    "Memory",
                    "Resident memory.",
                    (
                        (
                            'process_resident_memory_bytes{job="quorumvault",node=~"$node"}',
                            "node {{node}}",
                        ),
                    ),
                    unit="bytes",
                ),
            ],
            [
                Panel(
                    "Open files",
                    "Share of the limit for this process.",
                    (
                        (
                            'process_open_fds{job="quorumvault",node=~"$node"} / process_max_fds{job="quorumvault",node=~"$node"}',
                            "node {{node}}",
                        ),
                    ),
                    unit="percentunit",
                ),
                Panel(
                    "Uptime",
                    "Time since the process started. RestartLoop fires when a node keeps restarting.",
                    (
                        (
                            'time() - process_start_time_seconds{job="quorumvault",node=~"$node"}',
                            "node {{node}}",
                        ),
                    ),
                    unit="s",
                ),
                states(
                    "In service",
                    "Red: the node is draining, by request of an operator or because it is stopping.",
                    f"1 - {here('quorumvault_draining')}",
                    "{{node}} {{dc}}",
                ),
            ],
        ],
    )
