"""A wrong clock on any one machine costs no key and no backup, and a message names that clock.

Each task runs on the machine with the wrong clock if that machine can do it. The ceremony's machine
is the offline one with the CA's key, and the other tasks use the certificates that it has issued.
"""

from __future__ import annotations

import datetime as dt
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from unittest.mock import patch

import pytest

from chaos.process.clock import WallClock
from cluster.transport import certificates
from cluster.vault_backup.document import time_of
from quorumvault import Vault
from quorumvault_admin.site import site_file
from tests.support import forked
from tests.support.abilities import needs_root
from tests.support.admin.lost_vault import dead_address
from tests.support.deploy.health_faults import FaultyVault
from tests.support.deploy.site_folders import command, files

pytestmark = [pytest.mark.gate, pytest.mark.system, needs_root]

YEAR, MINUTES = 365 * 86_400, 660
OK, WARNS, REFUSES = "works", "warns", "refuses"
TABLE = [
    # The machine and its offset; then the outcomes of backup, restore, renewal and site apply.
    ("node", -YEAR, (WARNS, OK, OK, REFUSES)),
    ("node", -MINUTES, (WARNS, OK, OK, OK)),
    ("node", MINUTES, (WARNS, OK, OK, OK)),
    ("node", YEAR, (WARNS, OK, OK, OK)),
    ("services", -YEAR, (REFUSES, OK, OK, REFUSES)),
    ("services", -MINUTES, (WARNS, OK, OK, OK)),
    ("services", MINUTES, (WARNS, OK, OK, OK)),
    ("services", YEAR, (WARNS, OK, OK, OK)),
    ("operator", -YEAR, (REFUSES, REFUSES, REFUSES, OK)),
    ("operator", -MINUTES, (WARNS, OK, OK, OK)),
    ("operator", MINUTES, (WARNS, OK, OK, OK)),
    ("operator", YEAR, (WARNS, OK, OK, REFUSES)),
    ("ceremony", -YEAR, (OK, OK, REFUSES, OK)),
    ("ceremony", -MINUTES, (OK, OK, OK, OK)),
    ("ceremony", MINUTES, (OK, OK, OK, OK)),
    ("ceremony", YEAR, (REFUSES, REFUSES, OK, REFUSES)),
]
RENEW = ("certs", "renew", "vault", "--all")


def phone(vault):
    options = {"state_file": None, "hazmat_identity_ksf": True}
    return Vault.from_connection(vault.connection_file, "olivia", **options)


def gauge(vault, name):
    return float(re.search(rf"(?m)^quorumvault_{name} (.*)", vault.probe(2, "/metrics")[1])[1])


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    with closing(FaultyVault(tmp_path_factory.mktemp("clocks"), wan="none", shards=1)) as running:
        with phone(running) as account:
            account.register("right", bytes(range(32)))
        yield running


