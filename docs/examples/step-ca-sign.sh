#!/bin/sh
# A signing command for step-ca (docs/operate/external-ca.md). It has not been run.
#
# Give each node a provisioner with its own password, and a template such as node-3.tpl:
#
#   {
#     "subject": {"commonName": "3", "organizationalUnit": ["seat 3"]},
#     "uris": ["quorumvault://CLUSTER_ID/node/3"],
#     "dnsNames": ["paris.vault.example.com"],
#     "keyUsage": ["digitalSignature"],
#     "extKeyUsage": ["serverAuth", "clientAuth"]
#   }
#
#   step ca provisioner add node-3 --type JWK --create --x509-template node-3.tpl --x509-max-dur 9600h
#
# Then run `step ca bootstrap` as the user who runs the renewal timer.
set -eu
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cat >"$work/request"
step ca sign "$work/request" "$work/chain" --not-after "$((QUORUMVAULT_SIGN_DAYS * 24))h" \
  --provisioner "$QUORUMVAULT_SIGN_NAME" --provisioner-password-file /etc/quorumvault/step-password >&2
cat "$work/chain"
