"""The manual runs as written for the Debian package, on five containers with systemd."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.docs.pages import ROOT, blocks
from tests.support.machine import claim

pytestmark = [pytest.mark.release, pytest.mark.timeout(3600)]

MACHINES = ROOT / "deploy" / "rehearsal" / "machines.sh"
FOUNDERS = {seat: seat for seat in range(1, 6)}
REPLACED = FOUNDERS | {4: 6}


def at_sites(commands: str, nodes: dict[int, int]) -> str:
    """Run the commands once for each seat in `nodes`, which gives the id of the seat's node."""
    return "".join(f"N={seat} ID={node}\n{commands}" for seat, node in nodes.items())


def script() -> str:
    """Install, replace a machine, change an address and renew the certificates."""
    create, page, rehearsal, replace, move, certificates = (
        blocks(f"docs/operate/{name}.md")
        for name in ("create", "install", "rehearsal", "replace", "move", "certificates")
    )
    (package,) = page["1. Get the package"]
    start_machines, provision = rehearsal["Rehearse the Debian package"]
    configuration, inventory = page["2. Write the configuration"]
    inventory = inventory.replace("machines =", 'ssh_config = "ssh/config"\nmachines =')
    (install,) = page["3. Install"]
    (deploy,) = page["5. Start"]
    (check,) = create["5. Check the vault"]
    begin_replacement, hand_out = replace["1. Give the seat to a new node"]
    _compose, install_again = replace["3. Install the new node"]
    (change_address,) = move["Change an address or host name"]
    renew, _hand_out, _compose, load = certificates["Renew"]

    def as_coordinator(command: str) -> str:
        return f"mv offline vault\n{command}mv vault/offline .\n{at_sites(hand_out, REPLACED)}"

    steps = [
        package.replace("~/prod", '"$PROD"'),
        start_machines,
        *create["2. Create the keys"],
        *create["3. Split the folder"],
        *create["4. Create the tenants' keys"],
        configuration,
        at_sites(inventory + install + provision + deploy, FOUNDERS),
        check,
        "machines.sh down 4\nmachines.sh up 4\n",
        as_coordinator(begin_replacement),
        at_sites(install_again + provision + deploy, {4: REPLACED[4]}),
        *replace["5. Wait"],
        "machines.sh move 5 6\n",
        as_coordinator(change_address),
        "sed -i s/vault5.example.com/vault6.example.com/ site-5.toml\n",
        at_sites(deploy, {5: REPLACED[5]}),
        as_coordinator(renew),
        at_sites(load, REPLACED),
        check,
    ]
    return re.sub(r"vault(\d|\$N)\.example\.com", r"172.27.0.1\1", "".join(steps))


@pytest.fixture(autouse=True)
def _only_rehearsal():
    """The page gives the machines fixed names and addresses."""
    with claim("rehearsal"):
        yield


def test_a_vault_is_installed_and_stays_healthy_through_an_operators_changes(tmp_path: Path):
    listing = ["docker", "ps", "--all", "--quiet", "--filter", "label=quorumvault-machine"]
    assert not subprocess.check_output(listing), f"a rehearsal exists: end it with {MACHINES} down"
    try:
        done = subprocess.run(
            ["/bin/bash", "-euxc", script()],
            cwd=ROOT,
            env=os.environ | {"PROD": str(tmp_path / "prod")},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
    finally:
        subprocess.run([MACHINES, "down"], check=True)
    assert done.returncode == 0, done.stdout
    last_status = done.stdout.rpartition("+ quorumvault cluster status\n")[2]
    assert last_status.startswith("healthy: 2 more nodes may fail"), last_status
    assert "logs in as root" not in done.stdout
    prod = tmp_path / "prod"
    assert {each.parent.name for each in prod.glob("vault/**/*key*")} == {"operator"}
    for seat, node in REPLACED.items():
        keys = prod.glob(f"site-{seat}/nodes/*/key.pem")
        assert {int(each.parent.name) for each in keys} == {seat, node}
