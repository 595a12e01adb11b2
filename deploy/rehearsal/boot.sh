#!/bin/sh
# The first process of a rehearsal machine.
set -eu

# systemd needs to write to the container's own control group, which Docker mounts read-only.
for group in $(findmnt --list --noheadings --output TARGET --types cgroup,cgroup2); do
    mount -o remount,bind,rw "$group"
done
# Credentials are mounts, which must reach the namespace of their service.
mount --make-rshared /run

[ -e /etc/ssh/ssh_host_ed25519_key ] || ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
mkdir -p /home/admin/.ssh
echo "$ADMIN_KEY" >/home/admin/.ssh/authorized_keys
exec /lib/systemd/systemd
