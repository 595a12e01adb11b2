#!/bin/sh
# Install a private Rust toolchain in $1/rust, unless the Rust on the PATH is new enough.
# The Makefiles put that folder's bin/ first on their PATH, so the user's own Rust does not change.
# micromamba checks its packages against conda-forge's index, and apt against Debian's signed one.
set -eu
unset MAKEFLAGS # rustc would look for make's job server

folder=$1/rust
wanted=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' "$(dirname "$0")/../Cargo.toml")
say() { printf '%s\n' "$*" >&2; }
has() { command -v "$1" >/dev/null 2>&1; }
version_of() { "$1" --version 2>/dev/null | cut -d' ' -f2; }
is_new_enough() { printf '%s\n' "$wanted" "${1:-0}" | sort -c -t. -k1,1n -k2,2n 2>/dev/null; }

# Its dependencies are a second C compiler and C library, which are not needed.
with_micromamba() {
    micromamba create -q -y --no-deps -p "$folder/usr" -c conda-forge \
        "rust=$wanted" "rust-std-$(uname -m)-unknown-linux-gnu=$wanted"
}

# Installing these packages would remove Debian's rustc, so they are only unpacked, together with
# the libraries that the system lacks. apt gets folders of its own, and thus needs no root.
with_apt_get() {
    apt=$folder/apt
    set -- -qq -o "Dir::State::Lists=$apt/lists" -o "Dir::Cache=$apt" -o Debug::NoLocking=1
    mkdir -p "$apt/lists/partial" "$apt/archives/partial" &&
        apt-get "$@" update &&
        apt-get "$@" install --download-only --reinstall --no-install-recommends \
            rustc-web cargo-web rustfmt-web rust-web-clippy || return 1
    for package in "$apt"/archives/*.deb; do dpkg-deb --extract "$package" "$folder" || return 1; done
    rm -r "$apt"
}

# bin/ appears last and at once, so an interrupted installation is never used.
publish() {
    mkdir "$folder/new"
    for program in cargo rustc rustdoc cargo-fmt rustfmt cargo-clippy clippy-driver; do
        [ -x "$folder/usr/bin/$program" ] || continue
        cat >"$folder/new/$program" <<'END'
#!/bin/sh
root=${0%/*}/..
export LD_LIBRARY_PATH="$root/usr/lib/$(uname -m)-linux-gnu:$root/lib/$(uname -m)-linux-gnu${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
exec "$root/usr/bin/${0##*/}" "$@"
END
        chmod +x "$folder/new/$program"
    done
    is_new_enough "$(version_of "$folder/new/rustc")" && is_new_enough "$(version_of "$folder/new/cargo")" &&
        mv "$folder/new" "$folder/bin"
}

is_new_enough "$(version_of cargo)" && exit 0
rm -rf "$folder" # An old private Rust would hide that of the system.
found=$(version_of cargo)
is_new_enough "$found" && exit 0
say "Rust $wanted or newer is needed, and this system has ${found:-none}."
for installer in micromamba apt-get; do
    has $installer || continue
    say "  installing a private Rust in $folder with $installer"
    log=$("with_$(echo $installer | tr - _)" 2>&1 && publish 2>&1) && exit 0
    say "  $installer gave no usable Rust. $(printf '%s\n' "$log" | tail -n 3)"
    rm -rf "$folder"
done
say "Install it with rustup (https://rustup.rs, or 'rustup update'), then run this again."
exit 1
