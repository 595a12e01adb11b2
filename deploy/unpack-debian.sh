#!/bin/sh
# Unpack packages of any Debian suite into a new folder: unpack-debian.sh SUITE FOLDER PACKAGE…
# It installs nothing, and leaves this machine's package lists alone. DEBIAN_MIRROR replaces http://deb.debian.org.
set -eu
suite=$1 folder=$2 mirror=${DEBIAN_MIRROR:-http://deb.debian.org}
shift 2

mkdir -p "$(dirname "$folder")"
work=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
mkdir -p "$work/lists/partial" "$work/cache" "$work/root"
touch "$work/status"
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror%/debian}/debian $suite main" >"$work/sources.list"

apt_get() {
    (cd "$work" && apt-get -qq -o APT::Update::Error-Mode=any -o APT::Sandbox::User=root -o Acquire::Languages=none "$@") || {
        echo "apt-get could not download the packages of Debian $suite: read the lines above. Check DEBIAN_MIRROR, and update debian-archive-keyring if a key is missing" >&2
        exit 1
    }
}
# This replaces the machine's sources, and the hooks that would run after an update. Its proxy settings stay.
cat >"$work/apt.conf" <<END
Dir::Etc { sourcelist "$work/sources.list"; sourceparts "-"; };
Dir::State { lists "$work/lists"; status "$work/status"; };
Dir::Cache "$work/cache";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
#clear APT::Update::Post-Invoke-Success;
#clear APT::Update::Post-Invoke;
#clear APT::Architectures;
END
apt_get -c "$work/apt.conf" update
apt_get -c "$work/apt.conf" download "$@"
for package in "$work"/*.deb; do dpkg-deb --extract "$package" "$work/root"; done
mv -T "$work/root" "$folder"
