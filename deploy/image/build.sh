#!/bin/sh
# Build an image from this tree, as `docker compose build` does, and record the commit in it:
#   build.sh [NAME]                the vault, by default as quorumvault:local
#   build.sh --monitoring [NAME]   Prometheus and Alertmanager, by default as quorumvault-monitoring:local
# WHEEL names a wheel of this tree, which saves compiling the crate. The Dockerfile lists the other
# variables. If TLS fails without EXTRA_CA, the build also trusts the authorities that were added to this machine.
set -eu
cd "$(dirname "$0")/../.."
mkdir -p dist
work=$(mktemp -d dist/image.XXXXXX)
trap 'rm -rf "$work"' EXIT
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

# The build must reach Debian even where containers have no access to the internet. docker-compose.yml
# names the same network, because BuildKit shares no cached step between networks.
build() {
    { docker build --network host --file "$file" --tag "$name" "$@" . 2>&1 && touch "$work/built"; } |
        tee "$work/log" | show_progress
    [ -e "$work/built" ]
}

# Succeeds if that changes the file. A variable would be too small for a bundle of authorities.
trust_this_machine() {
    [ -z "${EXTRA_CA:-}" ] && awk 1 /usr/local/share/ca-certificates/*.crt >"$work/added" 2>/dev/null &&
        ! cmp -s "$work/added" $trusted && mv "$work/added" $trusted
}

echo "  building $name; the first time this takes some minutes" >&2
# A change of this file voids the cache and compiles the crate again, so it changes only after TLS has failed.
trusted=deploy/image/extra-ca/this-machine.crt
build "$@" || { grep -q SSL "$work/log" && trust_this_machine && build "$@"; } || {
    tail -n 25 "$work/log" >&2
    echo "the image $name was not built: read the lines above" >&2
    exit 1
}
