"""`make release` and `make reproduce`, as the manual shows them."""

import json
import os
import re
import subprocess
import zipfile

import pytest

from tests.support.docs.pages import ROOT, blocks

PAGE = blocks("docs/operate/release.md") | blocks("docs/internals/releasing.md")


def shell(script, folder, **variables):
    done = subprocess.run(
        ["/bin/bash", "-ec", script],
        cwd=folder,
        env=os.environ | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("key", ["", "README.md"])
def test_a_release_without_a_key_is_refused_before_the_build(key):
    command = [ROOT / "deploy/release/build.sh", key]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert done.stderr == f"'{key}' is not an SSH key: run 'make release KEY=FILE'\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "has_target", "step"),
    [("1.99.0", True, "rustup update"), ("1.100.1", False, "rustup target add")],
)
@pytest.mark.parametrize(
    "command", ["release", "-C clients package-android", "-C clients package-apple"]
)
def test_a_release_is_never_compiled_with_an_older_rust(
    tmp_path, command, version, has_target, step
):
    library = tmp_path if has_target else tmp_path / "missing"
    programs = {
        "rustc": f'[ "$1" = --version ] && echo "rustc {version} (a b)" || echo {library}',
        "micromamba": "true",
        "cargo": f"touch {tmp_path}/compiled; false",
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    for folder in ("copy", "tools/apple/bin"):
        (tmp_path / folder).mkdir(parents=True)
    files = "Makefile Cargo.toml clients deploy"
    shell(f"git ls-files {files} | tar -cT - | tar -xC {tmp_path}/copy", ROOT)
    shell("ssh-keygen -q -t ed25519 -N '' -f key", tmp_path)
    output = shell(
        f"! make {command} KEY={tmp_path}/key 2>&1",
        tmp_path / "copy",
        PATH=f"{tmp_path}:{os.environ['PATH']}",
        ANDROID_NDK_HOME=str(tmp_path),
        QUORUMVAULT_TOOLS=str(tmp_path / "tools"),
    )
    assert re.search(rf"Rust {version} .*: run '{step}.*, then run this again", output)
    assert not (tmp_path / "compiled").exists()


@pytest.mark.platform
@pytest.mark.timeout(7200)
def test_a_release_is_signed_and_a_build_in_another_folder_gives_the_same_bytes(tmp_path):
    def steps(heading):
        (block,) = PAGE[heading]
        return block.replace("~", str(tmp_path)).replace("$HOME", str(tmp_path))

    first, second = tmp_path / "first", tmp_path / "another/folder"
    shell(f"git clone -q . {first}; umask 077; git clone -q . {second}", ROOT)
    build = steps("Build").replace("-t ed25519", "-t ed25519 -N ''")
    shell(build, first, QUORUMVAULT_OLDER_RUST="yes")
    verdict = shell("python3 -m tools.runs.record", first)
    assert "passed the gate" in verdict
    assert (first / "dist/release-gate.txt").read_text() == verdict
    release = (first / "dist/release").rename(tmp_path / "release")
    files = {each.name for each in release.iterdir()} - {"SHA256SUMS", "SHA256SUMS.sig"}

    signature, *checked = shell(steps("Verify"), release).splitlines()
    assert signature.startswith('Good "quorumvault-release" signature')
    assert sorted(checked) == sorted(f"{name}: OK" for name in files)

    (bill,) = release.glob("*.cdx.json")
    inside = {
        each["ref"]: {part.partition("@")[0] for part in each["dependsOn"]}
        for each in json.loads(bill.read_text())["dependencies"]
    }
    (package,), (client,) = release.glob("*.deb"), release.glob("*_client-*.whl")
    assert inside.keys() == files - {bill.name}
    assert {"pkg:cargo/heed", "pkg:pypi/cryptography"} <= inside[package.name]
    assert {"pkg:cargo/heed", "pkg:cargo/raft"}.isdisjoint(inside[client.name])
    assert "-manylinux_2_28_" in client.name
    assert all(each["licenses"] for each in json.loads(bill.read_text())["components"])
    for wheel in release.glob("*.whl"):
        with zipfile.ZipFile(wheel) as archive:
            assert any(each.endswith("/THIRD-PARTY-NOTICES.txt") for each in archive.namelist())
    notices = shell(f"dpkg-deb --fsys-tarfile {package} | tar -xO --wildcards '*/copyright'", ROOT)
    assert all(f"\n{each} " in notices for each in ("paramiko", "lmdb-master-sys"))

    output = shell(f"umask 077\n{steps('Reproduce')}", second, TZ="Asia/Tokyo")
    compared = {line.removesuffix(": OK") for line in output.splitlines()}
    (source,) = release.glob("*_client-*.tar.gz")
    assert {package.name, source.name, *(each.name for each in release.glob("*.whl"))} <= compared
