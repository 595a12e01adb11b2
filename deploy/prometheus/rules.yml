# Alerts of the vault. `severity: page` needs action now, `ticket` can wait for working hours.
# Each alert has a page in docs/runbooks/ and cases in tests/deploy/alert_cases.yml.
# Nodes are scraped as the job "quorumvault" with the labels node and dc. The recording rules stand
# first in the same group, so that alerts use values of the same moment. The links to runbooks need
# Prometheus's option --web.user-assets (docs/reference/alerts.md).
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
          count(up{job="quorumvault"})
      # A Prometheus with one target, such as a site's own, cannot judge the vault.
      - record: quorumvault:majority:count
        expr: |-
          vector(3) and quorumvault:nodes:count > 1
      # A node that is cut off from its peers still answers Prometheus. It counts only if it reaches
      # a majority and has a valid certificate.
      - record: quorumvault:nodes_taking_part:count
        expr: |-
          count(quorumvault_stepping == 1 and on (instance) avg by (instance) (quorumvault_peer_connected) >= 0.5
            unless on (instance) quorumvault_check{check="certificate"} == 0)
          or vector(0)
      # The nodes that `cluster status` counts on (node/monitoring/judge.py).
      - record: quorumvault:nodes_usable:count
        expr: |-
          count(quorumvault_stepping == 1 and on (instance) avg by (instance) (quorumvault_peer_connected) >= 0.5
            unless on (instance) (
              quorumvault_check{check=~"hsm|quorum|caught-up|state-hash|certificate|client-listener|clock|public-certificate|tenant-keys"} == 0
              or quorumvault_disk_room{room="full"} == 1
              or quorumvault_shards_joining > 0))
          or vector(0)
      # Nodes that do not answer Prometheus, although they have just served the probe. Several nodes
      # may have one dc. The window is longer than the `for` of MonitoringBlind, so that a slow probe
      # cannot keep all pages pending.
      - record: quorumvault:nodes_unseen:count
        expr: |-
          sum(
            count by (dc) (max by (dc, node) (
              quorumvault_probe_success == 1 and on (instance) changes(quorumvault_probe_timestamp_seconds[150s]) > 0))
            - sum by (dc) (up{job="quorumvault"}) > 0)
          or vector(0)
      # The links that are slow, or that are down although both of their nodes answer Prometheus.
      - record: link:quorumvault_link_faults:info
        expr: |-
          (
            label_replace(quorumvault_peer_connected == 0 or changes(quorumvault_peer_connected[10m]) > 6, "fault", "down", "", "")
            and on (peer) label_replace(quorumvault_stepping, "peer", "$1", "node", "(.+)")
          )
          or label_replace(quorumvault_peer_rtt_seconds > 0.4, "fault", "slow", "", "")
      # If three links to or from one node have a fault, the cause is at that node.
      - record: node:quorumvault_link_faults:count
        expr: |-
          count by (node, fault) (link:quorumvault_link_faults:info) > 2
          or count by (node, fault) (label_replace(link:quorumvault_link_faults:info, "node", "$1", "peer", "(.+)")) > 2
      # One series for each such node, and one for each faulty link that no such node explains.
      - record: cause:quorumvault_link_faults:info
        expr: |-
          label_replace(
            node:quorumvault_link_faults:count
              * on (node) group_left (dc, instance, job) topk by (node) (1, quorumvault_stepping),
            "to", "most other nodes", "", "")
          or label_replace(
            link:quorumvault_link_faults:info
            unless on (node, fault) node:quorumvault_link_faults:count
            unless on (peer, fault) label_replace(node:quorumvault_link_faults:count, "peer", "$1", "node", "(.+)"),
            "to", "node $1", "peer", "(.+)")
      - record: quorumvault:failures_tolerated:min
        expr: |-
          clamp_min(
            quorumvault:nodes_usable:count - floor(quorumvault:nodes:count / 2) - 1
            < (max(quorumvault_share_givers) - max(quorumvault_share_threshold))
            or max(quorumvault_share_givers) - max(quorumvault_share_threshold)
            or vector(0), 0)
      # The calls of users that pass each of two steps: their token is accepted, and their account has
      # a key. The average call shows its token three times.
      - record: step:quorumvault_calls_passed:increase5m
        expr: |-
          label_replace(
            sum by (tenant) (increase(quorumvault_tenant_tokens_total{result="accepted",tenant!="quorumvault-probe"}[5m])) / 3,
            "step", "token", "", "")
          or label_replace(
            sum by (tenant) (increase(quorumvault_tenant_guesses_total{charged="yes",tenant!="quorumvault-probe"}[5m])),
            "step", "key", "", "")
      - record: step:quorumvault_calls_passed:avg1h
        expr: avg_over_time(step:quorumvault_calls_passed:increase5m[1h])
      # How many should pass in five minutes: as many as in the last hour if that was too busy for a
      # few phones, and else as many as found a key a week ago.
      - record: step:quorumvault_calls_passed:expected5m
        expr: |-
          step:quorumvault_calls_passed:avg1h > 25
          or step:quorumvault_calls_passed:avg1h{step="key"} offset 7d
          or label_replace(step:quorumvault_calls_passed:avg1h{step="key"} offset 7d, "step", "token", "", "")
      - record: tenant:quorumvault_tokens_accepted:sum
        expr: sum by (tenant) (quorumvault_tenant_tokens_total{result="accepted"})
      # A Prometheus without data has only the nodes' average since their start. It uses that from its
      # 5th to its 15th minute, if most of that many calls fail. The added hour keeps a new process low.
      - record: step:quorumvault_calls_passed:since_start5m
        expr: |-
          label_replace(
            sum by (tenant) (
              quorumvault_tenant_tokens_total{result="accepted",tenant!="quorumvault-probe"} offset 5m
                / on (instance) group_left max by (instance) (time() - process_start_time_seconds{job="quorumvault"} offset 5m + 3600)) * 300 / 3
              < sum by (tenant) (increase(quorumvault_tenant_tokens_total{result!="accepted"}[5m])) / 2,
            "step", "token", "", "")
          unless on (tenant) last_over_time(tenant:quorumvault_tokens_accepted:sum[1d] offset 15m)
      # A short rush must not become usual, so this is at most twice the day's average.
      - record: step:quorumvault_calls_passed:usual5m
        expr: |-
          step:quorumvault_calls_passed:expected5m < 2 * avg_over_time(step:quorumvault_calls_passed:increase5m[1d])
          or 2 * avg_over_time(step:quorumvault_calls_passed:increase5m[1d]) and step:quorumvault_calls_passed:expected5m
          or step:quorumvault_calls_passed:since_start5m > 25 and step:quorumvault_calls_passed:avg1h == 0
      - record: quorumvault:tokens_of_no_tenant:increase1m
        expr: |-
          60 * (sum(rate(quorumvault_requests_total{code="token"}[5m]))
            - (sum(rate(quorumvault_tenant_tokens_total{result!="accepted"}[5m])) or vector(0)))
      # Tokens of no known issuer could be those of any tenant, so each has them as the result "iss".
      - record: result:quorumvault_tokens_refused:increase5m
        expr: |-
          sum by (tenant, result) (increase(quorumvault_tenant_tokens_total{result!="accepted"}[5m]))
          or label_replace(group by (tenant) (quorumvault_tenant_keys), "result", "iss", "", "")
            * on () group_left quorumvault:tokens_of_no_tenant:increase1m * 5
      # The requests that fail at each step. Of the refused tokens, the most frequent result counts.
      - record: step:quorumvault_requests_failed:increase5m
        expr: |-
          label_replace(topk by (tenant) (1, result:quorumvault_tokens_refused:increase5m), "step", "token", "", "")
          or label_replace(sum by (tenant) (increase(quorumvault_tenant_not_registered_total[5m])), "step", "key", "", "")
      # This is 1 while no call passes, or very few beside both the usual and the failing ones, and else 0.
      - record: step:quorumvault_calls_missing:bool
        expr: |-
          step:quorumvault_calls_passed:increase5m <= bool max_over_time(step:quorumvault_calls_passed:usual5m[1h]) / 50
            and step:quorumvault_calls_passed:increase5m <= sum without (result) (step:quorumvault_requests_failed:increase5m) / 100
          or step:quorumvault_calls_passed:increase5m == bool 0
      # The usual calls if enough requests fail to take their place, and else 0. The usual number fades
      # in an hour of silence, so the failures are compared with that hour's highest.
      - record: step:quorumvault_calls_replaced:usual5m
        expr: |-
          step:quorumvault_calls_passed:usual5m * on (tenant, step) group_right () (
            step:quorumvault_requests_failed:increase5m
              > bool on (tenant, step) group_left max_over_time(step:quorumvault_calls_passed:usual5m[1h]) / 4)
      # Adds those up until calls pass again, so an outage pages all night, and after a gap in the data.
      - record: step:quorumvault_calls_replaced:sum
        expr: |-
          (
            (step:quorumvault_calls_replaced:sum > 0)
              + step:quorumvault_calls_replaced:usual5m * (time() - timestamp(step:quorumvault_calls_replaced:sum)) / 300
            or last_over_time(step:quorumvault_calls_replaced:sum[1h]) > 0
            or step:quorumvault_calls_replaced:usual5m
          )
          * on (tenant, step) group_left step:quorumvault_calls_missing:bool
          and on (tenant) quorumvault_tenant_keys
      # Accounts whose last guess was wrong. Every node counts all of them, and the median leaves out
      # a node that is catching up.
      - record: quorumvault:accounts_lost:increase15m
        expr: |-
          clamp_min(quantile(0.5, sum by (instance) (
            increase(quorumvault_lockouts_total[15m]) or delta(quorumvault_records{state="exhausted"}[15m]))), 0)
      # A tenant's counter includes last guesses that were right, which are frequent after a restore.
      - record: tenant:quorumvault_accounts_lost:increase15m
        expr: |-
          sum by (tenant) (increase(quorumvault_tenant_last_guesses_total[15m])) * scalar(
            quorumvault:accounts_lost:increase15m / sum(increase(quorumvault_tenant_last_guesses_total[15m])) < 1
            or vector(1))
      - record: tenant:quorumvault_logins:increase15m
        expr: sum by (tenant) (increase(quorumvault_tenant_proofs_total{tenant!="quorumvault-probe"}[15m]))
      # Losses for each login. The constants pull the ratio of a tenant with few logins towards 2 %.
      - record: tenant:quorumvault_accounts_lost:ratio1d
        expr: |-
          (sum_over_time(tenant:quorumvault_accounts_lost:increase15m[1d:15m]) + 4)
          / (sum_over_time((tenant:quorumvault_logins:increase15m and tenant:quorumvault_accounts_lost:increase15m)[1d:15m]) + 200)
      # The losses that forgetful users explain. The lower of an old and a recent ratio counts, up to
      # 3 %, so that a slow or repeated attack does not become usual.
      - record: tenant:quorumvault_accounts_lost:expected15m
        expr: |-
          tenant:quorumvault_logins:increase15m * clamp_max(
            (tenant:quorumvault_accounts_lost:ratio1d offset 12d or tenant:quorumvault_accounts_lost:ratio1d offset 7d)
              < tenant:quorumvault_accounts_lost:ratio1d offset 15m
            or tenant:quorumvault_accounts_lost:ratio1d offset 15m, 0.03)
          or tenant:quorumvault_logins:increase15m * 0.02
      # An attacker can add logins, so they explain at most 2 % of ten times the logins of the week's
      # busy hours. That leaves room for a password reminder, and the 30 for a tenant's launch.
      - record: tenant:quorumvault_accounts_lost:usual15m
        expr: |-
          clamp_min(0.02 * 10 * quantile_over_time(0.75, tenant:quorumvault_logins:increase15m[7d:1h]), 30)
            < tenant:quorumvault_accounts_lost:expected15m
          or tenant:quorumvault_accounts_lost:expected15m
      - record: quorumvault:accounts_lost:usual15m
        expr: sum(tenant:quorumvault_accounts_lost:usual15m) or vector(0)
      # The usual losses that really happened. Only they become locks.
      - record: quorumvault:accounts_lost:explained15m
        expr: quorumvault:accounts_lost:increase15m < quorumvault:accounts_lost:usual15m or quorumvault:accounts_lost:usual15m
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
      - alert: Watchdog
        expr: |-
          vector(1) unless on () absent_over_time(up{job="quorumvault"}[2m])
        labels:
          severity: ticket
        annotations:
          summary: "Alerting works"
          description: >-
            This alert fires as long as Prometheus stores new samples. If it stops arriving,
            Prometheus, Alertmanager or the connection between them is broken.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/MonitoringBlind.md"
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
          runbook_url: "{{ $externalURL }}/user/runbooks/NodeNotReady.md"
      # An overloaded vault turns the probe away too, which Overloaded reports.
      - alert: ClientsRefused
        expr: |-
          sum(quorumvault_ready) + quorumvault:nodes_unseen:count < max(quorumvault_share_threshold)
            unless quorumvault:nodes:count == 1
          or (
            sum(max by (node) (quorumvault_probe_success)) < max(quorumvault_share_threshold)
            unless on () max_over_time(quorumvault_overloaded[1m]) == 1
          )
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Fewer than three nodes serve clients"
          description: >-
            Fewer than three nodes are ready, or the probe succeeds at fewer than three. Clients
            cannot register, and may be unable to recover their keys.
          runbook_url: "{{ $externalURL }}/user/runbooks/ClientsRefused.md"
      # A node is ready while it serves any tenant, even if that is only the probe. If too few nodes
      # are ready, ClientsRefused pages instead.
      - alert: TenantRefused
        expr: |-
          scalar(sum(quorumvault_ready))
            - count by (tenant) (quorumvault_tenant_keys == 0 and on (instance) quorumvault_ready == 1)
          < scalar(max(quorumvault_share_threshold))
          and on () sum(quorumvault_ready) >= max(quorumvault_share_threshold)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Fewer than three nodes serve the users of a tenant"
          description: >-
            Fewer than three ready nodes have a key that verifies the tokens of {{ $labels.tenant }}.
            Its users cannot register, and may be unable to recover their keys.
          runbook_url: "{{ $externalURL }}/user/runbooks/TenantRefused.md"
      # The probe has its own tenant, so it cannot see this. Anybody can send bad tokens, so they count
      # only in the place of usual calls.
      - alert: TokensRefused
        expr: sum by (tenant, result) (step:quorumvault_calls_replaced:sum{step="token"}) > 40
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "All tokens of the tenant {{ $labels.tenant }} are refused (failed check: {{ $labels.result }})"
          description: >-
            The usual calls of {{ $labels.tenant }} are missing, and refused tokens arrive in their
            place. The tenant's issuer or its settings have probably changed.
          runbook_url: "{{ $externalURL }}/user/runbooks/TokensRefused.md"
      # The probe cannot see this either.
      - alert: AccountsNotFound
        expr: sum by (tenant) (step:quorumvault_calls_replaced:sum{step="key"}) > 40
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "No recovery of the tenant {{ $labels.tenant }} finds a key"
          description: >-
            The usual recoveries of {{ $labels.tenant }} are missing, and its valid tokens name only
            accounts without a key. The tenant's issuer has probably changed its user ids (sub).
          runbook_url: "{{ $externalURL }}/user/runbooks/AccountsNotFound.md"
      # The signs of the two alerts above and of GuessesRunningOut, if one phone or chance may explain them.
      - alert: UsersFailing
        expr: |-
          label_replace(
            sum by (tenant) (result:quorumvault_tokens_refused:increase5m{result!="iss"})
              > on (tenant) 15 + 100 * step:quorumvault_calls_passed:increase5m{step="token"},
            "finding", "only refused tokens", "", "")
          or label_replace(
            sum by (tenant) (increase(quorumvault_tenant_not_registered_total[5m]))
              > on (tenant) 15 + 100 * step:quorumvault_calls_passed:increase5m{step="key"},
            "finding", "only accounts without a key", "", "")
          or label_replace(
            tenant:quorumvault_accounts_lost:increase15m
              > 4.5 + 4 * avg_over_time(tenant:quorumvault_accounts_lost:increase15m[1d] offset 15m)
            or on () label_replace(
              quorumvault:accounts_lost:increase15m > 20 + 4 * avg_over_time(quorumvault:accounts_lost:increase15m[1d] offset 15m),
              "tenant", "unknown", "", ""),
            "finding", "more lost accounts than usual", "", "")
        labels:
          severity: ticket
        annotations:
          summary: "The tenant {{ $labels.tenant }} has {{ $labels.finding }}"
          description: >-
            Users of {{ $labels.tenant }} may be failing. There are too few calls to tell that from
            one broken phone, or from chance.
          runbook_url: "{{ $externalURL }}/user/runbooks/UsersFailing.md"
      # The vault as a whole decides when this fires, because the short resource may keep changing.
      # Repeated bursts count too, because each of them silences ErrorsHigh for five minutes.
      - alert: Overloaded
        expr: |-
          count by (resource) (max_over_time(quorumvault_overloaded[1m]) == 1)
          and on () max_over_time(quorumvault_overloaded[1m] offset 1m) == 1
          and on () max_over_time(quorumvault_overloaded[1m] offset 2m) == 1
          or count by (resource) (max_over_time(quorumvault_overloaded[5m]) == 1)
          and on () changes(max(quorumvault_overloaded)[15m:10s]) > 4
        labels:
          severity: page
        annotations:
          summary: "The vault is turning calls away: the resource {{ $labels.resource }} is short"
          description: >-
            More calls arrive than the vault can serve, and {{ $value }} of its nodes turn some
            away. Those calls cost no guess. The resources are hsm, cpu, and log (disks and links).
          runbook_url: "{{ $externalURL }}/user/runbooks/Overloaded.md"
      - alert: ProbeFailing
        expr: |-
          avg_over_time(quorumvault_probe_success[2m]) < 0.8
          unless (
            min_over_time(quorumvault_probe_success[1m]) == 1
            unless avg_over_time(quorumvault_probe_success[2m] offset 5m) < 0.8
          )
          unless on (dc, node) quorumvault_draining == 1
        for: 3m
        labels:
          severity: ticket
        annotations:
          summary: "The probe fails at node {{ $labels.node }} ({{ $labels.dc }})"
          description: >-
            More than one in five recoveries through node {{ $labels.node }} ({{ $labels.dc }})
            fail. The log of the probe has the reason.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/ProbeAddressFailing.md"
      - alert: ProbeKeyGone
        expr: |-
          max(quorumvault_probe_key_gone) == 1
        labels:
          severity: page
        annotations:
          summary: "The vault has lost the probe's key"
          description: >-
            The probe's key has disappeared, although the vault was not restored. The keys of users
            may be hidden or lost too.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/ProbeDown.md"
      # A node cannot measure its offset if its clock is so far off that TLS fails.
      - alert: ClockSkew
        expr: |-
          abs(quorumvault_clock_offset_seconds) > 10
          or abs(
            quorumvault_clock_seconds - timestamp(quorumvault_clock_seconds)
            - scalar(quantile(0.5, quorumvault_clock_seconds - timestamp(quorumvault_clock_seconds)))
          ) > 600 and on () count(quorumvault_clock_seconds) >= 3
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "The clock of node {{ $labels.node }} ({{ $labels.dc }}) is wrong"
          description: >-
            The clock of node {{ $labels.node }} ({{ $labels.dc }}) differs from most others by over
            10 s. Above 30 s the node is not ready.
          runbook_url: "{{ $externalURL }}/user/runbooks/ClockSkew.md"
      # The probe's clock is known even if TLS or the storage refuses the backup service. The times
      # of the scrapes cancel out, so the clock of Prometheus does not matter.
      - alert: ServicesClockSkew
        expr: |-
          max(abs(
            quorumvault_probe_clock_seconds - timestamp(quorumvault_probe_clock_seconds)
            - scalar(quantile(0.5, quorumvault_clock_seconds - timestamp(quorumvault_clock_seconds)))
          )) > 60 and count(quorumvault_clock_seconds) >= 3
          or abs(quantile(0.5, quorumvault_backup_clock_offset_seconds)) > 60
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "The clock of the services' machine is wrong"
          description: >-
            The clock of the backup service or the probe differs from the nodes' by
            {{ $value | humanizeDuration }}. Backups stop if TLS or the storage refuses it.
          runbook_url: "{{ $externalURL }}/user/runbooks/ServicesClockSkew.md"
      # The second case is the status's "0 more nodes may fail", unless ShareGiversShort says why.
      - alert: QuorumAtRisk
        expr: |-
          quorumvault:nodes_taking_part:count + quorumvault:nodes_unseen:count <= quorumvault:majority:count
          or quorumvault:nodes_usable:count + quorumvault:nodes_unseen:count <= quorumvault:majority:count
            unless max(quorumvault_share_givers) <= max(quorumvault_share_threshold)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "One more loss stops the vault"
          description: >-
            Only {{ $value }} nodes reach a majority and can serve clients. With three of five, one
            more loss stops the vault; with fewer, calls fail.
          runbook_url: "{{ $externalURL }}/user/runbooks/QuorumAtRisk.md"
      - alert: NoLeader
        expr: |-
          label_replace(count(max by (shard) (quorumvault_raft_leader_known) == 0), "finding", "shards are not served", "", "")
          or label_replace(
            label_replace(count(up{job="quorumvault"}), "shard", "all", "", "")
              unless on () (quorumvault_raft_leader_known or quorumvault:nodes_unseen:count > 0),
            "finding", "nodes do not answer Prometheus", "", "")
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "No leader: {{ $value }} {{ $labels.finding }}"
          description: >-
            A shard without a leader cannot serve its accounts. `quorumvault cluster status` names
            the shards, and the nodes that have failed.
          runbook_url: "{{ $externalURL }}/user/runbooks/NoLeader.md"
      - alert: LeaderFlapping
        expr: |-
          count(max by (shard) (increase(quorumvault_raft_leader_changes_total[15m])) > 5)
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} shards keep changing their leader"
          description: >-
            Each of these shards changed its leader more than five times within 15 minutes. A
            restart explains one change.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/HSMErrors.md"
      - alert: ShareGiversShort
        expr: max(quorumvault_share_givers) <= max(quorumvault_share_threshold)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "One more HSM lost stops the vault"
          description: >-
            No node sees more share servers than the three that an evaluation needs.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/DiskFull.md"
      # The trend still falls after a large file was removed, so the net loss must fill the disk too.
      - alert: DiskFillsSoon
        expr: |-
          predict_linear(quorumvault_disk_free_bytes[6h], 4 * 86400) < 0
          unless quorumvault_disk_free_bytes + 16 * (quorumvault_disk_free_bytes - quorumvault_disk_free_bytes offset 6h) > 0
          or predict_linear(quorumvault_store_used_bytes[6h], 4 * 86400) > quorumvault_store_size_bytes
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The disk of node {{ $labels.node }} ({{ $labels.dc }}) is full within four days"
          description: >-
            At the rate of the last six hours, the disk or the store of node {{ $labels.node }} ({{
            $labels.dc }}) is full within four days.
          runbook_url: "{{ $externalURL }}/user/runbooks/DiskFillsSoon.md"
      - alert: CapacityLimit
        expr: |-
          max by (limit) (quorumvault_capacity_used_ratio) >= 0.7
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "The vault is near its limit {{ $labels.limit }}"
          description: >-
            A node uses {{ $value | humanizePercentage }} of the limit {{ $labels.limit }}.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/StateHashMismatch.md"
      - alert: BudgetViolation
        expr: increase(quorumvault_budget_violations_total[1h]) > 0
        labels:
          severity: page
        annotations:
          summary: "The log broke a rule on node {{ $labels.node }} ({{ $labels.dc }})"
          description: >-
            The ledger of node {{ $labels.node }} ({{ $labels.dc }}) refused something that the
            replicated log allowed, such as a guess beyond the limit. No honest leader writes that.
          runbook_url: "{{ $externalURL }}/user/runbooks/BudgetViolation.md"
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
          runbook_url: "{{ $externalURL }}/user/runbooks/PeerSlow.md"
      - alert: ReplicaLags
        expr: |-
          max by (peer) (quorumvault_raft_lag_entries) > 5000
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.peer }} lags behind"
          description: >-
            Node {{ $labels.peer }} has been over 5,000 entries behind the leader of a shard for
            five minutes.
          runbook_url: "{{ $externalURL }}/user/runbooks/ReplicaLags.md"
      # The second clause finds a caller that hangs up before the node has learnt the outcome of its guess.
      - alert: GuessesRunningOut
        expr: |-
          tenant:quorumvault_accounts_lost:increase15m > 12 + 4 * tenant:quorumvault_accounts_lost:usual15m
          or on () label_replace(
            quorumvault:accounts_lost:increase15m > 20 + 4 * quorumvault:accounts_lost:usual15m,
            "tenant", "unknown", "", "")
        labels:
          severity: page
        annotations:
          summary: "Accounts of the tenant {{ $labels.tenant }} are running out of guesses"
          description: >-
            Far more accounts than usual have used all guesses within 15 minutes. Their keys are
            destroyed when the grace period ends. `quorumvault cluster guesses` shows the caller.
          runbook_url: "{{ $externalURL }}/user/runbooks/GuessesRunningOut.md"
      # A lock comes one grace period after the last guess, and that may be a day.
      - alert: LockoutSpike
        expr: |-
          quantile(0.5, increase(quorumvault_lockouts_total[15m])) > 20 + 4 * max_over_time(quorumvault:accounts_lost:explained15m[1d])
        labels:
          severity: page
        annotations:
          summary: "Many accounts lost their keys"
          description: >-
            Far more accounts than usual ran out of guesses and were locked within 15 minutes. Either
            an attacker guesses passwords, or an app sends wrong ones.
          runbook_url: "{{ $externalURL }}/user/runbooks/LockoutSpike.md"
      - alert: WrongShares
        expr: |-
          sum by (seat) (increase(quorumvault_wrong_shares_total[1h])) > 0
        labels:
          severity: page
        annotations:
          summary: "Seat {{ $labels.seat }} gave a wrong share"
          description: >-
            A node found a wrong share of seat {{ $labels.seat }}. That seat has wrong keys, or it
            is compromised.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/ShareDisagreement.md"
      - alert: AuthorityExpires
        expr: |-
          min(quorumvault_tls_not_after_timestamp_seconds{certificate="authority"}) - time() < 730 * 86400
          and min(quorumvault_tls_not_after_timestamp_seconds{certificate="authority"}) - time() >= 30 * 86400
        labels:
          severity: ticket
        annotations:
          summary: "The vault's CA expires within two years"
          description: >-
            A CA that the nodes trust expires within two years. Every installed app needs the next
            CA before that day.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/CertificateExpires.md"
      - alert: CertificateExpiresSoon
        expr: quorumvault_tls_not_after_timestamp_seconds - time() < 7 * 86400
        labels:
          severity: page
        annotations:
          summary: "A certificate of node {{ $labels.node }} ({{ $labels.dc }}) expires within 7 days"
          description: >-
            The {{ $labels.certificate }} certificate that node {{ $labels.node }} ({{ $labels.dc
            }}) uses expires within 7 days. Then its holder is refused.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/ConfigurationRefused.md"
      # The nodes differ during every rotation and every change of the configuration.
      - alert: SettingsDiffer
        expr: |-
          count by (setting) (count by (setting, digest) (quorumvault_setting_info)) > 1
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The nodes differ in the setting: {{ $labels.setting }}"
          description: >-
            This setting has differed for an hour. A client may ask any node, so the weakest node
            decides. `quorumvault cluster status` names the nodes.
          runbook_url: "{{ $externalURL }}/user/runbooks/SettingsDiffer.md"
      - alert: ChangeUnfinished
        expr: |-
          quorumvault_cluster_revision < scalar(max(quorumvault_cluster_revision))
          or quorumvault_cluster_level < scalar(max(quorumvault_cluster_level))
          or quorumvault_shards_joining > 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.node }} ({{ $labels.dc }}) has not finished a change of the vault"
          description: >-
            For an hour, node {{ $labels.node }} ({{ $labels.dc }}) has had an older cluster file
            than the others, or has not joined all shards.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/ListenerFull.md"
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
            been over a quarter of a second late. It has too little CPU.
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
          runbook_url: "{{ $externalURL }}/user/runbooks/DrainedLong.md"
      - alert: VersionsMixed
        expr: count(count by (version, commit) (quorumvault_build_info)) > 1
        for: 2h
        labels:
          severity: ticket
        annotations:
          summary: "The nodes run different versions"
          description: >-
            Nodes of different versions have run together for two hours. That is meant for upgrades
            only.
          runbook_url: "{{ $externalURL }}/user/runbooks/VersionsMixed.md"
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
          runbook_url: "{{ $externalURL }}/user/runbooks/RestartLoop.md"
      # The median, so that a node that was away or has a wrong clock does not decide.
      - alert: BackupOld
        expr: |-
          time() - quantile(0.5, quorumvault_backup_timestamp_seconds) > 3 * 3600
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "The vault has no recent backup"
          description: >-
            No backup of the last three hours is stored. A restore would lose every registration
            since the last one.
          runbook_url: "{{ $externalURL }}/user/runbooks/BackupOld.md"
      - alert: BackupLost
        expr: |-
          time() - (quantile(0.5, quorumvault_backup_lost_timestamp_seconds) > 0) < 86400
        labels:
          severity: ticket
        annotations:
          summary: "A backup has vanished from the storage"
          description: >-
            Within the last day, the newest backup was deleted or damaged. A new one may have been
            made, but whatever removed the old one can remove that too.
          runbook_url: "{{ $externalURL }}/user/runbooks/BackupLost.md"
      - alert: EndedListsOld
        expr: |-
          time() - quantile(0.5, quorumvault_backup_ended_timestamp_seconds) > 600
          and max(quorumvault_backup_timestamp_seconds) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Locks and deletions are not backed up"
          description: >-
            No lists of ended registrations were stored for ten minutes. A restore would bring
            back the accounts that were locked or deleted since.
          runbook_url: "{{ $externalURL }}/user/runbooks/EndedListsOld.md"
