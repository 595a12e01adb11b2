#!/bin/sh
# Runs before `make up` starts a node: copies the node's files and provisions its
# token, unless that is done. The file `complete` is written last, and no node starts before. A token
# without it is unfinished and made again, but not if the node has data: then the operator decides.
set -eu
# shellcheck source=deploy/image/scripts/shared.sh
. "$(dirname "$0")/shared.sh"
home=/var/lib/quorumvault
token=/var/lib/quorumvault-token
seat=${QUORUMVAULT_HSM_TOKEN_LABEL#seat-}

cluster_id() { grep -o '"cluster_id": *"[^"]*"' "$1/cluster.json" | head -n 1 | cut -d'"' -f4; }
revision() { python3 -Sc 'import json, sys; print(json.load(sys.stdin).get("revision", 0))' <"$1/cluster.json"; }
lost() {
    echo "node $seat has lost its $1, and an empty node would forget guesses: run 'make replace SEAT=$seat'; if three are lost, use 'make restore'" >&2
    exit 8
}

if [ -e "$token/complete" ]; then
    [ -e "$home/etc/cluster.json" ] || lost disk
    [ "$(cluster_id "$home/etc")" = "$(cluster_id "$ceremony/cluster")" ] || {
        echo "node $seat: its token and the volume of the ceremony belong to different clusters: 'make down' deletes both" >&2
        exit 8
    }
    # Another node may have been replaced while this one was down.
    [ "$(revision "$home/etc")" -ge "$(revision "$ceremony/cluster")" ] || put "$home/etc" "$ceremony/cluster/cluster.json"
    exit 0
fi
if [ -e "$home/data" ]; then
    echo "node $seat has data, but its token is missing or unfinished: nothing was changed; put the token back, or run 'make replace SEAT=$seat'" >&2
    exit 8
fi
[ ! -e "$ceremony/founded" ] || lost "token and disk"
rm -rf "$token/tokens"
mkdir "$token/tokens"
provision "$seat" "$ceremony/cluster" "$home" --pin-file /run/secrets/pin --so-pin-file /run/secrets/so-pin
sync -f "$token"
touch "$token/complete"
