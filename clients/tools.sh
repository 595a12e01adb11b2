#!/bin/sh
# Install the tools for one language unless they are there, and print their folder. Programs are in its bin/.
#   rust [TARGET]   a Rust that compiles for TARGET, by default WebAssembly; QUORUMVAULT_OLDER_RUST=no forbids an older one
#   rust-src        an older Rust with the source of its standard library, for tests
#   glibc           the C library of manylinux 2.28, as a sysroot
#   binaryen        wasm-opt
#   typescript      tsc, the linter biome and the bundler esbuild
#   deno            Deno, for the tests of the TypeScript package
#   kotlin          kotlinc
#   oldest-kotlin   the oldest kotlinc that apps may use
#   ktlint          the linter for Kotlin
#   gradle          the Gradle that the plugins of kotlin/ work with
#   apple           Apple's ld, libtool, lipo, nm and otool
#   clang           a compiler for the test apps of phones
#   libsystem       libSystem.tbd, the list of symbols in Apple's C library; it is in the folder itself
#   actionlint      the linter for GitHub's workflows
#   windows-python  python.exe for Wine; it is in the folder itself
#   cargo-audit     cargo-audit, for `make audit`
#   mermaid         mermaid.min.js, for the diagrams of `make site`; it is in the folder itself
#   python-3.12     that Python with uWSGI, for the tests of hosts; also python-3.14 and python-3.15
#   swift           with-swift, which runs a command with Swift 6
# They come from conda-forge (Swift from Debian), and go into $QUORUMVAULT_TOOLS (default: ~/.cache/quorumvault/tools).
set -eu
unset MAKEFLAGS # rustc would look for make's job server

tools=${QUORUMVAULT_TOOLS:-$HOME/.cache/quorumvault/tools}
say() { printf '%s\n' "$*" >&2; }
has() { command -v "$1" >/dev/null 2>&1; }
fail() { say "$*" && exit 1; }

# from_conda NAME PACKAGE=VERSION...: add the packages to the folder NAME, by default without their dependencies.
dependencies=--no-deps
from_conda() {
    folder=$tools/$1
    shift
    mkdir -p "$tools"
    # One lock serves all folders, because two micromambas that fill their shared cache at once can fail.
    exec 9>"$tools/.lock"
    if has flock; then flock 9; fi
    missing=""
    for package in "$@"; do
        ls "$folder/conda-meta/${package%=*}-${package#*=}-"*.json >/dev/null 2>&1 || missing="$missing $package"
    done
    if [ -n "$missing" ]; then
        has micromamba || fail "please install micromamba (https://mamba.readthedocs.io), which gets$missing from conda-forge"
        say "installing$missing from conda-forge"
        if [ -d "$folder/conda-meta" ]; then verb=install; else verb=create; fi
        # shellcheck disable=SC2086 # a list of packages
        micromamba $verb -q -y $dependencies -p "$folder" -c conda-forge $missing >&2 ||
            fail "micromamba cannot install$missing"
    fi
    echo "$folder"
}

# A standard library fits only the compiler that built it, so conda-forge's comes with its own.
conda_rust() { from_conda "rust-$version" "rust=$version" "rust-std-$(rustc --print host-tuple)=$version" "$@"; }
wanted=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' "$(dirname "$0")/../Cargo.toml")
is_new_enough() { printf '%s\n' "$wanted" "$1" | sort -c -t. -k1,1n -k2,2n 2>/dev/null; }

