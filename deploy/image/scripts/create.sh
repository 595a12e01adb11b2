#!/bin/sh
# Runs at every `make up`, and creates the cluster and the tenant's key pair if they do not exist.
# The file `complete` is written last. No token is provisioned before that, so an unfinished cluster
# can be deleted.
set -eu
# shellcheck source=deploy/image/scripts/shared.sh
. "$(dirname "$0")/shared.sh"
cd "$ceremony"
lock_ceremony

if [ ! -e complete ]; then
    rm -rf cluster words tenant
    # shellcheck disable=SC2086 # lists of options
    quorumvault cluster create cluster --name "$CLUSTER_NAME" --shares-dir words $CLUSTER_NODES ${CLUSTER_OPTIONS:-}
    mkdir tenant
    openssl genpkey -algorithm ed25519 -out tenant/private.pem
    openssl pkey -in tenant/private.pem -pubout -out tenant/public.pem
    sync -f .
    touch complete
fi
publish
