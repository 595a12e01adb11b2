#!/bin/sh
# Get base images, unless they exist: base.sh [debian:SUITE-slim | rust:VERSION-slim-SUITE]…
# Without a registry, this makes stand-ins under the same names: Debian with mmdebstrap, and for
# Rust also this machine's toolchain. Without arguments, it gets those of the Dockerfile.
set -eu

mirror=${DEBIAN_MIRROR:-http://deb.debian.org}
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

say() { printf '%s\n' "$*" >&2; }
fail() {
    say "$*"
    exit 1
}

# make_debian SUITE [OPTION…]: like the official slim images, it has no documentation, and dpkg does
# not sync each file.
make_debian() {
    [ "$(id -u)" = 0 ] || fail "mmdebstrap needs root: run 'sudo RUST_SYSROOT=\$(rustc --print sysroot) deploy/image/base.sh' once, then try again"
    "$here/../system-packages.sh" --base
    mmdebstrap --variant=minbase --dpkgopt=force-unsafe-io --aptopt='Acquire::Languages "none"' \
        --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-include=/usr/share/doc/*/copyright' \
        --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*/*' \
        "$@" "$work/root.tar" "${mirror%/debian}/debian" </dev/null >"$work/log" 2>&1 ||
        fail "$(tail -n 10 "$work/log")
mmdebstrap failed: read the lines above"
}

make_rust() {
    wanted=$(echo "$name" | sed 's/^rust://; s/-.*//')
    toolchain=${RUST_SYSROOT:-$(rustc --print sysroot)} || true
    found=$("$toolchain/bin/rustc" --version | cut -d' ' -f2)
    printf '%s\n' "$wanted" "$found" | sort -C -V ||
        fail "a stand-in for $name needs Rust $wanted or newer on this machine (https://rustup.rs)"
    make_debian --include=gcc,libc6-dev,ca-certificates "${name##*-}"
    (cd "$toolchain" && tar -rf "$work/root.tar" --owner=0 --group=0 --transform 's,^,./usr/local/,S' bin/cargo bin/rustc lib/*)
}

[ $# -gt 0 ] || set -- debian:trixie-slim rust:1.100-slim-trixie
for name; do
    ! docker image inspect "$name" >/dev/null 2>&1 || continue
    say "  pulling $name"
    ! docker pull --quiet "$name" >/dev/null 2>&1 || continue
    say "  no registry answers: creating $name with mmdebstrap"
    case $name in
    rust:*) make_rust ;;
    debian:*) make_debian "$(echo "$name" | sed 's/^debian://; s/-slim$//')" ;;
    *) fail "$name cannot be made here: pull or import it, then try again" ;;
    esac
    docker import --change 'CMD ["bash"]' \
        --change "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin CARGO_HOME=/tmp" \
        "$work/root.tar" "$name" >/dev/null
done
