# The cases of every alert: it fires, stays silent in a similar harmless case, and clears.
# tests/support/deploy/alert_cases.py turns them into tests for promtool.
#
# A case lists series with one value a minute, in promtool's notation. "at 30m" lists the labels of
# the alerts that fire at that time, and the $value of their text if it has one. $1 to $5 stand for
# the labels that Prometheus gives to the series of nodes 1 to 5.

Watchdog:
  fires:
    up{$1}: "0x90"
    at 30m: ['{}']
  near miss:
    up{job="prometheus"}: "1x90"
    at 30m: []
  clears:
    up{$1}: "1x30"
    at 30m: ['{}']
    at 33m: []

MonitoringBlind:
  two nodes that it cannot reach share a data center:
    up{job="quorumvault",instance="node-1",dc="dc-1"}: "0x90"
    up{job="quorumvault",instance="node-2",dc="dc-1"}: "0x90"
    quorumvault_probe_success{instance="probe",node="1",dc="dc-1"}: "1x90"
    quorumvault_probe_success{instance="probe",node="2",dc="dc-1"}: "1x90"
    quorumvault_probe_timestamp_seconds{instance="probe"}: "0+60x90"
    at 30m: ['{finding="cannot reach nodes that serve the probe"}']
  a slow probe:
    up{$1}: "0x90"
    up{$2}: "0x90"
    quorumvault_probe_success{instance="probe",dc="dc-1"}: "1x90"
    quorumvault_probe_success{instance="probe",dc="dc-2"}: "1x90"
    quorumvault_probe_timestamp_seconds{instance="probe"}: "0 0 120 120 240 240"
    at 5m: ['{finding="cannot reach nodes that serve the probe"}']
  fires:
    up{$1}: "1x30"
    at 34m: ['{finding="stores no samples of the nodes"}']
  near miss:
    up{$1}: "0x90"
    up{$2}: "0x90"
    quorumvault_probe_success{instance="probe",dc="dc-1"}: "1x90"
    quorumvault_probe_success{instance="probe",dc="dc-2"}: "0x90"
    quorumvault_probe_timestamp_seconds{instance="probe"}: "0+60x90"
    at 30m: []
  clears:
    up{$1}: "0x30 1x60"
    up{$2}: "0x90"
    quorumvault_probe_success{instance="probe",dc="dc-1"}: "1x90"
    quorumvault_probe_success{instance="probe",dc="dc-2"}: "1x90"
    quorumvault_probe_timestamp_seconds{instance="probe"}: "0+60x90"
    at 30m: ['{finding="cannot reach nodes that serve the probe"}']
    at 60m: []

NotificationsFailing:
  fires:
    alertmanager_notifications_failed_total{integration="pagerduty",receiver_name="page",reason="clientError"}: "0+1x30"
    at 12m: ['{integration="pagerduty",receiver_name="page"}']
  near miss:
    alertmanager_notifications_failed_total{integration="pagerduty",receiver_name="page",reason="serverError"}: "0x4 1 2 3x30"
    alertmanager_notification_requests_failed_total{integration="pagerduty",receiver_name="page"}: "0x4 9 18 27x30"
    alertmanager_notification_requests_total{integration="pagerduty",receiver_name="page"}: "0x4 9 18 27 28x30"
    at 30m: []
  clears:
    alertmanager_notifications_failed_total{integration="pagerduty",receiver_name="page",reason="clientError"}: "0+1x20 20x20"
    alertmanager_notification_requests_failed_total{integration="pagerduty",receiver_name="page"}: "0+1x20 20x20"
    alertmanager_notification_requests_total{integration="pagerduty",receiver_name="page"}: "0+1x20 21x20"
    at 20m: ['{integration="pagerduty",receiver_name="page"}']
    at 26m: []
  the default group_interval of five minutes:
    alertmanager_notifications_failed_total{integration="pagerduty",receiver_name="page",reason="clientError"}: "0x4 1x4 2x4 3x4 4x4 5x4"
    at 16m: ['{integration="pagerduty",receiver_name="page"}']
    at 24m: ['{integration="pagerduty",receiver_name="page"}']
  a group_interval of hours, and a delivery shortly before:
    alertmanager_notifications_failed_total{integration="pagerduty",receiver_name="page",reason="clientError"}: "0x19 1x90"
    alertmanager_notification_requests_failed_total{integration="pagerduty",receiver_name="page"}: "0x19 1x90"
    alertmanager_notification_requests_total{integration="pagerduty",receiver_name="page"}: "0x9 1x9 2x90"
    at 31m: ['{integration="pagerduty",receiver_name="page"}']
    at 75m: ['{integration="pagerduty",receiver_name="page"}']
    at 81m: []
  without the names of receivers, another one's deliveries hide nothing:
    alertmanager_notifications_failed_total{integration="webhook",reason="clientError"}: "0x9 1x9 2x9"
    alertmanager_notification_requests_failed_total{integration="webhook"}: "0x9 1x9 2x9"
    alertmanager_notification_requests_total{integration="webhook"}: "0+1x30"
    at 21m: ['{integration="webhook"}']

RulesFailing:
  fires:
    prometheus_rule_evaluation_failures_total{rule_group="rules.yml;quorumvault-users"}: "0+12x30"
    at 12m: ['{rule_group="rules.yml;quorumvault-users",finding="fails"}']
  near miss:
    prometheus_rule_evaluation_failures_total{rule_group="rules.yml;quorumvault-users"}: "0x4 1x30"
    prometheus_rule_evaluation_failures_total{rule_group="own-rules.yml;disks"}: "0+12x30"
    at 15m: []
  clears:
    prometheus_rule_group_iterations_missed_total{rule_group="rules.yml;quorumvault"}: "0+1x20 20x20"
    at 20m: ['{rule_group="rules.yml;quorumvault",finding="is too slow"}']
    at 26m: []

NodeDown:
  fires:
    up{job="quorumvault",instance="node-1:9090",dc="dc-1"}: "0x90"
    up{$2}: "1x90"
    up{$3}: "1x90"
    up{$4}: "1x90"
    up{$5}: "1x90"
    at 30m: ['{job="quorumvault",instance="node-1:9090",dc="dc-1"}']
  near miss:
    up{job="quorumvault",instance="node-1:9090",dc="dc-1"}: "0 1x90"
    up{$2}: "1x90"
    up{$3}: "1x90"
    up{$4}: "1x90"
    up{$5}: "1x90"
    at 30m: []
  clears:
    up{job="quorumvault",instance="node-1:9090",dc="dc-1"}: "0x30 1x60"
    up{$2}: "1x90"
    up{$3}: "1x90"
    up{$4}: "1x90"
    up{$5}: "1x90"
    at 30m: ['{job="quorumvault",instance="node-1:9090",dc="dc-1"}']
    at 60m: []
  a pod and its target vanish:
    up{$1}: "1x10 stale _x20 1x30"
    up{$2}: "1x90"
    up{$3}: "1x90"
    up{$4}: "1x90"
    up{$5}: "1x90"
    at 20m: ['{dc="a site that is not among the targets"}']
    at 40m: []

NodeNotReady:
  comes and goes:
    quorumvault_ready{$1}: "1 0 1 0 1 0 1 0 1 0 1x20"
    quorumvault_draining{$1}: "0x90"
    at 10m: ['{$1}']
    at 20m: []
  fails twice:
    quorumvault_ready{$1}: "1 0 1 0 1x20"
    quorumvault_draining{$1}: "0x90"
    at 5m: []
    at 8m: []
  fires:
    quorumvault_ready{$1}: "0x90"
    quorumvault_draining{$1}: "0x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_ready{$1}: "0x90"
    quorumvault_draining{$1}: "1x90"
    at 30m: []
  clears:
    quorumvault_ready{$1}: "0x30 1x60"
    quorumvault_draining{$1}: "0x90"
    at 30m: ['{$1}']
    at 60m: []

Overloaded:
  fires:
    quorumvault_overloaded{$1,resource="hsm"}: "1x90"
    quorumvault_overloaded{$2,resource="hsm"}: "1x90"
    quorumvault_overloaded{$2,resource="cpu"}: "0x90"
    at 150s: ['{resource="hsm",$value="2"}']
  near miss:
    quorumvault_overloaded{$1,resource="cpu"}: "0 0 1 0x90"
    at 150s: []
  comes and goes:
    quorumvault_overloaded{$1,resource="hsm"}: "0 1 0 0 0 1 0 0 0 1 0 0 0 1 0x30"
    at 510s: []
    at 570s: ['{resource="hsm",$value="1"}']
    at 750s: ['{resource="hsm",$value="1"}']
    at 20m: []
  comes and goes at different nodes:
    quorumvault_overloaded{$1,resource="cpu"}: "0 1 0 0 0 0 0 0 0 1 0x30"
    quorumvault_overloaded{$2,resource="cpu"}: "0 0 0 0 0 1 0 0 0 0 0x30"
    at 570s: ['{resource="cpu",$value="2"}']
  the resource keeps changing:
    quorumvault_overloaded{$1,resource="cpu"}: "1 1 0 0"
    quorumvault_overloaded{$1,resource="log"}: "0 0 1 1"
    at 3m: ['{resource="log",$value="1"}']
  clears:
    quorumvault_overloaded{$1,resource="log"}: "1x30 0x60"
    at 30m: ['{resource="log",$value="1"}']
    at 32m: []

