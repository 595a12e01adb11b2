"""docs/operate/install.md runs as written, on five containers with systemd and sshd."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.docs.pages import ROOT, blocks
from tests.support.machine import claim

pytestmark = [pytest.mark.release, pytest.mark.timeout(3600)]

MACHINES = ROOT / "deploy" / "rehearsal" / "machines.sh"
HEALTHY = "quorumvault cluster status\nquorumvault probe --key probe.key\n"


def script() -> str:
    """Install, replace a machine, change an address and renew the certificates."""
    page = blocks("docs/operate/install.md")
    (package,) = page["1. Build the package"]
    _at_the_console, provision = page["6. Provision the HSMs"]
    begin_replacement, end_replacement = page["Replace a machine"]
    steps = [
        package.replace("~/prod", '"$PROD"'),
        *page["2. Get the machines"],
        *page["3. Create the vault"],
        *page["4. Write the configuration"],
        *page["5. Install"],
        provision,
        *page["7. Start"],
        "machines.sh down 4\nmachines.sh up 4\n",
        begin_replacement,
        provision.replace("for n in 1 2 3 4 5", "for n in 4"),
        end_replacement,
        "machines.sh move 5 6\n",
        *page["Change an address"],
        page["Renew certificates"][0],
        HEALTHY,
    ]
    return "".join(steps)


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
