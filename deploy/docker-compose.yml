# Five data centers on one machine, for docker-compose 1.29 and Compose v2. Use it through `make up`
# (deploy/README.md), which sets the variables and starts the services in order. None has `depends_on`,
# so that Compose never restarts one along with another. TWIN_* are set for the one-off container that
# validates a node's next configuration beside the running node.
#
# Nodes reach each other only on the network `mesh`. Each is also in its data center's own network,
# through which its ports are published on loopback. So clients reach a node that is cut off the mesh.

x-contained: &contained
  image: ${QUORUMVAULT_IMAGE:-quorumvault:local}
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

x-provision: &provision
  <<: *contained
  entrypoint: [tini, --, /usr/local/lib/quorumvault/provision.sh]
  command: []
  network_mode: none
  healthcheck: {disable: true}

x-node: &node
  <<: *contained
  restart: unless-stopped
  # Longer than drain_s of config/node.toml plus the handover of leadership.
  stop_grace_period: 30s
  # A day at 137 logins a second (15 kB/s). This driver compresses the rotated files.
  logging:
    driver: local
    options: {max-size: 50m, max-file: "30"}

services:
  # Creates the cluster's keys, certificates and custodians' words, unless they exist.
  create:
    <<: *contained
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-create
    entrypoint: [tini, --, /usr/local/lib/quorumvault/create.sh]
    command: []
    network_mode: none
    healthcheck: {disable: true}
    environment: &cluster
      CLUSTER_NAME: ${QUORUMVAULT_CLUSTER_NAME:-quorumvault}
      HOST_FOLDER: ${QUORUMVAULT_RUN:-./run}
      HOST_PORTS: ${QUORUMVAULT_PORTS:-1}
      PROJECT: ${QUORUMVAULT_PROJECT:-quorumvault}
      CLUSTER_NODES: >-
        --node frankfurt@${QUORUMVAULT_NET:-172.30}.0.11 --node amsterdam@${QUORUMVAULT_NET:-172.30}.0.12 --node paris@${QUORUMVAULT_NET:-172.30}.0.13
        --node dublin@${QUORUMVAULT_NET:-172.30}.0.14 --node stockholm@${QUORUMVAULT_NET:-172.30}.0.15
    volumes:
      - ceremony:/var/lib/quorumvault-ceremony
      - operator:/var/lib/quorumvault-operator
      - probe:/var/lib/quorumvault-probe

  provision-1:
    <<: *provision
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-provision-1
    environment: &seat-1 {QUORUMVAULT_NODE_ID: "${QUORUMVAULT_ID_1:-1}", QUORUMVAULT_HSM_TOKEN_LABEL: seat-1}
    volumes:
      - ceremony:/var/lib/quorumvault-ceremony:ro
      - node-1:/var/lib/quorumvault
      - token-1:/var/lib/quorumvault-token
    secrets:
      - {source: pin-1, target: pin}
      - {source: so-pin-1, target: so-pin}

  provision-2:
    <<: *provision
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-provision-2
    environment: &seat-2 {QUORUMVAULT_NODE_ID: "${QUORUMVAULT_ID_2:-2}", QUORUMVAULT_HSM_TOKEN_LABEL: seat-2}
    volumes:
      - ceremony:/var/lib/quorumvault-ceremony:ro
      - node-2:/var/lib/quorumvault
      - token-2:/var/lib/quorumvault-token
    secrets:
      - {source: pin-2, target: pin}
      - {source: so-pin-2, target: so-pin}

  provision-3:
    <<: *provision
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-provision-3
    environment: &seat-3 {QUORUMVAULT_NODE_ID: "${QUORUMVAULT_ID_3:-3}", QUORUMVAULT_HSM_TOKEN_LABEL: seat-3}
    volumes:
      - ceremony:/var/lib/quorumvault-ceremony:ro
      - node-3:/var/lib/quorumvault
      - token-3:/var/lib/quorumvault-token
    secrets:
      - {source: pin-3, target: pin}
      - {source: so-pin-3, target: so-pin}

  provision-4:
    <<: *provision
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-provision-4
    environment: &seat-4 {QUORUMVAULT_NODE_ID: "${QUORUMVAULT_ID_4:-4}", QUORUMVAULT_HSM_TOKEN_LABEL: seat-4}
    volumes:
      - ceremony:/var/lib/quorumvault-ceremony:ro
      - node-4:/var/lib/quorumvault
      - token-4:/var/lib/quorumvault-token
    secrets:
      - {source: pin-4, target: pin}
      - {source: so-pin-4, target: so-pin}

  provision-5:
    <<: *provision
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-provision-5
    environment: &seat-5 {QUORUMVAULT_NODE_ID: "${QUORUMVAULT_ID_5:-5}", QUORUMVAULT_HSM_TOKEN_LABEL: seat-5}
    volumes:
      - ceremony:/var/lib/quorumvault-ceremony:ro
      - node-5:/var/lib/quorumvault
      - token-5:/var/lib/quorumvault-token
    secrets:
      - {source: pin-5, target: pin}
      - {source: so-pin-5, target: so-pin}

  node-1:
    <<: *node
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-node-1
    hostname: frankfurt
    image: ${QUORUMVAULT_IMAGE_1:-quorumvault:local}
    environment: *seat-1
    volumes:
      - ${QUORUMVAULT_RUN:-./run}/config-${TWIN_CONFIG:-1}:/etc/quorumvault:ro
      - node-1:/var/lib/quorumvault
      - token-1:/var/lib/quorumvault-token
    secrets: [{source: pin-1, target: pin}]
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}1443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}1444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}1090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-11}"}, frankfurt: {}}

  node-2:
    <<: *node
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-node-2
    hostname: amsterdam
    image: ${QUORUMVAULT_IMAGE_2:-quorumvault:local}
    environment: *seat-2
    volumes:
      - ${QUORUMVAULT_RUN:-./run}/config-${TWIN_CONFIG:-2}:/etc/quorumvault:ro
      - node-2:/var/lib/quorumvault
      - token-2:/var/lib/quorumvault-token
    secrets: [{source: pin-2, target: pin}]
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}2443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}2444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}2090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-12}"}, amsterdam: {}}

  node-3:
    <<: *node
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-node-3
    hostname: paris
    image: ${QUORUMVAULT_IMAGE_3:-quorumvault:local}
    environment: *seat-3
    volumes:
      - ${QUORUMVAULT_RUN:-./run}/config-${TWIN_CONFIG:-3}:/etc/quorumvault:ro
      - node-3:/var/lib/quorumvault
      - token-3:/var/lib/quorumvault-token
    secrets: [{source: pin-3, target: pin}]
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}3443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}3444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}3090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-13}"}, paris: {}}

  node-4:
    <<: *node
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-node-4
    hostname: dublin
    image: ${QUORUMVAULT_IMAGE_4:-quorumvault:local}
    environment: *seat-4
    volumes:
      - ${QUORUMVAULT_RUN:-./run}/config-${TWIN_CONFIG:-4}:/etc/quorumvault:ro
      - node-4:/var/lib/quorumvault
      - token-4:/var/lib/quorumvault-token
    secrets: [{source: pin-4, target: pin}]
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}4443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}4444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}4090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-14}"}, dublin: {}}

  node-5:
    <<: *node
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-node-5
    hostname: stockholm
    image: ${QUORUMVAULT_IMAGE_5:-quorumvault:local}
    environment: *seat-5
    volumes:
      - ${QUORUMVAULT_RUN:-./run}/config-${TWIN_CONFIG:-5}:/etc/quorumvault:ro
      - node-5:/var/lib/quorumvault
      - token-5:/var/lib/quorumvault-token
    secrets: [{source: pin-5, target: pin}]
    ports: ["127.0.0.1:${QUORUMVAULT_PORTS:-1}5443:8443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}5444:9443", "127.0.0.1:${QUORUMVAULT_PORTS:-1}5090:9090"]
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.${TWIN_ADDRESS:-15}"}, stockholm: {}}

  # Has an operator's certificate and no key of the vault. It reaches the storage from Frankfurt.
  backup:
    <<: *contained
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-backup
    entrypoint: [tini, --, /usr/local/lib/quorumvault/operate.sh]
    command: [backup-service]
    restart: unless-stopped
    healthcheck: {disable: true}
    environment: &storage
      BACKUP_URL: ${QUORUMVAULT_BACKUP_URL:-/var/lib/quorumvault-backups}
      BACKUP_KEEP: ${QUORUMVAULT_BACKUP_KEEP:-24}
      MESH: ${QUORUMVAULT_NET:-172.30}.0
    volumes:
      - operator:/var/lib/quorumvault-operator
      - &backups ${QUORUMVAULT_BACKUP_VOLUME:-backups}:/var/lib/quorumvault-backups
      - &options ${QUORUMVAULT_RUN:-./run}/storage:/run/storage:ro
    networks: [mesh, frankfurt]

  # Renews certificates that are due, unless RENEW=no. It has the authority's key, and no network.
  renew:
    <<: *contained
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-renew
    profiles: [renew]
    entrypoint: [tini, -g, --, /usr/local/lib/quorumvault/operate.sh]
    command: [renew-service]
    restart: unless-stopped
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

  # Stands in for the operators and custodians of all data centers. It exists only during a command
  # such as `make finalize` or `make restore`.
  operator:
    <<: *contained
    container_name: ${QUORUMVAULT_PROJECT:-quorumvault}-operator
    profiles: [operator]
    entrypoint: [tini, --, sleep, 1d]
    command: []
    healthcheck: {disable: true}
    environment:
      <<: [*cluster, *storage]
    volumes:
      - ./config:/etc/quorumvault:ro
      - ceremony:/var/lib/quorumvault-ceremony
      - operator:/var/lib/quorumvault-operator
      - probe:/var/lib/quorumvault-probe
      - *backups
      - *options
      - node-1:/seats/node-1
      - token-1:/seats/token-1
      - node-2:/seats/node-2
      - token-2:/seats/token-2
      - node-3:/seats/node-3
      - token-3:/seats/token-3
      - node-4:/seats/node-4
      - token-4:/seats/token-4
      - node-5:/seats/node-5
      - token-5:/seats/token-5
    secrets: [pin-1, so-pin-1, pin-2, so-pin-2, pin-3, so-pin-3, pin-4, so-pin-4, pin-5, so-pin-5]
    networks: [mesh, frankfurt]

