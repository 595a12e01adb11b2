"""docs/operate/kubernetes.md runs as written under a real kubelet, at five sites."""

from __future__ import annotations

import re

import pytest
import yaml

from quorumvault._constants import VERSION
from quorumvault_admin.certs import key_pair
from tests.support.backup.real_servers import INSTALLED
from tests.support.deploy.compose_stack import SEATS
from tests.support.deploy.kubernetes import ADDRESS, IMAGE, eventually, own_cluster
from tests.support.deploy.kubernetes_sites import HOSTS, PAGE, SERVICES, Sites, at_once
from tests.support.docs.pages import blocks
from tests.support.releases import LATEST

pytestmark = [pytest.mark.gate, pytest.mark.timeout(5400)]

_PREPARE, _PROVISION, START = PAGE["Install"]
# The page names these two additions for SoftHSM.
PREPARE = _PREPARE.replace("quorumvault-provision", "quorumvault-provision --from-file=so-pin")
PROVISION = f"{_PROVISION.strip()} --init-token"
SERVICES_VALUES, START_SERVICES = PAGE["Backup service and probe"]
STOP = "deploy --set maintenance=true"
STORAGE = f"webdav://{ADDRESS}:8080/vault"

MANAGED = 2
"""This site has the values of a managed cluster."""
MANAGED_VALUES = {
    "podAnnotations": {"example.com/owner": "vault"},
    "podLabels": {"team": "vault"},
    "priorityClassName": "vault",
    "serviceAccount": {"create": True},
    "podSecurityContext": {"runAsUser": 1000680000, "runAsGroup": None, "fsGroup": 1000680000},
    "service": {
        "type": "LoadBalancer",
        "loadBalancerSourceRanges": ["10.0.0.0/8"],
        "externalTrafficPolicy": "Local",
    },
    "networkPolicy": {"enabled": True, "opsFrom": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]},
    "tlsFiles": {"cert": "tls.crt", "key": "tls.key"},
    "ipv6": True,
}


@pytest.fixture
def sites():
    with own_cluster(HOSTS) as cluster:
        yield Sites(cluster)
        state = "kubectl get pods -A; kubectl events -A --types Warning"
        print(cluster.run(state, succeeds=None))  # noqa: T201 - a failed test shows it


def test_five_sites_keep_a_key_through_every_task_of_the_page(sites):
    install_all(sites)
    key = sites.record("register")
    assert len(key) > 40
    pass_doctor(sites)
    refuse_bad_values(sites)
    stop_two(sites, key)
    renew(sites)
    grow(sites)
    replace(sites)
    assert sites.record("recover") == key
    back_up(sites)
    restore(sites)
    clear_survivor(sites)
    assert sites.record("recover") == key


def test_sites_of_the_last_release_are_upgraded_and_keep_their_key(sites):
    version = "kubectl exec $POD -- quorumvault --version"
    sites.use_last_release()
    sites.create()
    assert LATEST in sites.coordinator("quorumvault --version")
    sites.set_values(MANAGED, tlsFiles=MANAGED_VALUES["tlsFiles"])
    at_once(lambda seat: install(sites, seat))
    sites.wait_until_healthy()
    key = sites.record("register")

    sites.use_this_tree()
    for seat in SEATS:
        assert LATEST in sites.at(seat, version)
        sites.set_values(seat, image=IMAGE)
        sites.at(seat, "deploy --wait")
        sites.wait_until_healthy()
        assert VERSION in sites.at(seat, version)
    sites.coordinator(*blocks("docs/operate/upgrade.md")["3. Finalize"])
    assert sites.record("recover") == key


def prepare(seat: int) -> str:
    """The page's first commands, for one site with the names that cert-manager gives."""
    if seat != MANAGED:
        return PREPARE
    renamed = "{site/ca.pem,tls.crt=site/cert.pem,tls.key=site/key.pem}"
    return re.sub(r"(?<=quorumvault-tls --from-file=).*", renamed, PREPARE)


def provision(sites: Sites, seat: int, options: str = "", further_secret: str = "") -> None:
    name = "secret quorumvault-provision"
    said = sites.at(seat, prepare(seat).replace(name, f"{name} {further_secret}"))
    command = PROVISION.replace("node-1", f"node-{sites.ids[seat]}")
    assert command.replace("kubectl", f"kubectl -n site-{seat}") in said
    sites.serve_requests(seat)
    sites.wait_for_pod(seat)
    said = sites.at(seat, f"{command} {options}", sites.words(seat))
    assert f"has the keys of seat {seat}" in said


