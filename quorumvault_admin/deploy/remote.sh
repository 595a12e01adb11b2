# The steps of `quorumvault cluster deploy` on a machine, as root: bash -s STEP [ARGUMENT...]
# Standard input has this script, and after it the step's data.
# shellcheck shell=bash
set -euo pipefail
umask 022
cd /
PATH=/usr/sbin:/usr/bin:/sbin:/bin
etc=etc/quorumvault
home=var/lib/quorumvault
current=/opt/quorumvault/current
export STAGE=/var/lib/quorumvault-deploy DEBIAN_FRONTEND=noninteractive

fail() {
    printf '%s\n' "$*" >&2
    exit 2
}

# Work in the node's folder as the node's user. Root would follow any symbolic link that the node put there.
as_node() { setpriv --reuid quorumvault --regid quorumvault --clear-groups "$@"; }

# inspect HOST FILE...: print one NAME=VALUE line for each fact. The value is empty for anything
# that is not installed or running.
inspect() {
    [[ -d /run/systemd/system && -x /usr/bin/apt-get ]] || fail "it needs Debian with systemd"
    exec 2>/dev/null
    set +e
    local pid
    pid=$(systemctl show --value --property MainPID quorumvault.service)
    echo "machine_id=$(cat /etc/machine-id)"
    echo "addresses=$(hostname -I)"
    echo "resolved=$(getent ahosts "$1" | cut -d' ' -f1 | sort -u | xargs)"
    echo "architecture=$(dpkg --print-architecture)"
    echo "installed=$(readlink $current | cut -d/ -f2)"
    echo "running=$(head -zn 1 "/proc/$pid/cmdline" | cut -d/ -f5)"
    echo "enabled=$(systemctl is-enabled quorumvault.service | grep -cx enabled)"
    echo "cluster=$(as_node base64 -w0 $home/cluster.json)"
    echo "certificate=$(as_node base64 -w0 $home/tls/cert.pem)"
    echo "certificate_written=$(stat -c %Y $home/tls/cert.pem || echo 0)"
    echo "digests=$(sha256sum "${@:2}" $home/seat.package $home/tls/*.pem | awk '{printf "%s:%s ", $2, $1}')"
    echo "ipv6_listeners=$(sed 's/#.*//' $etc/node.toml | grep -oP '\w+(?=\s*=\s*.\[::\]:)' | xargs)"
}

# survey PORT HOST...: print how the node with this ops listener sees the vault, or nothing if it does not answer.
survey() {
    local host
    for host in "${@:2}" ''; do
        [ -n "$host" ] || return 0
        exec 3<>"/dev/tcp/$host/$1" && break
    done
    printf 'GET /console/state.json HTTP/1.0\r\nHost: localhost\r\n\r\n' >&3
    timeout 20 sed '1,/^\r$/d' <&3 || true
}

reload() { quorumvault-local reload </dev/null; }

# verify_package VERSION: a signer's key must have signed this package's checksum under this version.
verify_package() {
    local sum
    command -v ssh-keygen >/dev/null || fail "ssh-keygen is missing, so the package was not installed: install openssh-client"
    ssh-keygen -Y verify -f $STAGE/signers -I release -n quorumvault-release -s $STAGE/SHA256SUMS.sig <$STAGE/SHA256SUMS &>$STAGE/log ||
        fail "the package was not installed, because SHA256SUMS was changed or the inventory's signer did not sign it" \
            "($(head -n 1 $STAGE/log | tr -d '\r')): check the signer's key, and get the release again"
    sum=$(sha256sum <$STAGE/package.deb | cut -d' ' -f1)
    grep -qxF "$sum  quorumvault_$1_$(dpkg --print-architecture).deb" $STAGE/SHA256SUMS ||
        fail "the package was not installed, because it differs from the one that was signed: get the release again"
}

install_package() {
    local apt=(apt-get install -qy --reinstall --allow-downgrades --no-remove -o DPkg::Lock::Timeout=120
        -o Dpkg::Options::=--force-confold "$STAGE/package.deb")
    [ "$(dpkg-deb --field $STAGE/package.deb Version)" = "$1" ] || fail "the package is not version $1: build it again"
    {
        "${apt[@]}" --simulate || apt-get update -q || true
        "${apt[@]}"
    } &>$STAGE/log || fail "$(tail -n 8 $STAGE/log)"
    rm $STAGE/package.deb
}

# Run the checks of the new release on the staged files. Links to the installed files stand in for those that do not change.
validate() {
    # Contact sinks and webhooks only if node.toml changes. An unreachable one must not block a start or new certificates.
    local options=(--offline)
    [ ! -e $STAGE/$etc/node.toml ] || options=()
    find $etc -mindepth 1 -maxdepth 1 ! -name secrets -printf '%f\n' | while read -r name; do
        [ -e "$STAGE/$etc/$name" ] || ln -s "/$etc/$name" "$STAGE/$etc/"
    done
    for file in $home/cluster.json $home/tls/{ca,cert,key}.pem; do
        [ -e "$STAGE/$file" ] || ln -s "/$file" "$STAGE/$file"
    done
    chgrp -hR quorumvault $STAGE
    chown -hR quorumvault $STAGE/$home
    quorumvault-local validate "${options[@]}" &>$STAGE/log || fail "$(sed "s,$STAGE,,g" $STAGE/log)"
    [ "$1" = restart ] || return 0
    # Exit code 4 means warnings.
    quorumvault-local doctor &>$STAGE/log || [ $? = 4 ] || fail "$(sed "/^\[ok/d; /^\[warn/d; s,$STAGE,,g" $STAGE/log)"
}

# prepare ACTION VERSION: install the package and check the files of a tar archive.
prepare() {
    previous=$(readlink $current || true)
    trap 'rm -rf $STAGE; [ -z "$previous" ] || ln -sfn "$previous" $current' EXIT
    rm -rf $STAGE
    mkdir -p $STAGE/$etc $STAGE/$home/tls
    tar -x --touch -C $STAGE
    [ ! -e $STAGE/signers ] || verify_package "$2"
    [ ! -e $STAGE/package.deb ] || install_package "$2"
    validate "$1"
    trap - EXIT
}

# activate ACTION FILE...: put the checked files in place.
activate() {
    local action=$1 owner
    # If this step is interrupted, the next deploy finds a stopped node and starts it.
    [ "$action" != restart ] || systemctl stop quorumvault.service
    for file in "${@:2}"; do
        [[ $file == $home/* ]] && owner=as_node || owner=command
        $owner cp -p "$STAGE/$file" "$file.deploy"
        $owner sync "$file.deploy"
        $owner mv "$file.deploy" "$file"
    done
    sync $etc $home $home/tls
    rm -rf $STAGE
    case $action in
    reload) systemctl reload quorumvault.service ;;
    start | restart)
        systemctl start quorumvault.service 2>/dev/null ||
            fail "the node did not start: $(journalctl --unit quorumvault.service --lines 5 --output cat)"
        ;;
    esac
}

# Keep both commands on one line. Otherwise bash would read the step's data as more of this script.
"$@"; exit
