# Prometheus and Alertmanager from Debian's packages, on the vault's base image, so that no registry
# is needed. They run unprivileged and write only to /data. 200 MB of JavaScript and time zones in the
# packages, which their pages never load, are left out.
FROM debian:trixie-slim AS packages
ARG DEBIAN_MIRROR=""
COPY deploy/image/apt-install.sh /usr/local/bin/apt-install
RUN sh /usr/local/bin/apt-install prometheus prometheus-alertmanager \
 && cp -rL /usr/share/prometheus /pages \
 && rm -rf /pages/web/static/moment-timezone/data \
 && mkdir /notices && cd /usr/share/doc && cp -L --parents */copyright /notices

FROM debian:trixie-slim
COPY --from=packages /usr/bin/prometheus /usr/bin/promtool /usr/bin/prometheus-alertmanager /usr/bin/amtool /usr/bin/
COPY --from=packages /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=packages /pages /usr/share/prometheus
COPY --from=packages /notices /usr/share/doc/quorumvault-monitoring
COPY deploy/image/answers.sh /usr/local/bin/answers
RUN chmod 0755 /usr/local/bin/answers \
 && groupadd --gid 10002 monitor \
 && useradd --uid 10002 --gid monitor --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin monitor \
 && install -d -o monitor -g monitor -m 0700 /data \
 && install -d /etc/prometheus /etc/alertmanager
USER monitor
WORKDIR /data
LABEL org.opencontainers.image.title="Quorumvault" quorumvault.build-network="default"
