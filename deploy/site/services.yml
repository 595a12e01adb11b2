# The backup service, the probe and monitoring of a real vault (docs/operate/backups.md).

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
  pids_limit: 512
  restart: unless-stopped
  logging:
    driver: json-file # Podman has no driver `local`
    options: {max-size: 50m, max-file: "30"}

x-monitoring: &monitoring
  <<: *contained
  image: ${MONITORING_IMAGE:-quorumvault-monitoring:local}
  profiles: [monitoring]

services:
  backup:
    <<: *contained
    working_dir: /var/lib/quorumvault-operator
    # If the backups' disk is not mounted yet, Docker creates a folder that only root can write to.
    # Only a restart of the container shows it the disk.
    entrypoint:
      - sh
      - -c
      - '[ -w "$$0" ] || { echo "BACKUP_FOLDER is not writable: mount its disk" >&2; exit 1; }; exec tini -- quorumvault "$$@"'
      - /var/lib/quorumvault-backups
    command: >-
      cluster backup ${BACKUP_URL:-/var/lib/quorumvault-backups}
      --connection operator/connection.json --service ${BACKUP_OPTIONS:-}
    healthcheck: {disable: true}
    environment:
      TMPDIR: /var/lib/quorumvault-operator # a sealed shard does not fit into /tmp
      XDG_STATE_HOME: /var/lib/quorumvault-operator/state # for the host key of an SFTP server
    volumes:
      - ./backup:/var/lib/quorumvault-operator:z
      - ${BACKUP_FOLDER:-./backups}:/var/lib/quorumvault-backups:z

  probe:
    <<: *contained
    working_dir: /var/lib/quorumvault-probe
    command: probe --connection operator/connection.json --key probe.key --listen ${ADDRESS:-0.0.0.0}:9091 ${PROBE_OPTIONS:-}
    healthcheck: {disable: true}
    volumes:
      - ./probe:/var/lib/quorumvault-probe:ro,z

  # Neither program has a login, so both listen only on loopback.
  prometheus:
    <<: *monitoring
    command:
      - prometheus
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/data
      - --storage.tsdb.retention.size=10GB
      - --web.listen-address=127.0.0.1:9092
      - --web.user-assets=/etc/prometheus/manual
      - --web.external-url=${PROMETHEUS_URL:-http://127.0.0.1:9092}
    volumes:
      - ./prometheus:/etc/prometheus:ro,z
      - prometheus:/data

  alertmanager:
    <<: *monitoring
    working_dir: /run/alerting # so that the receivers can name their secrets without a folder
    command:
      - prometheus-alertmanager
      - --config.file=/run/alerting/alertmanager.yml
      - --storage.path=/data
      - --web.listen-address=127.0.0.1:9093
      - --cluster.listen-address=
      - --enable-feature=receiver-name-in-metrics # for Watchdog
    volumes:
      - ./alertmanager:/run/alerting:ro,z
      - alertmanager:/data

volumes:
  prometheus:
  alertmanager:
