# Functions and settings of the scripts in the containers.
# shellcheck shell=sh
umask 077
ceremony=/var/lib/quorumvault-ceremony
operator=/var/lib/quorumvault-operator
probe=/var/lib/quorumvault-probe

# put FOLDER FILE…: copy so that no reader sees half a file.
put() {
    folder=$1
    shift
    mkdir -p "$folder"
    for file; do
        ! cmp -s "$file" "$folder/${file##*/}" || continue
        cp "$file" "$folder/.new"
        sync "$folder/.new"
        mv "$folder/.new" "$folder/${file##*/}"
    done
}

# node_id SEAT CLUSTER_DIRECTORY: it differs from the seat after a replacement.
node_id() {
    python3 -Sc 'import json, sys
print(*(node["id"] for node in json.load(sys.stdin)["nodes"] if node["seat"] == int(sys.argv[1])))' "$1" <"$2/cluster.json"
}

# Write the connection files, and give the backup service and the probe their part of the ceremony.
publish() (
    cd "$ceremony"
    python3 -S /usr/local/lib/quorumvault/connection.py cluster/operator/connection.json /tmp
    put . /tmp/host/connection.json
    put "$operator" cluster/ca.pem
    put "$operator/operator" cluster/operator/cert.pem cluster/operator/key.pem cluster/operator/connection.json
    put "$probe" cluster/ca.pem tenant/private.pem /tmp/probe/connection.json
)

# The renewal service and the operator's steps take turns in the ceremony.
lock_ceremony() {
    exec 9<"$ceremony"
    flock 9
}

# put_certificates NODE_ID CLUSTER_DIRECTORY HOME
put_certificates() { put "$3/etc" "$2/ca.pem" "$2/nodes/$1/cert.pem" "$2/nodes/$1/key.pem"; }

# provision SEAT CLUSTER_DIRECTORY HOME OPTION…: give a node its files and a new token.
provision() (
    seat=$1 cluster=$2 home=$3
    shift 3
    node=$(node_id "$seat" "$cluster")
    put_certificates "$node" "$cluster" "$home"
    cp "$cluster/cluster.json" "$home/etc/"
    cp "$ceremony/tenant/public.pem" "$home/etc/tenant.pem"
    quorumvault hsm provision --cluster-file "$home/etc/cluster.json" --node "$node" \
        --package "$cluster/seats/seat-$seat.package" \
        --module /usr/lib/softhsm/libsofthsm2.so --token-label "seat-$seat" --init-token \
        --words-file "$ceremony/words/seat-$seat-custodian-1.words" \
        --words-file "$ceremony/words/seat-$seat-custodian-2.words" \
        --words-file "$ceremony/words/seat-$seat-custodian-3.words" "$@"
)
