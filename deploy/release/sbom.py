"""Prints a CycloneDX bill of materials for the files of a release: FOLDER WHEELHOUSE VERSION."""

import hashlib
import json
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import distributions
from pathlib import Path
from typing import Any

from licences import crates, wheels

Component = dict[str, Any]
LICENCE = "Apache-2.0"
CRATES = {
    "quorumvault_client-*": "quorumvault-engines --no-default-features --features python",
    "quorumvault-*.tgz": "quorumvault-ffi --target wasm32-unknown-unknown",
    "quorumvault-kotlin_*": "quorumvault-ffi --features jni",
    "quorumvault-swift_*": "quorumvault-ffi",
    "*": "quorumvault-engines",
}
"""The crate that is compiled into a file, with cargo's options. The first match counts."""


def _licensed(spdx: str) -> Component:
    return {"licenses": [{"expression": spdx}]}


def _component(kind: str, name: str, version: str, spdx: str, sha256: str) -> Component:
    purl = f"pkg:{kind}/{name}@{version.replace('+', '%2B')}"
    found = {"type": "library", "bom-ref": purl, "purl": purl, "name": name, "version": version}
    return found | _licensed(spdx) | {"hashes": [{"alg": "SHA-256", "content": sha256}]}


def _sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def _crates(options: str) -> Iterator[Component]:
    lock = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    sums = {(each["name"], each["version"]): each.get("checksum") for each in lock}
    command = "cargo tree --locked --quiet --edges normal,build --prefix none --format {p}|{l}| -p"
    for line in subprocess.check_output(f"{command} {options}".split(), text=True).splitlines():
        crate, spdx, _ = line.split("|")
        name, version = crate.split()[0], crate.split()[1].removeprefix("v")
        if sha256 := sums[name, version]:  # the project's own crates have none
            yield _component("cargo", name, version, crates.licence_of(name, spdx), sha256)


def _standard_library() -> Component:
    """It has no version here, because one release may use several compilers."""
    found = crates.standard_library()
    return {"type": "library", "bom-ref": "rust-std", "name": found.name} | _licensed(found.licence)


def _wheels(wheelhouse: Path) -> Iterator[Component]:
    for wheel in wheelhouse.glob("*.whl"):
        (found,) = distributions(path=[str(wheel)])
        if found.name != "quorumvault":
            package = wheels.package(found)
            yield _component("pypi", package.name, package.version, package.licence, _sha256(wheel))


def bill(folder: Path, wheelhouse: Path, version: str) -> Component:
    """List each file of the folder, and the packages of others that went into it."""
    components, dependencies = {}, []
    for file in sorted(folder.iterdir()):
        parts = list(_crates(next(CRATES[each] for each in CRATES if file.match(each))))
        parts.append(_standard_library())
        if file.match("*.deb") or file.match("*-wheelhouse_*"):
            parts += _wheels(wheelhouse)
        inside = {each["bom-ref"]: each for each in parts}
        own = {"type": "file", "bom-ref": file.name, "name": file.name} | _licensed(LICENCE)
        components[file.name] = own | {"hashes": [{"alg": "SHA-256", "content": _sha256(file)}]}
        components |= inside
        dependencies.append({"ref": file.name, "dependsOn": sorted(inside)})
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "component": {"type": "application", "name": "quorumvault", "version": version}
            | _licensed(LICENCE)
        },
        "components": [components[each] for each in sorted(components)],
        "dependencies": dependencies,
    }


if __name__ == "__main__":
    json.dump(bill(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3]), sys.stdout, indent=1)
