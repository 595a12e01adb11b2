"""The code in a library that Rust compiles: the crates of `Cargo.lock`, and the standard library.

Macros and build scripts only run during the build, so their crates are not listed.
"""

from __future__ import annotations

import functools
import json
import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Final

from licences.notices import ROOT, Package, UnknownLicenceError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

TEXTS: Final = Path(__file__).with_name("texts")
STANDARD_LICENCE: Final = "MIT AND Apache-2.0 WITH LLVM-exception AND Unicode-3.0"
BUNDLED: Final = {"lmdb-master-sys": ("lmdb/libraries/liblmdb", "OLDAP-2.8")}
"""The crates with code in other languages, each with the folder and the licence of that code."""
WITHOUT_TEXT: Final = {
    "fxhash": ROOT / "LICENSE",
    "heed": TEXTS / "heed.txt",
    "heed-traits": TEXTS / "heed.txt",
    "heed-types": TEXTS / "heed.txt",
    "jni-sys": TEXTS / "jni-sys.txt",
    "lmdb-master-sys": ROOT / "LICENSE",
    "raft-proto": ROOT / "LICENSE",
}
"""The crates that were published without the text of their licence. Ours is plain Apache-2.0."""

_NOTICE: Final = re.compile(r"licen[cs]e|copying|copyright|notice", re.IGNORECASE)
_ALTERNATIVE: Final = re.compile(r"license-(apache|bsd|mpl|zlib)", re.IGNORECASE)
_NOT_RUST: Final = frozenset({".a", ".asm", ".c", ".cc", ".cpp", ".o", ".s", ".S"})


def licence_of(name: str, declared: str) -> str:
    """The SPDX expression for all the code in a crate, whose manifest says `declared`."""
    if not declared:
        raise UnknownLicenceError(f"the crate {name} declares no licence; use another crate")
    expression = re.sub(r"\s*/\s*", " OR ", declared)
    if name not in BUNDLED:
        return expression
    own = f"({expression})" if " OR " in expression else expression
    return f"{own} AND {BUNDLED[name][1]}"


def crate(name: str, version: str, declared: str, folder: Path) -> Package:
    """The crate whose sources are in the folder; raises UnknownLicenceError."""
    files = _notice_files(folder)
    if " AND " not in declared and any("MIT" in each.name.upper() for each in files):
        files = [each for each in files if not _ALTERNATIVE.match(each.name)]  # we choose MIT
    if not files and name not in WITHOUT_TEXT:
        raise UnknownLicenceError(
            f"the crate {name} has no licence text; add that of its repository to WITHOUT_TEXT in"
            f" {__file__}"
        )
    files = files or [WITHOUT_TEXT[name]]
    if name in BUNDLED:
        files += [folder / BUNDLED[name][0] / each for each in ("COPYRIGHT", "LICENSE")]
    elif other := next((each for each in folder.rglob("*") if each.suffix in _NOT_RUST), None):
        raise UnknownLicenceError(
            f"{other} is not Rust, and may have its own licence; add it to BUNDLED in {__file__}"
        )
    source = f"https://crates.io/crates/{name}/{version}"
    texts = tuple(each.read_text("utf-8") for each in files)
    return Package(name, version, licence_of(name, declared), source, texts)


def _notice_files(folder: Path) -> list[Path]:
    return sorted(each for each in folder.iterdir() if each.is_file() and _NOTICE.match(each.name))


def compiled_into(options: str, targets: Sequence[str]) -> Iterator[Package]:
    """The crates of others that cargo links with these options, for any of the targets."""
    tree = "tree --edges normal,no-proc-macro --no-dedupe --prefix none --format {p} --package"
    platforms = " ".join(f"--target {each}" for each in targets)
    lines = _cargo(f"{tree} {options} {platforms}").splitlines()
    linked = {tuple(line.split()[:2]) for line in lines}
    platforms = platforms.replace("--target", "--filter-platform")
    metadata = json.loads(_cargo(f"metadata --format-version 1 --all-features {platforms}"))
    for each in metadata["packages"]:
        name, version, folder = each["name"], each["version"], Path(each["manifest_path"]).parent
        if (name, f"v{version}") in linked and each["id"] not in metadata["workspace_members"]:
            yield crate(name, version, each["license"] or "", folder)


@functools.cache
def _cargo(arguments: str) -> str:
    command = ["cargo", "--locked", "--quiet", *arguments.split()]
    return subprocess.check_output(command, cwd=ROOT, text=True)


def standard_library() -> Package:
    """Rust's standard library and the crates in it. Their versions depend on the compiler."""
    parts = sorted((TEXTS / "rust-std").iterdir())
    texts = (f"[{each.stem}]\n\n{each.read_text('utf-8')}" for each in parts)
    source = "https://github.com/rust-lang/rust"
    return Package("Rust's standard library", "", STANDARD_LICENCE, source, (*texts, _unicode()))


def unicode_data() -> Package:
    """The source of our own tables of characters, for passwords and digits."""
    source = "https://www.unicode.org/ucd/"
    return Package("Unicode Character Database", "", "Unicode-3.0", source, (_unicode(),))


def common_passwords() -> Package:
    """The source of most of the passwords that the SDKs refuse."""
    text = (TEXTS / "pwdb-public.txt").read_text("utf-8")
    return Package("Pwdb-Public", "", "MIT", "https://github.com/ignis-sec/Pwdb-Public", (text,))


def _unicode() -> str:
    return (TEXTS / "unicode.txt").read_text("utf-8")
