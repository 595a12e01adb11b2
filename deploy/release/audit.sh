#!/bin/bash
# Look for known vulnerabilities in the locked dependencies. A finding that is not in
# accepted-advisories.txt is a failure. If the advisories cannot be reached, the output says so.
# ADVISORY_DB=FOLDER names a clone of the RustSec database, for a machine that cannot fetch it.
set -euo pipefail
cd "$(dirname "$0")/../.."
accepted=deploy/release/accepted-advisories.txt
mapfile -t advisories < <(awk '!/^#/ && NF { print $1 }' $accepted)

fail() { printf '%s\n' "$report" "$1 failed: update the dependency, or add the advisory and your reason to $accepted" >&2 && exit 1; }

cargo_audit=$(command -v cargo-audit) || cargo_audit=$(clients/tools.sh cargo-audit)/bin/cargo-audit
options=(--deny unmaintained --deny unsound "${advisories[@]/#/--ignore=}")
[ -z "${ADVISORY_DB:-}" ] || options+=(--db "$ADVISORY_DB" --no-fetch)
if report=$("$cargo_audit" audit "${options[@]}" 2>&1) && [[ $report =~ Loaded\ ([1-9][0-9]*) ]]; then
    echo "cargo audit: checked against ${BASH_REMATCH[1]} advisories; none applies, except for those accepted below"
elif [[ $report == *"couldn't fetch advisory database"* ]]; then
    echo "cargo audit: NOT CHECKED, because the RustSec database could not be fetched; ADVISORY_DB=FOLDER names a clone of it"
else
    fail "cargo audit"
fi

tools=target/pip-audit
lock=deploy/release/requirements.lock
if ! cmp -s $lock $tools/lock; then
    "${PYTHON:-python3}" -m venv --clear $tools
    $tools/bin/python -m pip --quiet --disable-pip-version-check install --require-hashes --no-deps --no-compile -r $lock >&2
    cp $lock $tools/lock
fi
pip_audit() { $tools/bin/python -m pip_audit --disable-pip --no-deps --strict --progress-spinner off "$@" 2>&1; }
# A mirror of PyPI may answer without advisories. So first ask about a version that is known to have some.
echo aiohttp==3.9.0 >$tools/vulnerable.txt
if ! [[ $(pip_audit -r $tools/vulnerable.txt) =~ Found\ [0-9]+\ known ]]; then
    echo "pip-audit: NOT CHECKED, because PyPI could not be reached or gave no advisories"
elif report=$(pip_audit "${advisories[@]/#/--ignore-vuln=}" -r deploy/image/requirements.lock -r requirements/build.lock); then
    echo "pip-audit: no advisory applies, except for those accepted below"
else
    fail pip-audit
fi
sed -n 's/^[^#]/accepted: &/p' $accepted
