#!/bin/sh
# build-core.sh RUST_TARGET RESULT: compile the core for one of Apple's targets into the static library RESULT.
set -eu

target=$1 result=$2
clients=$(cd "$(dirname "$0")/.." && pwd)
target_dir=${CARGO_TARGET_DIR:-$clients/../target}
export IPHONEOS_DEPLOYMENT_TARGET=16.0 MACOSX_DEPLOYMENT_TARGET=13.0

rust=$("$clients/tools.sh" rust "$target")
(cd "$clients" && PATH=$rust/bin:$PATH cargo rustc --locked --quiet --ignore-rust-version --profile small -p quorumvault-ffi \
    --crate-type staticlib --target "$target")
"$clients/ffi/prelink.sh" "$target" "$target_dir/$target/small/libquorumvault.a" "$result"
