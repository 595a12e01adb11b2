#!/bin/sh
# Build an image from this tree, as `docker compose build` does, and record the commit in it:
#   build.sh [NAME]                the vault, by default as quorumvault:local
#   build.sh --monitoring [NAME]   Prometheus and Alertmanager, by default as quorumvault-monitoring:local
# WHEEL names a wheel of this tree, which saves compiling the crate. The Dockerfile lists the other
# variables. Without EXTRA_CA, the build can trust what this machine's administrator has added to its authorities.
set -eu
cd "$(dirname "$0")/../.."
mkdir -p dist
work=$(mktemp -d dist/image.XXXXXX)
trusted=deploy/image/extra-ca/this-machine.crt
# A new file among the authorities would void the cache of an image that Compose has built.
clean_up() {
    [ ! -e "$work/trusted-is-new" ] ||
        [ -z "$(docker images --quiet --filter label=quorumvault.build-network=default)" ] || rm -f $trusted
    rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

file=deploy/image/Dockerfile name=${1:-quorumvault:local}
if [ "${1:-}" = --monitoring ]; then
    file=deploy/image/Monitoring.Dockerfile name=${2:-quorumvault-monitoring:local}
elif [ -n "${WHEEL:-}" ]; then
    cp "$WHEEL" "$work"
    printf 'FROM scratch AS wheel\nCOPY %s/*.whl /wheel/\n' "$work" >"$work/Dockerfile"
    sed -n '/^FROM .* AS base$/,$p' $file >>"$work/Dockerfile"
    file=$work/Dockerfile
fi
# shellcheck disable=SC2046 # a list of names
deploy/image/base.sh $(sed -n 's/^FROM \([^ ]*:[^ ]*\).*/\1/p' "$file")

COMMIT=$(git rev-parse HEAD 2>/dev/null || echo unknown)
[ -z "$(git status --porcelain -- . ':!deploy/.env' ':!deploy/config' 2>/dev/null)" ] || COMMIT=$COMMIT-changed
export COMMIT
# With the containerd image store, an attestation would give every build a new id, even a cached one.
export BUILDX_NO_DEFAULT_ATTESTATIONS=1
set --
for variable in COMMIT EXTRA_CA DEBIAN_MIRROR PIP_INDEX_URL CARGO_MIRROR HTTP_PROXY HTTPS_PROXY NO_PROXY http_proxy https_proxy no_proxy; do
    [ -z "$(printenv $variable)" ] || set -- "$@" --build-arg $variable
done

# Print a step of the build at most every ten seconds, so that a slow build does not look hung.
show_progress() {
    shown=$(date +%s)
    while read -r line; do
        case $line in *Step\ * | *RUN\ * | *Compiling\ * | *Setting\ up\ *) ;; *) continue ;; esac
        now=$(date +%s)
        [ $((now - shown)) -ge 10 ] || continue
        shown=$now
        printf '    %s\n' "$line" | sed "s/$(printf '\033')\[[0-9;]*m *//g" | cut -c1-100 >&2
    done
}

build() {
    { docker build --file "$file" --tag "$name" "$@" . 2>&1 && touch "$work/built"; } | tee "$work/log" | show_progress
    [ -e "$work/built" ]
}

# This also works where containers cannot reach the internet, or where a proxy inspects TLS.
build_with_this_machines_network() {
    # The authorities go into a file, because they may not fit into a variable.
    { [ -n "${EXTRA_CA:-}" ] || awk 1 /usr/local/share/ca-certificates/*.crt 2>/dev/null || true; } >"$work/added"
    [ -e $trusted ] || touch "$work/trusted-is-new"
    mv "$work/added" $trusted
    build --network host --label quorumvault.build-network=host "$@"
}

echo "  building $name; the first time this takes some minutes" >&2
# Another network or another authority voids the cache, and the crate would be compiled again.
# So an image that Compose has built is built in the same way, as long as that works.
network=$(docker image inspect --format '{{index .Config.Labels "quorumvault.build-network"}}' "$name" 2>/dev/null) || true
if [ "$network" != default ]; then
    build_with_this_machines_network "$@" || true
elif ! build "$@" && ! grep -q 'could not compile' "$work/log"; then
    echo "  the build failed: trying again with this machine's network and authorities" >&2
    build_with_this_machines_network "$@" || true
fi
[ -e "$work/built" ] || {
    tail -n 25 "$work/log" >&2
    echo "the image $name was not built: read the lines above" >&2
    exit 1
}
