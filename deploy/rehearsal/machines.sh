#!/bin/bash
# Containers with systemd and sshd, for docs/operate/install.md, Rehearse in containers.
set -euo pipefail
here=$(dirname "$0")
usage="usage: machines.sh COMMAND
  up [N...]    start machines (default: 1 to 5), and write ./ssh/config. Machine N has 172.27.0.1N
  move N M     reboot machine N as machine M: the same disk at another address
  down [N...]  delete machines (default: all, and their network)
REHEARSAL_NET=172.27.0 sets the network, and REHEARSAL_NAME=quorumvault-machine names the containers.
REHEARSAL_BASE=debian:trixie-slim sets the image; the default is this machine's distribution,
for which 'make package' builds."
net=${REHEARSAL_NET:-172.27.0}
name=${REHEARSAL_NAME:-quorumvault-machine}
# shellcheck source=/dev/null
base=${REHEARSAL_BASE:-$(. /etc/os-release && [ "$ID" = ubuntu ] && echo "ubuntu:$VERSION_ID" || echo "debian:$VERSION_CODENAME-slim")}

fail() {
    printf '%s\n' "$*" >&2
    exit 2
}

prepare() {
    "$here/../image/base.sh" "$base"
    output=$(DOCKER_BUILDKIT=0 docker build --network host --build-arg "BASE=$base" --tag "$name:local" "$here" 2>&1) || fail "$output"
    docker network inspect "$name" &>/dev/null || docker network create --internal --subnet "$net.0/24" "$name" >/dev/null
    mkdir -p ssh
    [ -e ssh/key ] || ssh-keygen -q -t ed25519 -N '' -C rehearsal -f ssh/key
    printf 'IdentityFile "%s"\nIdentitiesOnly yes\nUserKnownHostsFile "%s"\n' "$PWD/ssh/key" "$PWD/ssh/known_hosts" >ssh/config
}

# systemd mounts file systems for its services, which needs SYS_ADMIN and no AppArmor profile.
create() {
    docker container inspect "$name-$1" &>/dev/null ||
        docker create --name "$name-$1" --hostname "machine-$1" --label "$name" --network "$name" --ip "$net.1$1" \
            --cgroupns private --cap-add SYS_ADMIN --security-opt apparmor=unconfined --tmpfs /run --tmpfs /run/lock \
            --env "ADMIN_KEY=$(cat ssh/key.pub)" "$name:local" >/dev/null
}

start() {
    docker start "$name-$1" >/dev/null
    SECONDS=0
    until ssh-keyscan -t ed25519 "$net.1$1" 2>/dev/null | grep . >>ssh/known_hosts &&
        ssh -n -q -F ssh/config -o BatchMode=yes "admin@$net.1$1" true; do
        ((SECONDS < 120)) || fail "machine $1 does not accept ./ssh/key: see 'docker logs $name-$1'"
        sleep 1
    done
    echo "machine $1: ssh -F ssh/config admin@$net.1$1"
}

# Deletes the containers that stdin lists, one at a time. If several leave a network at once, Docker
# before 28.1 can miscount them, and then refuses to remove that network until the daemon restarts.
delete() {
    xargs -r -n 1 docker rm --force --volumes >/dev/null
}

command=${1:-}
shift || true
for number; do [[ $number == [1-9] ]] || fail "$number: a machine's number is 1 to 9"; done
case $command:$# in
up:*)
    (($#)) || set -- 1 2 3 4 5
    prepare
    for number; do
        create "$number"
        start "$number"
    done
    ;;
move:2)
    docker rename "$name-$1" "$name-$2"
    docker stop --time 60 "$name-$2" >/dev/null
    docker network disconnect "$name" "$name-$2"
    docker network connect --ip "$net.1$2" "$name" "$name-$2"
    start "$2"
    ;;
down:0)
    docker ps --all --quiet --filter "label=$name" | delete
    ! docker network inspect "$name" &>/dev/null || docker network rm "$name" >/dev/null
    ;;
down:*) printf '%s\n' "${@/#/$name-}" | delete ;;
*) fail "$usage" ;;
esac
