# Functions and settings of the scripts in the containers.
# shellcheck shell=bash
umask 077
ceremony=/var/lib/quorumvault-ceremony
operator=/var/lib/quorumvault-operator
probe=/var/lib/quorumvault-probe
undo_line='allow_undo = true # added by the stack'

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
    python3 -SPc 'import json, sys
print(*(node["id"] for node in json.load(sys.stdin)["nodes"] if node["seat"] == int(sys.argv[1])))' "$1" <"$2/cluster.json"
}

# Write the connection files, and give clients, the backup service and the probe their part of the ceremony.
publish() (
    check_ceremony
    keep_signing_keys
    cd "$ceremony"
    python3 -S /usr/local/lib/quorumvault/connection.py cluster/operator/connection.json /tmp
    put clients/operator cluster/operator/cert.pem cluster/operator/key.pem
    put clients/tenant tenant/private.pem tenant/public.pem
    put clients cluster/ca.pem /tmp/clients/mesh.json /tmp/clients/connection.json
    put "$operator" cluster/ca.pem
    put "$operator/operator" cluster/operator/connection.json
    put "$probe" cluster/ca.pem tenant/private.pem /tmp/probe/*.json
    for each in clients/operators/*/; do
        [ ! -d "$each" ] || put "$each" cluster/ca.pem /tmp/colleague/connection.json
    done
    [ -e services/cert.pem ] || rm -rf services # an interrupted run may have left only the key
    # The backup service follows the coordinator to a new CA. A failure here must not keep nodes from starting.
    if [ "$(issuer services)" = "$(issuer cluster/operator)" ] || (quietly quorumvault certs issue cluster --operator services --out services); then
        put "$operator/operator" services/cert.pem services/key.pem
    else
        echo "the backup service keeps its old certificate: correct what the line above names, and run 'make up'" >&2
    fi
)

# issuer FOLDER: the CA of the folder's certificate, or nothing if there is no certificate.
issuer() { [ ! -e "$1/cert.pem" ] || openssl x509 -noout -issuer -in "$1/cert.pem"; }

# signing_keys FILE: those of a connection file, one on each line, if it is of the ceremony's vault.
signing_keys() {
    python3 -SPc 'import json, sys
file, cluster = (json.load(open(each)) for each in sys.argv[1:])
if file["cluster_id"] == cluster["cluster_id"]:
    sys.stdout.writelines(key + "\n" for key in file.get("signing_keys") or ())' "$1" "$ceremony/cluster/cluster.json"
}

# put_signing_keys KEY…: the public keys of the five seats, seat 1 first.
put_signing_keys() {
    python3 -SPc 'import json, sys
print(json.dumps(json.load(sys.stdin) | {"signing_keys": sys.argv[1:]}, indent=2))' "$@" \
        <"$ceremony/cluster/operator/connection.json" >/tmp/connection.json
    put "$ceremony/cluster/operator" /tmp/connection.json
}

