#!/bin/sh
# Installs the command `quorumvault` (docs/operate/site.md). The shell reads the whole block before
# it runs any of it, so a failed or interrupted `docker run` leaves the present command as it is.
{
    set -e
    install -D /dev/stdin /usr/local/bin/quorumvault <<'END_OF_THE_SCRIPT'
@SCRIPT@
END_OF_THE_SCRIPT
    # On RHEL, sudo does not search /usr/local/bin.
    command -v quorumvault >/dev/null || ln -sf ../local/bin/quorumvault /usr/bin/quorumvault
    echo "The command quorumvault is installed." >&2
}
