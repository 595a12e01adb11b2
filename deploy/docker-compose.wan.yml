# Delays between the data centers, for `make up WAN=europe` (or lan, world). A service of TCP proxies
# carries every link between nodes (chaos/wan_service.py): the kernel's netem would need a module and
# privileges. A node that is cut off the mesh is cut off from this service too.

services:
  wan:
    image: ${QUORUMVAULT_IMAGE:-quorumvault:local}
    container_name: ${COMPOSE_PROJECT_NAME}-wan
    pull_policy: never
    depends_on: [create]
    entrypoint: [tini, --, python, -P, -m, chaos.wan_service]
    command: [--profile, "${QUORUMVAULT_WAN:-europe}", --net, "${QUORUMVAULT_NET:-172.30}"]
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    mem_limit: 256m
    pids_limit: 32
    restart: unless-stopped
    healthcheck: {disable: true}
    networks: {mesh: {ipv4_address: "${QUORUMVAULT_NET:-172.30}.0.20"}}
    logging:
      driver: json-file
      options: {max-size: 1m, max-file: "2"}

  node-1:
    environment:
      QUORUMVAULT_PEERS_2: "${QUORUMVAULT_NET:-172.30}.0.20:7012"
      QUORUMVAULT_PEERS_3: "${QUORUMVAULT_NET:-172.30}.0.20:7013"
      QUORUMVAULT_PEERS_4: "${QUORUMVAULT_NET:-172.30}.0.20:7014"
      QUORUMVAULT_PEERS_5: "${QUORUMVAULT_NET:-172.30}.0.20:7015"

  node-2:
    environment:
      QUORUMVAULT_PEERS_1: "${QUORUMVAULT_NET:-172.30}.0.20:7021"
      QUORUMVAULT_PEERS_3: "${QUORUMVAULT_NET:-172.30}.0.20:7023"
      QUORUMVAULT_PEERS_4: "${QUORUMVAULT_NET:-172.30}.0.20:7024"
      QUORUMVAULT_PEERS_5: "${QUORUMVAULT_NET:-172.30}.0.20:7025"

  node-3:
    environment:
      QUORUMVAULT_PEERS_1: "${QUORUMVAULT_NET:-172.30}.0.20:7031"
      QUORUMVAULT_PEERS_2: "${QUORUMVAULT_NET:-172.30}.0.20:7032"
      QUORUMVAULT_PEERS_4: "${QUORUMVAULT_NET:-172.30}.0.20:7034"
      QUORUMVAULT_PEERS_5: "${QUORUMVAULT_NET:-172.30}.0.20:7035"

  node-4:
    environment:
      QUORUMVAULT_PEERS_1: "${QUORUMVAULT_NET:-172.30}.0.20:7041"
      QUORUMVAULT_PEERS_2: "${QUORUMVAULT_NET:-172.30}.0.20:7042"
      QUORUMVAULT_PEERS_3: "${QUORUMVAULT_NET:-172.30}.0.20:7043"
      QUORUMVAULT_PEERS_5: "${QUORUMVAULT_NET:-172.30}.0.20:7045"

  node-5:
    environment:
      QUORUMVAULT_PEERS_1: "${QUORUMVAULT_NET:-172.30}.0.20:7051"
      QUORUMVAULT_PEERS_2: "${QUORUMVAULT_NET:-172.30}.0.20:7052"
      QUORUMVAULT_PEERS_3: "${QUORUMVAULT_NET:-172.30}.0.20:7053"
      QUORUMVAULT_PEERS_4: "${QUORUMVAULT_NET:-172.30}.0.20:7054"
