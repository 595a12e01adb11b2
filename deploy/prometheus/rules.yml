# Alerts of the vault. `severity: page` needs action now, `ticket` can wait for working hours.
# Each alert has a page in docs/runbooks/ and cases in tests/deploy/alert_cases.yml.
# Nodes are scraped as the job "quorumvault" with the labels node and dc. The optional target label
# vault separates two vaults, so every aggregation keeps it. The links to runbooks need Prometheus's
# option --web.user-assets (docs/reference/alerts.md).
#
# The recording rules stand first in their group, so that alerts use values of the same moment.
# Prometheus evaluates groups side by side, so windows over 15 minutes stay out of the first one.
#
# A window remembers a fault after its repair, so `for` could run out when all is well again. Such
# rules have the clause `unless (the last minute was well unless the fault was there before)`. Its
# offset is the window plus `for`, so only a fault that keeps coming back outlasts a good minute.
# The last minute is `x - x offset 1m`, because `rate(x[1m])` is empty at one scrape a minute.
groups:
  - name: quorumvault
    rules:
      - record: quorumvault:nodes:count
        expr: |-
          count by (vault) (up{job="quorumvault"})
      # A Prometheus with one target, such as a site's own, cannot judge the vault.
      - record: quorumvault:majority:count
        expr: |-
          3 * group by (vault) (quorumvault:nodes:count > 1)
      # A node that is cut off from its peers still answers Prometheus. It counts only if it reaches
      # a majority and has a valid certificate.
      - record: quorumvault:nodes_taking_part:count
        expr: |-
          count by (vault) (quorumvault_stepping == 1 and on (instance) avg by (instance) (quorumvault_peer_connected) >= 0.5
            unless on (instance) quorumvault_check{check="certificate"} == 0)
          or 0 * quorumvault:nodes:count or on () vector(0)
      # The nodes that `cluster status` counts on (node/monitoring/usable.py).
      - record: quorumvault:nodes_usable:count
        expr: |-
          count by (vault) (group by (vault, instance) (quorumvault_usable == 1))
          or 0 * quorumvault:nodes:count or on () vector(0)
      # Nodes that do not answer Prometheus, although they have just served the probe. Several nodes
      # may have one dc. The window is longer than the `for` of MonitoringBlind, so that a slow probe
      # cannot keep all pages pending.
      - record: quorumvault:nodes_unseen:count
        expr: |-
          sum by (vault) (
            count by (vault, dc) (max by (vault, dc, node) (
              quorumvault_probe_success == 1 and on (instance) changes(quorumvault_probe_timestamp_seconds[150s]) > 0))
            - sum by (vault, dc) (up{job="quorumvault"}) > 0)
          or 0 * quorumvault:nodes:count or on () vector(0)
      # The limits are those of node/monitoring/alarms.py.
      - record: instance:quorumvault_cpu_short:median5m
        expr: |-
          quantile_over_time(0.5, quorumvault_cpu_wait_ratio[5m]) > 0.5
          and quantile_over_time(0.5, quorumvault_loop_late_max_seconds[5m]) > 0.25
      # The links that are down although both of their nodes answer Prometheus, or slow although both
      # have enough CPU time.
      - record: link:quorumvault_link_faults:info
        expr: |-
          (
            label_replace(quorumvault_peer_connected == 0 or changes(quorumvault_peer_connected[10m]) > 6, "fault", "down", "", "")
            and on (vault, peer) label_replace(quorumvault_stepping, "peer", "$1", "node", "(.+)")
          )
          or label_replace(quorumvault_peer_rtt_seconds > 0.4, "fault", "slow", "", "")
            unless on (vault, node) instance:quorumvault_cpu_short:median5m
            unless on (vault, peer) label_replace(instance:quorumvault_cpu_short:median5m, "peer", "$1", "node", "(.+)")
      # If three links to or from one node have a fault, the cause is at that node.
      - record: node:quorumvault_link_faults:count
        expr: |-
          count by (vault, node, fault) (link:quorumvault_link_faults:info) > 2
          or count by (vault, node, fault) (label_replace(link:quorumvault_link_faults:info, "node", "$1", "peer", "(.+)")) > 2
      # One series for each such node, and one for each faulty link that no such node explains.
      - record: cause:quorumvault_link_faults:info
        expr: |-
          label_replace(
            node:quorumvault_link_faults:count
              * on (vault, node) group_left (dc, instance, job) topk by (vault, node) (1, quorumvault_stepping),
            "to", "most other nodes", "", "")
          or label_replace(
            link:quorumvault_link_faults:info
            unless on (vault, node, fault) node:quorumvault_link_faults:count
            unless on (vault, peer, fault) label_replace(node:quorumvault_link_faults:count, "peer", "$1", "node", "(.+)"),
            "to", "node $1", "peer", "(.+)")
      - record: quorumvault:failures_tolerated:min
        expr: |-
          clamp_min(
            quorumvault:nodes_usable:count - floor(quorumvault:nodes:count / 2) - 1
            < (max by (vault) (quorumvault_share_givers) - max by (vault) (quorumvault_share_threshold))
            or max by (vault) (quorumvault_share_givers) - max by (vault) (quorumvault_share_threshold)
            or 0 * quorumvault:nodes:count or on () vector(0), 0)
      - record: instance:quorumvault_disk_commit_seconds:p99_rate5m
        expr: histogram_quantile(0.99, rate(quorumvault_disk_commit_seconds_bucket[5m]))
      - record: instance:quorumvault_loop_late_seconds:p99_rate5m
        expr: histogram_quantile(0.99, rate(quorumvault_loop_late_seconds_bucket[5m]))
      - record: instance_route:quorumvault_request_seconds:p99_rate5m
        expr: histogram_quantile(0.99, rate(quorumvault_request_seconds_bucket[5m]))
      - record: instance:quorumvault_requests_failed:ratio_rate5m
        expr: |-
          (
            sum without (code, route) (rate(quorumvault_requests_total{code=~"internal|no-quorum|hsm-unavailable|ledger-full|busy"}[5m]))
            or 0 * sum without (code, route) (rate(quorumvault_requests_total[5m]))
          )
          / sum without (code, route) (rate(quorumvault_requests_total[5m]))
      # A receiver that fails cannot carry its own alert, so this stops while pages are not delivered.
      - alert: Watchdog
        expr: |-
          vector(1)
          unless on () absent_over_time(up{job="quorumvault"}[2m])
          unless on () ALERTS{alertname="NotificationsFailing",alertstate="firing",receiver_name="page"}
        labels:
          severity: ticket
        annotations:
          summary: "Alerting works"
          description: >-
            This alert fires as long as Prometheus stores new samples. If it stops arriving,
            Prometheus, Alertmanager or the receiver of pages is broken.
          condition: >-
            Prometheus has stored a sample of a node in the last two minutes, and
            NotificationsFailing does not fire for the receiver `page`.
          runbook_url: "{{ $externalURL }}/user/runbooks/Watchdog.md"
      - alert: MonitoringBlind
        expr: |-
          label_replace(count(absent_over_time(up{job="quorumvault"}[2m])), "finding", "stores no samples of the nodes", "", "")
          or label_replace(quorumvault:nodes_unseen:count > 1, "finding", "cannot reach nodes that serve the probe", "", "")
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Prometheus {{ $labels.finding }}"
          description: >-
            Prometheus cannot tell whether the vault works, so other alerts may be missing or false.
            Check its disk, its configuration and its network. Until then, use `quorumvault cluster
            status`.
          condition: >-
            Prometheus has stored no sample of a node for two minutes, or it cannot reach two or
            more nodes that serve the probe.
          runbook_url: "{{ $externalURL }}/user/runbooks/MonitoringBlind.md"
      - alert: RulesFailing
        expr: |-
          label_replace(increase(prometheus_rule_evaluation_failures_total{rule_group=~".*;quorumvault.*"}[5m]) > 0, "finding", "fails", "", "")
          or label_replace(increase(prometheus_rule_group_iterations_missed_total{rule_group=~".*;quorumvault.*"}[5m]) > 0, "finding", "is too slow", "", "")
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The evaluation of alert rules {{ $labels.finding }}"
          description: >-
            For ten minutes, Prometheus has kept failing or skipping evaluations of {{
            $labels.rule_group }}. Those alerts may be late or missing.
          condition: >-
            Prometheus has failed or skipped an evaluation of these rules in the last five minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/RulesFailing.md"
      # With service discovery, a node whose pod is gone is no target any more.
      - alert: NodeDown
        expr: |-
          up{job="quorumvault"} == 0
          or label_replace(quorumvault:nodes:count < 5, "dc", "a site that is not among the targets", "", "")
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "The node in {{ $labels.dc }} does not answer"
          description: >-
            Prometheus cannot reach the node in {{ $labels.dc }}. The vault works
            while three of five nodes are up; see QuorumAtRisk.
          condition: >-
            A node does not answer Prometheus, or fewer than five nodes are among the targets.
          runbook_url: "{{ $externalURL }}/user/runbooks/NodeDown.md"
      - alert: NodeNotReady
        expr: |-
          (quorumvault_ready == 0 or changes(quorumvault_ready[4m]) > 2)
          and on (instance) quorumvault_draining == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) is not ready"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) runs, but a check of /readyz has failed for
            five minutes, or keeps failing. `quorumvault-local ready` names it.
          condition: >-
            A node that is not drained is not ready, or its readiness has changed three times in
            four minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/NodeNotReady.md"
      # An overloaded vault turns the probe away too, which Overloaded reports.
      - alert: ClientsRefused
        expr: |-
          sum by (vault) (quorumvault_ready) + quorumvault:nodes_unseen:count < max by (vault) (quorumvault_share_threshold)
            unless quorumvault:nodes:count == 1
          or (
            sum by (vault) (max by (vault, node) (quorumvault_probe_success)) < max by (vault) (quorumvault_share_threshold)
            unless on (vault) max_over_time(quorumvault_overloaded[1m]) == 1
          )
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Fewer than three nodes serve clients"
          description: >-
            Fewer than three nodes are ready, or the probe succeeds at fewer than three. Clients
            cannot register, and may be unable to recover their keys.
          condition: >-
            Fewer than three nodes are ready, or the probe succeeds at fewer than three while the
            vault is not overloaded.
          runbook_url: "{{ $externalURL }}/user/runbooks/ClientsRefused.md"
      # A node is ready while it serves any tenant, even if that is only the probe. If too few nodes
      # are ready, ClientsRefused pages instead.
      - alert: TenantRefused
        expr: |-
          sum by (vault) (quorumvault_ready)
            - on (vault) group_right count by (vault, tenant) (quorumvault_tenant_keys == 0 and on (instance) quorumvault_ready == 1)
          < on (vault) group_left max by (vault) (quorumvault_share_threshold)
          and on (vault) sum by (vault) (quorumvault_ready) >= max by (vault) (quorumvault_share_threshold)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Fewer than three nodes serve the users of a tenant"
          description: >-
            Fewer than three ready nodes have a key that verifies the tokens of {{ $labels.tenant }}.
            Its users cannot register, and may be unable to recover their keys.
          condition: >-
            Three or more nodes are ready, but fewer than three of them have a key of the tenant.
          runbook_url: "{{ $externalURL }}/user/runbooks/TenantRefused.md"
      # The vault as a whole decides when this fires, because the short resource may keep changing.
      # Repeated bursts count too, because each of them silences ErrorsHigh for five minutes.
      - alert: Overloaded
        expr: |-
          count by (vault, resource) (max_over_time(quorumvault_overloaded[1m]) == 1)
          and on (vault) max_over_time(quorumvault_overloaded[1m] offset 1m) == 1
          and on (vault) max_over_time(quorumvault_overloaded[1m] offset 2m) == 1
          or count by (vault, resource) (max_over_time(quorumvault_overloaded[5m]) == 1)
          and on (vault) changes(max by (vault) (quorumvault_overloaded)[15m:10s]) > 4
        labels:
          severity: page
        annotations:
          summary: "The vault is turning calls away: the resource {{ $labels.resource }} is short"
          description: >-
            More calls arrive than the vault can serve, and {{ $value }} of its nodes turn some
            away. Those calls cost no guess. The resources are hsm, cpu, and log (disks and links).
          condition: >-
            The vault has turned calls away in each of the last three minutes, or in three bursts
            within 15 minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/Overloaded.md"
      - alert: ProbeFailing
        expr: |-
          avg_over_time(quorumvault_probe_success[2m]) < 0.8
          unless (
            min_over_time(quorumvault_probe_success[1m]) == 1
            unless avg_over_time(quorumvault_probe_success[2m] offset 5m) < 0.8
          )
          unless on (vault, dc, node) quorumvault_draining == 1
        for: 3m
        labels:
          severity: ticket
        annotations:
          summary: "The probe fails at node {{ $labels.node }} ({{ $labels.dc }})"
          description: >-
            More than one in five recoveries through node {{ $labels.node }} ({{ $labels.dc }})
            fail. The log of the probe has the reason.
          condition: >-
            Over a fifth of the probe's recoveries in two minutes have failed at a node that is not
            drained.
          runbook_url: "{{ $externalURL }}/user/runbooks/ProbeFailing.md"
      - alert: ProbeAddressFailing
        expr: |-
          quorumvault_probe_address_success == 0
          and ignoring (address) quorumvault_probe_address_success == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) fails at {{ $labels.address }}"
          description: >-
            The node answers at another address of its name, but a phone may be able to use only
            this one. The log of the probe has the reason.
          condition: >-
            A node answers the probe at one address of its name, but not at another.
          runbook_url: "{{ $externalURL }}/user/runbooks/ProbeAddressFailing.md"
      - alert: ProbeKeyGone
        expr: |-
          max by (vault) (quorumvault_probe_key_gone) == 1
        labels:
          severity: page
        annotations:
          summary: "The vault has lost the probe's key"
          description: >-
            The probe's key has disappeared, although the vault was not restored. The keys of users
            may be hidden or lost too.
          condition: >-
            The probe's key has disappeared since the probe started, although the vault was not
            restored.
          runbook_url: "{{ $externalURL }}/user/runbooks/ProbeKeyGone.md"
      - alert: ProbeDown
        expr: |-
          up{job="quorumvault-probe"} == 0
          or time() - quorumvault_probe_timestamp_seconds > 600
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The probe does not report"
          description: >-
            Prometheus cannot reach the probe, or the probe has finished no round for ten minutes.
          condition: >-
            The probe does not answer Prometheus, or has finished no round for ten minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/ProbeDown.md"
      # A node cannot measure its offset if its clock is so far off that TLS fails.
      - alert: ClockSkew
        expr: |-
          abs(quorumvault_clock_offset_seconds) > 10
          or abs(
            quorumvault_clock_seconds - timestamp(quorumvault_clock_seconds)
            - on (vault) group_left quantile by (vault) (0.5, quorumvault_clock_seconds - timestamp(quorumvault_clock_seconds))
          ) > 600 and on (vault) count by (vault) (quorumvault_clock_seconds) >= 3
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "The clock of node {{ $labels.node }} ({{ $labels.dc }}) is wrong"
          description: >-
            The clock of node {{ $labels.node }} ({{ $labels.dc }}) differs from most others by over
            10 s. Above 30 s the node is not ready.
          condition: >-
            A node's clock differs from most others by over 10 seconds.
          runbook_url: "{{ $externalURL }}/user/runbooks/ClockSkew.md"
      # The probe's clock is known even if TLS or the storage refuses the backup service. The times
      # of the scrapes cancel out, so the clock of Prometheus does not matter.
      - alert: ServicesClockSkew
        expr: |-
          max by (vault) (abs(
            quorumvault_probe_clock_seconds - timestamp(quorumvault_probe_clock_seconds)
            - on (vault) group_left quantile by (vault) (0.5, quorumvault_clock_seconds - timestamp(quorumvault_clock_seconds))
          )) > 60 and count by (vault) (quorumvault_clock_seconds) >= 3
          or abs(quantile by (vault) (0.5, quorumvault_backup_clock_offset_seconds)) > 60
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "The clock of the services' machine is wrong"
          description: >-
            The clock of the backup service or the probe differs from the nodes' by
            {{ $value | humanizeDuration }}. Backups stop if TLS or the storage refuses it.
          condition: >-
            The clock of the probe or of the backup service differs from the nodes' by over a
            minute.
          runbook_url: "{{ $externalURL }}/user/runbooks/ServicesClockSkew.md"
      # The second case is the status's "0 more nodes may fail", unless ShareGiversShort says why.
      - alert: QuorumAtRisk
        expr: |-
          quorumvault:nodes_taking_part:count + quorumvault:nodes_unseen:count <= quorumvault:majority:count
          or quorumvault:nodes_usable:count + quorumvault:nodes_unseen:count <= quorumvault:majority:count
            unless max by (vault) (quorumvault_share_givers) <= max by (vault) (quorumvault_share_threshold)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "One more loss stops the vault"
          description: >-
            Only {{ $value }} nodes reach a majority and can serve clients. With three of five, one
            more loss stops the vault; with fewer, calls fail.
          condition: >-
            At most three nodes reach a majority and can serve clients.
          runbook_url: "{{ $externalURL }}/user/runbooks/QuorumAtRisk.md"
      - alert: NoLeader
        expr: |-
          label_replace(count by (vault) (max by (vault, shard) (quorumvault_raft_leader_known) == 0), "finding", "shards are not served", "", "")
          or label_replace(
            label_replace(count by (vault) (up{job="quorumvault"}), "shard", "all", "", "")
              unless on (vault) (quorumvault_raft_leader_known or quorumvault:nodes_unseen:count > 0),
            "finding", "nodes do not answer Prometheus", "", "")
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "No leader: {{ $value }} {{ $labels.finding }}"
          description: >-
            A shard without a leader cannot serve its accounts. `quorumvault cluster status` names
            the shards, and the nodes that have failed.
          condition: >-
            No node knows a leader of some shard, or no node answers Prometheus or the probe.
          runbook_url: "{{ $externalURL }}/user/runbooks/NoLeader.md"
      - alert: LeaderFlapping
        expr: |-
          count by (vault) (max by (vault, shard) (increase(quorumvault_raft_leader_changes_total[15m])) > 5)
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} shards keep changing their leader"
          description: >-
            Each of these shards changed its leader more than five times within 15 minutes. A
            restart explains one change.
          condition: >-
            A shard has changed its leader more than five times in 15 minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/LeaderFlapping.md"
      - alert: HSMDown
        expr: quorumvault_hsm_up == 0
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "The HSM of node {{ $labels.node }} ({{ $labels.dc }}) is away"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) cannot use its HSM. It gives no shares, and
            neither votes nor leads once it must write a stamp.
          condition: >-
            A node cannot use its HSM.
          runbook_url: "{{ $externalURL }}/user/runbooks/HSMDown.md"
      - alert: HSMErrors
        expr: |-
          sum without (operation) (rate(quorumvault_hsm_errors_total[5m])) > 0.05
          unless (
            sum without (operation) (quorumvault_hsm_errors_total - quorumvault_hsm_errors_total offset 1m) == 0
            unless sum without (operation) (rate(quorumvault_hsm_errors_total[5m] offset 10m)) > 0.05
          )
          or changes(quorumvault_hsm_sessions_lost_total[4m]) > 2
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The HSM of node {{ $labels.node }} ({{ $labels.dc }}) fails requests"
          description: >-
            More than three HSM requests a minute have failed on node {{ $labels.node }} ({{
            $labels.dc }}) for five minutes, or the node keeps losing its session.
          condition: >-
            Over three HSM requests a minute fail at a node, or it has lost its HSM session three
            times in four minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/HSMErrors.md"
      - alert: ShareGiversShort
        expr: max by (vault) (quorumvault_share_givers) <= max by (vault) (quorumvault_share_threshold)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "One more HSM lost stops the vault"
          description: >-
            No node sees more share servers than the three that an evaluation needs.
          condition: >-
            No node sees more than three seats that can give shares.
          runbook_url: "{{ $externalURL }}/user/runbooks/ShareGiversShort.md"
      - alert: FilesGone
        expr: max without (check) (quorumvault_check{check="files"}) == 0
        labels:
          severity: page
        annotations:
          summary: "Files of node {{ $labels.node }} ({{ $labels.dc }}) are gone"
          description: >-
            Files that node {{ $labels.node }} ({{ $labels.dc }}) keeps open were deleted, moved or
            replaced. Do not restart it: the process may have the only copy of their data.
          condition: >-
            Files that a node keeps open were deleted, moved or replaced.
          runbook_url: "{{ $externalURL }}/user/runbooks/FilesGone.md"
      - alert: DiskFull
        expr: |-
          max without (room) (quorumvault_disk_room{room=~"short|full"}) == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "The disk of node {{ $labels.node }} ({{ $labels.dc }}) is full"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) has too little free space on its disk or in
            its store. It leads nothing, and soon accepts no log entries. The other nodes may be
            nearly full too.
          condition: >-
            A node's disk or store is full or nearly full.
          runbook_url: "{{ $externalURL }}/user/runbooks/DiskFull.md"
      - alert: CapacityLimit
        expr: |-
          max by (vault, limit) (quorumvault_capacity_used_ratio) >= 0.7
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "The vault is near its limit {{ $labels.limit }}"
          description: >-
            A node uses {{ $value | humanizePercentage }} of the limit {{ $labels.limit }}.
          condition: >-
            A node uses 70 % or more of a fixed limit.
          runbook_url: "{{ $externalURL }}/user/runbooks/CapacityLimit.md"
      - alert: DiskSlow
        expr: |-
          quorumvault_disk_slow == 1
          or instance:quorumvault_disk_commit_seconds:p99_rate5m > 0.5
          unless (
            histogram_quantile(0.99, quorumvault_disk_commit_seconds_bucket - quorumvault_disk_commit_seconds_bucket offset 1m) <= 0.5
            unless instance:quorumvault_disk_commit_seconds:p99_rate5m offset 10m > 0.5
          )
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The disk of node {{ $labels.node }} ({{ $labels.dc }}) is slow"
          description: >-
            One in a hundred writes of node {{ $labels.node }} ({{ $labels.dc }}) takes over half a
            second, or one took over two seconds.
          condition: >-
            One in a hundred writes of a node takes over half a second, or a write has just taken
            over two seconds.
          runbook_url: "{{ $externalURL }}/user/runbooks/DiskSlow.md"
      - alert: StateHashMismatch
        expr: quorumvault_state_hash_agreement == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) has another state than its peers"
          description: >-
            At the same log index, the state hash of node {{ $labels.node }} ({{ $labels.dc }})
            differs from its peers'. Its disk, memory or software is faulty, or it is compromised.
          condition: >-
            A node's state hash differs from its peers' at the same log index.
          runbook_url: "{{ $externalURL }}/user/runbooks/StateHashMismatch.md"
      - alert: PeerLinkDown
        expr: |-
          max without (fault) (cause:quorumvault_link_faults:info{fault="down"})
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "No link between node {{ $labels.node }} ({{ $labels.dc }}) and {{ $labels.to }}"
          description: >-
            The network between node {{ $labels.node }} ({{ $labels.dc }}) and {{ $labels.to }} is
            broken or keeps failing, or one side refuses the other. Both sides answer Prometheus.
          condition: >-
            A link between two nodes that answer Prometheus is down, or has changed its state over
            six times in ten minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/PeerLinkDown.md"
      - alert: PeerSlow
        expr: |-
          max without (fault) (cause:quorumvault_link_faults:info{fault="slow"})
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The link between node {{ $labels.node }} ({{ $labels.dc }}) and {{ $labels.to }} is slow"
          description: >-
            The round trip between node {{ $labels.node }} ({{ $labels.dc }}) and {{ $labels.to }}
            takes over 0.4 s. The vault's timeouts are made for less.
          condition: >-
            The round trip between two nodes takes over 0.4 seconds.
          runbook_url: "{{ $externalURL }}/user/runbooks/PeerSlow.md"
      - alert: ReplicaLags
        expr: |-
          max by (vault, peer) (quorumvault_raft_lag_entries) > 5000
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.peer }} lags behind"
          description: >-
            Node {{ $labels.peer }} has been over 5,000 entries behind the leader of a shard for
            five minutes.
          condition: >-
            A node is over 5,000 log entries behind the leader of a shard.
          runbook_url: "{{ $externalURL }}/user/runbooks/ReplicaLags.md"
      - alert: AuthorityExpires
        expr: |-
          min by (vault) (quorumvault_tls_not_after_timestamp_seconds{certificate="authority"}) - time() < 730 * 86400
          and min by (vault) (quorumvault_tls_not_after_timestamp_seconds{certificate="authority"}) - time() >= 30 * 86400
        labels:
          severity: ticket
        annotations:
          summary: "The vault's CA expires within two years"
          description: >-
            A CA that the nodes trust expires within two years. Every installed app needs the next
            CA before that day.
          condition: >-
            A CA that the nodes trust expires in 30 days to two years.
          runbook_url: "{{ $externalURL }}/user/runbooks/AuthorityExpires.md"
      - alert: CertificateExpires
        expr: |-
          quorumvault_tls_not_after_timestamp_seconds{certificate!="public"} - time() < 30 * 86400
          and quorumvault_tls_not_after_timestamp_seconds - time() >= 7 * 86400
        labels:
          severity: ticket
        annotations:
          summary: "A certificate of node {{ $labels.node }} ({{ $labels.dc }}) expires within 30 days"
          description: >-
            The {{ $labels.certificate }} certificate that node {{ $labels.node }} ({{ $labels.dc
            }}) uses expires within 30 days. Then its holder is refused.
          condition: >-
            A certificate of a node, the CA or the backup service expires in 7 to 30 days.
          runbook_url: "{{ $externalURL }}/user/runbooks/CertificateExpires.md"
      # A public certificate may last only days. ACME clients renew before the last quarter of its life.
      - alert: CertificateExpiresSoon
        expr: |-
          quorumvault_tls_not_after_timestamp_seconds - time() < 7 * 86400
          unless quorumvault_tls_not_after_timestamp_seconds - time()
            > (quorumvault_tls_not_after_timestamp_seconds - quorumvault_tls_not_before_timestamp_seconds{certificate="public"}) / 4
        labels:
          severity: page
        annotations:
          summary: "A certificate of node {{ $labels.node }} ({{ $labels.dc }}) expires within 7 days"
          description: >-
            The {{ $labels.certificate }} certificate that node {{ $labels.node }} ({{ $labels.dc
            }}) uses expires within 7 days. Then its holder is refused.
          condition: >-
            A certificate expires within 7 days, and if it is a public one, at most a quarter of its
            life is left.
          runbook_url: "{{ $externalURL }}/user/runbooks/CertificateExpiresSoon.md"
      - alert: AuditTrailFailing
        expr: quorumvault_audit_failing == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) cannot write its audit trail"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) cannot write its audit trail.
            It refuses operators' changes, and keeps account events in its store.
          condition: >-
            A node cannot write its audit trail.
          runbook_url: "{{ $externalURL }}/user/runbooks/AuditTrailFailing.md"
      - alert: AuditLinesLost
        expr: time() - (quorumvault_audit_loss_timestamp_seconds > 0) < 1800
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) lost lines of its audit trail"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) lost lines of its audit trail.
            Its file was lost, or lines were removed before a sink had them.
          condition: >-
            A node has lost lines of its audit trail in the last 30 minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/AuditLinesLost.md"
      - alert: DutyFailing
        expr: quorumvault_duty_failing > 0 or increase(quorumvault_duty_errors_total[15m]) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The duty {{ $labels.duty }} fails or hangs at {{ $labels.instance }}"
          description: >-
            The background task {{ $labels.duty }} at {{ $labels.instance }} hangs, or has had an
            unexpected error in the last 15 minutes. The process keeps running.
          condition: >-
            A background task hangs, or has had an unexpected error in the last 15 minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/DutyFailing.md"
      - alert: ConfigurationRefused
        expr: quorumvault_configuration_refused == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) refused its new configuration"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) was asked to reload and found an error in its
            files. It goes on with its old configuration, but may not start again with these files.
          condition: >-
            A node has refused its files at the last reload.
          runbook_url: "{{ $externalURL }}/user/runbooks/ConfigurationRefused.md"
      # The nodes differ during every rotation and every change of the configuration.
      - alert: SettingsDiffer
        expr: |-
          count by (vault, setting) (count by (vault, setting, digest) (quorumvault_setting_info)) > 1
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The nodes differ in the setting: {{ $labels.setting }}"
          description: >-
            This setting has differed for an hour. A client may ask any node, so the weakest node
            decides. `quorumvault cluster status` names the nodes.
          condition: >-
            The nodes differ in a setting that must be equal.
          runbook_url: "{{ $externalURL }}/user/runbooks/SettingsDiffer.md"
      - alert: ChangeUnfinished
        expr: |-
          quorumvault_cluster_revision < on (vault) group_left max by (vault) (quorumvault_cluster_revision)
          or quorumvault_cluster_level < on (vault) group_left max by (vault) (quorumvault_cluster_level)
          or quorumvault_shards_joining > 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) has not finished a change of the vault"
          description: >-
            For an hour, node {{ $labels.node }} ({{ $labels.dc }}) has had an older cluster file
            than the others, or has not joined all shards.
          condition: >-
            A node has an older cluster file than another, or has not joined all shards.
          runbook_url: "{{ $externalURL }}/user/runbooks/ChangeUnfinished.md"
      - alert: NodeAlarm
        expr: |-
          quorumvault_host_alarms > 0 or quorumvault_log_lines_dropped_total - quorumvault_log_lines_dropped_total offset 1m > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) reports an alarm"
          description: >-
            For ten minutes, node {{ $labels.node }} ({{ $labels.dc }}) has reported an alarm or
            dropped log lines. `quorumvault cluster status` shows alarms, which may be about a peer.
          condition: >-
            A node reports an alarm, or drops log lines.
          runbook_url: "{{ $externalURL }}/user/runbooks/NodeAlarm.md"
      - alert: IssuerUnavailable
        expr: quorumvault_tenant_jwks_failing == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) cannot fetch the keys of a tenant"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) cannot fetch the keys of {{ $labels.tenant }}.
            It uses the last ones for 7 days, and cannot verify tokens with a newer key.
          condition: >-
            A node's last attempt to fetch a tenant's keys has failed.
          runbook_url: "{{ $externalURL }}/user/runbooks/IssuerUnavailable.md"
      - alert: DeliveryBacklog
        expr: quorumvault_delivery_backlog_seconds > 300
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) is behind with a sink or webhook"
          description: >-
            A {{ $labels.kind }} of node {{ $labels.node }} ({{ $labels.dc }}) is over 5 minutes behind.
            The audit trail keeps the backlog, within its retention limits.
          condition: >-
            A sink or webhook of a node is over five minutes behind.
          runbook_url: "{{ $externalURL }}/user/runbooks/DeliveryBacklog.md"
      - alert: ListenerFull
        expr: |-
          sum without (reason) (rate(quorumvault_connections_cut_total{reason=~"room|refused"}[5m])) > 0.1
          unless (
            sum without (reason) (quorumvault_connections_cut_total{reason=~"room|refused"} - quorumvault_connections_cut_total offset 1m) == 0
            unless sum without (reason) (rate(quorumvault_connections_cut_total{reason=~"room|refused"}[5m] offset 10m)) > 0.1
          )
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The {{ $labels.listener }} listener of node {{ $labels.node }} ({{ $labels.dc }}) is full"
          description: >-
            The {{ $labels.listener }} listener of node {{ $labels.node }} ({{ $labels.dc }}) has
            reached its limit, and has closed or refused connections for five minutes.
          condition: >-
            A node's listener is at its limit, and closes or refuses over six connections a minute.
          runbook_url: "{{ $externalURL }}/user/runbooks/ListenerFull.md"
      # It begins before the alerts that it inhibits, and outlasts their windows.
      - alert: CpuShort
        expr: |-
          instance:quorumvault_cpu_short:median5m
          or max_over_time(instance:quorumvault_cpu_short:median5m[5m])
            and on (instance) ALERTS{alertname="CpuShort",alertstate="firing"}
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) is short of CPU time"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) waits for a core over half of the time, so its
            links and its disk seem slow too. Check its CPU limit, and other programs on its machine.
          condition: >-
            For most of five minutes, a node has waited for a core over half of the time, and its
            event loop has been over a quarter of a second late.
          runbook_url: "{{ $externalURL }}/user/runbooks/CpuShort.md"
      - alert: EventLoopSlow
        # The histogram is the sum of all workers, in which one slow worker has too few ticks.
        expr: |-
          instance:quorumvault_loop_late_seconds:p99_rate5m > 0.25
          unless (
            histogram_quantile(0.99, quorumvault_loop_late_seconds_bucket - quorumvault_loop_late_seconds_bucket offset 1m) <= 0.25
            unless instance:quorumvault_loop_late_seconds:p99_rate5m offset 15m > 0.25
          )
          or quantile_over_time(0.5, quorumvault_loop_late_max_seconds[5m]) > 0.25
          unless (
            max_over_time(quorumvault_loop_late_max_seconds[1m]) <= 0.25
            unless quantile_over_time(0.5, quorumvault_loop_late_max_seconds[5m] offset 15m) > 0.25
          )
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The event loop of node {{ $labels.node }} ({{ $labels.dc }}) is late"
          description: >-
            For ten minutes, a worker of node {{ $labels.node }} ({{ $labels.dc }}) has often
            been over a quarter of a second late.
          condition: >-
            A node's event loop is often over a quarter of a second late.
          runbook_url: "{{ $externalURL }}/user/runbooks/EventLoopSlow.md"
      - alert: ErrorsHigh
        # At an overloaded node, `busy` does not count, because Overloaded reports it.
        expr: |-
          (
            (
              instance:quorumvault_requests_failed:ratio_rate5m > 0.05
              unless on (instance) max_over_time(quorumvault_overloaded[5m]) == 1
            )
            or sum without (code, route) (rate(quorumvault_requests_total{code=~"internal|no-quorum|hsm-unavailable|ledger-full"}[5m]))
              / sum without (code, route) (rate(quorumvault_requests_total[5m])) > 0.05
          )
          unless (
            sum without (code, route) (quorumvault_requests_total{code=~"internal|no-quorum|hsm-unavailable|ledger-full|busy"} - quorumvault_requests_total offset 1m)
              <= 0.05 * sum without (code, route) (quorumvault_requests_total - quorumvault_requests_total offset 1m)
            unless instance:quorumvault_requests_failed:ratio_rate5m offset 10m > 0.05
          )
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) answers with errors"
          description: >-
            For five minutes, more than one in twenty requests to node {{ $labels.node }} ({{
            $labels.dc }}) has failed with internal, no-quorum, hsm-unavailable, ledger-full or
            busy.
          condition: >-
            Over one in twenty requests to a node fail through a fault of the vault.
          runbook_url: "{{ $externalURL }}/user/runbooks/ErrorsHigh.md"
      - alert: SlowRequests
        expr: |-
          instance_route:quorumvault_request_seconds:p99_rate5m > 3.2
          unless (
            histogram_quantile(0.99, quorumvault_request_seconds_bucket - quorumvault_request_seconds_bucket offset 1m) <= 3.2
            unless instance_route:quorumvault_request_seconds:p99_rate5m offset 15m > 3.2
          )
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.route }} is slow on node {{ $labels.node }} ({{ $labels.dc }})"
          description: >-
            For ten minutes, one in a hundred {{ $labels.route }} requests to node {{ $labels.node
            }} ({{ $labels.dc }}) has taken over 3.2 s.
          condition: >-
            One in a hundred requests to a route of a node takes over 3.2 seconds.
          runbook_url: "{{ $externalURL }}/user/runbooks/SlowRequests.md"
      - alert: DrainedLong
        expr: quorumvault_draining == 1
        for: 30m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) has been drained for half an hour"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) has taken no client requests for half an
            hour. An operator may have forgotten to undrain it.
          condition: >-
            A node is drained.
          runbook_url: "{{ $externalURL }}/user/runbooks/DrainedLong.md"
      - alert: VersionsMixed
        expr: count by (vault) (count by (vault, version, commit) (quorumvault_build_info)) > 1
        for: 2h
        labels:
          severity: ticket
        annotations:
          summary: "The nodes run different versions"
          description: >-
            Nodes of different versions have run together for two hours. That is meant for upgrades
            only.
          condition: >-
            The nodes run different versions.
          runbook_url: "{{ $externalURL }}/user/runbooks/VersionsMixed.md"
      # The median, so that a node that was away or has a wrong clock does not decide.
      - alert: BackupOld
        expr: |-
          time() - quantile by (vault) (0.5, quorumvault_backup_timestamp_seconds) > 3 * 3600
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "The vault has no recent backup"
          description: >-
            No backup of the last three hours is stored. A restore would lose every registration
            since the last one.
          condition: >-
            Most nodes know of no backup from the last three hours.
          runbook_url: "{{ $externalURL }}/user/runbooks/BackupOld.md"
      - alert: BackupLost
        expr: |-
          time() - (quantile by (vault) (0.5, quorumvault_backup_lost_timestamp_seconds) > 0) < 86400
        labels:
          severity: ticket
        annotations:
          summary: "A backup has vanished from the storage"
          description: >-
            Within the last day, the newest backup was deleted or damaged. A new one may have been
            made, but whatever removed the old one can remove that too.
          condition: >-
            In the last day, the newest backup of a storage was found missing or damaged, and it has
            not returned.
          runbook_url: "{{ $externalURL }}/user/runbooks/BackupLost.md"
      - alert: EndedListsOld
        expr: |-
          time() - quantile by (vault) (0.5, quorumvault_backup_ended_timestamp_seconds) > 600
          and max by (vault) (quorumvault_backup_timestamp_seconds) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Locks and deletions are not backed up"
          description: >-
            No lists of ended registrations were stored for ten minutes. A restore would bring
            back the accounts that were locked or deleted since.
          condition: >-
            The vault has a backup, but its locks and deletions were not backed up in the last ten
            minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/EndedListsOld.md"

  - name: quorumvault-users
    rules:
      # The calls of users that pass each of two steps: their token is accepted, and their account has a
      # key. A login shows its token twice. Attempts that find no key are subtracted, because one stuck
      # phone repeats them, and so are the probe's own sign-ins.
      - record: step:quorumvault_calls_passed:increase10m
        expr: |-
          label_replace(
            sum by (vault, tenant) (
              increase(quorumvault_tenant_tokens_total{result="accepted",tenant!="quorumvault-probe"}[10m])
              or -increase(quorumvault_tenant_not_registered_total{tenant!="quorumvault-probe"}[10m])
              or -increase(quorumvault_probe_sign_ins_total[10m])) / 2,
            "step", "token", "", "")
          or label_replace(
            sum by (vault, tenant) (increase(quorumvault_tenant_guesses_total{charged="yes",tenant!="quorumvault-probe"}[10m])),
            "step", "key", "", "")
      # The same for a typical ten minutes of the last hour. A short rush does not move the median.
      - record: step:quorumvault_calls_passed:median1h
        expr: |-
          quantile_over_time(0.5, step:quorumvault_calls_passed:increase10m[1h])
      # Only a busy tenant has this series. The total leaves out a tenant that is being set up. The
      # value is the hour's highest median, because silence soon lowers the median.
      - record: step:quorumvault_calls_passed:busy10m
        expr: |-
          max_over_time(step:quorumvault_calls_passed:median1h[1h])
          and step:quorumvault_calls_passed:median1h >= 20
          and sum_over_time(step:quorumvault_calls_passed:increase10m[1h:10m]) >= 100
      # The requests that fail at each step. Of the refused tokens, the most frequent result counts.
      - record: step:quorumvault_requests_failed:increase10m
        expr: |-
          label_replace(
            topk by (vault, tenant) (1, sum by (vault, tenant, result) (increase(quorumvault_tenant_tokens_total{result!="accepted"}[10m])) > 0),
            "step", "token", "", "")
          or label_replace(sum by (vault, tenant) (increase(quorumvault_tenant_not_registered_total[10m])) > 0, "step", "key", "", "")
      # Accounts whose last guess was wrong. Every node counts all of them, and the median leaves out
      # a node that is catching up. The last clause stands in while a node has not counted exhaustions for
      # the whole window, as in an upgrade. It misses one loss for each earlier victim that registers anew.
      - record: quorumvault:accounts_lost:increase15m
        expr: |-
          clamp_min(quantile by (vault) (0.5,
            sum by (vault, instance) (
              increase(quorumvault_exhaustions_total[15m]) - increase(quorumvault_exhaustions_undone_total[15m])
              unless count_over_time(quorumvault_exhaustions_total[15m]) < count_over_time(quorumvault_lockouts_total[15m]))
            or sum by (vault, instance) (
              increase(quorumvault_lockouts_total[15m]) or delta(quorumvault_records{state="exhausted"}[15m]))), 0)
      # A tenant's counter includes last guesses that were right, which are frequent after a restore. So
      # it is scaled down if the vault has lost fewer accounts than the tenants' counters say.
      - record: tenant:quorumvault_accounts_lost:increase15m
        expr: |-
          sum by (vault, tenant) (increase(quorumvault_tenant_last_guesses_total[15m])) * on (vault) group_left () (
            quorumvault:accounts_lost:increase15m / sum by (vault) (increase(quorumvault_tenant_last_guesses_total[15m])) < 1
            or group by (vault) (last_over_time(quorumvault_tenant_last_guesses_total[15m])))
      # An attacker can add logins, so logins never explain more losses than this: 30, and one for every
      # 100,000 keys in the vault. It must outlast the nodes as long as the counts of losses do.
      - record: quorumvault:accounts_lost:ceiling15m
        expr: |-
          30 + quantile by (vault) (0.5, sum by (vault, instance) (last_over_time(quorumvault_records{state="active"}[15m]))) / 100000
          or 30 * group by (vault) (last_over_time(quorumvault_tenant_proofs_total[15m]))
      # The losses that forgetful users explain: 2 % of the logins, up to the ceiling.
      - record: tenant:quorumvault_accounts_lost:usual15m
        expr: |-
          clamp_max(
            0.02 * sum by (vault, tenant) (increase(quorumvault_tenant_proofs_total{tenant!="quorumvault-probe"}[15m]))
              / on (vault) group_left quorumvault:accounts_lost:ceiling15m, 1)
          * on (vault) group_left quorumvault:accounts_lost:ceiling15m
      - record: quorumvault:accounts_lost:usual15m
        expr: |-
          sum by (vault) (tenant:quorumvault_accounts_lost:usual15m) or 0 * quorumvault:accounts_lost:increase15m
      # The usual losses that really happened.
      - record: quorumvault:accounts_lost:explained15m
        expr: quorumvault:accounts_lost:increase15m < quorumvault:accounts_lost:usual15m or quorumvault:accounts_lost:usual15m
      # Either the probe's token fails, or failures have replaced the calls of a busy tenant. Anybody
      # can send bad tokens, so they count only while calls do not pass. An outage soon makes the tenant
      # look quiet, so the clause with ALERTS keeps the page while failures outnumber calls 400 to 1.
      - alert: TokensRefused
        expr: |-
          label_replace(max by (vault, tenant, result) (quorumvault_probe_sign_in_failures{step="token"} >= 3), "source", "probe", "", "")
          or label_replace(
            max by (vault, tenant, result) (
              step:quorumvault_requests_failed:increase10m{step="token"}
                > ignoring (result) group_left step:quorumvault_calls_passed:busy10m / 4
              unless on (vault, tenant)
                step:quorumvault_calls_passed:increase10m{step="token"} >= 1 + step:quorumvault_calls_passed:median1h / 50
              or on (vault, tenant) (
                max_over_time(ALERTS{alertname="TokensRefused",alertstate="firing",source="users"}[5m])
                and on (vault, tenant) max_over_time(step:quorumvault_requests_failed:increase10m{step="token"}[20m])
                unless on (vault, tenant)
                  step:quorumvault_calls_passed:increase10m{step="token"} >= on (vault, tenant)
                    clamp_min(max by (vault, tenant) (max_over_time(step:quorumvault_requests_failed:increase10m{step="token"}[20m])) / 400, 1))),
            "source", "users", "", "")
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "All tokens of the tenant {{ $labels.tenant }} are refused (failed check: {{ $labels.result }})"
          description: >-
            The vault refuses the tokens that {{ $labels.tenant }} issues for the {{ $labels.source
            }}. The tenant's issuer or its settings have probably changed.
          condition: >-
            The probe's fresh tokens were refused in three rounds in a row, or refused tokens have
            replaced almost all calls of a busy tenant for ten minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/TokensRefused.md"
      # The same rule for the second step.
      - alert: AccountsNotFound
        expr: |-
          label_replace(max by (vault, tenant) (quorumvault_probe_sign_in_failures{step="key"} >= 3), "source", "probe", "", "")
          or label_replace(
            max by (vault, tenant) (
              step:quorumvault_requests_failed:increase10m{step="key"}
                > ignoring (result) group_left step:quorumvault_calls_passed:busy10m / 4
              unless on (vault, tenant)
                step:quorumvault_calls_passed:increase10m{step="key"} >= 1 + step:quorumvault_calls_passed:median1h / 50
              or on (vault, tenant) (
                max_over_time(ALERTS{alertname="AccountsNotFound",alertstate="firing",source="users"}[5m])
                and on (vault, tenant) max_over_time(step:quorumvault_requests_failed:increase10m{step="key"}[20m])
                unless on (vault, tenant)
                  step:quorumvault_calls_passed:increase10m{step="key"} >= on (vault, tenant)
                    clamp_min(max by (vault, tenant) (max_over_time(step:quorumvault_requests_failed:increase10m{step="key"}[20m])) / 400, 1))),
            "source", "users", "", "")
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "No recovery of the tenant {{ $labels.tenant }} finds a key"
          description: >-
            The tokens that {{ $labels.tenant }} issues for the {{ $labels.source }} are valid, but
            name only accounts without a key. The tenant's issuer has probably changed its user ids
            (sub).
          condition: >-
            The probe's test account had no key in three rounds in a row, or accounts without a key
            have replaced almost all recoveries of a busy tenant for ten minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/AccountsNotFound.md"
      - alert: TokenCommandFailing
        expr: |-
          max by (vault, tenant) (quorumvault_probe_sign_in_failures{step="command"}) >= 5
        for: 30s
        labels:
          severity: ticket
        annotations:
          summary: "The probe gets no token of the tenant {{ $labels.tenant }}"
          description: >-
            The token command of {{ $labels.tenant }} gives no fresh token, so the probe cannot test
            that tenant's sign-in. The tenant's issuer may be down. The log of the probe has the
            reason.
          condition: >-
            A tenant's token command gave no fresh token in five runs in a row, which take eight minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/TokenCommandFailing.md"
      # A stranger can cause the results token, alg, kid and signature. All others need a valid
      # signature.
      - alert: UsersFailing
        expr: |-
          label_replace(
            sum by (vault, tenant) (increase(quorumvault_tenant_tokens_total{result!~"accepted|token|alg|kid|signature"}[1h]))
              > 2000 + sum by (vault, tenant) (increase(quorumvault_tenant_tokens_total{result="accepted"}[1h])),
            "finding", "many refused tokens", "", "")
          or label_replace(
            tenant:quorumvault_accounts_lost:increase15m > 4.5 + 4 * tenant:quorumvault_accounts_lost:usual15m,
            "finding", "more lost accounts than usual", "", "")
        labels:
          severity: ticket
        annotations:
          summary: "The tenant {{ $labels.tenant }} has {{ $labels.finding }}"
          description: >-
            Some users of {{ $labels.tenant }} are failing, although others may be served.
          condition: >-
            In an hour, a tenant's validly signed but refused tokens outnumber its accepted ones by
            over 2,000, or in 15 minutes it loses five accounts plus four times the usual number.
          runbook_url: "{{ $externalURL }}/user/runbooks/UsersFailing.md"
      # A short window finds a fast attack, and a long one a slow attack. The clause for the whole vault
      # finds a caller that hangs up before the node has learnt the outcome of its guess.
      - alert: GuessesRunningOut
        expr: |-
          tenant:quorumvault_accounts_lost:increase15m > 12 + 4 * tenant:quorumvault_accounts_lost:usual15m
          or sum_over_time(tenant:quorumvault_accounts_lost:increase15m[3h:15m])
            > 25 + 3 * sum_over_time(tenant:quorumvault_accounts_lost:usual15m[3h:15m])
          or on (vault) label_replace(
            quorumvault:accounts_lost:increase15m > 20 + 4 * quorumvault:accounts_lost:usual15m
            or sum_over_time(quorumvault:accounts_lost:increase15m[3h:15m])
              > 40 + 3 * sum_over_time(quorumvault:accounts_lost:usual15m[3h:15m]),
            "tenant", "unknown", "", "")
        labels:
          severity: page
        annotations:
          summary: "Accounts of the tenant {{ $labels.tenant }} are running out of guesses"
          description: >-
            Far more accounts than usual have used all guesses in 15 minutes or 3 hours. Their keys
            are destroyed when the grace period ends. `quorumvault cluster guesses` shows the caller.
          condition: >-
            A tenant loses over 12 accounts plus four times the usual number in 15 minutes, or over
            25 plus three times the usual number in three hours; for the whole vault, the numbers
            are 20 and 40.
          runbook_url: "{{ $externalURL }}/user/runbooks/GuessesRunningOut.md"
      # It counts the accounts that will be locked. The locks themselves come a day too late for a page,
      # and after a restart they come all at once.
      - alert: LockoutSpike
        expr: |-
          quorumvault:accounts_lost:increase15m > 20 + 4 * max_over_time(quorumvault:accounts_lost:explained15m[1d])
        labels:
          severity: page
        annotations:
          summary: "Many accounts are losing their keys"
          description: >-
            Far more accounts than usual ran out of guesses within 15 minutes, and are locked when the
            grace period ends. Either an attacker guesses passwords, or an app sends wrong ones.
          condition: >-
            In 15 minutes, the vault loses over 20 accounts plus four times the most losses that
            forgetful users explained in any 15 minutes of the last day.
          runbook_url: "{{ $externalURL }}/user/runbooks/LockoutSpike.md"

  - name: quorumvault-long-windows
    rules:
      - record: tenant:quorumvault_recent_removals:sum
        expr: sum by (vault, tenant, window) (quorumvault_tenant_recent_removals)
      - record: quorumvault:keys:median
        expr: quantile by (vault) (0.5, sum by (vault, instance) (quorumvault_records{state="active"}))
      # The limits are those of node/monitoring/removals.py. The last clause excuses a daily job that
      # erases closed accounts, unless it grows fast, takes a large share of the keys, or was undone.
      - record: tenant:quorumvault_recent_removals:unusual
        expr: |-
          (
            tenant:quorumvault_recent_removals:sum > 30 + 10 * sum by (vault, tenant, window) (quorumvault_tenant_recent_logins)
            or tenant:quorumvault_recent_removals:sum{window="20m"} > on (vault) group_left 30 + quorumvault:keys:median / 5000
            or tenant:quorumvault_recent_removals:sum{window="3h"} > on (vault) group_left 30 + quorumvault:keys:median / 500
          ) unless (
            tenant:quorumvault_recent_removals:sum < 2 * max_over_time(tenant:quorumvault_recent_removals:sum[2h] offset 23h)
            and tenant:quorumvault_recent_removals:sum < on (vault) group_left quorumvault:keys:median / 500
            unless on (vault, tenant) sum by (vault, tenant) (increase(quorumvault_tenant_key_changes_total{change="undone"}[1d])) > 30)
      # An accident may be over in seconds, so the page stays for three hours.
      - alert: MassDeletion
        expr: |-
          max by (vault, tenant) (
            max_over_time(tenant:quorumvault_recent_removals:unusual{window="20m"}[160m])
            or max_over_time(tenant:quorumvault_recent_removals:unusual[20m]))
        labels:
          severity: page
        annotations:
          summary: "Many keys of the tenant {{ $labels.tenant }} were deleted or replaced"
          description: >-
            Far more keys of {{ $labels.tenant }} than usual were deleted or replaced. Stop the
            program that does it. The tenant can undo a deletion for a week, unless it was final.
          condition: >-
            In 20 minutes or three hours, over 30 more keys of a tenant were deleted or replaced than
            its logins or the size of the vault explain.
          runbook_url: "{{ $externalURL }}/user/runbooks/MassDeletion.md"
      # The next try may come at any time, as group_interval says, so a failure counts until a delivery.
      # Alertmanager adds receiver_name only with --enable-feature=receiver-name-in-metrics. Without it,
      # a delivery may have been another receiver's.
      - alert: NotificationsFailing
        expr: |-
          sum by (integration, receiver_name) (increase(alertmanager_notifications_failed_total[5m])) > 0
          or sum by (integration, receiver_name) (increase(alertmanager_notifications_failed_total[1h])) > 0
            and on (integration, receiver_name) ALERTS{alertname="NotificationsFailing"}
            unless on (integration, receiver_name) changes(
              (alertmanager_notification_requests_total{receiver_name!=""} - alertmanager_notification_requests_failed_total)[10m:1m]) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Alertmanager cannot notify through {{ $labels.integration }}"
          description: >-
            Alertmanager has failed to deliver a notification, and has not recovered for ten minutes.
            Its log has the receiver's answer.
          condition: >-
            Alertmanager has failed to deliver a notification in the last five minutes, or in the
            last hour without a later delivery to that receiver.
          runbook_url: "{{ $externalURL }}/user/runbooks/NotificationsFailing.md"
      # A trend is too steep after a large file was removed, or with less than six hours of data. So the
      # room that was really lost in six hours must fill the rest in four days too.
      - alert: DiskFillsSoon
        expr: |-
          predict_linear(quorumvault_disk_free_bytes[6h], 4 * 86400) < 0
            and 16 * ((quorumvault_disk_free_bytes offset 6h or max_over_time(quorumvault_disk_free_bytes[6h])) - quorumvault_disk_free_bytes)
              > quorumvault_disk_free_bytes
          or predict_linear(quorumvault_store_used_bytes[6h], 4 * 86400) > quorumvault_store_size_bytes
            and 16 * (quorumvault_store_used_bytes - min_over_time(quorumvault_store_used_bytes[6h]))
              > quorumvault_store_size_bytes - quorumvault_store_used_bytes
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The disk of node {{ $labels.node }} ({{ $labels.dc }}) is full within four days"
          description: >-
            At the rate of the last six hours, the disk or the store of node {{ $labels.node }} ({{
            $labels.dc }}) is full within four days.
          condition: >-
            At the rate of the last six hours, a node's disk or store is full within four days.
          runbook_url: "{{ $externalURL }}/user/runbooks/DiskFillsSoon.md"
      - alert: BudgetViolation
        expr: increase(quorumvault_budget_violations_total[1h]) > 0
        labels:
          severity: page
        annotations:
          summary: "The log broke a rule on node {{ $labels.node }} ({{ $labels.dc }})"
          description: >-
            The ledger of node {{ $labels.node }} ({{ $labels.dc }}) refused something that the
            replicated log allowed, such as a guess beyond the limit. No honest leader writes that.
          condition: >-
            In the last hour, a node's ledger has refused something that the replicated log allowed.
          runbook_url: "{{ $externalURL }}/user/runbooks/BudgetViolation.md"
      - alert: WrongShares
        expr: |-
          sum by (vault, seat) (increase(quorumvault_wrong_shares_total[1h])) > 0
        labels:
          severity: page
        annotations:
          summary: "Seat {{ $labels.seat }} gave a wrong share"
          description: >-
            A node found a wrong share of seat {{ $labels.seat }}. That seat has wrong keys, or it
            is compromised.
          condition: >-
            A node has found a wrong share in the last hour.
          runbook_url: "{{ $externalURL }}/user/runbooks/WrongShares.md"
      - alert: BrokenSeals
        expr: increase(quorumvault_broken_seals_total[1h]) > 0
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) cannot decrypt a registration"
          description: >-
            A sealed registration could not be decrypted on node {{ $labels.node }} ({{ $labels.dc
            }}). Its HSM has another seal key, or the record was altered.
          condition: >-
            A node could not decrypt a registration in the last hour.
          runbook_url: "{{ $externalURL }}/user/runbooks/BrokenSeals.md"
      - alert: ShareDisagreement
        expr: increase(quorumvault_share_disagreements_total[1h]) > 0
        labels:
          severity: page
        annotations:
          summary: "Shares disagree on node {{ $labels.node }} ({{ $labels.dc }})"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) refused an evaluation because its shares
            disagree. Too few seats answered to say which one is wrong.
          condition: >-
            In the last hour, a node has refused an evaluation because its shares disagreed.
          runbook_url: "{{ $externalURL }}/user/runbooks/ShareDisagreement.md"
      - alert: RestartLoop
        expr: |-
          changes(process_start_time_seconds{job="quorumvault"}[30m]) > 2
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) keeps restarting"
          description: >-
            Node {{ $labels.node }} ({{ $labels.dc }}) has started more than twice within half an
            hour. The last log line before each start says why.
          condition: >-
            A node has started more than twice in half an hour.
          runbook_url: "{{ $externalURL }}/user/runbooks/RestartLoop.md"
