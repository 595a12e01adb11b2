"""`make release` and `make reproduce`, as the manual shows them."""

import json
import os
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


@pytest.mark.platform
@pytest.mark.timeout(7200)
def test_a_release_is_signed_and_a_build_in_another_folder_gives_the_same_bytes(tmp_path):
    def steps(heading):
        (block,) = PAGE[heading]
        return block.replace("~", str(tmp_path)).replace("$HOME", str(tmp_path))

    first, second = tmp_path / "first", tmp_path / "another/folder"
    shell(f"git clone -q . {first}; umask 077; git clone -q . {second}", ROOT)
    shell(steps("Build").replace("-t ed25519", "-t ed25519 -N ''"), first)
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
