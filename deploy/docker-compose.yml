# Five data centers on one machine: `docker compose up -d` in this folder (README.md).
# It works with docker-compose 1.29 and with every later Compose.
#
# Nodes reach each other only on the network `mesh`. Each is also in its data center's own network,
# through which its ports are published on loopback. So clients reach a node that is cut off the mesh.
# `make up` sets TWIN_* for a one-off container that validates a node's next configuration.

x-contained: &contained
  image: ${QUORUMVAULT_IMAGE:-quorumvault:local}
  read_only: true
  cap_drop: [ALL]
  # SELinux would deny the mounts of the clone. They cannot be relabelled, because some are /dev/null.
  security_opt: [no-new-privileges, label=disable]
  tmpfs: ["/tmp:size=16m,mode=1777"]
  mem_limit: 512m
  memswap_limit: 512m
  pids_limit: 128
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-tool: &tool
  <<: *contained
  profiles: [tools]
  pull_policy: never
  healthcheck: {disable: true}

x-service: &service
  <<: *contained
  pull_policy: never # the service `create` builds the image
  restart: unless-stopped
  depends_on:
    create: {condition: service_completed_successfully}

x-node: &node
  <<: *service
  # `create` leaves the file `refused` for a node that must not start. The check is not a script of
  # the image, because nodes also run the image of the previous release.
  entrypoint: [tini, --, sh, -c, '! cat /etc/quorumvault/refused >&2 2>/dev/null || exit 8; exec quorumvault "$$@"', node]
  command: [node, run, --config, /etc/quorumvault/node.toml]
  # Longer than drain_s of config/node.toml plus the handover of leadership.
  stop_grace_period: 30s
  # A day at 137 logins a second (15 kB/s). This driver compresses the rotated files.
  logging:
    driver: local
    options: {max-size: 50m, max-file: "30"}

# Nodes mount the ceremony so that `docker volume prune` spares it. Their user cannot enter /root.
x-held: &held ceremony:/root/ceremony:ro

x-monitor: &monitor
  <<: *contained
  image: ${QUORUMVAULT_MONITORING_IMAGE:-quorumvault-monitoring:local}
  profiles: [monitoring]
  restart: unless-stopped

