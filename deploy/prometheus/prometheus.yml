# Prometheus of the compose deployment. It scrapes each node over its data center's own network, not
# over the mesh, so a node that is cut off from its peers still reports (docs/alerts.md).
global:
  scrape_interval: 5s
  scrape_timeout: 4s
  evaluation_interval: 5s

rule_files: [rules.yml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager:9093"]

scrape_configs:
  - job_name: quorumvault
    static_configs:
      - targets: ["node-1:9090"]
        labels: {node: "1", dc: frankfurt}
      - targets: ["node-2:9090"]
        labels: {node: "2", dc: amsterdam}
      - targets: ["node-3:9090"]
        labels: {node: "3", dc: paris}
      - targets: ["node-4:9090"]
        labels: {node: "4", dc: dublin}
      - targets: ["node-5:9090"]
        labels: {node: "5", dc: stockholm}
  # Its metrics have the labels node and dc of the node that was probed.
  - job_name: quorumvault-probe
    static_configs:
      - targets: ["probe:9091"]
  - job_name: prometheus
    static_configs:
      - targets: ["localhost:9090"]
  - job_name: alertmanager
    static_configs:
      - targets: ["alertmanager:9093"]
