#!/bin/sh
# toolchain.sh FOLDER: make FOLDER/bin/with-swift, which runs a command with Swift 6 and its libraries.
# Without an installed Swift 6, this unpacks Debian 13's into FOLDER (570 MB to download, 2.6 GB on disk). It needs a
# newer C library than most systems have, so with-swift shows the command that folder as /usr, in a namespace of its own.
set -eu

folder=$1
fail() { printf '%s\n' "$*" >&2 && exit 1; }

unpack_debian() {
    keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    [ -e $keyring ] || fail "please install Swift 6 (https://www.swift.org/install/), or the package debian-archive-keyring"
    unshare --map-root-user --mount true || fail "please install Swift 6 (https://www.swift.org/install/): Debian's needs user namespaces"
    echo "unpacking Swift 6 from Debian 13" >&2
    apt=$folder/apt
    mirror=${DEBIAN_MIRROR:-http://deb.debian.org}
    mkdir -p "$apt/lists/partial" "$apt/archives/partial" "$apt/empty"
    : >"$apt/status"
    echo "deb [signed-by=$keyring] ${mirror%/debian}/debian trixie main" >"$apt/sources.list"
    cat >"$apt/config" <<END
Dir::Etc::SourceList "$apt/sources.list"; Dir::Etc::SourceParts "$apt/empty"; Acquire::Languages "none";
Dir::State::Lists "$apt/lists"; Dir::State::status "$apt/status"; Dir::Cache "$apt"; Debug::NoLocking "true";
#clear APT::Update;
END
    apt-get -qq -c "$apt/config" update
    apt-get -qq -c "$apt/config" install --download-only --no-install-recommends \
        swiftlang swiftlang-dev libc6-dev libstdc++-14-dev git dash coreutils
    for package in "$apt"/archives/*.deb; do dpkg-deb --extract "$package" "$folder"; done
    rm -r "$apt"
}

mkdir -p "$folder/bin"
exec 9>"$folder.lock" # two clones share the folder
if command -v flock >/dev/null; then flock 9; fi
[ ! -x "$folder/bin/with-swift" ] || exit 0
if swift --version 2>/dev/null | grep -q 'Swift version [6-9]'; then
    printf '#!/bin/sh\nexec "$@"\n' >"$folder/bin/with-swift"
else
    unpack_debian >&2
    cat >"$folder/bin/with-swift" <<'END'
#!/bin/sh
PATH=/usr/libexec/swift/bin:/usr/bin exec unshare --map-root-user --mount \
    sh -c 'mount --bind "$0" /usr && exec "$@"' "${0%/*}/../usr" "$@"
END
fi
chmod +x "$folder/bin/with-swift"
