# What is recorded for alerts and dashboards: how many more nodes may fail.
rule_files: [../rules.yml]
evaluation_interval: 1m
tests:
  - name: "all five take part"
    interval: 1m
    input_series:
      - &up1 {series: 'up{job="quorumvault",instance="node-1"}', values: "1x10"}
      - &part1 {series: 'quorumvault_stepping{instance="node-1"}', values: "1x10"}
      - &link1 {series: 'quorumvault_peer_connected{instance="node-1",peer="9"}', values: "1x10"}
      - &usable1 {series: 'quorumvault_usable{instance="node-1"}', values: "1x10"}
      - &up2 {series: 'up{job="quorumvault",instance="node-2"}', values: "1x10"}
      - &part2 {series: 'quorumvault_stepping{instance="node-2"}', values: "1x10"}
      - &link2 {series: 'quorumvault_peer_connected{instance="node-2",peer="9"}', values: "1x10"}
      - &usable2 {series: 'quorumvault_usable{instance="node-2"}', values: "1x10"}
      - &up3 {series: 'up{job="quorumvault",instance="node-3"}', values: "1x10"}
      - &part3 {series: 'quorumvault_stepping{instance="node-3"}', values: "1x10"}
      - &link3 {series: 'quorumvault_peer_connected{instance="node-3",peer="9"}', values: "1x10"}
      - &usable3 {series: 'quorumvault_usable{instance="node-3"}', values: "1x10"}
      - &up4 {series: 'up{job="quorumvault",instance="node-4"}', values: "1x10"}
      - &part4 {series: 'quorumvault_stepping{instance="node-4"}', values: "1x10"}
      - &link4 {series: 'quorumvault_peer_connected{instance="node-4",peer="9"}', values: "1x10"}
      - &usable4 {series: 'quorumvault_usable{instance="node-4"}', values: "1x10"}
      - &up5 {series: 'up{job="quorumvault",instance="node-5"}', values: "1x10"}
      - &part5 {series: 'quorumvault_stepping{instance="node-5"}', values: "1x10"}
      - &link5 {series: 'quorumvault_peer_connected{instance="node-5",peer="9"}', values: "1x10"}
      - &usable5 {series: 'quorumvault_usable{instance="node-5"}', values: "1x10"}
      - {series: 'quorumvault_share_givers{instance="node-1"}', values: "5x10"}
      - &threshold {series: 'quorumvault_share_threshold{instance="node-1"}', values: "3x10"}
    promql_expr_test:
      - expr: quorumvault:failures_tolerated:min
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:failures_tolerated:min', value: 2}]
      - expr: quorumvault:nodes_taking_part:count
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:nodes_taking_part:count', value: 5}]
  - name: "four HSMs work: they decide"
    interval: 1m
    input_series:
      - *up1
      - *part1
      - *link1
      - *usable1
      - *up2
      - *part2
      - *link2
      - *usable2
      - *up3
      - *part3
      - *link3
      - *usable3
      - *up4
      - *part4
      - *link4
      - *usable4
      - *up5
      - *part5
      - *link5
      - *usable5
      - {series: 'quorumvault_share_givers{instance="node-1"}', values: "4x10"}
      - *threshold
    promql_expr_test:
      - expr: quorumvault:failures_tolerated:min
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:failures_tolerated:min', value: 1}]
      - expr: quorumvault:nodes_taking_part:count
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:nodes_taking_part:count', value: 5}]
  - name: "one takes part, its link is down: none may fail, and it is no negative number"
    interval: 1m
    input_series:
      - *up1
      - *up2
      - *up3
      - *up4
      - *up5
      - *part1
      - {series: 'quorumvault_usable{instance="node-1"}', values: "0x10"}
      - {series: 'quorumvault_peer_connected{instance="node-1",peer="9"}', values: "0x10"}
      - {series: 'quorumvault_share_givers{instance="node-1"}', values: "5x10"}
      - *threshold
    promql_expr_test:
      - expr: quorumvault:failures_tolerated:min
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:failures_tolerated:min', value: 0}]
      - expr: quorumvault:nodes_taking_part:count
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:nodes_taking_part:count', value: 0}]
  - name: "nobody answers"
    interval: 1m
    input_series:
      - {series: 'up{job="quorumvault",instance="node-1"}', values: "0x10"}
    promql_expr_test:
      - expr: quorumvault:failures_tolerated:min
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:failures_tolerated:min', value: 0}]
      - expr: quorumvault:nodes_taking_part:count
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:nodes_taking_part:count', value: 0}]
  - name: "a node's own result decides, and a node that invents series counts once"
    interval: 1m
    input_series:
      - *part1
      - *link1
      - {series: 'quorumvault_usable{instance="node-1"}', values: "0x10"}
      - {series: 'quorumvault_usable{instance="node-2"}', values: "1x10"}
      - {series: 'quorumvault_usable{instance="node-2",copy="2"}', values: "1x10"}
    promql_expr_test:
      - expr: quorumvault:nodes_usable:count
        eval_time: 5m
        exp_samples: [{labels: 'quorumvault:nodes_usable:count', value: 1}]
