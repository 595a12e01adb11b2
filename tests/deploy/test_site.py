"""The manual runs as written for Compose, with only Docker: five sites, one behind p11-kit."""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest

from quorumvault.admin.certs import key_pair
from quorumvault.local.cluster import PortBlock
from tests.support.deploy.compose_stack import READY_S, SEATS, docker
from tests.support.deploy.sites import (
    CREATE,
    IMAGE,
    NET,
    PAGE,
    SECOND_IMAGE,
    SERVICES,
    Sites,
    answers,
    own_sites,
)
from tests.support.docs.pages import blocks
from tests.support.releases import folder_name, since
from tests.support.system.released_vault import HERE, _renew, _unpack
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.release, pytest.mark.timeout(2400)]

BEHIND_P11_KIT = 3
(INSTALL_SEAT,) = PAGE["3. Install the seat"]
(PROVISION,) = PAGE["4. Provision the HSM"]
START, READY, DOCTOR = PAGE["5. Start"]
(CHECK,) = CREATE["5. Check the vault"]
BESIDE = "COMPOSE_PROJECT_NAME=beside"
"""docker-compose 1.29 cannot `run` a service of the host's network in a project where it is up."""
BACKUPS, CERTIFICATES, REPLACE, RESTORE, UPGRADE = (
    blocks(f"docs/operate/{name}.md")
    for name in ("backups", "certificates", "replace", "disaster-recovery", "upgrade")
)


@pytest.fixture
def sites():
    with own_sites() as sites:
        yield sites


def create(sites: Sites) -> None:
    for step in ("2. Create the keys", "3. Split the folder", "4. Create the tenants' keys"):
        sites.coordinator(*CREATE[step])


def install(sites: Sites, seat: int) -> None:
    """Steps 3 and 4. A restore asks the custodians for consent, which needs a terminal."""
    sites.at(seat, INSTALL_SEAT)
    provision = f"{PROVISION.strip()} --yes"
    if seat == BEHIND_P11_KIT:
        sites.serve_token(seat)
        provision = provision.replace(" --init-token", "")
    assert f"has the keys of seat {seat}" in sites.at(seat, provision, sites.words(seat))


def record(sites: Sites, verb: str) -> str:
    """Register or recover on a new device, and return the key."""
    app = json.loads((sites.files / "vault/operator/connection.json").read_text())
    tenant = {"iss": "my-app", "kid": None, "alg": "EdDSA", "private_key_file": "my-app.key"}
    app |= {"ca_file": "vault/ca.pem", "tenant": tenant, "admin": None}
    (sites.files / "app.json").write_text(json.dumps(app))
    options = "--connection app.json --account alice --password-file - --timeout 120"
    script = f"echo a long password | quorumvault record {verb} {options} --state /tmp/state"
    sites.coordinator(f"{script} > key")
    return (sites.files / "key").read_text()


def files(sites: Sites, seat: int) -> dict[str, bytes | None]:
    found = sites.folder(seat).rglob("*")
    return {str(each): each.read_bytes() if each.is_file() else None for each in found}


def test_five_sites_keep_a_key_through_every_task_of_the_manual(sites):
    create(sites)
    for seat in SEATS:
        sites.prepare(seat)
        install(sites, seat)
        sites.at(seat, START)
    sites.wait_until_healthy()
    assert sites.coordinator(CHECK).startswith("healthy: 2 more nodes may fail")
    assert sites.at(BEHIND_P11_KIT, READY) == "ready\n"
    assert not list((sites.folder(BEHIND_P11_KIT) / "seat/tokens").iterdir())
    key = record(sites, "register")
    assert len(key) > 40

    survive_down_v(sites, key)
    upgrade_and_go_back(sites)
    renew(sites)
    change_pin(sites)
    replace(sites)
    assert record(sites, "recover") == key
    back_up(sites)
    lose_all_and_restore(sites)
    assert record(sites, "recover") == key


def survive_down_v(sites: Sites, key: str) -> None:
    for seat in (1, 2):
        sites.at(seat, "docker compose down -v")
    assert record(sites, "recover") == key
    beside, apart = DOCTOR.splitlines()
    for found in (sites.at(3, beside, succeeds=None), sites.at(1, apart, succeeds=None)):
        assert "[ok]   HSM stamp" in found, found
    assert "runs in another container" in sites.at(3, f"{BESIDE} {apart}", succeeds=False)
    destroy = f"{BESIDE} docker compose run --rm node quorumvault-local destroy --yes"
    assert "the node is running" in sites.at(3, destroy, succeeds=False)
    for seat in (1, 2):
        sites.at(seat, START)
    sites.wait_until_healthy()


def upgrade_and_go_back(sites: Sites) -> None:
    _build, upgrade, _debian = UPGRADE["1. Install the new release"]
    for image in (SECOND_IMAGE, IMAGE):
        for seat in SEATS:
            sites.at(seat, upgrade, IMAGE=image)
            sites.wait_until_healthy()
            assert ("2222222" in sites.local(seat, "metrics build_info")) == (image == SECOND_IMAGE)
    running = sites.container(1)
    sites.at(1, upgrade, succeeds=False, IMAGE="Not-An-Image")
    assert sites.container(1) == running
    assert f"={IMAGE}\n" in (sites.folder(1) / ".env").read_text()


def renew(sites: Sites) -> None:
    issue, _hand_out, load, _debian = CERTIFICATES["Renew"]
    assert "quorumvault-local reload" in sites.issue(issue)
    for seat in SEATS:
        issued = key_pair.certificate(sites.files / f"site-{seat}/nodes/{seat}/cert.pem")
        assert f"{issued.not_valid_after_utc:%Y-%m-%d %H:%M:%S}" in sites.at(seat, load)
    samples = sites.local(SEATS[-1], "metrics tls_not_after").split()[1::2]
    assert issued.not_valid_after_utc.timestamp() in map(float, samples)


def change_pin(sites: Sites) -> None:
    for seat in (2, BEHIND_P11_KIT):
        sites.write_secret(seat, "pin.new", "another PIN")
        sites.local(seat, "change-pin")
        assert (sites.folder(seat) / "seat/secrets/pin").read_text() == "another PIN"
        sites.at(seat, "docker compose restart node")
    sites.wait_until_healthy()


def replace(sites: Sites) -> None:
    begin, _hand_out = REPLACE["1. Give the seat to a new node"]
    clear, _debian = REPLACE["2. Clear the old machine"]
    (wait,) = REPLACE["5. Wait"]
    sites.ids[4] = 6
    assert "quorumvault-local provision" in sites.issue(begin)
    assert "objects destroyed" in sites.at(4, clear.replace("destroy", "destroy --yes"))
    install(sites, 4)
    sites.at(4, START)
    said = sites.coordinator(wait)
    assert "Node 6 has replaced node 4" in said
    assert "destroy" not in said
    sites.wait_until_healthy()


def back_up(sites: Sites) -> None:
    sites.prepare(SERVICES)
    sites.at(SERVICES, BACKUPS["Start the backup service and the probe"][0])
    probe = f"http://{NET}.{SERVICES}:9091/metrics"

    def successes() -> int:
        lines = answers(probe).splitlines()
        return sum(
            each.startswith("quorumvault_probe_success") and float(each.split()[-1]) == 1
            for each in lines
        )

    wait_until(lambda: successes() == 5, "the probe logs in at every node", READY_S)
    listing = "docker compose run --rm backup cluster backups /var/lib/quorumvault-backups"
    script = f"{BESIDE} {listing} && echo there is a backup"
    wait_until(lambda: "there is a" in sites.at(SERVICES, script, succeeds=None), timeout_s=READY_S)


def lose_all_and_restore(sites: Sites) -> None:
    (set_aside,) = RESTORE["1. Switch off the old nodes"]
    choose = RESTORE["2. Choose the backup"][0].replace("s3://backups/vault", "backups")
    load = RESTORE["3. Load it at each site"][-1]
    (destroy,) = RESTORE["4. Finish"]
    sites.at(SERVICES, "docker compose stop backup probe")
    sites.at(1, set_aside)
    for seat in SEATS[1:]:
        sites.at(seat, "docker compose down")
        shutil.rmtree(sites.folder(seat))
        sites.prepare(seat)
    sites.at(SERVICES, "cp -a backups $FILES")
    assert "quorumvault-local restore" in sites.issue(choose)
    for seat in SEATS:
        install(sites, seat)
        assert "Accounts: " in sites.at(seat, load)
        sites.at(seat, START)
    sites.wait_until_healthy()
    assert "objects destroyed" in sites.at(1, destroy.replace("destroy", "destroy --yes"))
    assert sites.at(1, READY) == "ready\n"


