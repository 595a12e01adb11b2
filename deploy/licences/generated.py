"""The notices of the compiled libraries.

They are files of the repository, because pip, Docker, Gradle and Xcode run no script of ours.
"""

from __future__ import annotations

from typing import Final

from licences import crates
from licences.notices import render

FILE: Final = "THIRD-PARTY-NOTICES.txt"
WASM: Final = ("wasm32-unknown-unknown",)
UNIX: Final = tuple(
    f"{processor}-{system}"
    for processor in ("aarch64", "x86_64")
    for system in ("apple-darwin", "unknown-linux-gnu")
)
DESKTOPS: Final = (*UNIX, "x86_64-pc-windows-msvc")
PHONES: Final = (
    "aarch64-apple-ios",
    "aarch64-linux-android",
    "armv7-linux-androideabi",
    "x86_64-linux-android",
)
BUILDS: Final = {
    FILE: [("quorumvault-engines", UNIX)],
    f"deploy/client/{FILE}": [
        ("quorumvault-engines --no-default-features --features python", DESKTOPS)
    ],
    f"clients/{FILE}": [
        ("quorumvault-ffi --features jni", DESKTOPS + PHONES),
        ("quorumvault-ffi", WASM),
    ],
}
"""For each file, the crate with cargo's options and the targets of each build that it covers."""
INTRODUCTION: Final = (
    "The compiled library in this package of Quorumvault contains the following work of others."
    " Some of it is used only on certain platforms. If you distribute the package, or an app that"
    " contains it, pass these notices on. Where a crate offers MIT among other licences, the text"
    " of MIT is given."
)


def text_of(path: str) -> str:
    """What a file of `BUILDS` must contain; raises UnknownLicenceError."""
    linked = [each for build in BUILDS[path] for each in crates.compiled_into(*build)]
    data = [crates.unicode_data(), crates.common_passwords()]
    return render(INTRODUCTION, [*linked, crates.standard_library(), *data])
