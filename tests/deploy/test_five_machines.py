"""The manual runs as written for the Debian package, on five containers with systemd."""

from __future__ import annotations

import functools
import re
import subprocess
from pathlib import Path

import pytest

from quorumvault._constants import VERSION
from quorumvault_admin.site.host import SOFTHSM
from tests.support.deploy.builds import ENVIRONMENT, released_commands, released_package
from tests.support.deploy.compose_stack import READY_S, SEATS
from tests.support.deploy.coordinator import allow_undo, record_command
from tests.support.deploy.users import delete_and_undo, users_calling
from tests.support.docs.pages import ROOT, blocks
from tests.support.machine import claim
from tests.support.releases import LATEST
from tests.support.waiting import wait_until
from tools.runs.leftovers import REHEARSAL_CLAIM

pytestmark = [pytest.mark.gate, pytest.mark.timeout(5400)]

MACHINES = ROOT / "deploy" / "rehearsal" / "machines.sh"
NET = "172.27.41"
REHEARSAL = ENVIRONMENT | {"REHEARSAL_NAME": "quorumvault-test-machine", "REHEARSAL_NET": NET}
"""The test's machines share no name or address with a person's rehearsal."""
NAMES = {seat: f"seat{seat}" for seat in SEATS} | {9: "services"}
"""The name of each machine in its site file."""
CREATE, PAGE = blocks("docs/operate/create.md"), blocks("docs/operate/install.md")
INSTALL, APPLY = PAGE["2. Install"][0].splitlines()
REHEARSE = PAGE["Rehearse in containers"][0].replace("~/prod", '"$PROD"') + "machines.sh up 9"
FUNCTIONS = r"""
on() { ssh -F ssh/config "admin@$REHEARSAL_NET.1$1" "${@:2}"; }
send() { scp -F ssh/config "$2" "admin@$REHEARSAL_NET.1$1:"; }
coordinator() { "$@" 2>&1 | tee said; }
fingerprint() { grep 'this fingerprint' said | awk '{print $NF}'; }
# apply MACHINE NAME [OPTION…]: the newest site file, with the custodians' words on stdin
apply() {
    file=$(ls sites/prod-$2-v* | tail -n 1)
    send $1 "$file"
    { cat words/seat-${2#seat}-custodian-[123].words 2>/dev/null || true; } |
        on $1 $APPLY "${file#sites/}" --fingerprint "$(fingerprint)" "${@:3}"
}
export QUORUMVAULT_CONNECTION=vault/operator/connection.json
"""


def installation(package: Path | str, options: str = "") -> list[str]:
    """The steps that create a vault, and install it on all machines with these options."""
    return [
        f"coordinator {CREATE['2. Create the keys'][0]}",
        *(f"send {each} {package}" for each in NAMES),
        *(f"on {each} {INSTALL}\napply {each} {name} {options}" for each, name in NAMES.items()),
    ]


def script() -> str:
    """Install, replace a node, change an address, renew the certificates and deploy over SSH."""
    replace, certificates = (
        blocks(f"docs/operate/{name}.md") for name in ("replace", "certificates")
    )
    unpack, configuration, inventory = PAGE["The files"]
    configuration = re.sub(r"/opt/vendor/[\w.]+", SOFTHSM, configuration)
    inventory = inventory.replace("quorumvault.deb", f"{ROOT}/dist/quorumvault.deb")
    request, sign, _apply = map(str.strip, certificates["Renew"])
    moved = {6 if number == 5 else number: name for number, name in NAMES.items()}
    steps = [
        REHEARSE,
        *installation("quorumvault.deb", "--hsm softhsm"),
        f"cp sites/prod-seat1-v1.site . && {unpack.strip()} --fingerprint $(fingerprint)",
        f"cat >> site/config/node.toml <<END\n{configuration}END",
        f'cat > site.toml <<END\nssh_config = "ssh/config"\n{inventory}END',
        *PAGE["Deploy"],
        "on 2 sudo systemctl stop quorumvault",
        "on 2 sudo quorumvault-local compact",
        "on 2 sudo systemctl start quorumvault",
        "on 2 sudo rm /etc/quorumvault/secrets/so-pin",
        "on 2 '! sudo quorumvault-local provision --init-token'",
        "on 2 sudo test ! -e /etc/quorumvault/secrets/so-pin",
        f"coordinator {replace['1. Give the seat to a new node'][0]}apply 4 seat4",
        *replace["3. Wait"],
        f"on 4 {replace['4. Erase the old node'][0].strip()} --yes",
        "machines.sh move 5 6",
        f"coordinator {replace['Change an address or host name'][0]}apply 6 seat5",
        *(
            f"on {each} {request} 2>> asked\non {each} 'cat *.request' > {each}.request"
            for each in moved
        ),
        f"""coordinator {sign} $(awk '/fingerprint/ {{print "--fingerprint", $NF}}' asked)""",
        *(f"apply {number} {name}" for number, name in moved.items()),
        *CREATE["4. Check the vault"],
        "on 9 systemctl is-active quorumvault-probe",
        "on 9 sudo quorumvault cluster backups /var/lib/quorumvault-backup",
    ]
    return "\n".join(steps)


