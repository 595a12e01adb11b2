#!/bin/bash
# Runs before nodes start. It creates the vault if no volume has any part of one, and checks each
# node's volumes. A node that must not start finds the reason in its file `refused`.
#
#   prepare.sh                  for the service `create`: all seats, which also get deploy/config.
#                               It fails only if no node can start, so a lost node stops no other
#   prepare.sh --only [SEAT…]   for `make`, which hands out the configuration itself.
#                               Exit code 9 says that only some of these seats are refused
set -eu
# shellcheck source=deploy/image/scripts/shared.sh
. "$(dirname "$0")/shared.sh"
cd "$ceremony"
lock_ceremony

create() {
    local found
    # The first `make up` tries the backups' storage before this, which may save a host key.
    found=$(find /seats/{node,token,pin}-? "$probe" "$operator" -type f ! -name known_hosts -print -quit)
    [ -z "$found" ] ||
        fail "the volume ${PROJECT}_ceremony is gone, but other volumes still hold a vault, so no new one was created: put the ceremony back (deploy/README.md, Backups). 'docker compose up -d --no-deps node-1' starts a node without it, and 'docker compose down -v' deletes the vault"
    [[ -e creating || -z $(ls -A) ]] ||
        fail "the volume ${PROJECT}_ceremony is incomplete, so nothing was changed: put the whole ceremony back (deploy/README.md, Backups), or delete it with 'docker compose down -v'"
    touch creating
    rm -rf cluster words tenant
    # shellcheck disable=SC2086 # a list of options
    quietly quorumvault cluster create cluster --name "$CLUSTER_NAME" --shares-dir words \
        --node "frankfurt@$MESH.11" --node "amsterdam@$MESH.12" --node "paris@$MESH.13" \
        --node "dublin@$MESH.14" --node "stockholm@$MESH.15" \
        ${GRACE_S:+--grace=$GRACE_S} ${LIMIT:+--limit=$LIMIT} ${SHARDS:+--shards=$SHARDS} \
        ${UNDO_S:+--undo-period=$UNDO_S} ${CLUSTER_OPTIONS:-}
    mkdir tenant
    openssl genpkey -algorithm ed25519 -out tenant/private.pem
    openssl pkey -in tenant/private.pem -pubout -out tenant/public.pem
    sync -f .
    mv creating complete
    echo "created the vault '$CLUSTER_NAME'"
}

# No node starts before the file `founded` exists, and no empty node is provisioned after that.
found() {
    if ! compgen -G '/seats/node-?/data' >/dev/null; then # release 0.1.0 left no mark
        for seat in {1..5}; do
            [ ! -e "/seats/token-$seat/complete" ] || continue
            provision "$seat" cluster
            touch "/seats/token-$seat/complete"
        done
    fi
    sync -f /seats/token-?
    touch founded
    sync .
}

# field NAME FOLDER [DEFAULT]: a value of the folder's cluster file.
field() { python3 -SPc 'import json, sys; print(json.load(sys.stdin).get(*sys.argv[1:]))' "$1" "${3:-0}" <"$2/cluster.json"; }

why_refused() {
    local home=/seats/node-$1 token=/seats/token-$1 replace="run 'make replace SEAT=$1'"
    local lost="and an empty node would forget guesses: $replace; if three are lost, use 'make restore'"
    if [[ ! -e $token/complete && -e $home/data ]]; then
        echo "node $1 has data, but its token is missing: put the volume ${PROJECT}_token-$1 back and run 'up' again, or $replace"
    elif [ ! -e "$token/complete" ]; then
        echo "node $1 has lost its token and disk, $lost"
    elif [ ! -e "$home/etc/cluster.json" ]; then
        echo "node $1 has lost its disk, $lost"
    elif [ ! -e "$home/etc/id" ]; then
        echo "node $1 is from an earlier release, whose PINs are outside the volumes: run 'make up' once"
    elif [ ! -s "/seats/pin-$1/pin" ]; then
        echo "node $1 has lost its PIN: put the volume ${PROJECT}_pin-$1 back and run 'up' again, or $replace"
    elif [ "$(field cluster_id "$home/etc")" != "$cluster_id" ]; then
        echo "node $1 and the volume ${PROJECT}_ceremony belong to different vaults: put the right ceremony back (deploy/README.md, Backups)"
    elif [ "$(cat "$home/etc/id")" != "$(node_id "$1" cluster)" ]; then
        echo "the ceremony has another node in seat $1 than the volume ${PROJECT}_node-$1: if that volume is another seat's, swap it back; if a replacement was interrupted, $replace again; otherwise put the newest ceremony back"
    fi
}