networks:
  mesh:
    internal: true
    ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.0.0/24"}]}
  frankfurt: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.1.0/24"}]}}
  amsterdam: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.2.0/24"}]}}
  paris: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.3.0/24"}]}}
  dublin: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.4.0/24"}]}}
  stockholm: {ipam: {config: [{subnet: "${QUORUMVAULT_NET:-172.30}.5.0/24"}]}}

volumes:
  ceremony:
  operator:
  probe:
  backups:
  node-1:
  token-1:
  node-2:
  token-2:
  node-3:
  token-3:
  node-4:
  token-4:
  node-5:
  token-5:

# `make up` makes these files. They are world-readable, but only the owner can enter their folder.
secrets:
  pin-1: {file: "${QUORUMVAULT_RUN:-./run}/secrets/pin-1"}
  so-pin-1: {file: "${QUORUMVAULT_RUN:-./run}/secrets/so-pin-1"}
  pin-2: {file: "${QUORUMVAULT_RUN:-./run}/secrets/pin-2"}
  so-pin-2: {file: "${QUORUMVAULT_RUN:-./run}/secrets/so-pin-2"}
  pin-3: {file: "${QUORUMVAULT_RUN:-./run}/secrets/pin-3"}
  so-pin-3: {file: "${QUORUMVAULT_RUN:-./run}/secrets/so-pin-3"}
  pin-4: {file: "${QUORUMVAULT_RUN:-./run}/secrets/pin-4"}
  so-pin-4: {file: "${QUORUMVAULT_RUN:-./run}/secrets/so-pin-4"}
  pin-5: {file: "${QUORUMVAULT_RUN:-./run}/secrets/pin-5"}
  so-pin-5: {file: "${QUORUMVAULT_RUN:-./run}/secrets/so-pin-5"}
