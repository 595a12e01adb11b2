# Who gets which alert. The receivers are empty: alerts only show in Alertmanager and Prometheus.
# receivers.example.yml shows how to fill them in; `watchdog` is for a service that calls you when
# Watchdog stops arriving.
route:
  receiver: ticket
  # A cause that several nodes share gives one notification, which lists them.
  group_by: [alertname, vault, tenant, seat]
  # Waits for the other alerts of the same fault, including one that inhibits the rest.
  group_wait: 10s
  group_interval: 1m
  repeat_interval: 12h
  routes:
    - matchers: ['alertname = "Watchdog"']
      receiver: watchdog
      group_interval: 1m
      repeat_interval: 5m
    # A second node with one of these faults must wake somebody again.
    - matchers: ['alertname =~ "FilesGone|DiskFull|StateHashMismatch"']
      receiver: page
      group_by: [alertname, vault, dc, node]
      repeat_interval: 1h
    - matchers: ['severity = "page"']
      receiver: page
      repeat_interval: 1h

receivers:
  - name: page
  - name: ticket
  - name: watchdog

# An alert that another one explains is shown, but sent only if it outlasts the other one. A silenced
# alert still inhibits, so none may inhibit a worse one. Several nodes may have one dc.
# A label that both alerts lack counts as equal, so `vault` is optional.
inhibit_rules:
  # Without a leader the vault does not answer. The others are causes or effects of that.
  - source_matchers: ['alertname = "NoLeader"']
    target_matchers: ['alertname =~ "ClientsRefused|QuorumAtRisk|ShareGiversShort|ErrorsHigh|NodeDown|NodeNotReady|PeerLinkDown|ReplicaLags|LeaderFlapping|SlowRequests|ProbeFailing"']
    equal: [vault]
  # Prometheus cannot tell whether a node is down while it sees nothing.
  - source_matchers: ['alertname = "MonitoringBlind"']
    target_matchers: ['alertname =~ "NodeDown|ProbeDown|BackupOld|EndedListsOld"']
    equal: [vault]
  # A lost node takes its HSM with it; notify only once.
  - source_matchers: ['alertname = "QuorumAtRisk"']
    target_matchers: ['alertname = "ShareGiversShort"']
    equal: [vault]
  # The page about an outage replaces the warnings that one may come, and its effects.
  - source_matchers: ['alertname = "ClientsRefused"']
    target_matchers: ['alertname =~ "ProbeFailing|QuorumAtRisk|ShareGiversShort|ErrorsHigh|TokensRefused"']
    equal: [vault]
  # A node that is down does not tell Prometheus its id.
  - source_matchers: ['alertname =~ "NodeDown|NodeNotReady"']
    target_matchers: ['alertname = "ProbeFailing"']
    equal: [vault, dc]
  - source_matchers: ['alertname = "PeerLinkDown"', 'to = "most other nodes"']
    target_matchers: ['alertname =~ "NodeNotReady|ProbeFailing"']
    equal: [vault, dc, node]
  # These pages say why the node answers with errors or reports an alarm.
  - source_matchers: ['alertname =~ "FilesGone|DiskFull|StateHashMismatch"']
    target_matchers: ['alertname =~ "ErrorsHigh|NodeAlarm"']
    equal: [vault, dc, node]
  # A page about a tenant's users replaces the weaker sign.
  - source_matchers: ['alertname =~ "TokensRefused|AccountsNotFound|GuessesRunningOut"']
    target_matchers: ['alertname = "UsersFailing"']
    equal: [vault, tenant]
  # The page about a tenant replaces the ticket of each node.
  - source_matchers: ['alertname = "TenantRefused"']
    target_matchers: ['alertname =~ "IssuerUnavailable|TokensRefused"']
    equal: [vault, tenant]
  # These say why the node is not ready.
  - source_matchers: ['alertname =~ "HSMDown|FilesGone|DiskFull|DiskSlow|StateHashMismatch"']
    target_matchers: ['alertname =~ "NodeNotReady|HSMErrors|DiskFillsSoon"']
    equal: [vault, dc, node]
  # A node that cannot run measures everything as slow.
  - source_matchers: ['alertname = "CpuShort"']
    target_matchers: ['alertname =~ "DiskSlow|EventLoopSlow|SlowRequests|ProbeFailing"']
    equal: [vault, dc, node]
  # These are effects of an overload.
  - source_matchers: ['alertname = "Overloaded"']
    target_matchers: ['alertname =~ "ProbeFailing|SlowRequests|EventLoopSlow|ListenerFull"']
    equal: [vault]