def test_bad_input_is_named_and_changes_nothing(sites):
    def refused(script: str, name: str, typed: str = "") -> None:
        before = files(sites, 1)
        said = sites.at(1, script, typed, succeeds=False)
        assert name in said, said
        assert files(sites, 1) == before

    once = "docker compose run --rm node"
    create(sites)
    sites.prepare(1)
    sites.configure(1, "token_label", "own")
    refused(PAGE["2. Prepare the machine"][0], "config")
    for script in (START, PROVISION):
        refused(script, "seat/")
    refused("docker compose up -d probe", "/probe")
    sites.at(1, INSTALL_SEAT)
    refused(INSTALL_SEAT, "seat")
    sites.configure(1, "module", "/opt/vendor/library.so")
    refused(PROVISION, "/opt/vendor/library.so", sites.words(1))
    sites.configure(1, "module", "/usr/lib/softhsm/libsofthsm2.so")
    sites.at(1, PROVISION, sites.words(1))
    refused(REPLACE["2. Clear the old machine"][0], "nothing was changed", "n\n")

    for name in ("config/my-app.pem", "seat/node/cluster.json", "seat/secrets/pin", "seat/tokens"):
        path = sites.folder(1) / name
        path.rename(sites.root / "aside")
        refused(once, path.name)
        (sites.root / "aside").rename(path)
    sites.configure(1, "module", "/opt/vendor/library.so")
    refused(once, "/opt/vendor/library.so")


def test_a_wrong_pin_is_tried_once_however_often_the_container_is_made_anew(sites):
    """SoftHSM rewrites the token's file at each login, whether or not the PIN is right."""

    def start_anew() -> None:
        sites.at(1, "docker compose down -v\ndocker compose up -d")
        wait_until(lambda: "PIN" in sites.logs(1), "the node names the PIN", READY_S)

    create(sites)
    sites.prepare(1)
    install(sites, 1)
    (token,) = sites.folder(1).glob("seat/tokens/*/token.object")
    right = (sites.folder(1) / "seat/secrets/pin").read_text()
    untried = token.stat().st_mtime_ns
    sites.write_secret(1, "pin", "a wrong PIN")
    start_anew()
    tried = token.stat().st_mtime_ns
    assert tried != untried
    for _ in range(2):
        sites.write_secret(1, "pin", "a wrong PIN")
        start_anew()
    sites.at(1, "docker compose stop node")
    assert "PIN" in sites.at(1, DOCTOR.splitlines()[1], succeeds=False)
    assert token.stat().st_mtime_ns == tried

    sites.write_secret(1, "pin", right)
    sites.at(1, "docker compose restart node")
    wait_until(lambda: answers(f"http://{NET}.1:9090/livez"), "the node runs", READY_S)
    limits = "{{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} {{.Config.User}}"
    assert docker("inspect", "--format", limits, sites.container(1)) == "true [ALL] vault\n"


def test_a_site_opens_the_data_directory_and_the_token_of_0_3(sites):
    old, ports = sites.files, PortBlock.reserve()
    with ports.guard:  # the node looks for its peers there
        _unpack(old, ports.base, "0.3.0")
        _renew(old / "cluster")
        sites.at(1, "mkdir $FILES/config && cp $FILES/tenant/public.pem $FILES/config/my-app.pem")
        sites.at(1, "cp $FILES/config/{my-app,probe}.pem")
        sites.prepare(1)
        sites.configure(1, "token_label", "seat-1")
        sites.at(
            1,
            """mkdir -p seat/{node,secrets}
            cp -r $FILES/node-1/{data,cluster.json} $FILES/cluster/{ca.pem,nodes/1/*.pem} seat/node
            cp -r $FILES/node-1/tokens seat && cp $FILES/node-1/pin seat/secrets
            chown -R 10001:10001 seat
            sed -i '1i workers = 2' config/node.toml
            echo QUORUMVAULT_NODE_ID=1 >> .env""",
        )
        sites.at(1, START)
        wait_until(lambda: answers(f"http://{NET}.1:9090/livez"), "the node runs", READY_S)
        assert sum(map(float, sites.local(1, "metrics records").split()[1::2])) > 0
        sites.at(1, "docker compose down")


@pytest.mark.parametrize("release", since("0.4.0"))
def test_the_folders_of_released_sites_serve_their_key_with_this_image(sites, release):
    """They keep their Compose file and settings. Only the certificates are renewed."""
    unpack = ["tar", "-xpf", HERE / folder_name(release) / "sites.tar.xz", "-C", sites.root]
    subprocess.run(unpack, check=True)
    key = (sites.files / "key").read_text()
    shutil.move(sites.files / "offline", sites.files / "vault")
    _renew(sites.files / "vault")
    for seat in SEATS:
        sites.at(seat, "cp $FILES/vault/{ca.pem,nodes/$ID/{cert,key}.pem} seat/node")
        sites.at(seat, START)
    sites.wait_until_healthy()
    assert record(sites, "recover") == key