ClientsRefused:
  a site's own Prometheus:
    up{$1}: "1x90"
    quorumvault_ready{$1}: "1x90"
    quorumvault_share_threshold{$1}: "3x90"
    at 30m: []
  overload explains a failing probe, but not unready nodes:
    up{$1}: "1x90"
    up{$2}: "1x90"
    quorumvault_probe_success{node="1"}: "0x90"
    quorumvault_ready{node="1"}: "1x90"
    quorumvault_ready{node="2"}: "1x90"
    quorumvault_ready{node="3"}: "1x30 0x60"
    quorumvault_share_threshold: "3x90"
    quorumvault_overloaded{$1,resource="cpu"}: "1x90"
    at 30m: []
    at 40m: ['{}']
  fires:
    up{$1}: "1x90"
    up{$2}: "1x90"
    quorumvault_ready{node="1"}: "1x90"
    quorumvault_ready{node="2"}: "1x90"
    quorumvault_ready{node="3"}: "0x90"
    quorumvault_share_threshold: "3x90"
    at 30m: ['{}']
  fires for the probe:
    quorumvault_probe_success{node="1"}: "1x90"
    quorumvault_probe_success{node="2"}: "1x90"
    quorumvault_probe_success{node="3"}: "0x90"
    quorumvault_share_threshold: "3x90"
    at 30m: ['{}']
  near miss:
    quorumvault_ready{node="1"}: "1x90"
    quorumvault_ready{node="2"}: "1x90"
    quorumvault_ready{node="3"}: "1x90"
    quorumvault_share_threshold: "3x90"
    at 30m: []
  clears:
    quorumvault_probe_success{node="1"}: "1x90"
    quorumvault_probe_success{node="2"}: "1x90"
    quorumvault_probe_success{node="3"}: "0x30 1x60"
    quorumvault_share_threshold: "3x90"
    at 30m: ['{}']
    at 60m: []

ProbeFailing:
  fires:
    quorumvault_probe_success{node="1",dc="dc-1"}: "0x90"
    at 30m: ['{node="1",dc="dc-1"}']
  near miss:
    quorumvault_probe_success{node="1",dc="dc-1"}: "0x90"
    quorumvault_draining{node="1",dc="dc-1"}: "1x90"
    at 30m: []
  clears:
    quorumvault_probe_success{node="1",dc="dc-1"}: "0x30 1x60"
    at 30m: ['{node="1",dc="dc-1"}']
    at 60m: []

ProbeAddressFailing:
  fires:
    quorumvault_probe_address_success{node="1",dc="dc-1",address="192.0.2.1"}: "1x90"
    quorumvault_probe_address_success{node="1",dc="dc-1",address="2001:db8::1"}: "0x90"
    at 30m: ['{node="1",dc="dc-1",address="2001:db8::1"}']
  near miss:
    quorumvault_probe_address_success{node="1",dc="dc-1",address="192.0.2.1"}: "0x90"
    quorumvault_probe_address_success{node="1",dc="dc-1",address="2001:db8::1"}: "0x90"
    quorumvault_probe_address_success{node="2",dc="dc-2",address="192.0.2.2"}: "1x90"
    at 30m: []
  clears:
    quorumvault_probe_address_success{node="1",dc="dc-1",address="192.0.2.1"}: "1x90"
    quorumvault_probe_address_success{node="1",dc="dc-1",address="2001:db8::1"}: "0x30 1x60"
    at 30m: ['{node="1",dc="dc-1",address="2001:db8::1"}']
    at 60m: []

ProbeDown:
  fires:
    up{job="quorumvault-probe"}: "0x90"
    at 30m: ['{job="quorumvault-probe"}']
  fires without rounds:
    up{job="quorumvault-probe"}: "1x90"
    quorumvault_probe_timestamp_seconds{job="quorumvault-probe"}: "0x90"
    at 30m: ['{job="quorumvault-probe"}']
  near miss:
    up{job="quorumvault-probe"}: "1x90"
    quorumvault_probe_timestamp_seconds{job="quorumvault-probe"}: "0+60x90"
    at 30m: []
  clears:
    up{job="quorumvault-probe"}: "0x30 1x60"
    at 30m: ['{job="quorumvault-probe"}']
    at 60m: []

ClockSkew:
  too far off for TLS:
    quorumvault_clock_seconds{node="1",dc="dc-1"}: "0+60x90"
    quorumvault_clock_seconds{node="2",dc="dc-2"}: "31536000+60x90"
    quorumvault_clock_seconds{node="3",dc="dc-3"}: "31536000+60x90"
    quorumvault_clock_offset_seconds{node="1",dc="dc-1"}: "0x90"
    at 30m: ['{node="1",dc="dc-1"}']
  fires:
    quorumvault_clock_offset_seconds{node="1",dc="dc-1"}: "-120x90"
    at 30m: ['{node="1",dc="dc-1"}']
  near miss:
    quorumvault_clock_offset_seconds{node="1",dc="dc-1"}: "9x90"
    at 30m: []
  clears:
    quorumvault_clock_offset_seconds{node="1",dc="dc-1"}: "120x30 0x60"
    at 30m: ['{node="1",dc="dc-1"}']
    at 60m: []

ServicesClockSkew:
  fires:
    quorumvault_clock_seconds{node="1",dc="dc-1"}: "660+60x90"
    quorumvault_clock_seconds{node="2",dc="dc-2"}: "660+60x90"
    quorumvault_clock_seconds{node="3",dc="dc-3"}: "660+60x90"
    quorumvault_probe_clock_seconds: "0+60x90"
    at 30m: ['{$value="11m 0s"}']
  near miss:
    quorumvault_clock_seconds{node="1",dc="dc-1"}: "9000+60x90"
    quorumvault_clock_seconds{node="2",dc="dc-2"}: "9000+60x90"
    quorumvault_clock_seconds{node="3",dc="dc-3"}: "0+60x90"
    quorumvault_probe_clock_seconds: "9050+60x90"
    at 30m: []
  only one node is upgraded:
    quorumvault_clock_seconds{node="1",dc="dc-1"}: "9000+60x90"
    quorumvault_probe_clock_seconds: "0+60x90"
    at 30m: []
  clears:
    quorumvault_backup_clock_offset_seconds{node="1"}: "-660x30 0x60"
    at 30m: ['{$value="11m 0s"}']
    at 60m: []

QuorumAtRisk:
  a site's own Prometheus:
    up{$1}: "1x90"
    quorumvault_stepping{$1}: "1x90"
    quorumvault_usable{$1}: "1x90"
    quorumvault_peer_connected{$1,peer="2"}: "1x90"
    at 30m: []
  fires:
    up{$1}: "1x90"
    quorumvault_stepping{$1}: "1x90"
    quorumvault_usable{$1}: "1x90"
    quorumvault_peer_connected{$1,peer="2"}: "1x90"
    quorumvault_peer_connected{$1,peer="3"}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "0x90"
    quorumvault_peer_connected{$1,peer="5"}: "0x90"
    up{$2}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_usable{$2}: "1x90"
    quorumvault_peer_connected{$2,peer="1"}: "1x90"
    quorumvault_peer_connected{$2,peer="3"}: "1x90"
    quorumvault_peer_connected{$2,peer="4"}: "0x90"
    quorumvault_peer_connected{$2,peer="5"}: "0x90"
    up{$3}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_usable{$3}: "1x90"
    quorumvault_peer_connected{$3,peer="1"}: "1x90"
    quorumvault_peer_connected{$3,peer="2"}: "1x90"
    quorumvault_peer_connected{$3,peer="4"}: "0x90"
    quorumvault_peer_connected{$3,peer="5"}: "0x90"
    up{$4}: "0x90"
    up{$5}: "0x90"
    at 30m: ['{$value="3"}']
  near miss:
    up{$1}: "1x90"
    quorumvault_stepping{$1}: "1x90"
    quorumvault_usable{$1}: "1x90"
    quorumvault_peer_connected{$1,peer="2"}: "1x90"
    quorumvault_peer_connected{$1,peer="3"}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "1x90"
    quorumvault_peer_connected{$1,peer="5"}: "0x90"
    up{$2}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_usable{$2}: "1x90"
    quorumvault_peer_connected{$2,peer="1"}: "1x90"
    quorumvault_peer_connected{$2,peer="3"}: "1x90"
    quorumvault_peer_connected{$2,peer="4"}: "1x90"
    quorumvault_peer_connected{$2,peer="5"}: "0x90"
    up{$3}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_usable{$3}: "1x90"
    quorumvault_peer_connected{$3,peer="1"}: "1x90"
    quorumvault_peer_connected{$3,peer="2"}: "1x90"
    quorumvault_peer_connected{$3,peer="4"}: "1x90"
    quorumvault_peer_connected{$3,peer="5"}: "0x90"
    up{$4}: "1x90"
    quorumvault_stepping{$4}: "1x90"
    quorumvault_usable{$4}: "1x90"
    quorumvault_peer_connected{$4,peer="1"}: "1x90"
    quorumvault_peer_connected{$4,peer="2"}: "1x90"
    quorumvault_peer_connected{$4,peer="3"}: "1x90"
    quorumvault_peer_connected{$4,peer="5"}: "0x90"
    up{$5}: "0x90"
    at 30m: []
  clears:
    up{$1}: "1x90"
    quorumvault_stepping{$1}: "1x90"
    quorumvault_usable{$1}: "1x90"
    quorumvault_peer_connected{$1,peer="2"}: "1x90"
    quorumvault_peer_connected{$1,peer="3"}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "0x30 1x60"
    quorumvault_peer_connected{$1,peer="5"}: "0x90"
    up{$2}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_usable{$2}: "1x90"
    quorumvault_peer_connected{$2,peer="1"}: "1x90"
    quorumvault_peer_connected{$2,peer="3"}: "1x90"
    quorumvault_peer_connected{$2,peer="4"}: "0x30 1x60"
    quorumvault_peer_connected{$2,peer="5"}: "0x90"
    up{$3}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_usable{$3}: "1x90"
    quorumvault_peer_connected{$3,peer="1"}: "1x90"
    quorumvault_peer_connected{$3,peer="2"}: "1x90"
    quorumvault_peer_connected{$3,peer="4"}: "0x30 1x60"
    quorumvault_peer_connected{$3,peer="5"}: "0x90"
    up{$4}: "0x30 1x60"
    quorumvault_stepping{$4}: "0x30 1x60"
    quorumvault_usable{$4}: "0x30 1x60"
    quorumvault_peer_connected{$4,peer="1"}: "0x30 1x60"
    quorumvault_peer_connected{$4,peer="2"}: "0x30 1x60"
    quorumvault_peer_connected{$4,peer="3"}: "0x30 1x60"
    quorumvault_peer_connected{$4,peer="5"}: "0x90"
    up{$5}: "0x90"
    at 30m: ['{$value="3"}']
    at 60m: []
  a node that is cut off from its peers does not count, though it answers Prometheus:
    up{$1}: "1x90"
    quorumvault_stepping{$1}: "1x90"
    quorumvault_usable{$1}: "1x90"
    quorumvault_peer_connected{$1,peer="2"}: "1x90"
    quorumvault_peer_connected{$1,peer="3"}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "0x90"
    quorumvault_peer_connected{$1,peer="5"}: "0x90"
    up{$2}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_usable{$2}: "1x90"
    quorumvault_peer_connected{$2,peer="1"}: "1x90"
    quorumvault_peer_connected{$2,peer="3"}: "1x90"
    quorumvault_peer_connected{$2,peer="4"}: "0x90"
    quorumvault_peer_connected{$2,peer="5"}: "0x90"
    up{$3}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_usable{$3}: "1x90"
    quorumvault_peer_connected{$3,peer="1"}: "1x90"
    quorumvault_peer_connected{$3,peer="2"}: "1x90"
    quorumvault_peer_connected{$3,peer="4"}: "0x90"
    quorumvault_peer_connected{$3,peer="5"}: "0x90"
    up{$4}: "1x90"
    quorumvault_stepping{$4}: "1x90"
    quorumvault_usable{$4}: "0x90"
    quorumvault_peer_connected{$4,peer="1"}: "0x90"
    quorumvault_peer_connected{$4,peer="2"}: "0x90"
    quorumvault_peer_connected{$4,peer="3"}: "0x90"
    quorumvault_peer_connected{$4,peer="5"}: "0x90"
    up{$5}: "0x90"
    at 30m: ['{$value="3"}']
  nobody reaches a majority:
    up{$1}: "1x90"
    quorumvault_stepping{$1}: "1x90"
    quorumvault_usable{$1}: "0x90"
    quorumvault_peer_connected{$1,peer="2"}: "1x90"
    quorumvault_peer_connected{$1,peer="3"}: "0x90"
    quorumvault_peer_connected{$1,peer="4"}: "0x90"
    quorumvault_peer_connected{$1,peer="5"}: "0x90"
    up{$2}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_usable{$2}: "0x90"
    quorumvault_peer_connected{$2,peer="1"}: "1x90"
    quorumvault_peer_connected{$2,peer="3"}: "0x90"
    quorumvault_peer_connected{$2,peer="4"}: "0x90"
    quorumvault_peer_connected{$2,peer="5"}: "0x90"
    up{$3}: "0x90"
    up{$4}: "0x90"
    up{$5}: "0x90"
    at 30m: ['{$value="0"}']
  all five take part, but two are not usable until one is repaired:
    up{$1}: "1x90"
    quorumvault_stepping{$1}: "1x90"
    quorumvault_usable{$1}: "1x90"
    quorumvault_peer_connected{$1,peer="2"}: "1x90"
    up{$2}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_usable{$2}: "1x90"
    quorumvault_peer_connected{$2,peer="3"}: "1x90"
    up{$3}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_usable{$3}: "1x90"
    quorumvault_peer_connected{$3,peer="4"}: "1x90"
    up{$4}: "1x90"
    quorumvault_stepping{$4}: "1x90"
    quorumvault_usable{$4}: "0x30 1x60"
    quorumvault_peer_connected{$4,peer="5"}: "1x90"
    up{$5}: "1x90"
    quorumvault_stepping{$5}: "1x90"
    quorumvault_usable{$5}: "0x90"
    quorumvault_peer_connected{$5,peer="1"}: "1x90"
    at 30m: ['{$value="3"}']
    at 60m: []

NoLeader:
  fires:
    quorumvault_raft_leader_known{$1,shard="2"}: "0x90"
    quorumvault_raft_leader_known{instance="node-2:9090",shard="2"}: "0x90"
    at 30m: ['{finding="shards are not served",$value="1"}']
  near miss:
    quorumvault_raft_leader_known{$1,shard="2"}: "0x90"
    quorumvault_raft_leader_known{instance="node-2:9090",shard="2"}: "1x90"
    at 30m: []
  clears:
    quorumvault_raft_leader_known{$1,shard="2"}: "0x30 1x60"
    at 30m: ['{finding="shards are not served",$value="1"}']
    at 60m: []
  no node answers:
    up{$1}: "0x90"
    at 30m: ['{shard="all",finding="nodes do not answer Prometheus",$value="1"}']
  many shards give one alert:
    up{$1}: "1x90"
    quorumvault_raft_leader_known{$1,shard="1"}: "0x90"
    quorumvault_raft_leader_known{$1,shard="2"}: "0x90"
    at 30m: ['{finding="shards are not served",$value="2"}']
  nothing is stored, which MonitoringBlind tells:
    up{$1}: "1x10"
    at 30m: []
  a success of the probe counts only while it is recent:
    up{$1}: "0x90"
    quorumvault_probe_success{instance="probe",dc="dc-1"}: "1x90"
    quorumvault_probe_timestamp_seconds{instance="probe"}: "0+60x30 1800x60"
    at 30m: []
    at 33m: ['{shard="all",finding="nodes do not answer Prometheus",$value="1"}']

LeaderFlapping:
  fires:
    quorumvault_raft_leader_changes_total{$1,shard="2"}: "0+1x90"
    at 30m: ['{$value="1"}']
  near miss:
    quorumvault_raft_leader_changes_total{$1,shard="2"}: "0 1 2 3x87"
    at 30m: []
  clears:
    quorumvault_raft_leader_changes_total{$1,shard="2"}: "0+1x30 30x60"
    at 30m: ['{$value="1"}']
    at 60m: []

HSMDown:
  fires:
    quorumvault_hsm_up{$1}: "0x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_hsm_up{$1}: "1x90"
    at 30m: []
  clears:
    quorumvault_hsm_up{$1}: "0x30 1x60"
    at 30m: ['{$1}']
    at 60m: []

HSMErrors:
  keeps losing its session without requests:
    quorumvault_hsm_sessions_lost_total{$1}: "0+1x30 30x30"
    at 30m: ['{$1}']
    at 40m: []
  all workers lose their sessions once:
    quorumvault_hsm_sessions_lost_total{$1}: "0 8x30"
    at 6m: []
  fires:
    quorumvault_hsm_errors_total{$1,operation="seal"}: "0+6x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_hsm_errors_total{$1,operation="seal"}: "0+1x90"
    at 30m: []
  clears:
    quorumvault_hsm_errors_total{$1,operation="seal"}: "0+6x30 180x60"
    at 30m: ['{$1}']
    at 60m: []

ShareGiversShort:
  fires:
    quorumvault_share_givers{$1}: "3x90"
    quorumvault_share_threshold{$1}: "3x90"
    at 30m: ['{}']
  near miss:
    quorumvault_share_givers{$1}: "4x90"
    quorumvault_share_threshold{$1}: "3x90"
    at 30m: []
  clears:
    quorumvault_share_givers{$1}: "3x30 4x60"
    quorumvault_share_threshold{$1}: "3x90"
    at 30m: ['{}']
    at 60m: []

FilesGone:
  fires:
    quorumvault_check{$1,check="files"}: "0x90"
    at 1m: ['{$1}']
  near miss:
    quorumvault_check{$1,check="disk"}: "0x90"
    at 60m: []
  clears:
    quorumvault_check{$1,check="files"}: "0x30 1x60"
    at 1m: ['{$1}']
    at 60m: []

DiskFull:
  fires:
    quorumvault_disk_room{$1,room="short"}: "1x90"
    quorumvault_disk_room{$1,room="full"}: "0x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_disk_room{$1,room="enough"}: "1x90"
    quorumvault_disk_room{$1,room="short"}: "0x90"
    at 30m: []
  clears:
    quorumvault_disk_room{$1,room="full"}: "1x30 0x60"
    at 30m: ['{$1}']
    at 60m: []

DiskFillsSoon:
  a large file was there for half an hour:
    quorumvault_disk_free_bytes{$1}: "1000000x400 100000x30 999000x60"
    at 480m: []
  a large file is deleted, and written again half an hour later:
    quorumvault_disk_free_bytes{$1}: "100x479 130x29 100x500"
    at 830m: []
  a new machine's disk fills in four hours, after a cleanup:
    quorumvault_disk_free_bytes{$1}: "40000x9 100000-435x220"
    at 180m: ['{$1}']
  fires:
    quorumvault_disk_free_bytes{$1}: "1000000-600x720"
    at 8h: ['{$1}']
  near miss:
    quorumvault_disk_free_bytes{$1}: "1000000-100x720"
    at 8h: []
  clears:
    quorumvault_disk_free_bytes{$1}: "1000000-600x480 1000000x720"
    at 8h: ['{$1}']
    at 18h: []
  a download takes 2 of 92 GiB on the machine's first day:
    quorumvault_disk_free_bytes{$1}: "92x20 90x100"
    at 100m: []

CapacityLimit:
  fires:
    quorumvault_capacity_used_ratio{node="1",limit="shard-bytes"}: "0.1x60"
    quorumvault_capacity_used_ratio{node="1",limit="store-map"}: "0.1x60"
    quorumvault_capacity_used_ratio{node="2",limit="store-map"}: "0.7x60"
    at 20m: ['{limit="store-map",$value="70%"}']
  near miss:
    quorumvault_capacity_used_ratio{node="1",limit="shard-bytes"}: "0.1x60"
    quorumvault_capacity_used_ratio{node="1",limit="store-map"}: "0.1x60"
    quorumvault_capacity_used_ratio{node="2",limit="store-map"}: "0.69x60"
    at 40m: []
  clears:
    quorumvault_capacity_used_ratio{node="1",limit="shard-bytes"}: "0.1x60"
    quorumvault_capacity_used_ratio{node="1",limit="store-map"}: "0.1x60"
    quorumvault_capacity_used_ratio{node="2",limit="store-map"}: "0.7x30 0.35x30"
    at 20m: ['{limit="store-map",$value="70%"}']
    at 40m: []

DiskSlow:
  fires:
    quorumvault_disk_slow{$1}: "1x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_disk_slow{$1}: "0x90"
    at 30m: []
  clears:
    quorumvault_disk_slow{$1}: "1x30 0x60"
    at 30m: ['{$1}']
    at 60m: []

StateHashMismatch:
  fires:
    quorumvault_state_hash_agreement{$1}: "0x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_state_hash_agreement{$1}: "1x90"
    at 30m: []
  clears:
    quorumvault_state_hash_agreement{$1}: "0x30 1x60"
    at 30m: ['{$1}']
    at 60m: []

BudgetViolation:
  fires:
    quorumvault_budget_violations_total{$1}: "0x20 1x70"
    at 30m: ['{$1}']
  near miss:
    quorumvault_budget_violations_total{$1}: "1x90"
    at 30m: []
  clears:
    quorumvault_budget_violations_total{$1}: "0x20 1x100"
    at 30m: ['{$1}']
    at 100m: []

PeerLinkDown:
  comes and goes:
    quorumvault_stepping{$4}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "1 0 1 0 1 0 1 0 1 0 1x20"
    at 10m: ['{$1,peer="4",to="node 4"}']
    at 20m: []
  fires:
    quorumvault_stepping{$4}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "0x90"
    at 30m: ['{$1,peer="4",to="node 4"}']
  only a node that nobody reaches is named:
    quorumvault_stepping{$1}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_stepping{$4}: "1x90"
    quorumvault_stepping{$5}: "1x90"
    quorumvault_peer_connected{$1,peer="2"}: "0x90"
    quorumvault_peer_connected{$3,peer="2"}: "0x90"
    quorumvault_peer_connected{$4,peer="2"}: "0x90"
    quorumvault_peer_connected{$5,peer="2"}: "0x90"
    at 30m: ['{$2,to="most other nodes"}']
  only the smaller side of a partition is named:
    quorumvault_stepping{$1}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_stepping{$4}: "1x90"
    quorumvault_stepping{$5}: "1x90"
    quorumvault_peer_connected{$1,peer="3"}: "0x90"
    quorumvault_peer_connected{$1,peer="4"}: "0x90"
    quorumvault_peer_connected{$1,peer="5"}: "0x90"
    quorumvault_peer_connected{$2,peer="3"}: "0x90"
    quorumvault_peer_connected{$2,peer="4"}: "0x90"
    quorumvault_peer_connected{$2,peer="5"}: "0x90"
    quorumvault_peer_connected{$3,peer="1"}: "0x90"
    quorumvault_peer_connected{$4,peer="1"}: "0x90"
    quorumvault_peer_connected{$5,peer="1"}: "0x90"
    quorumvault_peer_connected{$3,peer="2"}: "0x90"
    quorumvault_peer_connected{$4,peer="2"}: "0x90"
    quorumvault_peer_connected{$5,peer="2"}: "0x90"
    at 30m: ['{$1,to="most other nodes"}', '{$2,to="most other nodes"}']
  near miss:
    quorumvault_stepping{$4}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "0 1x90"
    at 30m: []
  clears:
    quorumvault_stepping{$4}: "1x90"
    quorumvault_peer_connected{$1,peer="4"}: "0x30 1x60"
    at 30m: ['{$1,peer="4",to="node 4"}']
    at 60m: []
  the peer is down, which NodeDown tells:
    quorumvault_peer_connected{$1,peer="4"}: "0x90"
    quorumvault_stepping{$1}: "1x90"
    up{job="quorumvault",instance="node-4:9090",dc="dc-4"}: "0x90"
    at 30m: []

PeerSlow:
  fires:
    quorumvault_peer_rtt_seconds{$1,peer="4"}: "0.5x90"
    at 30m: ['{$1,peer="4",to="node 4"}']
  a node that is short of CPU time explains only its own links:
    quorumvault_cpu_wait_ratio{$2}: "0.9x90"
    quorumvault_loop_late_max_seconds{$2}: "0.6x90"
    quorumvault_peer_rtt_seconds{$1,peer="2"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$2,peer="1"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$1,peer="4"}: "0.5x90"
    at 30m: ['{$1,peer="4",to="node 4"}']
  only the slow site is named:
    quorumvault_stepping{$1}: "1x90"
    quorumvault_stepping{$2}: "1x90"
    quorumvault_stepping{$3}: "1x90"
    quorumvault_stepping{$4}: "1x90"
    quorumvault_stepping{$5}: "1x90"
    quorumvault_peer_rtt_seconds{$1,peer="2"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$3,peer="2"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$4,peer="2"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$5,peer="2"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$2,peer="1"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$2,peer="3"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$2,peer="4"}: "0.5x90"
    quorumvault_peer_rtt_seconds{$2,peer="5"}: "0.5x90"
    at 30m: ['{$2,to="most other nodes"}']
  near miss:
    quorumvault_peer_rtt_seconds{$1,peer="4"}: "0.3x90"
    at 30m: []
  clears:
    quorumvault_peer_rtt_seconds{$1,peer="4"}: "0.5x30 0.1x60"
    at 30m: ['{$1,peer="4",to="node 4"}']
    at 60m: []

ReplicaLags:
  fires:
    quorumvault_raft_lag_entries{$1,peer="4",shard="1"}: "6000x90"
    at 30m: ['{peer="4"}']
  near miss:
    quorumvault_raft_lag_entries{$1,peer="4",shard="1"}: "4000x90"
    at 30m: []
  clears:
    quorumvault_raft_lag_entries{$1,peer="4",shard="1"}: "6000x30 10x60"
    at 30m: ['{peer="4"}']
    at 60m: []

GuessesRunningOut:
  fires:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x29 7x60"
    quorumvault_tenant_last_guesses_total{$2,tenant="app"}: "0x29 6x60"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0x90"
    at 30m: ['{tenant="app"}']
  near miss:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x29 11x60"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0x90"
    at 30m: []
  clears:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x29 30x60"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+1x90"
    quorumvault_records{$1,shard="1",state="exhausted"}: "0x29 30x60"
    at 30m: ['{tenant="app"}']
    at 240m: []
  a few of many users forget their password:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0+1x90"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+200x90"
    at 30m: []
  most last guesses are right, as after a restore:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x60 0+3x30"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+30x90"
    quorumvault_lockouts_total{$1}: "0x70 5x20"
    at 80m: []
  Prometheus has no history:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "5000+20x10"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "900000+30x10"
    at 2m: ['{tenant="app"}']
  the nodes of a busy vault do not count last guesses:
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+100x90"
    quorumvault_lockouts_total{$1}: "0+2x90"
    at 60m: []
  an attacker adds logins of its own:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x60 0+10x50"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+1x60 60+300x50"
    at 76m: ['{tenant="app"}']
    at 110m: ['{tenant="app"}']
  such an attacker also hangs up:
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+1x60 60+300x30"
    quorumvault_lockouts_total{$1}: "0x60 0+10x30"
    at 76m: ['{tenant="unknown"}']
  a password reminder brings ten times the logins, and 3 % of them fail:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0+1x60 75+15x30"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+50x60 3500+500x30"
    quorumvault_records{$1,shard="1",state="active"}: "15000000x90"
    at 76m: []
  the caller hangs up:
    quorumvault_records{$1,shard="1",state="exhausted"}: "0+2x90"
    at 30m: ['{tenant="unknown"}']
  earlier victims register anew as fast as the attack finds new ones:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "300x20 301+1x20"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0x40"
    quorumvault_exhaustions_total{$1}: "300x20 301+1x20"
    quorumvault_exhaustions_undone_total{$1}: "0x40"
    quorumvault_records{$1,shard="1",state="exhausted"}: "300x40"
    quorumvault_lockouts_total{$1}: "0x40"
    at 33m: ['{tenant="app"}']
  a caller that hangs up also deletes the accounts that it exhausted earlier:
    quorumvault_exhaustions_total{$1}: "300x20 302+2x20"
    quorumvault_exhaustions_undone_total{$1}: "0x40"
    quorumvault_records{$1,shard="1",state="exhausted"}: "300x40"
    quorumvault_lockouts_total{$1}: "0x40"
    at 31m: ['{tenant="unknown"}']
  an attack is under way while the node is upgraded:
    quorumvault_exhaustions_total{$1}: "_x28 0+2x12"
    quorumvault_exhaustions_undone_total{$1}: "_x28 0x12"
    quorumvault_records{$1,shard="1",state="exhausted"}: "0x20 2 4x5 6+2x12"
    quorumvault_lockouts_total{$1}: "0x22 2+2x4 0x12"
    at 31m: ['{tenant="unknown"}']
  a restore brings back exhausted accounts, and many last guesses are right:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x15 stale _x4 0+3x20"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0x15 stale _x4 0+30x20"
    quorumvault_exhaustions_total{$1}: "0x15 stale _x4 0+3x20"
    quorumvault_exhaustions_undone_total{$1}: "0x15 stale _x4 0+3x20"
    quorumvault_records{$1,shard="1",state="exhausted"}: "300x15 stale _x4 400x20"
    quorumvault_lockouts_total{$1}: "0x15 stale _x4 0x20"
    at 25m: []
    at 40m: []
  a small tenant loses seven accounts in every 15 minutes:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x59 7x14 14x14 21x14 28x14 35x14"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0x130"
    at 95m: []
    at 110m: ['{tenant="app"}']
  such a caller also hangs up:
    quorumvault_lockouts_total{$1}: "0x60 0+1x90"
    at 95m: []
    at 110m: ['{tenant="unknown"}']
  a large vault goes down, and its usual losses are still in the window:
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+1000x30 stale"
    quorumvault_lockouts_total{$1}: "0+20x30 stale"
    quorumvault_records{$1,shard="1",state="active"}: "15000000x30 stale"
    at 32m: []
  a day of added logins does not raise the ceiling:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x1500 0+10x20"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+3000x1520"
    at 1517m: ['{tenant="app"}']

TokensRefused:
  fires:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+30x30 900x60"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x30 30+30x60"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="exp"}: "0+6x90"
    at 41m: ['{source="users",tenant="app",result="kid"}']
  near miss:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "300+1x90"
    quorumvault_tenant_tokens_total{$2,tenant="app",result="kid"}: "0+900x90"
    at 30m: []
  one call in 300 still succeeds:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+300x30 9001+1x180"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x30 300+300x180"
    at 200m: ['{source="users",tenant="app",result="kid"}']
    at 41m: ['{source="users",tenant="app",result="kid"}']
    at 55m: ['{source="users",tenant="app",result="kid"}']
  Prometheus begins without data in a silent night, with one stuck phone and an unknown issuer:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "30000x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="exp"}: "0+6x90"
    quorumvault_requests_total{$1,code="token"}: "0+300x90"
    at 30m: []
  a rush ends, and a few calls succeed beside stuck phones:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+300x60 18003+3x30"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="exp"}: "0+30x90"
    at 80m: []
  Prometheus begins without data in a quiet night, while a stranger sends tokens:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "432000x3 432003+3x19 432060x60"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0+300x90"
    at 3m: []
    at 10m: []
    at 60m: []
  the tenant is being set up:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "5x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="aud"}: "0+10x90"
    at 30m: []
  a stranger sends tokens in a quiet hour:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+2x50 100x40"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="signature"}: "0+900x90"
    at 58m: []
    at 90m: []
  a busy tenant falls silent, except for one phone:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+300x30 9000x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="exp"}: "0+6x120"
    at 40m: []
    at 100m: []
  every user fails, but fewer try:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+90x60 5400x30"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x60 15+15x30"
    at 71m: ['{source="users",tenant="app",result="kid"}']
  the probe has stopped, and a stranger sends tokens:
    quorumvault_tenant_tokens_total{$1,tenant="quorumvault-probe",result="accepted"}: "0+90x30 2700x60"
    quorumvault_tenant_tokens_total{$1,tenant="quorumvault-probe",result="kid"}: "0+900x90"
    at 40m: []
  clears:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+30x30 900x14 903+3x60"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0+30x90"
    at 45m: ['{source="users",tenant="app",result="kid"}']
    at 48m: []
  the nodes were restarted with the wrong key:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "3000+40x20 0x70"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x20 40+40x70"
    at 31m: ['{source="users",tenant="app",result="kid"}']
  the page lasts while a few users go on failing, and ends when none tries:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+30x30 900x320"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x30 30+30x10 331+1x240 571x70"
    at 280m: ['{source="users",tenant="app",result="kid"}']
    at 320m: []
  Prometheus restarts during the outage:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+30x30 900x119 stale _x2 900x20"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x30 30+30x119 stale _x2 3720+30x20"
    at 170m: ['{source="users",tenant="app",result="kid"}']
  an outage that has ended does not return with a stranger in the next silence:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+30x30 900x99 902x40"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x30 30+30x140"
    at 130m: ['{source="users",tenant="app",result="kid"}']
    at 160m: []
  the probe's accepted token does not hide that three calls a minute fail:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+7x60 421+1x30"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0x60 9+9x30"
    quorumvault_probe_sign_ins_total{tenant="app"}: "0+1x90"
    at 72m: ['{source="users",tenant="app",result="kid"}']
  requests without a token, or of an unknown issuer, are no evidence:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+50x30 1500x60"
    quorumvault_requests_total{$1,code="token"}: "0+900x90"
    at 45m: []
  a phone that keeps finding no key does not make a tenant busy:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+12x60 720x30"
    quorumvault_tenant_not_registered_total{$1,tenant="app"}: "0+12x60 720x30"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="signature"}: "0+900x90"
    at 80m: []
  a short rush does not make a tenant busy:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0x60 600+600x4 3000x30"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="exp"}: "0+30x90"
    at 80m: []
  the probe's token is refused in three rounds, and its page ends although no user calls:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="aud"}: "0+3x10 30x80"
    quorumvault_probe_sign_in_failures{tenant="app",step="token",result="aud"}: "1+1x9 stale"
    at 2m: []
    at 3m: ['{source="probe",tenant="app",result="aud"}']
    at 11m: []

AccountsNotFound:
  fires:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+10x30 300x60"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0x30 10+10x60"
    at 41m: ['{source="users",tenant="app"}']
  near miss:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+10x90"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0+900x90"
    at 30m: []
  the tenant is being set up:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+1x5 5x85"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0+10x90"
    at 30m: []
  a busy tenant falls silent, except for one phone:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+30x30 900x90"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0+4x120"
    at 100m: []
  every user fails, but fewer try:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+30x60 1800x30"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0x60 15+15x30"
    at 71m: ['{source="users",tenant="app"}']
  the app tries a recovery for each new user:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+2x80 160x10"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0+10x90"
    at 88m: []
  clears:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+10x30 300x14 301+1x60"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0x30 10+10x70"
    at 45m: ['{source="users",tenant="app"}']
    at 48m: []
  the page lasts while a few users go on failing:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0+10x30 300x250"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0x30 20+20x10 221+1x240"
    at 280m: ['{source="users",tenant="app"}']
  the probe's test account has no key:
    quorumvault_probe_sign_in_failures{tenant="app",step="key"}: "1+1x9 0x5"
    at 2m: []
    at 3m: ['{source="probe",tenant="app"}']
    at 11m: []

UsersFailing:
  fires:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+10x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="aud"}: "0+285x90"
    at 30m: ['{tenant="app",finding="many refused tokens"}']
  near miss:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+300x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="exp"}: "0+300x90"
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x29 4x60"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0x90"
    at 30m: []
  clears:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0+10x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="aud"}: "0+285x30 8550x60"
    at 30m: ['{tenant="app",finding="many refused tokens"}']
    at 90m: []
  a stuck phone tries every six seconds, and nobody else calls:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="exp"}: "0+30x90"
    at 90m: []
  a stranger sends tokens without a valid signature:
    quorumvault_tenant_tokens_total{$1,tenant="app",result="accepted"}: "0x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="token"}: "0+900x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="alg"}: "0+900x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="kid"}: "0+900x90"
    quorumvault_tenant_tokens_total{$1,tenant="app",result="signature"}: "0+900x90"
    at 90m: []
  on launch day, the app begins with a recovery:
    quorumvault_tenant_guesses_total{$1,tenant="app",charged="yes"}: "0x90"
    quorumvault_tenant_not_registered_total{$2,tenant="app"}: "0+900x90"
    at 90m: []
  five accounts use their last guess:
    quorumvault_tenant_last_guesses_total{$1,tenant="app"}: "0x29 5x60"
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0x90"
    at 30m: ['{tenant="app",finding="more lost accounts than usual"}']

TokenCommandFailing:
  fires:
    quorumvault_probe_sign_in_failures{tenant="app",step="command"}: "1 2 3x1 4x3 5x7 6x15"
    at 9m: ['{tenant="app"}']
  near miss:
    quorumvault_probe_sign_in_failures{tenant="app",step="command"}: "1 2 3x1 4x3 0x30"
    quorumvault_probe_sign_in_failures{tenant="app",step="token",result="kid"}: "1+1x30"
    at 7m: []
  clears:
    quorumvault_probe_sign_in_failures{tenant="app",step="command"}: "1+1x10 0x30"
    at 10m: ['{tenant="app"}']
    at 11m: []

ProbeKeyGone:
  fires:
    quorumvault_probe_key_gone: "0x29 1x60"
    at 30m: ['{}']
  near miss:
    quorumvault_probe_key_gone: "0x90"
    at 30m: []
  clears:
    quorumvault_probe_key_gone: "1x30 0x60"
    at 30m: ['{}']
    at 60m: []

SettingsDiffer:
  fires:
    quorumvault_setting_info{$1,setting="tenants",digest="a"}: "1x90"
    quorumvault_setting_info{$2,setting="tenants",digest="b"}: "1x90"
    at 70m: ['{setting="tenants"}']
  near miss:
    quorumvault_setting_info{$1,setting="tenants",digest="a"}: "1x90"
    quorumvault_setting_info{$2,setting="tenants",digest="a"}: "1x90"
    quorumvault_setting_info{$2,setting="of a later release",digest="b"}: "1x90"
    at 70m: []
  clears:
    quorumvault_setting_info{$1,setting="tenants",digest="a"}: "1x90"
    quorumvault_setting_info{$2,setting="tenants",digest="b"}: "1x70 stale"
    at 70m: ['{setting="tenants"}']
    at 72m: []

ChangeUnfinished:
  fires:
    quorumvault_cluster_revision{$1}: "1x90"
    quorumvault_cluster_revision{$2}: "2x90"
    quorumvault_cluster_level{$1}: "4x90"
    quorumvault_cluster_level{$2}: "5x90"
    quorumvault_cluster_level{$3}: "4x90"
    at 70m: ['{$1}', '{$3}']
  near miss:
    quorumvault_shards_joining{$1}: "0x29 16x60"
    at 70m: []
  clears:
    quorumvault_shards_joining{$1}: "1x70 0x20"
    at 70m: ['{$1}']
    at 80m: []

NodeAlarm:
  the log is stuck:
    quorumvault_log_lines_dropped_total{$1}: "0+9x90"
    at 30m: ['{$1}']
  fires:
    quorumvault_host_alarms{$1}: "1x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_host_alarms{$1}: "0x27 1x2 0x60"
    at 30m: []
  clears:
    quorumvault_host_alarms{$1}: "1x30 0x60"
    at 30m: ['{$1}']
    at 60m: []

MassDeletion:
  fires:
    quorumvault_tenant_recent_removals{$1,tenant="app",window="20m"}: "0x9 90x19 0x200"
    quorumvault_tenant_recent_removals{$2,tenant="app",window="20m"}: "0x9 90x19 0x200"
    quorumvault_tenant_recent_logins{$1,tenant="app",window="20m"}: "200x230"
    quorumvault_records{$1,shard="1",state="active"}: "200x9 20x220"
    at 10m: ['{tenant="app"}']
  near miss:
    quorumvault_tenant_recent_removals{$1,tenant="app",window="20m"}: "30x230"
    quorumvault_tenant_recent_logins{$1,tenant="app",window="20m"}: "0x230"
    quorumvault_records{$1,shard="1",state="active"}: "200x230"
    at 30m: []
  clears:
    quorumvault_tenant_recent_removals{$1,tenant="app",window="20m"}: "0x9 180x19 0x200"
    quorumvault_tenant_recent_logins{$1,tenant="app",window="20m"}: "0x230"
    at 185m: ['{tenant="app"}']
    at 192m: []
  the only scrape of a node that has just started already has the deletions:
    quorumvault_tenant_recent_removals{$1,tenant="app",window="20m"}: "_x10 180 stale"
    quorumvault_tenant_recent_logins{$1,tenant="app",window="20m"}: "_x10 0 stale"
    at 10m: ['{tenant="app"}']
    at 150m: ['{tenant="app"}']
  a small tenant shares the vault with a large one:
    quorumvault_tenant_recent_removals{$1,tenant="app",window="20m"}: "180x30"
    quorumvault_tenant_recent_logins{$1,tenant="app",window="20m"}: "2x30"
    quorumvault_tenant_recent_removals{$1,tenant="large",window="20m"}: "700x30"
    quorumvault_tenant_recent_logins{$1,tenant="large",window="20m"}: "1000x30"
    quorumvault_records{$1,shard="1",state="active"}: "15000000x30"
    at 1m: ['{tenant="app"}']
  a slow program changes passwords, and logs in for each:
    quorumvault_tenant_recent_removals{$1,tenant="app",window="20m"}: "0+1x20 20x70"
    quorumvault_tenant_recent_logins{$1,tenant="app",window="20m"}: "0+1x20 20x70"
    quorumvault_tenant_recent_removals{$1,tenant="app",window="3h"}: "0+1x90"
    quorumvault_tenant_recent_logins{$1,tenant="app",window="3h"}: "0+1x90"
    quorumvault_records{$1,shard="1",state="active"}: "1000x90"
    at 32m: []
    at 33m: ['{tenant="app"}']

LockoutSpike:
  a node catches up:
    quorumvault_lockouts_total{$1}: "0+1x90"
    quorumvault_lockouts_total{$2}: "0+1x90"
    quorumvault_lockouts_total{$3}: "0x59 60+1x30"
    at 65m: []
  the locks of a busy day come at night, after a long grace period:
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+100x30 3000x90"
    quorumvault_records{$1,shard="1",state="exhausted"}: "0+2x30 60x29 60-2x30"
    quorumvault_lockouts_total{$1}: "0x60 0+2x30"
    at 80m: []
  the losses of several days are locked at once, a day after the last restart:
    quorumvault_exhaustions_total{$1}: "800+1x40"
    quorumvault_exhaustions_undone_total{$1}: "0x40"
    quorumvault_records{$1,shard="1",state="exhausted"}: "2400+1x20 821+1x19"
    quorumvault_lockouts_total{$1}: "0x20 1600x19"
    at 22m: []
  the locks of an attack are still a day away:
    quorumvault_exhaustions_total{$1}: "0x20 2+2x20"
    quorumvault_exhaustions_undone_total{$1}: "0x40"
    quorumvault_records{$1,shard="1",state="exhausted"}: "0x20 2+2x20"
    quorumvault_lockouts_total{$1}: "0x40"
    at 31m: ['{}']
  an attacker adds logins of its own:
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+1x60 60+300x30"
    quorumvault_lockouts_total{$1}: "0x60 0+10x30"
    at 76m: ['{}']
  a burst of logins came before the attack:
    quorumvault_tenant_proofs_total{$1,tenant="app"}: "0+1x10 9000+1x80"
    quorumvault_lockouts_total{$1}: "0x60 0+2x30"
    at 80m: ['{}']
  fires:
    quorumvault_lockouts_total{$1}: "0+2x90"
    at 30m: ['{}']
  near miss:
    quorumvault_lockouts_total{$1}: "0+1x90"
    at 30m: []
  clears:
    quorumvault_lockouts_total{$1}: "0+2x30 60x60"
    at 30m: ['{}']
    at 60m: []

WrongShares:
  fires:
    quorumvault_wrong_shares_total{$1,seat="4"}: "0x20 1x70"
    at 30m: ['{seat="4"}']
  near miss:
    quorumvault_wrong_shares_total{$1,seat="4"}: "1x90"
    at 30m: []
  clears:
    quorumvault_wrong_shares_total{$1,seat="4"}: "0x20 1x100"
    at 30m: ['{seat="4"}']
    at 100m: []

