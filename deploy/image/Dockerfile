# The vault's image. Its context is the root of the repository. It needs no BuildKit.
#
# All build arguments are optional, and Docker passes on HTTP_PROXY, HTTPS_PROXY and NO_PROXY itself.
#   EXTRA_CA        the PEM text of an authority that pip and cargo must trust, such as a proxy's
#   DEBIAN_MIRROR   replaces http://deb.debian.org
#   PIP_INDEX_URL   replaces PyPI
#   CARGO_MIRROR    replaces crates.io, such as sparse+https://mirror.example/index/
#   COMMIT          the commit that `quorumvault --version` names
# The PEM files in deploy/image/extra-ca are trusted like EXTRA_CA, which holds at most 128 KiB.
# The defaults are empty, because Compose 1.29 passes empty values and must share its cache with build.sh.

# Debian 13 has Rust 1.85, which is too old for the crate. So may be a copy of `rust:1` that Docker already has.
FROM rust:1.100-slim-trixie AS wheel
ARG DEBIAN_MIRROR="" EXTRA_CA="" PIP_INDEX_URL="" CARGO_MIRROR=""
COPY deploy/image/apt-install.sh /usr/local/bin/apt-install
COPY deploy/image/extra-ca /extra-ca
RUN sh /usr/local/bin/apt-install python3-venv && python3 -m venv /tools \
 && find /extra-ca -type f ! -name '.*' -exec awk 1 {} + >>/etc/ssl/certs/ca-certificates.crt
ENV PATH=/tools/bin:$PATH PIP_CERT=/etc/ssl/certs/ca-certificates.crt PIP_NO_CACHE_DIR=1
WORKDIR /source
COPY requirements/build.lock ./
RUN pip install --quiet --require-hashes --no-deps -r build.lock \
 && if [ -n "$CARGO_MIRROR" ]; then \
      printf '[source]\ncrates-io.replace-with = "mirror"\nmirror.registry = "%s"\n' "$CARGO_MIRROR" >"$CARGO_HOME/config.toml"; \
    fi
# The crate is compiled first and alone, so that a change of Python code does not compile it again.
# The engines contain the client's core. Of the other clients, Cargo reads only the manifests.
COPY pyproject.toml LICENSE THIRD-PARTY-NOTICES.txt Cargo.* ./
COPY clients clients
COPY quorumvault_engines/Cargo.toml quorumvault_engines/
COPY quorumvault_engines/protocol quorumvault_engines/protocol
COPY quorumvault_engines/src quorumvault_engines/src
RUN mkdir cluster hsm node quorumvault quorumvault_admin chaos quorumvault_cli \
 && touch README.md quorumvault_engines/__init__.py \
 && maturin build --release --locked --compatibility off --out /tmp/crate
COPY . .
RUN maturin build --release --locked --compatibility off --out /wheel

FROM debian:trixie-slim AS base
ARG DEBIAN_MIRROR=""
COPY deploy/image/apt-install.sh /usr/local/bin/apt-install
# A new volume takes its owner from the folder that it covers.
RUN sh /usr/local/bin/apt-install python3 softhsm2 openssl tini \
 && groupadd --gid 10001 vault \
 && useradd --uid 10001 --gid vault --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin vault \
 && bash -c 'install -d -o vault -g vault -m 0700 \
      /var/lib/quorumvault{,-token,-ceremony,-operator,-probe,-backups,-cli} /seats/{node,token,config,pin}-{1..5} \
      && install -d -o vault -g vault /etc/quorumvault /run/secrets' \
 && chmod 0700 /root

FROM base AS packages
ARG DEBIAN_MIRROR="" EXTRA_CA="" PIP_INDEX_URL=""
ENV PIP_CERT=/etc/ssl/certs/ca-certificates.crt PIP_NO_CACHE_DIR=1
COPY deploy/image/requirements.lock /
COPY deploy/image/extra-ca /extra-ca
RUN sh /usr/local/bin/apt-install python3-pip \
 && find /extra-ca -type f ! -name '.*' -exec awk 1 {} + >>/etc/ssl/certs/ca-certificates.crt \
 && python3 -m venv --without-pip /opt/quorumvault \
 && pip --python /opt/quorumvault install --quiet --require-hashes --no-deps -r /requirements.lock

FROM packages AS vault
COPY --from=wheel /wheel /wheel
COPY deploy/image/scripts /vault/usr/local/lib/quorumvault
COPY deploy/image/softhsm2.conf /vault/etc/quorumvault-softhsm2.conf
COPY deploy /deploy
ARG COMMIT=unknown
RUN pip --python /opt/quorumvault install --quiet --no-index --no-deps --root /vault /wheel/*.whl \
 && echo "$COMMIT" >"$(echo /vault/opt/quorumvault/lib/*/site-packages/quorumvault_engines)/COMMIT" \
 && rm -r /deploy/image && cp -R /deploy /vault/opt/quorumvault/lib/*/site-packages \
 && chmod -R u=rwX,go=rX /vault && chmod a+x /vault/usr/local/lib/quorumvault/*.sh

# The vault runs unprivileged, and works on a read-only root.
FROM base
# For a token in another process. The link gives the module one path on every architecture.
RUN sh /usr/local/bin/apt-install p11-kit && ln -s /usr/lib/*/pkcs11/p11-kit-client.so /usr/lib/
COPY --from=packages /opt/quorumvault /opt/quorumvault
ENV PATH=/opt/quorumvault/bin:/usr/local/bin:/usr/bin:/bin \
    PYTHONUNBUFFERED=1 \
    SOFTHSM2_CONF=/etc/quorumvault-softhsm2.conf
USER vault
WORKDIR /var/lib/quorumvault
EXPOSE 8443 7443 9443 9090
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s --retries=2 CMD ["/usr/local/lib/quorumvault/healthy.sh"]
ENTRYPOINT ["tini", "--", "quorumvault"]
CMD ["node", "run", "--config", "/etc/quorumvault/node.toml"]
COPY --from=vault /vault /
ARG COMMIT=unknown
LABEL org.opencontainers.image.title="Quorumvault" \
      quorumvault.site="1" \
      quorumvault.build-network="default" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="0.11.0" \
      org.opencontainers.image.revision="$COMMIT"
