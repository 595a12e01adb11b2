# Everything that the vault needs, on Debian slim; runtime.sh prepares root/. The vault runs
# unprivileged on a read-only root. A new volume takes its owner from the folder that it covers.
FROM debian:bookworm-slim
RUN apt-get update -q \
 && apt-get install -q -y --no-install-recommends python3 softhsm2 openssl tini ca-certificates \
 && apt-get clean && rm -rf /var/lib/apt/lists/* \
 && python3 -m venv --without-pip /opt/quorumvault \
 && groupadd --gid 10001 vault \
 && useradd --uid 10001 --gid vault --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin vault \
 && bash -c 'install -d -o vault -g vault -m 0700 \
      /var/lib/quorumvault{,-token,-ceremony,-operator,-probe,-backups} /seats/{node,token}-{1..5}'
ENV PATH=/opt/quorumvault/bin:/usr/local/bin:/usr/bin:/bin \
    PYTHONUNBUFFERED=1 \
    SOFTHSM2_CONF=/etc/quorumvault-softhsm2.conf
USER vault
WORKDIR /var/lib/quorumvault
EXPOSE 8443 7443 9443 9090
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s --retries=2 CMD ["/usr/local/lib/quorumvault/healthy.sh"]
ENTRYPOINT ["tini", "--", "quorumvault"]
CMD ["node", "run", "--config", "/etc/quorumvault/node.toml"]
LABEL org.opencontainers.image.title="Quorumvault" org.opencontainers.image.licenses="Apache-2.0"
COPY root /