BrokenSeals:
  fires:
    quorumvault_broken_seals_total{$1}: "0x20 1x70"
    at 30m: ['{$1}']
  near miss:
    quorumvault_broken_seals_total{$1}: "1x90"
    at 30m: []
  clears:
    quorumvault_broken_seals_total{$1}: "0x20 1x100"
    at 30m: ['{$1}']
    at 100m: []

ShareDisagreement:
  fires:
    quorumvault_share_disagreements_total{$1}: "0x20 1x70"
    at 30m: ['{$1}']
  near miss:
    quorumvault_share_disagreements_total{$1}: "1x90"
    at 30m: []
  clears:
    quorumvault_share_disagreements_total{$1}: "0x20 1x100"
    at 30m: ['{$1}']
    at 100m: []

AuthorityExpires:
  fires:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="authority"}: "62985600x90"
    quorumvault_tls_not_after_timestamp_seconds{$2,certificate="authority"}: "62985600x90"
    at 30m: ['{}']
  near miss:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="authority"}: "63158400x90"
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="node"}: "31536000x90"
    at 30m: []
  clears:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="authority"}: "62985600x30 315360000x60"
    at 30m: ['{}']
    at 60m: []

CertificateExpires:
  fires:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="node"}: "2505600x90"
    at 30m: ['{$1,certificate="node"}']
  near miss:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="node"}: "2678400x90"
    at 30m: []
  clears:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="node"}: "2505600x30 31536000x60"
    at 30m: ['{$1,certificate="node"}']
    at 60m: []

CertificateExpiresSoon:
  fires:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="node"}: "518400x90"
    at 30m: ['{$1,certificate="node"}']
  near miss:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="node"}: "691200x90"
    at 30m: []
  clears:
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="node"}: "518400x30 31536000x60"
    at 30m: ['{$1,certificate="node"}']
    at 60m: []
  a public certificate of 160 hours pages only in the last quarter of its life:
    quorumvault_tls_not_before_timestamp_seconds{$1,certificate="public"}: "-428400x90"
    quorumvault_tls_not_after_timestamp_seconds{$1,certificate="public"}: "147600x90"
    at 50m: []
    at 70m: ['{$1,certificate="public"}']

AuditTrailFailing:
  fires:
    quorumvault_audit_failing{$1}: "0x9 1x50"
    at 20m: ['{$1}']
  near miss:
    quorumvault_audit_failing{$1}: "0x9 1x3 0x40"
    at 14m: []
  clears:
    quorumvault_audit_failing{$1}: "1x29 0x30"
    at 20m: ['{$1}']
    at 40m: []

AuditLinesLost:
  fires:
    quorumvault_audit_loss_timestamp_seconds{$1}: "0x9 600x50"
    at 20m: ['{$1}']
  near miss:
    quorumvault_audit_loss_timestamp_seconds{$1}: "0x60"
    at 14m: []
  clears:
    quorumvault_audit_loss_timestamp_seconds{$1}: "0 60x60"
    at 20m: ['{$1}']
    at 40m: []

DutyFailing:
  fires:
    quorumvault_duty_failing{$1,duty="sinks"}: "0x9 1x50"
    quorumvault_duty_errors_total{$1,duty="sinks"}: "0x9 1+2x50"
    quorumvault_duty_failing{$2,duty="health"}: "0x9 1x50"
    at 20m: ['{$1,duty="sinks"}', '{$2,duty="health"}']
  near miss:
    quorumvault_duty_failing{$1,duty="sinks"}: "0x9 1x3 0x40"
    quorumvault_duty_errors_total{$1,duty="sinks"}: "3x5 0x50"
    at 13m: []
  clears:
    quorumvault_duty_errors_total{$1,duty="sinks"}: "0x9 1x50"
    at 20m: ['{$1,duty="sinks"}']
    at 30m: []

ConfigurationRefused:
  fires:
    quorumvault_configuration_refused{$1}: "0x9 1x50"
    at 20m: ['{$1}']
  near miss:
    quorumvault_configuration_refused{$1}: "0x9 1x3 0x40"
    at 14m: []
  clears:
    quorumvault_configuration_refused{$1}: "1x29 0x30"
    at 20m: ['{$1}']
    at 40m: []

TenantRefused:
  fires:
    quorumvault_tenant_keys{$1,tenant="probe"}: "1x9"
    quorumvault_ready{$1}: "1x9"
    quorumvault_tenant_keys{$1,tenant="app"}: "0x9"
    quorumvault_ready{$2}: "1x9"
    quorumvault_tenant_keys{$2,tenant="app"}: "0x9"
    quorumvault_ready{$3}: "1x9"
    quorumvault_tenant_keys{$3,tenant="app"}: "0x9"
    quorumvault_ready{$4}: "1x9"
    quorumvault_tenant_keys{$4,tenant="app"}: "0x9"
    quorumvault_ready{$5}: "1x9"
    quorumvault_tenant_keys{$5,tenant="app"}: "0x9"
    quorumvault_share_threshold: "3x9"
    at 3m: ['{tenant="app"}']
  near miss:
    quorumvault_ready{$1}: "0x9"
    quorumvault_tenant_keys{$1,tenant="app"}: "0x9"
    quorumvault_ready{$2}: "1x9"
    quorumvault_tenant_keys{$2,tenant="app"}: "0x9"
    quorumvault_ready{$3}: "1x9"
    quorumvault_tenant_keys{$3,tenant="app"}: "1x9"
    quorumvault_ready{$4}: "1x9"
    quorumvault_tenant_keys{$4,tenant="app"}: "1x9"
    quorumvault_ready{$5}: "1x9"
    quorumvault_tenant_keys{$5,tenant="app"}: "1x9"
    quorumvault_share_threshold: "3x9"
    at 3m: []
  clears:
    quorumvault_ready{$1}: "1x9"
    quorumvault_tenant_keys{$1,tenant="app"}: "0x4 1x4"
    quorumvault_ready{$2}: "1x9"
    quorumvault_tenant_keys{$2,tenant="app"}: "1x9"
    quorumvault_ready{$3}: "1x9"
    quorumvault_tenant_keys{$3,tenant="app"}: "1x9"
    quorumvault_share_threshold: "3x9"
    at 3m: ['{tenant="app"}']
    at 5m: []
  too few nodes are ready:
    quorumvault_ready{$1}: "1x9"
    quorumvault_tenant_keys{$1,tenant="app"}: "0x9"
    quorumvault_ready{$2}: "1x9"
    quorumvault_tenant_keys{$2,tenant="app"}: "1x9"
    quorumvault_share_threshold: "3x9"
    at 3m: []

IssuerUnavailable:
  fires:
    quorumvault_tenant_jwks_failing{tenant="app",$1}: "0x9 1x50"
    at 20m: ['{$1,tenant="app"}']
  near miss:
    quorumvault_tenant_jwks_failing{tenant="app",$1}: "0x9 1x3 0x40"
    at 14m: []
  clears:
    quorumvault_tenant_jwks_failing{tenant="app",$1}: "1x29 0x30"
    at 20m: ['{$1,tenant="app"}']
    at 40m: []

DeliveryBacklog:
  fires:
    quorumvault_delivery_backlog_seconds{kind="sink",$1}: "0+60x60"
    at 20m: ['{$1,kind="sink"}']
  near miss:
    quorumvault_delivery_backlog_seconds{kind="sink",$1}: "200x50"
    at 14m: []
  clears:
    quorumvault_delivery_backlog_seconds{kind="sink",$1}: "0+60x29 0x30"
    at 20m: ['{$1,kind="sink"}']
    at 40m: []

ListenerFull:
  fires:
    quorumvault_connections_cut_total{$1,listener="client",reason="room"}: "0+30x60"
    quorumvault_connections_cut_total{$1,listener="client",reason="refused"}: "0+30x60"
    at 30m: ['{$1,listener="client"}']
  near miss:
    quorumvault_connections_cut_total{$1,listener="client",reason="room"}: "0+3x60"
    quorumvault_connections_cut_total{$1,listener="client",reason="refused"}: "0+2x60"
    quorumvault_connections_cut_total{$1,listener="client",reason="handshake"}: "0+600x60"
    quorumvault_connections_cut_total{$1,listener="client",reason="request"}: "0+600x60"
    at 30m: []
  clears:
    quorumvault_connections_cut_total{$1,listener="client",reason="room"}: "0+60x30 1800x60"
    at 30m: ['{$1,listener="client"}']
    at 60m: []

CpuShort:
  fires:
    quorumvault_cpu_wait_ratio{$1}: "0.01x20 0.9x70"
    quorumvault_loop_late_max_seconds{$1}: "0.01x20 0.6x70"
    at 25m: ['{$1}']
  near miss:
    quorumvault_cpu_wait_ratio{$1}: "0.9x90"
    quorumvault_loop_late_max_seconds{$1}: "0.1x90"
    quorumvault_cpu_wait_ratio{$2}: "0.1x90"
    quorumvault_loop_late_max_seconds{$2}: "1x90"
    at 30m: []
  a burst:
    quorumvault_cpu_wait_ratio{$1}: "0.01x20 0.9 0.9 0.01x60"
    quorumvault_loop_late_max_seconds{$1}: "0.01x20 1 1 0.01x60"
    at 24m: []
  clears:
    quorumvault_cpu_wait_ratio{$1}: "0.9x30 0.01x60"
    quorumvault_loop_late_max_seconds{$1}: "0.6x30 0.01x60"
    at 36m: ['{$1}']
    at 40m: []