def install(sites: Sites, seat: int) -> None:
    provision(sites, seat)
    sites.at(seat, START)


def install_all(sites: Sites) -> None:
    sites.create()
    sites.coordinator("kubectl create priorityclass vault --value 1000")
    sites.set_values(MANAGED, **MANAGED_VALUES)
    at_once(lambda seat: install(sites, seat))
    sites.wait_until_healthy()
    assert sites.at(MANAGED, "kubectl exec $POD -- id -u") == "1000680000\n"
    sites.at(MANAGED, "kubectl exec $POD -- /usr/local/lib/quorumvault/healthy.sh ::1")


def pass_doctor(sites: Sites) -> None:
    """The machine's clock and the speed of its disk are not the chart's concern."""
    for seat in (1, MANAGED):
        assert sites.local(seat, "ready") == "ready\n"
        said = sites.local(seat, "doctor", succeeds=None)
        assert "[ok]   HSM stamp" in said, said
        problems = set(re.findall(r"(?m)^\[(?:warn|fail)\] +([^:]+):", said))
        assert problems <= {"time synchronisation", "fsync"}, said


def refuse_bad_values(sites: Sites) -> None:
    running = sites.pod(1)["metadata"]["uid"]
    for setting, message in (
        ("hsm.tokenLabel=other", 'token has the label "seat-1"'),
        ("hsm.softhsm=false", "cannot change for a node"),
        ("persistence.storageClass=other", "cannot change for a node"),
        ("hsm.module=/opt/vendor.so", "/opt/vendor.so is missing"),
        ("secrets.pin=absent", "create the Secret absent"),
        ("secrets.tls=absent", "put it into the Secret absent"),
        ("workers=17", "each worker needs a shard|needs level"),
    ):
        said = sites.at(1, f"deploy --set {setting}", succeeds=False)
        assert re.search(message, said), said
    assert "workers = 17" in sites.at(1, "kubectl logs job/vault-validate")
    assert sites.pod(1)["metadata"]["uid"] == running


def stop_two(sites: Sites, key: str) -> None:
    """One is in maintenance, and the other has a wrong PIN, which only its first pod tries.

    SoftHSM rewrites the token's file at each login, whether or not the PIN is right.
    """

    def start_anew() -> None:
        sites.at(3, "kubectl delete pod $POD")
        sites.wait_for_log(3, "refused the PIN")

    sites.at(1, STOP)
    (token,) = sites.volume(3, "token").glob("tokens/*/token.object")
    untried = token.stat().st_mtime_ns
    sites.at(3, "secret quorumvault-pin --from-literal=pin=a-wrong-PIN")
    start_anew()
    tried = token.stat().st_mtime_ns
    assert tried != untried
    start_anew()
    start_anew()
    assert token.stat().st_mtime_ns == tried

    assert not sites.wait_for_pod(1)["ready"]
    assert "no node is running" in sites.local(1, "doctor", succeeds=None)
    assert "is compacted" in sites.local(1, "compact")
    assert sites.record("recover") == key
    sites.at(1, "deploy")
    sites.at(3, "secret quorumvault-pin --from-file=pin && kubectl delete pod $POD")
    sites.wait_until_healthy()


def renew(sites: Sites) -> None:
    """Nobody reloads or restarts a node after its Secret has arrived."""

    def renew_at(seat: int) -> None:
        before = sites.pod(seat)["status"]["containerStatuses"][0]["containerID"]
        sites.hand_out(seat)
        sites.at(seat, prepare(seat).splitlines()[0])
        issued = key_pair.certificate(sites.folder(seat) / "site/cert.pem")
        show = f"openssl s_client -connect vault{seat}.test:8443 </dev/null 2>/dev/null || true"
        pem = (sites.folder(seat) / "site/cert.pem").read_text()
        eventually(lambda: pem.splitlines()[1] in sites.at(seat, show), "the new certificate")
        assert f"{issued.not_valid_after_utc:%Y-%m-%d %H:%M:%S}" in sites.local(seat, "reload")
        assert sites.pod(seat)["status"]["containerStatuses"][0]["containerID"] == before

    sites.coordinator("quorumvault certs renew vault --all")
    at_once(renew_at)
    sites.wait_until_healthy()


