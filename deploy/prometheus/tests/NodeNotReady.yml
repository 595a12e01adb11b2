# Tests that NodeNotReady fires, stays silent in a similar harmless case, and clears.
rule_files: [../rules.yml]
evaluation_interval: 1m
tests:
  - name: "fires"
    interval: 1m
    input_series:
      - series: 'quorumvault_ready{job="quorumvault",instance="node-1:9090",node="1",dc="frankfurt"}'
        values: "0x90"
      - series: 'quorumvault_draining{job="quorumvault",instance="node-1:9090",node="1",dc="frankfurt"}'
        values: "0x90"
    alert_rule_test:
      - eval_time: 30m
        alertname: NodeNotReady
        exp_alerts:
          - exp_labels:
              job: "quorumvault"
              instance: "node-1:9090"
              node: "1"
              dc: "frankfurt"
              severity: "ticket"
            exp_annotations:
              summary: "Node 1 (frankfurt) is not ready"
              description: >-
                Node 1 (frankfurt) runs, but a check of /readyz has failed for five minutes.
                `quorumvault-local ready` names it.
              runbook_url: /user/runbooks/NodeNotReady.md
  - name: "near miss"
    interval: 1m
    input_series:
      - series: 'quorumvault_ready{job="quorumvault",instance="node-1:9090",node="1",dc="frankfurt"}'
        values: "0x90"
      - series: 'quorumvault_draining{job="quorumvault",instance="node-1:9090",node="1",dc="frankfurt"}'
        values: "1x90"
    alert_rule_test:
      - eval_time: 30m
        alertname: NodeNotReady
        exp_alerts: []
  - name: "clears"
    interval: 1m
    input_series:
      - series: 'quorumvault_ready{job="quorumvault",instance="node-1:9090",node="1",dc="frankfurt"}'
        values: "0x30 1x60"
      - series: 'quorumvault_draining{job="quorumvault",instance="node-1:9090",node="1",dc="frankfurt"}'
        values: "0x90"
    alert_rule_test:
      - eval_time: 30m
        alertname: NodeNotReady
        exp_alerts:
          - exp_labels:
              job: "quorumvault"
              instance: "node-1:9090"
              node: "1"
              dc: "frankfurt"
              severity: "ticket"
            exp_annotations:
              summary: "Node 1 (frankfurt) is not ready"
              description: >-
                Node 1 (frankfurt) runs, but a check of /readyz has failed for five minutes.
                `quorumvault-local ready` names it.
              runbook_url: /user/runbooks/NodeNotReady.md
      - eval_time: 60m
        alertname: NodeNotReady
        exp_alerts: []