services:
  # Runs at every `up`. It creates the vault once, and then checks each node's volumes.
  create:
    <<: *contained
    container_name: ${COMPOSE_PROJECT_NAME}-create
    pull_policy: never
    build:
      context: ..
      dockerfile: deploy/image/Dockerfile
      args: [EXTRA_CA, DEBIAN_MIRROR, PIP_INDEX_URL, CARGO_MIRROR]
    entrypoint: [tini, --, /usr/local/lib/quorumvault/prepare.sh]
    network_mode: none
    healthcheck: {disable: true}
    environment: &cluster
      CLUSTER_NAME: ${QUORUMVAULT_CLUSTER_NAME:-quorumvault}
      GRACE_S: ${QUORUMVAULT_GRACE_S:-}
      HOST_FOLDER: ${QUORUMVAULT_RUN:-} # by which `make` finds its files in a new clone
      HOST_PORTS: ${QUORUMVAULT_PORTS:-1}
      LIMIT: ${QUORUMVAULT_LIMIT:-}
      MESH: ${QUORUMVAULT_NET:-172.30}.0
      MONITOR_PORTS: ${QUORUMVAULT_MONITORING_PORTS:-1}
      PROJECT: ${COMPOSE_PROJECT_NAME}
      SHARDS: ${QUORUMVAULT_SHARDS:-}
      UNDO_S: ${QUORUMVAULT_UNDO_S:-}
    volumes: &everything
      - ./config:/etc/quorumvault:ro
      - ceremony:/var/lib/quorumvault-ceremony
      - operator:/var/lib/quorumvault-operator
      - probe:/var/lib/quorumvault-probe
      - cli:/var/lib/quorumvault-cli
      - &backups ${QUORUMVAULT_BACKUP_VOLUME:-backups}:/var/lib/quorumvault-backups
      - &options ${QUORUMVAULT_STORAGE_FOLDER:-/dev/null}:/run/storage:ro
      - node-1:/seats/node-1
      - token-1:/seats/token-1
      - pin-1:/seats/pin-1
      - config-1:/seats/config-1
      - node-2:/seats/node-2
      - token-2:/seats/token-2
      - pin-2:/seats/pin-2
      - config-2:/seats/config-2
      - node-3:/seats/node-3
      - token-3:/seats/token-3
      - pin-3:/seats/pin-3
      - config-3:/seats/config-3
      - node-4:/seats/node-4
      - token-4:/seats/token-4
      - pin-4:/seats/pin-4
      - config-4:/seats/config-4
      - node-5:/seats/node-5
      - token-5:/seats/token-5
      - pin-5:/seats/pin-5
      - config-5:/seats/config-5

  node-1:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-node-1
    hostname: frankfurt
    environment: {QUORUMVAULT_HSM_TOKEN_LABEL: seat-1}
    volumes:
      - ${TWIN_CONFIG:-config-1}:/etc/quorumvault:ro
      - pin-1:/run/secrets
      - node-1:/var/lib/quorumvault
      - token-1:/var/lib/quorumvault-token
      - *held
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}1443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}1444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}1090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-11}"}, frankfurt: {}}

  node-2:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-node-2
    hostname: amsterdam
    environment: {QUORUMVAULT_HSM_TOKEN_LABEL: seat-2}
    volumes:
      - ${TWIN_CONFIG:-config-2}:/etc/quorumvault:ro
      - pin-2:/run/secrets
      - node-2:/var/lib/quorumvault
      - token-2:/var/lib/quorumvault-token
      - *held
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}2443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}2444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}2090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-12}"}, amsterdam: {}}

  node-3:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-node-3
    hostname: paris
    environment: {QUORUMVAULT_HSM_TOKEN_LABEL: seat-3}
    volumes:
      - ${TWIN_CONFIG:-config-3}:/etc/quorumvault:ro
      - pin-3:/run/secrets
      - node-3:/var/lib/quorumvault
      - token-3:/var/lib/quorumvault-token
      - *held
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}3443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}3444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}3090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-13}"}, paris: {}}

  node-4:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-node-4
    hostname: dublin
    environment: {QUORUMVAULT_HSM_TOKEN_LABEL: seat-4}
    volumes:
      - ${TWIN_CONFIG:-config-4}:/etc/quorumvault:ro
      - pin-4:/run/secrets
      - node-4:/var/lib/quorumvault
      - token-4:/var/lib/quorumvault-token
      - *held
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}4443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}4444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}4090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-14}"}, dublin: {}}

  node-5:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-node-5
    hostname: stockholm
    environment: {QUORUMVAULT_HSM_TOKEN_LABEL: seat-5}
    volumes:
      - ${TWIN_CONFIG:-config-5}:/etc/quorumvault:ro
      - pin-5:/run/secrets
      - node-5:/var/lib/quorumvault
      - token-5:/var/lib/quorumvault-token
      - *held
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}5443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}5444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}5090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-15}"}, stockholm: {}}

  # Has a certificate with the role backup and no key of the vault. It reaches the storage from Frankfurt.
  backup:
    <<: *service
    container_name: ${COMPOSE_PROJECT_NAME}-backup
    entrypoint: [tini, --, /usr/local/lib/quorumvault/operate.sh]
    command: [backup-service]
    healthcheck: {disable: true}
    environment: &storage
      BACKUP_URL: ${QUORUMVAULT_BACKUP_URL:-/var/lib/quorumvault-backups}
      BACKUP_KEEP: ${QUORUMVAULT_BACKUP_KEEP:-24}
      MESH: ${QUORUMVAULT_NET:-172.30}.0
    volumes: ["operator:/var/lib/quorumvault-operator", *backups, *options]
    networks: [mesh, frankfurt]

  # Renews certificates that are due. It has the authority's key, and no network.
  renew:
    <<: *service
    container_name: ${COMPOSE_PROJECT_NAME}-renew
    deploy: {replicas: "${QUORUMVAULT_RENEW_REPLICAS:-1}"}
    entrypoint: [tini, -g, --, /usr/local/lib/quorumvault/operate.sh]
    command: [renew-service]
    network_mode: none
    healthcheck: {disable: true}
    environment: *cluster
    volumes:
      - ceremony:/var/lib/quorumvault-ceremony
      - operator:/var/lib/quorumvault-operator
      - probe:/var/lib/quorumvault-probe
      - node-1:/seats/node-1
      - node-2:/seats/node-2
      - node-3:/seats/node-3
      - node-4:/seats/node-4
      - node-5:/seats/node-5

  # A client of every node, as metrics. It has the key of the tenant `demo`, and no other. It comes
  # through the data centers' networks, as clients do.
  probe:
    <<: *service
    container_name: ${COMPOSE_PROJECT_NAME}-probe
    entrypoint: [tini, --, python3, -SP, /usr/local/lib/quorumvault/clients_path.py, "${COMPOSE_PROJECT_NAME}", quorumvault]
    command: [probe, --connection, /var/lib/quorumvault-probe/connection.json, --listen, "0.0.0.0:9091"]
    healthcheck: {disable: true}
    volumes: ["probe:/var/lib/quorumvault-probe:ro", "${QUORUMVAULT_PROBE_FOLDER:-/dev/null}:/run/probe:ro"]
    networks: [frankfurt, amsterdam, paris, dublin, stockholm, monitoring]

  # `docker compose run --rm cli COMMAND…` runs `quorumvault COMMAND…` against the vault.
  cli:
    <<: *tool
    # Docker gives out the lowest free address, so with many of these containers it comes to that of a
    # stopped node. An `ip_range` would prevent that, but Compose cannot add one to a network in use.
    entrypoint:
      - tini
      - --
      - sh
      - -c
      - >-
        case " $$(hostname -I)" in *" ${QUORUMVAULT_NET:-172.30}.0.1"[1-5]" "* | *" ${QUORUMVAULT_NET:-172.30}.0.20 "*)
        echo "this container got the address of a stopped node, and gave it back: run fewer at once, or start the node" >&2;
        exit 8;;
        esac; exec quorumvault "$$@"
      - cli
    command: [--help]
    working_dir: /var/lib/quorumvault-cli
    environment:
      HOME: /var/lib/quorumvault-cli
      TMPDIR: /var/lib/quorumvault-cli # a sealed shard does not fit into /tmp
      QUORUMVAULT_CONNECTION: /var/lib/quorumvault-ceremony/clients/mesh.json
    volumes: ["ceremony:/var/lib/quorumvault-ceremony:ro", "cli:/var/lib/quorumvault-cli", *backups]
    networks: [mesh, frankfurt]

  # `docker compose run --rm export connection` and `… export ceremony` write into ./exported.
  # Only root can read the volume and also give the files to the owner of this folder.
  export:
    <<: *tool
    entrypoint: [tini, --, /usr/local/lib/quorumvault/export.sh]
    user: root
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    network_mode: none
    environment: *cluster
    volumes: ["ceremony:/var/lib/quorumvault-ceremony", ".:/deploy"]

  # Stands in for the operators and custodians of all data centers. It exists only during a command
  # such as `make finalize` or `make restore`.
  operator:
    <<: *tool
    container_name: ${COMPOSE_PROJECT_NAME}-operator
    entrypoint: [tini, --, sleep, 1d]
    environment:
      <<: [*cluster, *storage]
    volumes: *everything
    networks: [mesh, frankfurt]

  # Prometheus is in the data centers' own networks and not on the mesh, so it also reaches nodes that
  # are cut off, and can tell them from dead ones.
  prometheus:
    <<: *monitor
    container_name: ${COMPOSE_PROJECT_NAME}-prometheus
    pull_policy: never
    build: {context: .., dockerfile: deploy/image/Monitoring.Dockerfile, args: [DEBIAN_MIRROR]}
    command:
      - prometheus
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/data
      - --storage.tsdb.retention.time=15d
      - --storage.tsdb.retention.size=2GB
      - --web.listen-address=0.0.0.0:9090
      - --web.user-assets=/manual
      - --web.external-url=http://127.0.0.1:${QUORUMVAULT_MONITORING_PORTS:-1}9090/
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - ../docs:/manual:ro
      - prometheus:/data
    ports: ["127.0.0.1:${QUORUMVAULT_MONITORING_PORTS:-1}9090:9090"]
    networks: [frankfurt, amsterdam, paris, dublin, stockholm, monitoring]
    healthcheck: {test: [CMD, answers, "9090"], interval: 10s, timeout: 3s}

  alertmanager:
    <<: *monitor
    container_name: ${COMPOSE_PROJECT_NAME}-alertmanager
    pull_policy: never
    depends_on: [prometheus]
    command:
      - prometheus-alertmanager
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/data
      - --web.listen-address=0.0.0.0:9093
      - --web.external-url=http://127.0.0.1:${QUORUMVAULT_MONITORING_PORTS:-1}9093/
      - --cluster.listen-address=
      - --enable-feature=receiver-name-in-metrics # for Watchdog
    volumes:
      - ./alertmanager:/etc/alertmanager:ro
      - ${QUORUMVAULT_ALERTING_FOLDER:-/dev/null}:/run/alerting:ro
      - alertmanager:/data
    ports: ["127.0.0.1:${QUORUMVAULT_MONITORING_PORTS:-1}9093:9093"]
    networks: [monitoring]
    healthcheck: {test: [CMD, answers, "9093"], interval: 10s, timeout: 3s}

  # Pulled from a registry. tests/deploy/test_dashboards.py checks the dashboards without it.
  grafana:
    <<: *monitor
    image: grafana/grafana:13.4.0
    # Each data source that comes with Grafana runs in a process of its own.
    mem_limit: 1g
    memswap_limit: 1g
    pids_limit: 512
    profiles: [grafana]
    container_name: ${COMPOSE_PROJECT_NAME}-grafana
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false" # or the API would accept admin/admin
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_PLUGINS_PREINSTALL_AUTO_UPDATE: "false" # on a read-only file system, an update stops the data source
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/overview.json
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:${QUORUMVAULT_MONITORING_PORTS:-1}3000:3000"]
    networks: [monitoring]

networks:
  mesh:
    internal: true
    ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.0.0/24"}]}
  frankfurt: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.1.0/24"}]}}
  amsterdam: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.2.0/24"}]}}
  paris: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.3.0/24"}]}}
  dublin: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.4.0/24"}]}}
  stockholm: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.5.0/24"}]}}
  monitoring: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.6.0/24"}]}}

volumes:
  ceremony:
  operator:
  probe:
  cli:
  backups:
  node-1:
  token-1:
  pin-1:
  config-1:
  node-2:
  token-2:
  pin-2:
  config-2:
  node-3:
  token-3:
  pin-3:
  config-3:
  node-4:
  token-4:
  pin-4:
  config-4:
  node-5:
  token-5:
  pin-5:
  config-5:
  prometheus:
  alertmanager:
  grafana:
