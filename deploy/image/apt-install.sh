#!/bin/sh
# Install Debian packages during a build, with the arguments DEBIAN_MIRROR and EXTRA_CA of the Dockerfile.
set -eu
if [ -n "${DEBIAN_MIRROR:-}" ]; then
    find /etc/apt -type f \( -name '*.list' -o -name '*.sources' \) \
        -exec sed -i "s,http://deb.debian.org,${DEBIAN_MIRROR%/debian},g" {} +
fi
export DEBIAN_FRONTEND=noninteractive
apt-get update -q
apt-get install -q -y --no-install-recommends ca-certificates "$@"
apt-get clean
rm -rf /var/lib/apt/lists/*
[ -z "${EXTRA_CA:-}" ] || printf '%s\n' "$EXTRA_CA" >>/etc/ssl/certs/ca-certificates.crt