class Machines:
    """The four kinds of machines, of which `wrong` has a clock that is `ahead_s` ahead."""

    def __init__(self, vault, wrong, ahead_s):
        self.wrong, self.ahead_s, self.library = wrong, ahead_s, vault.clocks[1].library
        self.said = self.output = ""
        shutil.copytree(vault.root / "cluster", "vault")
        shutil.copy(vault.root / "tenant/private.pem", "probe.key")
        yesterday = certificates._now() - dt.timedelta(days=1)
        with patch.object(certificates, "_now", lambda: yesterday):
            assert command(*RENEW)[0] == 0
            assert (
                command("certs", "issue", "vault", "--operator=services", "--out=vault/services")[0]
                == 0
            )

    def run(self, machines, *words, later_s=0, **variables):
        environment = os.environ | variables
        if ahead_s := later_s + self.ahead_s * (self.wrong in machines):
            with closing(WallClock(self.library, Path("clock").absolute())) as clock:
                clock.jump(1000 * ahead_s)
                done = subprocess.run(
                    [sys.executable, "-m", forked.PROGRAM, *words],
                    env={**environment, **clock.environment, "LD_PRELOAD": str(self.library)},
                    capture_output=True,
                    text=True,
                    check=False,
                )
        else:
            done = forked.run(words, environment)
        self.said, self.output = " ".join(done.stderr.split()), done.stdout
        whose = "node 1" if self.wrong == "node" and "backup" in words else "this machine"
        named = re.search(rf"clock of {whose} .*?is (11 minutes|36\d days)", self.said)
        assert named or done.returncode == 0, self.said
        return REFUSES if done.returncode else WARNS if named else OK

    def back_up(self, *options, machines=("services", "operator")):
        usual = ("storage", "--connection=vault/operator/connection.json", "--pace=0")
        return self.run(machines, "cluster", "backup", *usual, *options)

    def renew(self):
        return self.run(("operator", "ceremony"), *RENEW)

    def restore(self):
        """In a copy of the directory, at whose addresses no node answers."""
        file = Path(shutil.copytree("vault", "lost"), "cluster.json")
        cluster = json.loads(file.read_text())
        words = ("cluster", "restore", "lost", "--from=storage", "--output=json")
        with ExitStack() as stack:
            for node in cluster["nodes"]:
                node["admin"] = dead_address(stack)
            file.write_text(json.dumps(cluster))
            # Certificates that are 11 minutes ahead would need --trust-clock in their first minute.
            outcome = self.run(["operator"], *words, later_s=60 * (self.wrong == "ceremony"))
            if outcome == REFUSES:
                advice = shlex.split(self.said.rpartition(": quorumvault ")[2])
                assert self.run([], *advice) != REFUSES
                assert self.run([], *words, "--trust-clock") != REFUSES
        facts = json.loads(self.output)
        assert dt.datetime.fromisoformat(facts["ended_until"]).timestamp() <= time.time()
        assert facts["backups"][0]["records"] == 1
        return outcome

    def hand_out(self):
        assert self.run(["operator"], "site", "files", "vault") != REFUSES

    def apply(self, *options):
        """The steps of the script for Docker, up to the written files."""
        path = max(Path("sites").glob("*services*" if self.wrong == "services" else "*seat1*"))
        words = (
            "site",
            "apply",
            path,
            "--no-start",
            "--hsm=softhsm",
            *options,
            "--fingerprint",
            site_file.read(path).fingerprint,
        )
        script = {
            f"SITE_{name}": "machine" for name in ("FOLDER", "IMAGE", "IMAGE_ID", "MONITORING")
        }
        Path("machine").mkdir(exist_ok=True)
        outcome = self.run(("node", "services"), *words, **script)
        if outcome != REFUSES:
            step = re.search(r'"(write .*?)"', Path("machine/.steps").read_text())[1]
            assert self.run(("node", "services"), *words, SITE_STEP=step, **script) == OK
        assert any(Path("machine").rglob("cert.pem")) == (outcome != REFUSES)
        return outcome


@pytest.mark.sample(4)
@pytest.mark.parametrize(("wrong", "ahead_s", "expected"), TABLE)
def test_one_wrong_clock(vault, tmp_path, monkeypatch, wrong, ahead_s, expected):
    monkeypatch.chdir(tmp_path)
    tmp_path.chmod(0o755)  # `site apply` writes as the container's user.
    machines = Machines(vault, wrong, ahead_s)
    assert machines.back_up("--node=5", machines=[]) == OK  # The next turn is node 1's.
    (backups,) = Path("storage").glob("*/backups")
    before, began = files(backups), time.time()
    vault.clocks[1].jump(1000 * ahead_s * (wrong == "node"))
    try:
        renewal = machines.renew() if wrong == "ceremony" else None
        backup = machines.back_up("--keep=2")
    finally:
        vault.clocks[1].reset()
    restore, renewal = machines.restore(), renewal or machines.renew()
    machines.hand_out()
    assert (backup, restore, renewal, machines.apply()) == expected

    assert before.items() <= files(backups).items()
    if backup != REFUSES:
        for folder in (backups, backups.with_name("ended")):
            assert began - 30 < time_of(max(folder.iterdir()).name) < time.time()
        assert len(list(backups.iterdir())) == 2
        reported = ahead_s * (wrong in {"services", "operator"})
        assert gauge(vault, "backup_clock_offset_seconds") == pytest.approx(reported, abs=30)
        assert gauge(vault, "clock_seconds") == pytest.approx(time.time(), abs=30)
    if ahead_s == YEAR and expected[3] == REFUSES:  # The manual says how to repair this.
        machines.ahead_s = 0
        assert machines.run([], *RENEW, "--trust-clock") != REFUSES
        assert machines.apply("--package=vault/seats/seat-1.package") == OK
    vault.until_ready()
    with phone(vault) as account:
        assert account.recover("right") == bytes(range(32))