def run(prod: Path, *steps: str, succeeds: bool | None = True) -> str:
    """Run steps in the coordinator's folder, or in the clone until that folder exists."""
    text = re.sub(r"vault(\d)\.example\.com", rf"{NET}.1\1", "\n".join(steps))
    path = f"{ROOT}/.venv/bin:{ENVIRONMENT['PATH']}"
    done = subprocess.run(
        ["/bin/bash", "-o", "pipefail", "-euxc", FUNCTIONS + text],
        cwd=prod if prod.exists() else ROOT,
        env=REHEARSAL | {"PROD": str(prod), "APPLY": APPLY.rpartition(" ")[0], "PATH": path},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert succeeds in (None, done.returncode == 0), done.stdout
    return done.stdout


@pytest.fixture
def prod(tmp_path):
    """The coordinator's future folder. Machines that an earlier run left are removed first."""
    remove = functools.partial(subprocess.run, [MACHINES, "down"], env=REHEARSAL, check=True)
    with claim(REHEARSAL_CLAIM):
        remove()
        yield tmp_path / "prod"
        remove()


def test_machines_of_the_last_release_are_upgraded_go_back_and_are_finalized(prod):
    def wait_until_healthy() -> None:
        status = functools.partial(run, prod, "quorumvault cluster status", succeeds=None)
        wait_until(lambda: "2 more nodes may fail" in status(), "two may fail", READY_S, every_s=1)

    def running_version(number: int) -> str:
        said = run(prod, f"on {number} sudo quorumvault-local metrics build_info")
        return re.search(r'version="([\d.]+)', said)[1]

    def roll(package: Path | str, commands: str) -> set[str]:
        for number in NAMES:
            on_machine = (f"on {number} {each}" for each in commands.splitlines())
            run(prod, f"send {number} {package}", *on_machine)
            wait_until_healthy()
        return {running_version(seat) for seat in SEATS}

    def hand_out(commands: str) -> None:
        applied = (f"apply {number} {name}" for number, name in NAMES.items())
        run(prod, *(f"coordinator {each}" for each in commands.splitlines()), *applied)

    released = f"export PATH={released_commands()}:$PATH"
    assert LATEST in run(prod, REHEARSE, released, "quorumvault --version").splitlines()[-1]
    run(prod, released, *installation(released_package()))
    wait_until_healthy()
    run(prod, released, f"{record_command(prod, 'register')} --state old-phone > stored")

    upgrade = blocks("docs/operate/upgrade.md")
    forward, (back,) = upgrade["1. Install the new release"][1], upgrade["2. Watch it, or go back"]
    assert {running_version(seat) for seat in SEATS} == {LATEST}
    with users_calling(prod / "app.json"):
        assert roll("quorumvault.deb", forward) == {VERSION}
        assert roll(released_package(), back) == {LATEST}
        assert roll("quorumvault.deb", forward) == {VERSION}
        hand_out(*upgrade["3. Finalize"])
        allow_undo(prod)
        hand_out(*blocks("docs/operate/configure.md")["Change the tenants"])
    delete_and_undo(prod / "app.json")
    run(prod, "on 9 systemctl is-active quorumvault-probe")
    run(prod, f"{record_command(prod, 'recover')} --state new-phone > recovered")
    assert (prod / "recovered").read_text() == (prod / "stored").read_text() != ""


def test_a_vault_is_installed_and_stays_healthy_through_an_operators_changes(prod):
    said = run(prod, script())
    last_status = said.rpartition("+ quorumvault cluster status\n")[2]
    assert last_status.startswith("healthy: 2 more nodes may fail"), last_status
    assert "logs in as root" not in said
    kept = {each.relative_to(prod / "vault").parts[0] for each in prod.glob("vault/**/*key*")}
    assert kept == {"operator", "sites.key"}  # no node's key stays with the coordinator
