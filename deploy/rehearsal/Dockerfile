# A machine with systemd and sshd, and what the package depends on.
ARG BASE
FROM $BASE
# The masked units would configure the kernel, devices or terminals, which belong to the host.
RUN apt-get update -q \
 && apt-get install -q -y --no-install-recommends systemd dbus openssh-server sudo python3 softhsm2 logrotate ca-certificates \
 && apt-get clean && rm -rf /var/lib/apt/lists/* /etc/ssh/ssh_host_* /var/lib/dbus/machine-id /usr/sbin/policy-rc.d \
 && : >/etc/machine-id \
 && systemctl mask systemd-udevd.service systemd-sysctl.service systemd-modules-load.service modprobe@.service \
      systemd-binfmt.service proc-sys-fs-binfmt_misc.automount proc-sys-fs-binfmt_misc.mount \
      systemd-remount-fs.service systemd-random-seed.service systemd-pstore.service systemd-logind.service \
      systemd-journald-audit.socket getty.target console-getty.service dev-hugepages.mount \
      sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount sys-fs-fuse-connections.mount \
      fstrim.timer e2scrub_all.timer e2scrub_reap.service apt-daily.timer apt-daily-upgrade.timer \
 && echo ReadKMsg=no >>/etc/systemd/journald.conf \
 && useradd --create-home --shell /bin/bash admin \
 && echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
COPY boot.sh /
ENV container=docker
VOLUME /opt /var/lib/quorumvault
STOPSIGNAL SIGRTMIN+3
CMD ["sh", "/boot.sh"]
