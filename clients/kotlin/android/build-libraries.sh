#!/bin/sh
# build-libraries.sh [FOLDER]: compile the core for Android, by default into jniLibs/. It needs the NDK in $ANDROID_NDK_HOME.
set -eu

result=${1:-$(dirname "$0")/jniLibs}
mkdir -p "$result"
result=$(cd "$result" && pwd)
cd "$(dirname "$0")"
target_dir=${CARGO_TARGET_DIR:-../../../target}
compilers=$(echo "${ANDROID_NDK_HOME:?set it to the folder of the Android NDK}"/toolchains/llvm/prebuilt/*/bin)

# build ABI RUST_TARGET CLANG_TARGET. The alignment is for phones whose memory pages have 16 KiB.
build() {
    rust=$(../../tools.sh rust "$2")
    PATH=$rust/bin:$PATH cargo rustc --locked --quiet --ignore-rust-version --profile small -p quorumvault-ffi --features jni \
        --crate-type cdylib --target "$2" -- -C "linker=$compilers/$3-clang" -C link-arg=-Wl,-z,max-page-size=16384
    mkdir -p "$result/$1"
    cp "$target_dir/$2/small/libquorumvault.so" "$result/$1"
}

build arm64-v8a aarch64-linux-android aarch64-linux-android29
build armeabi-v7a armv7-linux-androideabi armv7a-linux-androideabi29
build x86_64 x86_64-linux-android x86_64-linux-android29
