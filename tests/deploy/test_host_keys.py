"""Whatever opens the vault's storage saves an SFTP server's host key in a folder that lasts."""

from __future__ import annotations

import re
import subprocess
from pathlib import PurePath

import pytest
import yaml

from tests.support import ROOT

DEPLOY = ROOT / "deploy"


def service(file: str, name: str) -> dict:
    return yaml.safe_load((DEPLOY / file).read_text())["services"][name]


def is_on_a_volume(folder: str, container: dict) -> bool:
    writable = (re.search(r":(/[^:]+)(:z)?$", each) for each in container["volumes"])
    return any(PurePath(folder).is_relative_to(each[1]) for each in writable if each)


@pytest.mark.parametrize(
    ("file", "name", "variable"),
    [
        ("site/services.yml", "backup", "XDG_STATE_HOME"),
        ("site/docker-compose.yml", "node", "XDG_STATE_HOME"),
        ("docker-compose.yml", "cli", "HOME"),
    ],
)
def test_a_container_has_a_volume_for_it(file, name, variable):
    container = service(file, name)
    assert is_on_a_volume(container["environment"][variable], container)


@pytest.mark.parametrize("name", ["backup", "operator"])
def test_the_stacks_backups_and_restores_share_a_volume_for_it(name):
    scripts = DEPLOY / "image/scripts"
    [operator] = re.findall(r"(?m)^operator=(\S+)", (scripts / "shared.sh").read_text())
    [state] = re.findall(r"(?m)^export XDG_STATE_HOME=(\S+)", (scripts / "operate.sh").read_text())
    assert is_on_a_volume(state.replace("$operator", operator), service("docker-compose.yml", name))


@pytest.mark.parametrize(("file", "counts"), [("known_hosts", False), ("key.pem", True)])
def test_a_saved_host_key_is_not_taken_for_the_rest_of_a_vault(tmp_path, file, counts):
    """The first `make up` tries the storage before it creates the vault."""
    (tmp_path / file).touch()
    script = (DEPLOY / "image/scripts/prepare.sh").read_text()
    [search] = re.findall(r'found=\$\(find .*"\$operator" (.*)\)', script)
    assert bool(subprocess.check_output(["/usr/bin/find", tmp_path, *search.split()])) == counts


def test_the_unit_may_write_it_in_the_home_of_its_user():
    unit = (DEPLOY / "systemd/quorumvault-backup.service").read_text()
    users = (DEPLOY / "debian/root/usr/lib/sysusers.d/quorumvault.conf").read_text()
    [home] = re.findall(r"(?m)^u quorumvault-backup .* (\S+)$", users)
    assert f" XDG_STATE_HOME={home}/.local/state\n" in unit
    assert f"\nReadWritePaths={home}\n" in unit
