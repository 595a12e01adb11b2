# Prometheus, Alertmanager, the client probe and, with the profile `grafana`, Grafana. `make up` adds
# this file unless MONITORING=no.
#
# Prometheus is in the data centers' own networks and not on the mesh, so it also reaches nodes that
# are cut off, and can tell them from dead ones.

x-contained: &contained
  image: ${QUORUMVAULT_MONITORING_IMAGE:-quorumvault-monitoring:local}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: ["/tmp:size=16m,mode=1777"]
  mem_limit: 512m
  memswap_limit: 512m
  pids_limit: 128
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

services:
  prometheus:
    <<: *contained
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-prometheus
    command:
      - prometheus
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/data
      - --storage.tsdb.retention.time=15d
      - --storage.tsdb.retention.size=2GB
      - --web.listen-address=0.0.0.0:9090
      - --web.external-url=http://127.0.0.1:${QUORUMVAULT_PORTS:-1}9090/
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/data
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}9090:9090"]
    networks: [frankfurt, amsterdam, paris, dublin, stockholm, monitoring]
    healthcheck: {test: [CMD, answers, "9090"], interval: 10s, timeout: 3s}

  alertmanager:
    <<: *contained
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-alertmanager
    command:
      - prometheus-alertmanager
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/data
      - --web.listen-address=0.0.0.0:9093
      - --web.external-url=http://127.0.0.1:${QUORUMVAULT_PORTS:-1}9093/
      - --cluster.listen-address=
    volumes:
      - ./alertmanager:/etc/alertmanager:ro
      - ${QUORUMVAULT_RUN:-./run}/alerting:/run/alerting:ro
      - alertmanager:/data
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}9093:9093"]
    networks: [monitoring]
    healthcheck: {test: [CMD, answers, "9093"], interval: 10s, timeout: 3s}

  # A client of every node, as metrics. It has the key of the tenant `demo`, and no other.
  probe:
    <<: *contained
    image: ${QUORUMVAULT_IMAGE:-quorumvault:local}
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-probe
    command: [probe, --connection, /var/lib/quorumvault-probe/connection.json, --listen, "0.0.0.0:9091"]
    volumes: ["probe:/var/lib/quorumvault-probe:ro"]
    networks: [mesh, monitoring]
    healthcheck: {disable: true}

  # Pulled from a registry. tests/deploy/test_dashboards.py checks the dashboards without it.
  grafana:
    <<: *contained
    image: grafana/grafana:11.4.0
    profiles: [grafana]
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-grafana
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/overview.json
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}3000:3000"]
    networks: [monitoring]

networks:
  monitoring: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.6.0/24"}]}}

volumes:
  prometheus:
  alertmanager:
  grafana:
