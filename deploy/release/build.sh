#!/bin/bash
# Build the last commit into dist/release (docs/internals/releasing.md).
#   build.sh KEY           everything, with checksums that the SSH key KEY signs
#   build.sh --reproduce   only the Python packages and the Debian package, unsigned, into dist/reproduced
set -euo pipefail
key=${1:-}
cd -P "$(dirname "$0")/../.."
top=$PWD
umask 022

say() { printf '%s\n' "$*" >&2; }
fail() { say "$*" && exit 1; }

result=dist/reproduced
if [ "$key" != --reproduce ]; then
    result=dist/release
    command -v ssh-keygen >/dev/null || fail "ssh-keygen is missing: install openssh-client"
    ssh-keygen -l -f "$key" &>/dev/null || fail "'$key' is not an SSH key: run 'make release KEY=FILE'"
    # This refuses an older compiler before anything is built. Only tests allow one.
    export QUORUMVAULT_OLDER_RUST=${QUORUMVAULT_OLDER_RUST:-no}
    wasm_rust=$(clients/tools.sh rust)
fi
changes=$(git status --porcelain --untracked-files=no)
[ -z "$changes" ] || fail "a release is built from a commit: commit or undo your changes first"
[[ $top != *[[:space:]]* ]] || fail "the compiler's options cannot name '$top': use a folder without spaces"

# Sites build a release without the gate, so its verdict stays outside the packages and their checksums.
if [ "$key" != --reproduce ]; then
    gate=$(PYTHONPATH=$top "${PYTHON:-python3}" -m tools.runs.record) ||
        gate="It is NOT known whether this commit has passed the gate."
    say "${gate##*$'\n'}"
fi

# The compilers must not write this machine's paths into their output.
rust() { rustc -vV | sed -n "s/^$1: //p"; }
cargo_home=${CARGO_HOME:-$HOME/.cargo}
flags="--remap-path-prefix=$cargo_home=/cargo --remap-path-prefix=$top=/quorumvault"
flags+=" --remap-path-prefix=$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$(rust commit-hash)"
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS MAKEFLAGS
SOURCE_DATE_EPOCH=$(git log -1 --no-show-signature --format=%ct)
export "CARGO_TARGET_$(rust host | tr a-z- A-Z_)_RUSTFLAGS=$flags" CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS=$flags
export CFLAGS=-ffile-prefix-map=$cargo_home=/cargo CARGO_TARGET_DIR=$top/target/reproducible
export SOURCE_DATE_EPOCH LC_ALL=C.UTF-8 TZ=UTC

# A new clone has no ignored file and no result of an earlier build that could get into a package.
clone=$CARGO_TARGET_DIR/source
out=$clone/dist/out
rm -rf "$clone"
git -c advice.detachedHead=false -c init.defaultBranch=main clone --quiet --config core.autocrlf=false . "$clone"
mkdir -p "$out" dist
[ "$key" = --reproduce ] || audit=$(deploy/release/audit.sh)
cd "$clone"

say "building the Python packages and the Debian package"
make --silent client-source
PATH=$clone/.venv/bin:$PATH deploy/client/build.sh manylinux dist
PATH=$clone/.venv/bin:$PATH PYTHON=$clone/.venv/bin/python deploy/debian/build.sh
package=$(readlink dist/quorumvault.deb)
build=${package#quorumvault_} && build=${build%.deb}
cp "dist/$package" dist/quorumvault_client-* dist/wheelhouse/quorumvault-*.whl "$out"
archive() { tar -c --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -C dist "$1" | gzip -n; }
archive wheelhouse >"$out/quorumvault-wheelhouse_$build.tar.gz"

if [ "$key" != --reproduce ]; then
    say "building the packages for TypeScript, Kotlin and Swift"
    make --silent -C clients pack-typescript build-kotlin package-swift >/dev/null
    cp clients/typescript/quorumvault-*.tgz "$out"
    cp clients/kotlin/build/quorumvault.jar "$out/quorumvault-kotlin_$build.jar"
    archive Quorumvault >"$out/quorumvault-swift_$build.tar.gz"
    PYTHONPATH=deploy .venv/bin/python deploy/release/sbom.py "$out" dist/wheelhouse "${build%_*}" >dist/sbom
    mv dist/sbom "$out/quorumvault_$build.cdx.json"
fi

cd "$top"
sums=$(cd "$out" && sha256sum -- *)
echo "$sums" | tee "$out/SHA256SUMS"
[ "$key" = --reproduce ] || ssh-keygen -q -Y sign -f "$key" -n quorumvault-release "$out/SHA256SUMS"
rm -rf $result
mv "$out" $result
[ "$key" = --reproduce ] || ln -sf "release/$package" dist/quorumvault.deb
say "built $result with $(rustc --version), $(cc --version | sed -n 1p) and $("$clone/.venv/bin/python" --version)"
if [ "$key" != --reproduce ]; then
    say "The WebAssembly file was compiled with $("$wasm_rust/bin/rustc" --version)."
    echo "$gate" >dist/release-gate.txt
    say "$audit"
    say "${gate##*$'\n'} dist/release-gate.txt records this."
fi