# The older compilers are the newest that the tests can install. Cargo needs --ignore-rust-version for them.
version=1.93.1
for_rust() {
    found=$(rustc --version | cut -d' ' -f2)
    if ! is_new_enough "$found"; then
        lack="Rust $found is older than $wanted" step="run 'rustup update' and 'rustup target add $1'"
    elif [ ! -d "$(rustc --print target-libdir --target "$1")" ]; then
        lack="Rust $found cannot compile for $1 yet" step="run 'rustup target add $1'"
    else
        rustc --print sysroot && return
    fi
    case "$(command -v rustc)" in */.venv/rust/*) step="delete .venv/rust, which hides rustup's Rust, $step" ;; esac
    [ "${QUORUMVAULT_OLDER_RUST:-yes}" = yes ] && has micromamba || fail "$lack: $step, then run this again"
    [ "$1" != wasm32-unknown-unknown ] || version=1.96.0
    say "$lack, so this build uses Rust $version, which is only for tests. Before you ship it, $step and build it again."
    rust=$(conda_rust)
    if [ ! -d "$rust/lib/rustlib/$1" ] && ! (conda_rust "rust-std-$1=$version" >/dev/null); then
        say "trying its package for Windows, which has the same library"
        other=$(export CONDA_SUBDIR=win-64 && from_conda "rust-windows-$version" "rust-std-$1=$version")
        ln -sfn "$other/Library/lib/rustlib/$1" "$rust/lib/rustlib/$1"
    fi
    echo "$rust"
}

for_glibc() {
    processor=$(uname -m)
    from_conda glibc "sysroot_linux-${processor#x86_}=2.28" >/dev/null
    echo "$folder/$processor-conda-linux-gnu/sysroot"
}

for_typescript() {
    node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)' 2>/dev/null ||
        fail "please install Node 20 or newer (https://nodejs.org), then run this again"
    from_conda typescript typescript=5.9.3 biome=2.4.10 esbuild=0.28.0
}

# On Linux these are builds of Apple's published sources.
for_apple() {
    if [ "$(uname)" = Darwin ]; then echo /usr && return; fi
    dependencies=""
    from_conda apple ld64_osx-arm64=956.6 cctools_impl_osx-arm64=1030.6.3
    for name in ld libtool lipo nm otool; do
        [ -e "$folder/bin/$name" ] || ln -s "$folder"/bin/arm64-apple-*-"$name" "$folder/bin/$name"
    done
}

# Apple's SDK is licensed only for Macs, but Zig comes with the list for macOS. It is the same text on every processor.
for_libsystem() {
    dependencies="--no-deps --platform linux-64"
    from_conda libsystem zig_impl_linux-64=0.15.2 >/dev/null
    echo "$folder/lib/zig/libc/darwin"
}

# mdbook-mermaid carries Mermaid's own bundle, and writes it into the folder of a book.
for_mermaid() {
    from_conda mermaid mdbook-mermaid=0.17.0 >/dev/null
    if [ ! "$folder/mermaid.min.js" -nt "$folder/bin/mdbook-mermaid" ]; then
        rm -f "$folder/mermaid.min.js"
        : >"$folder/book.toml"
        RUST_LOG=error "$folder/bin/mdbook-mermaid" install "$folder" >&2
    fi
    echo "$folder"
}

case ${1:-} in
rust) for_rust "${2:-wasm32-unknown-unknown}" ;;
rust-src) conda_rust "rust-src=$version" ;;
glibc) for_glibc ;;
binaryen) from_conda binaryen binaryen=121 ;;
typescript) for_typescript ;;
deno) dependencies="" && from_conda deno deno=2.8.0 ;;
kotlin) from_conda kotlin kotlin=2.3.20 ;;
oldest-kotlin) from_conda oldest-kotlin kotlin=2.1.0 ;;
ktlint) from_conda ktlint ktlint=1.8.0 ;;
gradle) from_conda gradle gradle=9.2.1 ;; # from 9.6 on, it cannot apply version 8 of Android's plugin
apple) for_apple ;;
clang) dependencies="" && from_conda clang clang-21=21.1.8 ;;
libsystem) for_libsystem ;;
actionlint) from_conda actionlint actionlint=1.7.12 ;;
windows-python) dependencies="--platform win-64" && from_conda windows-python python=3.11.16 ;; # from 3.12 on, `platform` crashes Wine 8
cargo-audit) from_conda cargo-audit cargo-audit=0.22.1 ;;
mermaid) for_mermaid ;;
python-3.12) dependencies="" && from_conda "$1" python=3.12.12 uwsgi=2.0.31 ;; # uWSGI contains this release
python-3.14) dependencies="" && from_conda "$1" python=3.14.8 ;;
python-3.15) dependencies="" && from_conda "$1" python=3.15.1 ;;
swift) "$(dirname "$0")/swift/toolchain.sh" "$tools/swift" && echo "$tools/swift" ;;
*) say "usage: $0 NAME, which is one of these:" && sed -n 's/^#   /  /p' "$0" >&2 && exit 2 ;;
esac
