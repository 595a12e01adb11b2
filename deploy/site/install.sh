#!/bin/sh
# Installs the command `quorumvault` (docs/operate/site.md). The shell reads the whole block before
# it runs any of it, so a failed or interrupted `docker run` leaves the present command as it is.
{
    set -e
    # The `install` of Ubuntu 26.04 cannot replace a file with the content of a pipe.
    script=$(mktemp)
    trap 'rm -f "$script"' EXIT
    cat >"$script" <<'END_OF_THE_SCRIPT'
@SCRIPT@
END_OF_THE_SCRIPT
    install -D "$script" /usr/local/bin/quorumvault
    # On RHEL, sudo does not search /usr/local/bin.
    command -v quorumvault >/dev/null || ln -sf ../local/bin/quorumvault /usr/bin/quorumvault
    echo "The command quorumvault is installed." >&2
}
