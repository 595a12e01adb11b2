#!/bin/sh
# Build the image of Prometheus and Alertmanager, as quorumvault-monitoring:local or the given name.
# Their configurations are mounted, so changes need no new image.
set -eu
# shellcheck source=deploy/image/common.sh
. "$(dirname "$0")/common.sh"

name=${1:-quorumvault-monitoring:local}
advice="'make up MONITORING=no' starts without it"

"$here/base.sh"
inputs=$(image_id debian:bookworm-slim | cat - "$here/Monitoring.Dockerfile" "$here/answers.sh" | digest)
[ "$(label "$name" quorumvault.inputs)" != "$inputs" ] || exit 0
say "  image $name"
cp "$here/answers.sh" "$context/"
build Monitoring.Dockerfile "$name" --label "quorumvault.inputs=$inputs"