check_seat() {
    local etc=/seats/node-$1/etc copy=/seats/config-$1
    why_refused "$1" >/tmp/refused
    if [ -s /tmp/refused ]; then
        put "$copy" /tmp/refused
        cat /tmp/refused >&2
        return
    fi
    # Another node may have been replaced while this one was down.
    (($(field revision "$etc") >= revision)) || put "$etc" cluster/cluster.json
    [ ! -e "$copy/node.toml" ] || configure "$1" "$copy" # a replacement or restore changes the id
    touch "admitted-$(cat "$etc/id")" # from now on this id may have voted
    sync .
    rm -f "$copy/refused"
    good+=("$1")
}

hand_out_config() {
    if [ -n "$(find -L /etc/quorumvault -name '.*' -prune -o ! -readable -print -quit 2>&1)" ]; then
        echo "the containers' user cannot read deploy/config, so the nodes keep their configuration: run 'chmod -R a+rX deploy/config', or use 'make up'" >&2
        for seat in "${good[@]}"; do [ -e "/seats/config-$seat/node.toml" ] || exit 2; done
        return
    fi
    local changed=()
    for seat in "${good[@]}"; do
        diff -rq -x '.*' -I '^node_id *=' -I "^$undo_line" /etc/quorumvault "/seats/config-$seat" >/dev/null || changed+=("$seat")
    done
    ((${#changed[@]} > 0)) || return 0
    (as_seat "${changed[0]}" . config validate --offline) ||
        fail "deploy/config/node.toml is not valid, and no node got it: correct what the line above names"
    for seat in "${changed[@]}"; do
        local copy=/seats/config-$seat
        if [ -e "$copy/node.toml" ]; then # it may be from another clone, and the last copy
            local previous
            previous=$copy/.until-$(date -u +%Y%m%dT%H%M%SZ)
            mkdir -p "$previous"
            cp -R "$copy"/* "$previous"
        fi
        configure "$seat" /etc/quorumvault
    done
}

[ ! -e restoring ] || fail "a restore was interrupted: 'make restore' finishes it"
[ -e complete ] || create
grep -qF "\"$MESH.11:" cluster/cluster.json ||
    fail "the vault was created on other networks than $MESH.0/24: set QUORUMVAULT_NET in deploy/.env to the value that it had, and run 'docker compose down' before the next 'up'"
# Of these, only undo_s can be missing from the file.
for name in GRACE_S LIMIT SHARDS UNDO_S; do
    [[ -z ${!name:-} ]] || { has=$(field "${name,,}" cluster 604800) && [[ ${!name} == "$has" ]]; } ||
        fail "QUORUMVAULT_$name is ${!name}, but the vault has $has, and that cannot change: remove the variable from deploy/.env, or create a new vault after 'docker compose down -v' has deleted this one"
done
publish
[ -e founded ] || found

cluster_id=$(field cluster_id cluster) revision=$(field revision cluster) good=()
if [ "${1:-}" = --only ]; then
    shift
    for seat; do check_seat "$seat"; done
    ((${#good[@]} == $#)) || exit 9
else
    for seat in {1..5}; do check_seat "$seat"; done
    ((${#good[@]} > 0)) || exit 8
    hand_out_config
    echo "these nodes may start: ${good[*]}"
fi
