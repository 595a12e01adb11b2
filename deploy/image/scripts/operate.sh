#!/bin/bash
# The steps that run in the containers `backup`, `renew` and `operator`: operate.sh STEP [OPTION…]
set -eu
here=$(dirname "$0")
# shellcheck source=deploy/image/scripts/shared.sh
. "$here/shared.sh"

export TMPDIR=$operator # a sealed shard does not fit into /tmp
cluster=$ceremony/cluster
connection=(--connection "$cluster/operator/connection.json")
storage=("${BACKUP_URL:=}")
if [[ $BACKUP_URL != /* && -e /run/storage/options ]]; then # a folder takes no options
    [ -r /run/storage/options ] || {
        echo "the container's user cannot read storage/options: give the files of that folder mode 0444" >&2
        exit 2
    }
    while IFS=$' \t\r' read -r option || [ -n "$option" ]; do
        [[ -z $option || $option == "#"* ]] || storage+=(--storage-option "$option")
    done </run/storage/options
fi

# The nodes start at the same time. Without a quorum the service still collects ended registrations.
backup-service() {
    for seat in {1..5}; do
        until ((SECONDS > 60)) || "$here/healthy.sh" "$MESH.1$seat" &>/dev/null; do sleep 1; done
    done
    exec quorumvault cluster backup "${storage[@]}" --service --keep "$BACKUP_KEEP" \
        --connection "$operator/operator/connection.json" "$@"
}

backup() { quorumvault cluster backup "${storage[@]}" "${connection[@]}" --keep "$BACKUP_KEEP" "$@"; }
backups() { quorumvault cluster backups "${storage[@]}" "$@"; }
finalize() { quorumvault cluster finalize --cluster "$cluster" "$@"; }

try-storage() {
    if [ -d "$BACKUP_URL" ] && [ ! -w "$BACKUP_URL" ]; then
        echo "the container's user cannot write to the folder of the backups: run 'chown -R 10001' on it" >&2
        exit 6
    fi
    local code=0
    backups >/dev/null 2>/tmp/error || code=$?
    ((code == 0 || code == 7)) || { # 7: no backup yet
        cat /tmp/error >&2
        exit $code
    }
}

rotate-authority() { quorumvault certs authority "$cluster" "$@"; }
reload() { quietly quorumvault node reload "$1" "${connection[@]}"; }

hand-out-certificates() {
    for seat in {1..5}; do put_certificates "$(node_id "$seat" "$cluster")" "$cluster" "/seats/node-$seat"; done
    publish
}

# A node whose certificate is due loads the new one by itself.
renew() {
    quorumvault certs renew "$cluster" --all --if-due "$@"
    hand-out-certificates
}

renew-service() {
    while :; do
        "$0" renew || echo "the renewal failed; the next attempt is in an hour" >&2
        sleep 1h
    done
}

replace-member() { quorumvault member replace --cluster "$cluster" "$@"; }

# new-token SEAT CLUSTER_DIRECTORY HOME TOKEN_FOLDER: later commands of this step use the token too.
new-token() {
    mkdir -p "$4/tokens"
    sed "s,/var/lib/quorumvault-token,$4," /etc/quorumvault-softhsm2.conf >/tmp/softhsm2.conf
    export SOFTHSM2_CONF=/tmp/softhsm2.conf
    quietly provision "$1" "$2" "$3" --yes --pin-file "/run/secrets/pin-$1" --so-pin-file "/run/secrets/so-pin-$1"
}

# Only for a seat whose new node has never run. The old node's audit trail is kept.
provision-successor() {
    local home=/seats/node-$1 token=/seats/token-$1
    keep-trail "$home"
    rm -rf "${token:?}"/* "${home:?}"/{etc,data}
    new-token "$1" "$cluster" "$home" "$token"
    sync -f "$home" "$token"
    touch "$token/complete"
    sync "$token"
}

keep-trail() { [ ! -d "$1/data/audit" ] || mv "$1/data/audit" "$1/audit-until-$(date -u +%Y%m%dT%H%M%SZ)"; }

restore-plan() { quorumvault cluster restore "$cluster" --from "${storage[@]}" --again --dry-run "$@"; }

# Restore everything into folders named `new`, beside what exists.
restore-prepare() {
    restore-discard
    cp -a "$cluster" "$ceremony/new"
    quietly quorumvault cluster restore "$ceremony/new" --from "${storage[@]}" --again "$@"
    for seat in {1..5}; do
        echo "  node $seat: new token, records" >&2
        local home=/seats/node-$seat/new token=/seats/token-$seat/new
        new-token "$seat" "$ceremony/new" "$home" "$token"
        sed "s,/var/lib/quorumvault/,$home/,; s,/run/secrets/pin,&-$seat," /etc/quorumvault/node.toml >/tmp/node.toml
        QUORUMVAULT_NODE_ID=$(node_id "$seat" "$ceremony/new") QUORUMVAULT_HSM_TOKEN_LABEL=seat-$seat \
            quietly quorumvault node restore --config /tmp/node.toml --from "${storage[@]}"
        touch "$token/complete"
    done
    sync -f "$ceremony" /seats/*
}

# Replace the old with the new. Repeating it after an interruption is safe.
restore-switch() {
    shopt -s nullglob
    for data in /seats/*/new/data; do keep-trail "${data%/new/data}"; done
    for new in /seats/*/new/*; do replace "${new/\/new\///}" "$new"; done
    [ ! -e "$ceremony/new" ] || replace "$cluster" "$ceremony/new"
    restore-discard
    sync -f "$ceremony" /seats/*
}

restore-discard() { rm -rf "$ceremony/new" /seats/*/new; }

replace() {
    rm -rf "$1"
    mv "$2" "$1"
}

# On success these commands name next steps, which this script takes itself.
quietly() {
    "$@" &>/tmp/output || {
        local code=$?
        cat /tmp/output >&2
        exit $code
    }
}

[[ $1 == *-service ]] || lock_ceremony
"$@"
