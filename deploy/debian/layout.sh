#!/bin/sh
# Write the package's files, except for the Python packages, into a new folder.
# Usage: layout.sh FOLDER PYTHON, where PYTHON is the name of a program in /usr/bin, such as python3.13.
set -eu
deploy=$(dirname "$0")/..
units=$1/lib/systemd/system
program=$1/opt/quorumvault/packaged

cp -R "$deploy/debian/root" "$1"
install -D -m 0644 -t "$units" "$deploy"/systemd/quorumvault*
for service in "$units"/*.service; do
    install -D -m 0644 "$deploy/systemd/hardening.conf" "$service.d/10-hardening.conf"
done
python3 "$deploy/debian/manual.py" "$1/usr/share/doc/quorumvault"
{ cat "$deploy/../LICENSE" && echo && cat "$deploy/../THIRD-PARTY-NOTICES.txt"; } >"$1/usr/share/doc/quorumvault/copyright"

# A virtual environment that works in any folder.
mkdir -p "$program/bin"
launcher() { printf 'from quorumvault_cli.%s import run\n\nif __name__ == "__main__":\n    run()\n' "$1"; }
launcher __main__ >"$program/bin/quorumvault"
launcher local >"$program/bin/quorumvault-local"
ln -s "/usr/bin/$2" "$program/bin/python"
printf 'home = /usr/bin\ninclude-system-site-packages = false\n' >"$program/pyvenv.cfg"
chmod -R u=rwX,go=rX "$1"
