#!/bin/sh
# Build the image of another commit with that commit's own scripts, to run it together with this one:
#   deploy/image/former.sh COMMIT NAME      then: make roll IMAGE=NAME SEATS="1 2"
# The scripts of 0.2.0 also build all earlier commits. They need Python 3.11 and cargo on this machine.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
release_0_2=$(sed -n 's/^0\.2\.0 //p' "$root/deploy/release/commits.txt")

fail() {
    printf '%s\n' "$2" >&2
    exit "$1"
}

[ $# -eq 2 ] || fail 2 "usage: deploy/image/former.sh COMMIT NAME"
commit=$(git -C "$root" rev-parse --verify --quiet "$1^{commit}") ||
    fail 1 "there is no commit $1 in this clone: run 'git fetch' (in a shallow clone, 'git fetch --unshallow')"
built=$(docker image inspect --format '{{index .Config.Labels "org.opencontainers.image.revision"}}' "$2" 2>/dev/null) || true
[ "$built" != "$commit" ] || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
git clone --quiet --shared --no-checkout "$root" "$work"
if git -C "$root" merge-base --is-ancestor "$commit" "$release_0_2"; then
    git -C "$work" checkout --quiet "$release_0_2"
    # They share this clone's tools and compiled dependencies.
    for shared in .venv target; do [ ! -d "$root/$shared" ] || ln -s "$root/$shared" "$work/"; done
    "$work/deploy/image/former.sh" "$commit" "$2"
else
    git -C "$work" checkout --quiet "$commit"
    "$work/deploy/image/build.sh" "$2"
fi
