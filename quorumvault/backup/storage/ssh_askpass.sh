#!/bin/sh
# ssh runs this script to ask for a password or a passphrase. Its standard error is a socket to
# ssh_program.py, which answers there, so the secret is in no file, command line or environment.
[ "${SSH_ASKPASS_PROMPT:-}" != none ] || exit 0 # a notice, such as "touch your key"
printf '\0%s %s\0' "$PPID" "$1" >&2
IFS= read -r answer <&2 && printf '%s\n' "$answer"