def grow(sites: Sites) -> None:
    def size() -> int:
        return int(sites.at(1, "kubectl exec $POD -- df --output=size .").split()[-1])

    small = size()
    sites.set_values(1, persistence={"size": "3Gi"})
    said = sites.at(1, "deploy", succeeds=False)
    sites.at(1, "\n".join(re.findall(r"(?m)^  kubectl .*", said)))
    sites.cluster.grow_volume(*sites.claim(1, "data"))
    sites.at(1, "deploy --wait")
    sites.wait_until_healthy()
    assert size() > 2 * small
    assert "cannot shrink" in sites.at(1, "deploy --set persistence.size=2Gi", succeeds=False)


def replace(sites: Sites) -> None:
    """Node 4 loses its data volume, and must not start on the empty one that it gets."""
    sites.at(4, "kubectl delete pvc/data-$POD --wait=false && kubectl delete pod/$POD")
    sites.cluster.provide_volume(*sites.claim(4, "data"))
    sites.wait_for_log(4, "member replace")

    sites.coordinator("quorumvault member replace 4 --cluster vault --no-wait")
    sites.at(4, STOP)
    sites.wait_for_pod(4)
    assert "objects destroyed" in sites.local(4, "destroy --yes")
    sites.ids[4] = 6
    sites.hand_out(4)
    provision(sites, 4)
    assert not sites.wait_for_pod(4)["ready"]
    sites.at(4, f"{START}kubectl delete pvc {{data,token}}-vault-node-4-0")
    said = sites.coordinator("quorumvault member replace 4 --cluster vault --wait")
    assert "Node 6 has replaced node 4" in said
    sites.wait_until_healthy()


def storage_options(password_file: str) -> list[str]:
    options = ("username=vault", f"password=@{password_file}", "plain_http:=true")
    return [f"--storage-option={each}" for each in options]


def back_up(sites: Sites) -> None:
    sites.hand_out(SERVICES)
    values = yaml.safe_load(SERVICES_VALUES) | {"image": IMAGE}
    values["backup"] |= {
        "url": STORAGE,
        "storageSecret": "storage",
        "options": storage_options("password"),
    }
    (sites.folder(SERVICES) / "services.yaml").write_text(yaml.safe_dump(values))
    sites.coordinator(
        f"""mkdir storage && openssl rand -hex 12 > password && secret storage --from-file=password
        {INSTALLED}rclone/bin/rclone serve webdav storage --addr {ADDRESS}:8080 \
            --user vault --pass "$(cat password)" &> rclone.log &
        {START_SERVICES}"""
    )

    def successes() -> int:
        address = sites.cluster.get(f"-n site-{SERVICES} svc services-probe")["spec"]["clusterIP"]
        said = sites.coordinator(f"curl -s -m 10 http://{address}:9091/metrics", succeeds=None)
        return len(re.findall(r"(?m)^quorumvault_probe_success\S* 1(\.0)?$", said))

    eventually(lambda: successes() == len(SEATS), "the probe logs in at every node")
    listing = "quorumvault cluster backups storage/vault && echo there is a backup"
    eventually(lambda: "there is a" in sites.coordinator(listing, succeeds=None), "a backup")


def restore(sites: Sites) -> None:
    """Two sites survive with their volumes, and three lose everything."""

    def switch_off(seat: int) -> None:
        if seat in (1, MANAGED):
            sites.at(seat, STOP)
            sites.wait_for_pod(seat)
            sites.at(seat, "kubectl exec -it $POD -- mv -T data data.old")
            sites.set_values(seat, hsm={"tokenLabel": "restored"})
        else:
            sites.at(seat, "helm uninstall vault --wait && kubectl delete pvc/{data,token}-$POD")

    def load(seat: int) -> None:
        sites.hand_out(seat)
        provision(sites, seat, "--yes", f"--from-file={sites.folder(SERVICES)}/password")
        options = " ".join(storage_options("/etc/quorumvault/provision/password"))
        assert "Accounts: " in sites.local(seat, f"restore --from {STORAGE} {options}")
        sites.at(seat, START)

    sites.coordinator("helm uninstall services --wait")
    at_once(switch_off)
    sites.coordinator("quorumvault cluster restore vault --from storage/vault")
    at_once(load)
    sites.wait_until_healthy()


def clear_survivor(sites: Sites) -> None:
    sites.at(1, STOP)
    sites.wait_for_pod(1)
    assert "destroyed on token 'seat-1'" in sites.local(1, "destroy --token-label seat-1 --yes")
    sites.at(1, "kubectl exec -it $POD -- rm -r data.old\ndeploy --wait")
