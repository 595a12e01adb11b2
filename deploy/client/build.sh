#!/bin/sh
# Build quorumvault-client, the Python SDK alone, into FOLDER (docs/apps/python.md): build.sh WHAT FOLDER
#   source      the source package
#   wheel       a wheel for this machine
#   manylinux   a wheel for every Linux on this processor that has glibc 2.28 or newer
#   windows     a wheel for the tests in Wine, from an older Rust. It needs MinGW
# Each wheel is built from the source package, with the maturin on the PATH.
set -eu
what=${1:-}
[ $# = 2 ] || { sed -n '2,6s/^# //p' "$0" >&2 && exit 2; }
mkdir -p "$2"
out=$(cd "$2" && pwd)
cd "$(dirname "$0")/../.."
top=$PWD
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$top/target}"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() { printf '%s\n' "$*" >&2 && exit 1; }
quietly() { "$@" >"$work/log" 2>&1 || fail "$(cat "$work/log")"; }

mkdir "$work/staged" "$work/unpacked"
cp LICENSE deploy/client/pyproject.toml deploy/client/THIRD-PARTY-NOTICES.txt deploy/client/check_wheel.py "$work/staged"
tar -c --exclude='*.so' --exclude=__pycache__ Cargo.lock clients/core quorumvault quorumvault_engines | tar -x -C "$work/staged"
# The workspace and its lock file lose the phones' boundary. No version changes.
sed '/^members/s/, "clients\/ffi"//' Cargo.toml >"$work/staged/Cargo.toml"
cd "$work/staged"
quietly cargo update --workspace
quietly maturin sdist --out "$work"
[ "$what" != source ] || { cp "$work"/*.tar.gz "$out" && exit; }

# The files get the time of now, so that cargo cannot mistake them for those of an earlier build.
tar -xzf "$work"/*.tar.gz --touch --strip-components=1 -C "$work/unpacked"
cd "$work/unpacked"
build() { quietly maturin build --release --out "$out" "$@"; }
case $what in
wheel) build --compatibility linux --auditwheel skip ;;
manylinux)
    # Linking with the old C library selects its versions of all symbols, and maturin checks that.
    glibc=$("$top/clients/tools.sh" glibc)
    build --compatibility manylinux_2_28 --auditwheel check -- \
        "-Clink-arg=--sysroot=$glibc" "-Clink-arg=-B$glibc/usr/lib64" "-Clink-arg=-L$glibc/usr/lib64"
    ;;
windows)
    command -v x86_64-w64-mingw32-gcc >/dev/null || fail "MinGW is missing: install gcc-mingw-w64-x86-64-win32"
    # Neither conda-forge nor Debian has a recent standard library for MinGW, so cargo compiles it.
    # That takes conda-forge's compiler, which is older than the engines ask for.
    rust=$("$top/clients/tools.sh" rust-src)
    echo "This build uses $("$rust/bin/rustc" --version), which is only for tests." >&2
    export PATH="$rust/bin:$PATH" RUSTC_BOOTSTRAP=1 CARGO_UNSTABLE_BUILD_STD=std
    build --target x86_64-pc-windows-gnu --ignore-rust-version
    ;;
*) fail "unknown kind '$what': use source, wheel, manylinux or windows" ;;
esac