# A ceremony that was exported before `make signing-keys` gets the keys back from the probe's volume,
# which only `publish` can write. Refusing that ceremony would not help if it is the only export.
keep_signing_keys() {
    local keys
    [[ -e $probe/connection.json && -z $(signing_keys "$ceremony/cluster/operator/connection.json") ]] || return 0
    mapfile -t keys < <(signing_keys "$probe/connection.json")
    ((${#keys[@]} == 0)) || put_signing_keys "${keys[@]}"
}

# The renewal service and the operator's steps take turns in the ceremony.
lock_ceremony() {
    exec 9<"$ceremony"
    flock 9
}

# The ceremony of another vault, or from before a rotation or a restore, must not replace the keys of
# nodes and clients.
check_ceremony() {
    local trusted advice="so nothing was changed: put the vault's newest ceremony back (deploy/README.md, Backups)"
    trusted=$(compgen -G '/seats/node-?/etc/ca.pem') || return 0
    # The first line of a certificate has its serial number.
    # shellcheck disable=SC2086 # a list of files
    grep -qFf <(sed -n '/BEGIN/{n;p}' "$ceremony/cluster/ca.pem") $trusted ||
        fail "no node trusts the authority in the volume ${PROJECT}_ceremony, $advice"
    python3 -SPc 'import glob, json, sys
def epoch(path): return (json.load(open(path)).get("restore") or {}).get("epoch", 0)
sys.exit(any(epoch(each) > epoch(sys.argv[1]) for each in glob.glob("/seats/node-?/etc/cluster.json")))' "$ceremony/cluster/cluster.json" ||
        fail "the volume ${PROJECT}_ceremony is from before the vault's last restore, $advice"
}

# put_certificates NODE_ID CLUSTER_DIRECTORY HOME
put_certificates() { put "$3/etc" "$2/ca.pem" "$2/nodes/$1/cert.pem" "$2/nodes/$1/key.pem"; }

# provision SEAT CLUSTER_DIRECTORY [SUBFOLDER [OPTION…]]: give a node its files, new PINs and a new
# token, in this subfolder of its volumes. The caller marks the token as complete.
provision() {
    local seat=$1 cluster=$2 node
    local home=/seats/node-$1/${3:-} token=/seats/token-$1/${3:-} pins=/seats/pin-$1/${3:-}
    node=$(node_id "$seat" "$cluster")
    rm -rf "$token/tokens"
    mkdir -p "$token/tokens" "$pins"
    openssl rand -hex -out "$pins/pin" 16
    openssl rand -hex -out "$pins/so-pin" 16
    put_certificates "$node" "$cluster" "$home"
    echo "$node" >"$home/etc/id"
    cp "$cluster/cluster.json" "$home/etc/"
    [ ! -e "$cluster/withdrawn.json" ] || cp "$cluster/withdrawn.json" "$home/etc/"
    cp "$ceremony/tenant/public.pem" "$home/etc/tenant.pem"
    sed "s,/var/lib/quorumvault-token,$token," /etc/quorumvault-softhsm2.conf >/tmp/softhsm2.conf
    SOFTHSM2_CONF=/tmp/softhsm2.conf quietly quorumvault hsm provision \
        --cluster-file "$home/etc/cluster.json" --node "$node" --package "$cluster/seats/seat-$seat.package" \
        --module /usr/lib/softhsm/libsofthsm2.so --token-label "seat-$seat" --init-token --yes \
        --pin-file "$pins/pin" --so-pin-file "$pins/so-pin" \
        --words-file "$ceremony/words/seat-$seat-custodian-1.words" \
        --words-file "$ceremony/words/seat-$seat-custodian-2.words" \
        --words-file "$ceremony/words/seat-$seat-custodian-3.words" "${@:4}"
    sync -f "$home" "$token" "$pins"
}

# Nodes of 0.10.0 refuse allow_undo. So the tenant demo gets it only in a vault that is finalized, and
# only if this node.toml does not decide that itself.
demo_gets_undo() {
    python3 -SPc 'import json, sys, tomllib
cluster, config = (open(each, encoding="utf-8-sig").read() for each in sys.argv[1:])
decided = any(each["iss"] == "demo" and "allow_undo" in each for each in tomllib.loads(config)["tenants"])
sys.exit(decided or json.loads(cluster).get("level", 1) < 6)' "$ceremony/cluster/cluster.json" "$1" 2>/dev/null
}

# configure SEAT FOLDER: make the node's configuration a copy of FOLDER, with the node's own id.
configure() (
    copy=/seats/config-$1
    cd "$2"
    while IFS= read -r -d '' file; do
        put "$copy/${file%/*}" "$file"
    done < <(find -L . -type f -not -path '*/.*' -not -path ./node.toml -print0)
    {
        echo "node_id = $(cat "/seats/node-$1/etc/id")"
        sed -e '1s/^\xef\xbb\xbf//; /^node_id *=/d' -e "/^$undo_line/d" node.toml
    } >/tmp/node.toml
    if demo_gets_undo /tmp/node.toml; then
        sed -Ei "/^\s*iss\s*=\s*[\"']demo[\"']/i $undo_line" /tmp/node.toml
    fi
    put "$copy" /tmp/node.toml
    while IFS= read -r -d '' file; do
        [ -e "$file" ] || rm "$copy/$file"
    done < <(find "$copy" -type f -not -name refused -not -path '*/.*' -printf '%P\0')
)

# as_seat SEAT SUBFOLDER COMMAND…: run `quorumvault COMMAND…` with the configuration
# in /etc/quorumvault, and with the files that `provision` has made for the seat.
as_seat() {
    rm -rf /tmp/config
    cp -RL --no-preserve=mode /etc/quorumvault /tmp/config
    sed -i "s,/var/lib/quorumvault/,/seats/node-$1/$2/,; s,/run/secrets/,/seats/pin-$1/$2/," /tmp/config/node.toml
    sed "s,/var/lib/quorumvault-token,/seats/token-$1/$2," /etc/quorumvault-softhsm2.conf >/tmp/softhsm2.conf
    SOFTHSM2_CONF=/tmp/softhsm2.conf QUORUMVAULT_HSM_TOKEN_LABEL=seat-$1 QUORUMVAULT_NODE_ID=$(cat "/seats/node-$1/$2/etc/id") \
        quietly quorumvault "${@:3}" --config /tmp/config/node.toml
}

# On success these commands name next steps, which the scripts take themselves.
quietly() {
    "$@" &>/tmp/output || {
        local code=$?
        cat /tmp/output >&2
        exit $code
    }
}

fail() {
    echo "$*" >&2
    exit 8
}
