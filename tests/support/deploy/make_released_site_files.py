"""Writes `site-files.tar.xz`: a release's site files and requests, and the folders at both ends.

    RELEASE_CHECKOUT/.venv/bin/python -I tests/support/deploy/make_released_site_files.py FOLDER

It imports that release's modules, and needs no Docker. Never make the data again to get a test to
pass. All its keys are for tests only. The archive has:

    created/            the coordinator's folder after the ceremony, with the files of version 1
    installed/          that folder after the machines have applied those files
    machines/KIND-SEAT  each machine after that, and after it has made requests/KIND-SEAT
    later/              the files that answer the requests (version 2), replace node 1 (3) and
                        restore the vault (4)
    fingerprints.json   what people read out for each request and each file
"""

from __future__ import annotations

import datetime as dt
import json
import os
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path
from unittest import mock

from cluster.transport import certificates
from quorumvault_admin import quorum
from quorumvault_admin.site import compose, debian, installed, listeners, requests, site_file
from tests.support.deploy import site_folders
from tests.support.deploy.site_folders import CA_KEY, USER, VAULT, Machine, file_of

VALIDITY = dt.datetime(2020, 1, 1, tzinfo=dt.UTC), dt.datetime(9999, 1, 1, tzinfo=dt.UTC)
"""All certificates get these dates, because a test cannot renew those inside a site file."""
HOSTS = {"compose": site_folders.compose_host, "debian": site_folders.debian_host}
MACHINES = (("compose", 1), ("debian", 2), ("compose", 0), ("debian", 0))


def install(root: Path, kind: str, seat: int) -> str:
    """Install a machine, and return the fingerprint of the request that it then makes."""
    shutil.copy(root / "created" / file_of(seat), file_of(seat))
    machine = Machine(HOSTS[kind]())

    def ask(_address: object) -> mock.Mock | None:
        return machine.running and mock.Mock(asked_by=machine.running)

    with mock.patch.object(quorum, "ask", ask):
        machine.apply(file_of(seat))
    identity = installed.read(machine.host).identity
    request, pem = requests.create(machine.host.layout(seat), identity)
    (root / f"requests/{kind}-{seat}").write_bytes(pem)
    Path("machine").rename(root / f"machines/{kind}-{seat}")
    return request.fingerprint


def write(root: Path) -> None:
    for name in ("created", "machines", "requests", "later"):
        (root / name).mkdir()
    assert site_folders.create(root / "created")[0] == 0
    os.chdir(shutil.copytree(root / "created", root / "installed"))
    fingerprints = {f"{kind}-{seat}": install(root, kind, seat) for kind, seat in MACHINES}
    os.chdir(shutil.copytree(root / "installed", root / "work"))
    # A vault has only one machine for its services, so only one of the two requests is answered.
    asked = [root / f"requests/{kind}-{seat}" for kind, seat in MACHINES[:3]]
    requests.sign(VAULT, asked, authority_key=CA_KEY, approve=print)
    site_folders.replace_node(1)
    site_folders.restore_vault()
    for path in sorted(Path("sites").iterdir()):
        fingerprints[path.name] = site_file.read(path).fingerprint
        if not path.name.endswith("-v1.site"):
            path.rename(root / "later" / path.name)
    (root / "fingerprints.json").write_text(json.dumps(fingerprints, indent=2) + "\n")


def needed(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    return None if member.name.endswith(("./work", "/prometheus/manual")) else member


def main(folder: Path) -> None:
    with (
        tempfile.TemporaryDirectory() as root,
        mock.patch.object(certificates, "_validity", return_value=VALIDITY),
        mock.patch.object(compose, "CONTAINER_USER", USER),
        mock.patch.object(debian, "_user", return_value=USER),
        mock.patch.object(compose, "MONITORING_GROUP", USER[1]),
        mock.patch.object(listeners, "require_usable"),  # these machines start no program
        mock.patch.object(listeners, "answers", return_value=True),
    ):
        write(Path(root))
        with tarfile.open(folder / "site-files.tar.xz", "x:xz") as archive:
            archive.add(root, ".", filter=needed)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
