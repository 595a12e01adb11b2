#!/bin/sh
# Build dist/wheelhouse and dist/quorumvault_VERSION_ARCHITECTURE.deb (docs/install.md).
set -eu
# shellcheck source=deploy/image/common.sh
. "$(dirname "$0")/../image/common.sh"
cd "$root"
command -v dpkg-deb >/dev/null || fail "dpkg-deb is missing: build the package on Debian 12"

# Later commits sort later, for dpkg and for pip.
commit=$(git rev-parse HEAD) || fail "the package's version names the commit: build it in a clone"
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml | head -n 1)
version=$version+$(TZ=UTC git log -1 --no-show-signature --abbrev=12 --date=format-local:%Y%m%d%H%M%S --format=%cd.g%h)
if [ -n "$(git status --porcelain)" ]; then
    commit=$commit-changed
    version=$version.changed$(date -u +%Y%m%d%H%M%S)
fi
architecture=$(dpkg --print-architecture)
package=dist/quorumvault_${version}_$architecture.deb

# unpack FOLDER WHEEL…
unpack() {
    pip install --no-index --no-deps --no-compile --target "$@"
    rm -rf "${1:?}/bin" "$1"/*.dist-info/direct_url.json
    "$python" -m compileall -q -s "$1" "$1"
}

lock=deploy/image/requirements.lock
cache=dist/package-cache
if ! cmp -s $lock $cache/lock || [ ! -d dist/wheelhouse ]; then
    say "  the Python packages of $lock"
    rm -rf $cache dist/wheelhouse
    pip wheel --require-hashes --no-deps --wheel-dir dist/wheelhouse -r $lock
    unpack $cache/dependencies dist/wheelhouse/*.whl
    cp $lock $cache/lock
fi
deploy/image/wheel.sh
rm -f dist/wheelhouse/quorumvault-*.whl
"$python" "$here/stamp_wheel.py" dist/wheel/*.whl dist/wheelhouse "$version" "$commit"

files=$cache/root
program=$files/opt/quorumvault/packaged
rm -rf $files
"$here/layout.sh" $files
unpack $program/lib/python3.11/site-packages dist/wheelhouse/quorumvault-*.whl
cp -al $cache/dependencies/. $program/lib/python3.11/site-packages
sed -i "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$(du -sk $files | cut -f1)/
    s/@LIBC@/$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)/" $files/DEBIAN/*
dpkg-deb --root-owner-group -Zzstd -z3 --build $files $cache/new.deb >/dev/null
mv $cache/new.deb "$package"
ln -sf "${package#dist/}" dist/quorumvault.deb
say "built dist/wheelhouse and $package; dist/quorumvault.deb links to it"
