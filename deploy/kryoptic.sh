#!/bin/sh
# Build Kryoptic, a PKCS#11 software token that the tests use, into a new folder: kryoptic.sh FOLDER
# The crate's own Cargo.lock pins its dependencies.
set -eu
unset MAKEFLAGS # rustc would look for make's job server
folder=$1 version=1.5.4

work=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
cd "$work"
cargo info --quiet "kryoptic@$version" >/dev/null # this downloads and unpacks the crate
for source in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"kryoptic-$version"; do :; done
cp -R "$source" crate
# The default features need OpenSSL 3.2, which Debian 12 lacks.
CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet --locked --manifest-path crate/Cargo.toml --target-dir target \
    --no-default-features --features minimal,kryoptic-lib/dynamic
mkdir built
mv target/debug/libkryoptic_pkcs11.so built
mv -T built "$folder"
