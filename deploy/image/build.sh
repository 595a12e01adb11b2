#!/bin/sh
# Build the vault's image from this tree, as quorumvault:local or the given name, unless it is current.
set -eu
# shellcheck source=deploy/image/common.sh
. "$(dirname "$0")/common.sh"

name=${1:-quorumvault:local}
runtime=quorumvault-runtime:local
lock=$here/requirements.lock

# The stacks of one clone share dist/wheel.
exec 9<"$0"
flock 9

# Another commit shares this one's runtime, unless it pins other versions.
if grep -o '^[^ ]*==[^ ]*' "$tree/requirements.lock" | grep -qvxF "$(grep -o '^[^ ]*==[^ ]*' "$lock")"; then
    [ "$tree" != "$root" ] || fail "$lock differs from requirements.lock: run 'make lock'"
    runtime=quorumvault-runtime:former
    lock=$tree/deploy/image/requirements.lock
    [ -e "$lock" ] || lock=$tree/requirements.lock
fi
"$here/runtime.sh" "$runtime" "$lock"
"$here/wheel.sh"

scripts=$context/root/usr/local/lib/quorumvault
if [ -d "$tree/deploy/image/scripts" ]; then
    install -D -t "$scripts" "$tree"/deploy/image/scripts/*.*
else # the first release
    (cd "$tree/deploy/image" && install -D -t "$scripts" create.sh provision.sh healthy.sh connection.py)
fi
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$tree/pyproject.toml" | head -n 1)
commit=$(git -C "$root" rev-parse HEAD 2>/dev/null || echo unknown)
[ -z "$(git -C "$root" status --porcelain 2>/dev/null)" ] || commit=$commit-changed
commit=${QUORUMVAULT_COMMIT:-$commit}
inputs=$(echo "$commit $(image_id "$runtime")" | cat - "$here/Dockerfile" "$tree/dist/wheel/inputs" "$scripts"/* | digest)
[ "$(label "$name" quorumvault.inputs)" != "$inputs" ] || exit 0

say "  image $name of $commit"
stage --no-index "$tree"/dist/wheel/*.whl
[ ! -d "$context/root$site/quorumvault_engines" ] || echo "$commit" >"$context/root$site/quorumvault_engines/COMMIT"
build Dockerfile "$name" --build-arg "RUNTIME=$runtime" --build-arg "VERSION=$version" \
    --build-arg "COMMIT=$commit" --build-arg "INPUTS=$inputs"
