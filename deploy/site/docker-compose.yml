# One seat of a real vault (docs/operate/site.md).
#
# Keys and data are in folders of the host, because no Compose command deletes those. The mounts have
# the short form, with which Docker creates a missing folder. The node then exits and is restarted
# until its disk is there. With the long form, Docker would give up for good. `z` is for SELinux.

x-contained: &contained
  image: ${QUORUMVAULT_IMAGE:?set it in the file .env}
  # Published ports would bypass the host's firewall.
  network_mode: host
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  tmpfs: ["/tmp:size=16m,mode=1777"]
  # Keys must not reach the disk through swap or a core dump.
  mem_limit: ${MEMORY:-4g}
  memswap_limit: ${MEMORY:-4g}
  ulimits: {core: 0}
  pids_limit: 1024
  restart: unless-stopped
  logging:
    driver: json-file # Podman has no driver `local`
    options: {max-size: 50m, max-file: "30"}

services:
  node:
    <<: *contained
    entrypoint: [tini, --] # so that `run` and `exec` take the same command
    command: [quorumvault, node, run, --config, /etc/quorumvault/node.toml]
    stop_grace_period: 60s # at least drain_s plus 16 s
    healthcheck:
      test: [CMD, /usr/local/lib/quorumvault/healthy.sh, "${ADDRESS:-127.0.0.1}"]
    environment:
      QUORUMVAULT_NODE_ID: ${QUORUMVAULT_NODE_ID:-}
      # An upgrade must not add IPv6 unasked. 'site apply' sets ADDRESS=[::] on a new machine.
      QUORUMVAULT_LISTEN_CLIENT: ${ADDRESS:-0.0.0.0}:8443
      QUORUMVAULT_LISTEN_PEER: ${ADDRESS:-0.0.0.0}:7443
      QUORUMVAULT_LISTEN_ADMIN: ${ADDRESS:-0.0.0.0}:9443
      QUORUMVAULT_LISTEN_OPS: ${ADDRESS:-0.0.0.0}:9090
      XDG_STATE_HOME: /var/lib/quorumvault/state # for the host key of the backups' SFTP server
    volumes:
      - ./config:/etc/quorumvault:ro,z
      - ./logs:/var/log/quorumvault:z
      - ${SEAT_FOLDER:-./seat}/node:/var/lib/quorumvault:z
      - ${SEAT_FOLDER:-./seat}/tokens:/var/lib/quorumvault-token/tokens:z
      - ${SEAT_FOLDER:-./seat}/secrets:/run/secrets:z
