#!/bin/sh
# Install system packages with apt-get, or name them where that is not allowed.
#   --linux      nothing; fails on another system
#   --build      a C compiler and Python's venv module. Python must be there
#   (no option)  SoftHSM's PKCS#11 module
#   --test       also libsodium, for the tests' independent client, NSS, p11-kit, ip and PKCS#11 headers
#   --clients    those of --test, and Node, a JDK, Chromium and fonts, for the packages for apps
#   --test-all   also Prometheus 2 and 3 and Alertmanager (for the alerts), Docker's Compose and buildx,
#                systemd-analyze, ssh, Helm, valgrind, those of --base, and Apache, OpenSSH's server
#                and rclone (as storages for backups), and Yubico's PKCS#11 library
#   --release    also nginx and SeaweedFS (as storages for backups), HAProxy, Tinyproxy, microsocks,
#                Compose 1.29, Canaille (an identity provider), NTFS, ext2 and Debian's rclone
#                (as targets of restores), Firefox, WebKitGTK with Xvfb, Kubernetes, Wine, MinGW, sudo, and those
#                of --hsms, --bench and --nat64
#   --hsms       only the PKCS#11 libraries of Yubico, Kryoptic and opencryptoki. Rust must be there
#   --bench      only etcd and HashiCorp Vault, for comparison
#   --nat64      only Unbound and TAYGA, for a network with DNS64 and NAT64
#   --engines    only what the tests' own Docker engines need: the newest Compose, Compose 1.29, slirp4netns and sudo
#   --base       only mmdebstrap and Debian's keys, for image/base.sh
set -eu

what=${1:-}
missing="" log=""
say() { printf '%s\n' "$*" >&2; }
has() { command -v "$1" >/dev/null 2>&1; }
need() { missing="$missing $1"; }
fail() { say "$*" && exit 1; }

for_linux() {
    [ "$(uname -s)" = Linux ] ||
        fail "nodes need Linux; on this system, run them in containers: cd deploy && docker compose up -d"
}

for_the_build() {
    python=${PYTHON:-python3}
    "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
        fail "Python 3.11 or newer is needed: install it, or name it with PYTHON=/path/to/python3"
    "$python" -c 'import ensurepip' 2>/dev/null || need python3-venv
    has cc || need "gcc libc6-dev"
}

for_the_vault() {
    while read -r module; do
        [ -e "$module" ] && return
    done <"$(dirname "$0")/../chaos/local/softhsm-modules.txt"
    has apt-get || fail "SoftHSM is not installed: on Fedora, run 'sudo dnf install softhsm', then run this again"
    need softhsm2
}

for_the_base() {
    has mmdebstrap || need mmdebstrap
    [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || need debian-archive-keyring
}

# Debian keeps libraries in /usr/lib/PROCESSOR-linux-gnu, and Fedora in /usr/lib64.
has_library() { [ -n "$(find /usr/lib/*-linux-* /usr/lib64 -maxdepth 2 -name "$1" 2>/dev/null)" ]; }

for_the_tests() {
    [ -e /usr/include/p11-kit-1/p11-kit/pkcs11.h ] || need libp11-kit-dev
    has_library p11-kit-client.so || need p11-kit-modules
    has p11-kit || need p11-kit
    has ip || need iproute2
    has_library libsoftokn3.so || need libnss3
    has_library 'libsodium.so.*' || need libsodium-dev # the library's own package has its version in its name
    [ -z "$missing" ] || has apt-get || ! has dnf ||
        fail "the tests need more packages: run 'sudo dnf install p11-kit-devel p11-kit-server p11-kit-client iproute nss-softokn libsodium --skip-unavailable', then run this again"
}

# Two clones that are set up at once take turns in /usr/local/lib.
lock_folders() {
    has flock && [ -d /usr/local/lib ] || return 0
    exec 9</usr/local/lib
    flock 9
}

# Installs the packages $2 in a folder of their own, named after $1, unless their program $3 is there.
from_conda_forge() {
    lock_folders
    folder=/usr/local/lib/quorumvault-$1
    [ -x "$folder/bin/$3" ] && return
    if ! has micromamba || [ ! -w /usr/local/lib ]; then
        fail "please install $1 (as root: micromamba create -p $folder -c conda-forge $2), then run this again"
    fi
    say "installing $1 from conda-forge"
    # shellcheck disable=SC2086 # a list of package names
    micromamba create -q -y -p "$folder" -c conda-forge $2 >&2 || exit 1
}

# Debian 12 has no Helm.
for_the_chart() {
    has helm && return
    from_conda_forge helm kubernetes-helm helm
    ln -sf /usr/local/lib/quorumvault-helm/bin/helm /usr/local/bin/helm
}

for_the_clients() {
    has node || need nodejs
    has npm || need npm
    has javac || need default-jdk-headless
    [ -x /usr/bin/chromium ] || need "chromium fonts-inter fonts-dejavu-core"
}

# None of these has a service. Debian's OpenSSH server has one, and its rclone can't serve S3.
for_the_storages() {
    [ -x /usr/sbin/apache2 ] || need apache2-bin
    from_conda_forge openssh openssh sshd
    from_conda_forge rclone rclone rclone
}

# Unpacks the packages $3... of Debian's suite $1 in a folder named after $2, unless it is there.
# Installing them would start a service, or mix two suites. DEBIAN_MIRROR names another mirror.
from_suite() {
    suite=$1
    shift
    [ ! -d "/usr/local/lib/quorumvault-$1" ] || return 0
    [ -w /usr/local/lib ] || fail "please run this as root once, to unpack $1 in /usr/local/lib"
    [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || need debian-archive-keyring
    install_missing
    lock_folders
    folder=/usr/local/lib/quorumvault-$1
    say "unpacking $1 in $folder"
    shift
    [ -d "$folder" ] || "$(dirname "$0")/unpack-debian.sh" "$suite" "$folder" "$@" || exit 1
}

# Debian 12 has neither 'docker compose' nor 'docker buildx'.
for_compose() {
    for plugin in compose buildx; do
        ! docker $plugin version >/dev/null 2>&1 || continue
        from_suite sid docker-plugins docker-compose docker-buildx
        mkdir -p /usr/local/lib/docker/cli-plugins &&
            ln -sf /usr/local/lib/quorumvault-docker-plugins/usr/libexec/docker/cli-plugins/docker-$plugin \
                /usr/local/lib/docker/cli-plugins/ || exit 1
    done
}

# Debian 12 has no package of Yubico's PKCS#11 library.
for_yubihsm() {
    has_library libcurl.so.4 || need libcurl4
    from_suite trixie yubihsm yubihsm-pkcs11 libyubihsm2 libyubihsm-http2
}

for_kryoptic() {
    [ ! -d /usr/local/lib/quorumvault-kryoptic ] || return 0
    [ -w /usr/local/lib ] || fail "please run this as root once, to build Kryoptic in /usr/local/lib"
    has_library 'libclang-[0-9]*.so' || need libclang-dev
    has pkg-config || need pkg-config
    [ -e /usr/include/openssl/evp.h ] || need libssl-dev
    [ -e /usr/include/sqlite3.h ] || need libsqlite3-dev
    install_missing
    lock_folders
    folder=/usr/local/lib/quorumvault-kryoptic
    say "building Kryoptic from crates.io in $folder"
    [ -d $folder ] || "$(dirname "$0")/kryoptic.sh" $folder || exit 1
}

for_the_hsms() {
    for_yubihsm
    for_kryoptic
    from_suite bookworm opencryptoki opencryptoki libopencryptoki0
}

for_the_engines() {
    from_conda_forge compose docker-compose docker-compose
    [ -x /usr/bin/docker-compose ] || need docker-compose
    has slirp4netns || need slirp4netns
    has iptables || need iptables
    has ip || need iproute2
    has sudo || need sudo
    for_the_base
}

for_a_release() {
    from_conda_forge seaweedfs seaweedfs weed
    has sudo || need sudo
    [ -x /usr/bin/docker-compose ] || need docker-compose
    from_suite bookworm nginx nginx libnginx-mod-http-dav-ext
    from_suite bookworm haproxy haproxy liblua5.3-0 libopentracing-c-wrapper0 libopentracing1
    has tinyproxy || need tinyproxy-bin
    has microsocks || need microsocks
}

for_nat64() {
    has ip || need iproute2
    from_suite bookworm unbound unbound libevent-2.1-7 libnghttp2-14 libprotobuf-c1 libpython3.11
    from_suite bookworm tayga tayga
}

# Docker brings containerd, runc and iptables.
for_kubernetes() {
    from_conda_forge kubernetes "kubernetes-server kubernetes-node kubernetes-client etcd" kubelet
    [ -x /usr/lib/cni/bridge ] || need containernetworking-plugins
    [ -x /usr/sbin/dnsmasq ] || need dnsmasq-base
    [ -x /sbin/mkfs.xfs ] || need xfsprogs
}

for_the_disks() {
    has fusermount3 || need fuse3
    has ntfs-3g || need ntfs-3g
    [ -x /sbin/mkfs.ext2 ] || need e2fsprogs
    [ -x /usr/bin/rclone ] || need rclone
}

# Canaille needs other versions of some Python packages, so it has its own environment.
for_the_sign_ins() {
    lock_folders
    folder=/usr/local/lib/quorumvault-canaille
    pins=$(dirname "$0")/../tests/support/system/canaille.lock
    cmp -s "$pins" $folder/installed.lock && return
    [ -w /usr/local/lib ] || fail "please run this as root once, to install Canaille in $folder"
    say "installing Canaille from PyPI in $folder"
    "${PYTHON:-python3}" -m venv --clear $folder &&
        $folder/bin/pip install -q --disable-pip-version-check --require-hashes --no-deps -r "$pins" &&
        cp "$pins" $folder/installed.lock || exit 1
}

for_other_browsers() {
    has firefox-esr || need firefox-esr
    has WebKitWebDriver || need webkit2gtk-driver # which brings MiniBrowser
    has Xvfb || need xvfb
}

for_windows() {
    has wine || need "wine wine64"
    has x86_64-w64-mingw32-gcc || need gcc-mingw-w64-x86-64-win32
}

for_the_peers() {
    has etcd || need etcd-server
    has vault && return
    from_conda_forge vault vault=2.0.1 vault
    ln -sf /usr/local/lib/quorumvault-vault/bin/vault /usr/local/bin/vault
}

for_all_tests() {
    has systemd-analyze || need systemd
    has valgrind || need valgrind
    [ -e /sbin/mount.exfat-fuse ] || need "exfat-fuse exfatprogs"
    has ssh || need openssh-client
    for_the_chart
    for_the_storages
    has promtool || need prometheus
    from_suite sid prometheus-3 prometheus promtool
    has amtool || need prometheus-alertmanager
    for_the_clients
    for_the_base
    for_compose
    for_yubihsm
}

# apt-get's own option for waiting does not cover the lock of `update`.
apt_get() {
    waited=0
    until $run env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -q "$@" >"$log" 2>&1; do
        if ! grep -q 'Could not get lock' "$log" || [ $waited -ge 600 ]; then
            fail "apt-get could not install $missing: $(tail -n 20 "$log")"
        fi
        [ $waited -gt 0 ] || say "another program holds apt's lock: waiting up to ten minutes for it"
        sleep 1
        waited=$((waited + 1))
    done
}

install_missing() {
    exec 9<&- # a service that apt-get starts must not inherit the lock
    missing=${missing# }
    [ -n "$missing" ] || return 0
    if has apt-get && [ "$(id -u)" = 0 ]; then
        run=""
    elif has apt-get && sudo -n true 2>/dev/null; then
        run="sudo"
    else
        fail "please install: $missing (on Debian or Ubuntu: sudo apt-get install $missing), then run this again"
    fi
    say "installing $missing with apt-get"
    log=${log:-$(mktemp)}
    trap 'rm -f "$log"' EXIT
    apt_get update
    # shellcheck disable=SC2086 # a list of package names
    apt_get install -y --no-install-recommends $missing
    # Only the programs are needed; these packages also start services.
    for package in $missing; do
        case $package in prometheus* | etcd-server)
            if has systemctl; then
                $run systemctl disable --now "${package%-server}" >/dev/null 2>&1 || true
            fi ;;
        esac
    done
    missing=""
}

case $what in
--linux) for_linux ;;
--build) for_the_build ;;
"") for_the_vault ;;
--test) for_the_vault && for_the_tests ;;
--clients) for_the_vault && for_the_tests && for_the_clients ;;
--test-all) for_the_vault && for_the_tests && for_all_tests ;;
--release)
    for_the_vault && for_the_tests && for_all_tests && for_a_release && for_the_disks && for_the_sign_ins &&
        for_other_browsers && for_the_peers && for_kubernetes && for_windows && for_nat64 &&
        for_the_hsms
    ;;
--hsms) for_the_hsms ;;
--bench) for_the_peers ;;
--nat64) for_nat64 ;;
--engines) for_the_engines ;;
--base) for_the_base ;;
*) say "unknown option $what: use --linux, --build, --test, --clients, --test-all, --release, --hsms, --bench, --nat64, --engines, --base, or none" && exit 2 ;;
esac
install_missing
