#!/bin/bash
# The steps that run in the containers `backup`, `renew` and `operator`: operate.sh STEP [OPTION…]
set -eu
here=$(dirname "$0")
# shellcheck source=deploy/image/scripts/shared.sh
. "$here/shared.sh"

export TMPDIR=$operator # a sealed shard does not fit into /tmp
export XDG_STATE_HOME=$operator/state # for the host key of an SFTP server
cluster=$ceremony/cluster
connection=(--connection "$cluster/operator/connection.json")
storage=("${BACKUP_URL:=}")
# A folder takes no options, and a mistake in them stops only the steps that use the storage.
if [[ $BACKUP_URL != /* && -e /run/storage/options && $1 =~ ^(backup|try-storage|restore-p) ]]; then
    [ -r /run/storage/options ] || {
        echo "the container's user cannot read storage/options: give the files of that folder mode 0444" >&2
        exit 2
    }
    options=$(python3 -P "$here/storage_options.py" /run/storage/options)
    while read -r option; do
        [ -z "$option" ] || storage+=(--storage-option "$option")
    done <<<"$options"
fi

# The nodes start at the same time. Without a quorum the service still collects ended registrations.
backup-service() {
    trap 'exit 0' TERM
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

add-signing-keys() {
    check_ceremony
    put_signing_keys "$@"
    publish
}

# grant NAME [ROLE]
grant() {
    local out=$ceremony/clients/operators/$1
    [ "$1" != operator ] || out=$cluster/operator
    [ "$1" != services ] || out=$ceremony/services
    check_ceremony
    quorumvault certs issue "$cluster" --operator "$1" ${2:+--role "$2"} --out "$out"
    rm -f "$out"/*.old
    publish
}

# withdraw [NAME]: the stack needs its own two operators, so they get new certificates at once.
withdraw() {
    local code=0
    quorumvault certs withdraw "$cluster" ${1:+--operator "$1"} || code=$?
    case ${1:-} in
    operator | services) grant "$1" ;;
    ?*) rm -rf "$ceremony/clients/operators/$1" ;;
    esac
    return $code
}

rotate-authority() { quorumvault certs authority "$cluster" "$@"; }
reload() { quietly quorumvault node reload "$1" "${connection[@]}"; }

hand-out-certificates() {
    publish
    for seat in {1..5}; do
        local node
        node=$(node_id "$seat" "$cluster")
        [ "$(cat "/seats/node-$seat/etc/id" 2>/dev/null)" = "$node" ] || continue
        for file in "$cluster/ca.pem" "$cluster/nodes/$node"/{cert,key}.pem; do
            cmp -s "$file" "/seats/node-$seat/etc/${file##*/}" || echo "node $node gets the ceremony's ${file##*/}, because its own differs" >&2
        done
        put_certificates "$node" "$cluster" "/seats/node-$seat"
    done
}

# A node whose certificate is due loads the new one by itself.
renew() {
    quorumvault certs renew "$cluster" --all --if-due "$@" 2> >(sed '/^Next, /d' >&2) # that step follows
    hand-out-certificates
    quorumvault certs renew "$cluster" --operator services --folder "$ceremony/services" --if-due "$@"
    publish
}

renew-service() {
    trap 'exit 0' TERM
    while :; do
        "$0" renew || echo "the renewal failed; the next attempt is in an hour" >&2
        sleep 1h
    done
}

replace-member() { quorumvault member replace --cluster "$cluster" "$@"; }

# The old node's audit trail is kept. A new node that may have run never gets an empty disk again.
provision-successor() {
    local home=/seats/node-$1 token=/seats/token-$1
    [ ! -e "$ceremony/admitted-$(node_id "$1" "$cluster")" ] || return 0
    keep-trail "$home"
    rm -rf "${token:?}"/* "${home:?}"/{etc,data}
    provision "$1" "$cluster"
    touch "$token/complete"
    sync "$token"
}

# Standard input is the node's new configuration, as a tar archive.
put-config() {
    rm -rf /tmp/received
    mkdir /tmp/received
    tar -xC /tmp/received
    configure "$1" /tmp/received
}

# adopt SEAT NODE_ID: take over a seat of an earlier release. Standard input is a tar archive of its PINs.
adopt() {
    tar --backup=numbered -xC "/seats/pin-$1"
    sync -f "/seats/pin-$1"
    echo "$2" >/tmp/id
    put "/seats/node-$1/etc" /tmp/id
}

prepare() { exec 9<&- && "$here/prepare.sh" "$@"; }

keep-trail() { [ ! -d "$1/data/audit" ] || mv "$1/data/audit" "$1/audit-until-$(date -u +%Y%m%dT%H%M%SZ)"; }

restore-plan() { quorumvault cluster restore "$cluster" --from "${storage[@]}" --again --dry-run "$@"; }

# Restore everything into folders named `new`, beside what exists.
restore-prepare() {
    restore-discard
    cp -a "$cluster" "$ceremony/new"
    quietly quorumvault cluster restore "$ceremony/new" --from "${storage[@]}" --again "$@"
    for seat in {1..5}; do
        echo "  node $seat: new token, records" >&2
        provision "$seat" "$ceremony/new" new --from "${storage[@]}"
        [ "$seat" != 5 ] || sed -n '/^Revived keys:/p' /tmp/output # only a seat's keys can count them
        as_seat "$seat" new node restore --from "${storage[@]}"
        touch "/seats/token-$seat/new/complete"
    done
    touch "$ceremony/restoring"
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

restore-discard() { rm -rf "$ceremony/new" /seats/*/new "$ceremony/restoring"; }

replace() {
    rm -rf "$1"
    mv "$2" "$1"
}

[[ $1 == *-service ]] || lock_ceremony
"$@"