EventLoopSlow:
  fires:
    quorumvault_loop_late_seconds_bucket{$1,le="0.25"}: "0+0x90"
    quorumvault_loop_late_seconds_bucket{$1,le="0.5"}: "0+100x90"
    quorumvault_loop_late_seconds_bucket{$1,le="+Inf"}: "0+100x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_loop_late_seconds_bucket{$1,le="0.25"}: "0+100x90"
    quorumvault_loop_late_seconds_bucket{$1,le="0.5"}: "0+100x90"
    quorumvault_loop_late_seconds_bucket{$1,le="+Inf"}: "0+100x90"
    at 30m: []
  clears:
    quorumvault_loop_late_seconds_bucket{$1,le="0.25"}: "0x30 0+100x60"
    quorumvault_loop_late_seconds_bucket{$1,le="0.5"}: "0+100x90"
    quorumvault_loop_late_seconds_bucket{$1,le="+Inf"}: "0+100x90"
    at 30m: ['{$1}']
    at 60m: []
  one slow worker of eight:
    quorumvault_loop_late_seconds_bucket{$1,le="0.01"}: "0+8400x90"
    quorumvault_loop_late_seconds_bucket{$1,le="+Inf"}: "0+8460x90"
    quorumvault_loop_late_max_seconds{$1}: "1x23 0.1 1x5 0.01x60"
    at 30m: ['{$1}']
    at 40m: []
  a late tick now and then:
    quorumvault_loop_late_max_seconds{$1}: "0.2x14 1 0.2x3 1 0.2x3 1 0.2x3 1 0.2x3"
    at 30m: []

ErrorsHigh:
  overload explains only busy, and only at its own node:
    quorumvault_requests_total{$1,code="busy",route="POST /v1/attempts"}: "0+50x30 1500x60"
    quorumvault_overloaded{$1,resource="hsm"}: "1x30 0x60"
    quorumvault_requests_total{$2,code="busy",route="POST /v1/attempts"}: "0+50x90"
    quorumvault_requests_total{$3,code="internal",route="POST /v1/attempts"}: "0+50x90"
    quorumvault_overloaded{$3,resource="hsm"}: "1x90"
    at 30m: ['{$2}', '{$3}']
    at 33m: ['{$2}', '{$3}']
  fires:
    quorumvault_requests_total{$1,code="no-quorum",route="POST /v1/attempts"}: "0+10x90"
    quorumvault_requests_total{$1,code="ok",route="POST /v1/attempts"}: "0+90x90"
    at 30m: ['{$1}']
  near miss:
    quorumvault_requests_total{$1,code="no-quorum",route="POST /v1/attempts"}: "0+4x90"
    quorumvault_requests_total{$1,code="ok",route="POST /v1/attempts"}: "0+96x90"
    at 30m: []
  clears:
    quorumvault_requests_total{$1,code="no-quorum",route="POST /v1/attempts"}: "0+10x30 300x60"
    quorumvault_requests_total{$1,code="ok",route="POST /v1/attempts"}: "0+90x90"
    at 30m: ['{$1}']
    at 60m: []

SlowRequests:
  fires:
    quorumvault_request_seconds_bucket{$1,le="3.2",route="POST /v1/attempts"}: "0x90"
    quorumvault_request_seconds_bucket{$1,le="6.4",route="POST /v1/attempts"}: "0+100x90"
    quorumvault_request_seconds_bucket{$1,le="+Inf",route="POST /v1/attempts"}: "0+100x90"
    at 30m: ['{$1,route="POST /v1/attempts"}']
  near miss:
    quorumvault_request_seconds_bucket{$1,le="3.2",route="POST /v1/attempts"}: "0+100x90"
    quorumvault_request_seconds_bucket{$1,le="6.4",route="POST /v1/attempts"}: "0+100x90"
    quorumvault_request_seconds_bucket{$1,le="+Inf",route="POST /v1/attempts"}: "0+100x90"
    at 30m: []
  clears:
    quorumvault_request_seconds_bucket{$1,le="3.2",route="POST /v1/attempts"}: "0x30 0+100x60"
    quorumvault_request_seconds_bucket{$1,le="6.4",route="POST /v1/attempts"}: "0+100x90"
    quorumvault_request_seconds_bucket{$1,le="+Inf",route="POST /v1/attempts"}: "0+100x90"
    at 30m: ['{$1,route="POST /v1/attempts"}']
    at 60m: []

DrainedLong:
  fires:
    quorumvault_draining{$1}: "1x90"
    at 45m: ['{$1}']
  near miss:
    quorumvault_draining{$1}: "1x20 0x70"
    at 45m: []
  clears:
    quorumvault_draining{$1}: "1x50 0x60"
    at 45m: ['{$1}']
    at 80m: []

VersionsMixed:
  fires:
    quorumvault_build_info{$1,version="1"}: "1x240"
    quorumvault_build_info{$1,version="1",commit="ef448d8a41c2"}: "1x240"
    at 140m: ['{}']
  near miss:
    quorumvault_build_info{$1,version="1"}: "1x240"
    quorumvault_build_info{instance="node-2:9090",version="1"}: "1x240"
    at 140m: []
  clears:
    quorumvault_build_info{$1,version="1"}: "1x240"
    quorumvault_build_info{$1,version="2"}: "1x150 _x90"
    at 140m: ['{}']
    at 180m: []

RestartLoop:
  fires:
    process_start_time_seconds{$1}: "1x15 2x5 3x5 4x65"
    at 28m: ['{$1}']
  near miss:
    process_start_time_seconds{$1}: "1x15 2x5 3x70"
    at 28m: []
  clears:
    process_start_time_seconds{$1}: "1x15 2x5 3x5 4x120"
    at 28m: ['{$1}']
    at 70m: []

BackupOld:
  fires:
    quorumvault_backup_timestamp_seconds{node="1"}: "0x300"
    quorumvault_backup_timestamp_seconds{node="2"}: "0x300"
    quorumvault_backup_timestamp_seconds{node="3"}: "999999x300"
    at 200m: ['{}']
  near miss:
    quorumvault_backup_timestamp_seconds{node="1"}: "3600x300"
    quorumvault_backup_timestamp_seconds{node="2"}: "3600x300"
    quorumvault_backup_timestamp_seconds{node="3"}: "0x300"
    at 200m: []
  clears:
    quorumvault_backup_timestamp_seconds{node="1"}: "0x210 12600x90"
    quorumvault_backup_timestamp_seconds{node="2"}: "0x210 12600x90"
    quorumvault_backup_timestamp_seconds{node="3"}: "0x300"
    at 200m: ['{}']
    at 220m: []

BackupLost:
  fires:
    quorumvault_backup_lost_timestamp_seconds{node="1"}: "0x9 600x50"
    quorumvault_backup_lost_timestamp_seconds{node="2"}: "0x9 600x50"
    quorumvault_backup_lost_timestamp_seconds{node="3"}: "0x60"
    at 50m: ['{}']
  near miss:
    quorumvault_backup_lost_timestamp_seconds{node="1"}: "0x9 600x50"
    quorumvault_backup_lost_timestamp_seconds{node="2"}: "0x60"
    quorumvault_backup_lost_timestamp_seconds{node="3"}: "0x60"
    at 50m: []
  clears:
    quorumvault_backup_lost_timestamp_seconds{node="1"}: "0 60x1450"
    at 24h: ['{}']
    at 1442m: []

EndedListsOld:
  fires:
    quorumvault_backup_ended_timestamp_seconds{node="1"}: "60x60"
    quorumvault_backup_ended_timestamp_seconds{node="2"}: "60x60"
    quorumvault_backup_ended_timestamp_seconds{node="3"}: "999999x300"
    quorumvault_backup_timestamp_seconds{node="1"}: "60x60"
    at 30m: ['{}']
  near miss:
    quorumvault_backup_ended_timestamp_seconds{node="1"}: "0+60x22 1320x7 1860+60x30"
    quorumvault_backup_ended_timestamp_seconds{node="2"}: "0+60x22 1320x7 1860+60x30"
    quorumvault_backup_ended_timestamp_seconds{node="3"}: "0x300"
    quorumvault_backup_timestamp_seconds{node="1"}: "60x60"
    at 30m: []
  clears:
    quorumvault_backup_ended_timestamp_seconds{node="1"}: "60x35 2160+60x20"
    quorumvault_backup_ended_timestamp_seconds{node="2"}: "60x35 2160+60x20"
    quorumvault_backup_ended_timestamp_seconds{node="3"}: "0x300"
    quorumvault_backup_timestamp_seconds{node="1"}: "60x60"
    at 30m: ['{}']
    at 45m: []
