#!/bin/bash
# Copies from the ceremony to deploy/exported on the host, for the owner of deploy/. A copy appears
# whole or not at all, and never takes the place of another vault's keys.
set -eu
# shellcheck source=deploy/image/scripts/shared.sh
. "$(dirname "$0")/shared.sh"

[[ $* == connection || $* == ceremony ]] || {
    echo "usage: docker compose run --rm export connection|ceremony" >&2
    exit 2
}
[ -e "$ceremony/clients/connection.json" ] ||
    fail "the volume ${PROJECT}_ceremony has no vault, so nothing was exported: 'docker compose up -d' creates one"
lock_ceremony
mkdir -p /deploy/exported
chown --reference /deploy /deploy/exported
cd /deploy/exported
now=$(date -u +%Y%m%dT%H%M%SZ)

if [ "$1" = ceremony ]; then
    result=$PROJECT-ceremony-$now.tar
    tar -cf .new -C "$ceremony" .
    sync .new
    mv --backup=numbered .new "$result"
else
    result=$PROJECT/connection.json
    if [ -e "$PROJECT/tenant/private.pem" ] && ! cmp -s {"$PROJECT","$ceremony"}/tenant/private.pem; then
        mv -T "$PROJECT" "$PROJECT-until-$now"
        echo "moved the files of another vault to exported/$PROJECT-until-$now" >&2
    fi
    put "$PROJECT/tenant" "$ceremony"/clients/tenant/*
    put "$PROJECT/operator" "$ceremony"/clients/operator/*
    put "$PROJECT" "$ceremony"/clients/{ca.pem,connection.json}
fi
chown -R --reference /deploy .
sync -f .
echo "exported/$result"
