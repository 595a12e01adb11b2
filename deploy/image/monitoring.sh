#!/bin/sh
# Build the image of Prometheus and Alertmanager, as quorumvault-monitoring:local or the given name.
exec "$(dirname "$0")/build.sh" --monitoring "$@"
