"""The Helm chart, with the values of kubernetes.md; its containers run as processes in a folder."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from contextlib import suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from chaos.local.cluster import softhsm_module
from cluster.membership.cluster_file import NodeEntry
from node import withdrawals
from quorumvault.storage import ssh_login
from quorumvault_admin.create import create_cluster
from quorumvault_admin.site import tenant_tables
from tests.support import ROOT
from tests.support.cluster.link_mesh import free_ports
from tests.support.releases import COMMITS, since
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

CHART = ROOT / "deploy/helm/quorumvault"
PAGE = ROOT / "docs/operate/kubernetes.md"
NODE = "StatefulSet/vault-node-3"
SERVICES = "probe.enabled=true,backup.enabled=true,backup.url=s3://backups/vault"


class Site:
    """A new vault, and the values for its node 3."""

    def __init__(self, root: Path) -> None:
        self.root, ports = root, iter(free_ports(20))
        nodes = [
            NodeEntry(n, n, f'dc: "{n}"', *(f"127.0.0.1:{next(ports)}" for _ in range(4)))
            for n in range(1, 6)
        ]
        self.entry = nodes[2]
        self.words = create_cluster(root, name="demo", nodes=nodes, shards=1).shares[3][:3]
        key = Ed25519PrivateKey.generate().public_key()
        pem = key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        example = re.search(r"(?s)```yaml\n(.*?)```", PAGE.read_text())[1]
        values = yaml.safe_load(example) | {
            "nodeId": 3,
            "clusterFile": "\ufeff" + (root / "cluster.json").read_text().replace("\n", "\r\n"),
            "config": tenant_tables.as_toml(tenant_tables.first(("my-app", "probe"))),
            "files": {"my-app.pem": pem, "probe.pem": pem},
            "hsm": {
                "module": str(softhsm_module()),
                "tokenLabel": "site's $token",
                "softhsm": True,
            },
        }
        (root / "site.yaml").write_text(yaml.safe_dump(values))

    def helm(self, *arguments, chart=CHART):
        argv = ["helm", *arguments, chart, "-f", self.root / "site.yaml"]
        return subprocess.run(argv, capture_output=True, text=True, check=False)

    def render(self, settings, *options, chart=CHART):
        done = self.helm("template", "--set", settings, *options, "vault", chart=chart)
        assert done.returncode == 0, done.stderr
        found = yaml.safe_load_all(done.stdout)
        return {f"{each['kind']}/{each['metadata']['name']}": each for each in found}

    def local(self, text):
        """Move a container's paths into the folder, and its ports to free ones on loopback."""
        for port, name in ((8443, "client"), (7443, "peer"), (9443, "admin"), (9090, "ops")):
            text = re.sub(
                rf'= "(?:[0-9.]+|\[::]):{port}"', f'= "{self.entry.addresses[name]}"', text
            )
        return re.sub(r"/(etc|var/lib)/quorumvault", rf"{self.root}\g<0>", text)

    def mount(self, objects, name):
        """Write the volumes of a workload, and return its container."""
        pod = objects[name]["spec"]["template"]["spec"]
        tls = [self.root / "ca.pem", *(self.root / "nodes/3").iterdir()]
        package = (self.root / "seats/seat-3.package").read_bytes()
        secrets = {
            "quorumvault-tls": {each.name: each.read_bytes() for each in tls},
            "quorumvault-pin": {"pin": b"12345678\n"},
            "quorumvault-provision": {"so-pin": b"87654321\n", "package": package},
        }
        contents = {}
        for volume in pod["volumes"]:
            if "secret" in volume:
                contents[volume["name"]] = secrets[volume["secret"]["secretName"]]
            elif "configMap" in volume:
                data = objects[f"ConfigMap/{volume['configMap']['name']}"]["data"]
                contents[volume["name"]] = {k: self.local(v).encode() for k, v in data.items()}
        (container,) = pod["containers"]
        for mount in container["volumeMounts"]:
            folder = self.root / mount["mountPath"].lstrip("/")
            folder.mkdir(parents=True, exist_ok=True)
            for file, data in contents.get(mount["name"], {}).items():
                (folder / file).write_bytes(data)
        return container

    def argv(self, container, *args):
        variables = [f"{each['name']}={each['value']}" for each in container["env"]]
        words = ["env", *variables, *container["command"], *(args or container["args"])]
        return [self.local(each) for each in words if each not in ("tini", "--")]


def pods(objects):
    """The templates of all pods, by their workload."""
    specs = {name: each.get("spec", {}) for name, each in objects.items()}
    return {name: spec["template"] for name, spec in specs.items() if "template" in spec}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    return Site(tmp_path_factory.mktemp("helm"))


def test_the_workers_value_becomes_a_setting_of_the_node(site):
    text = site.render("workers=4")["ConfigMap/vault"]["data"]["node.toml"]
    assert tomllib.loads(text)["workers"] == 4


@pytest.mark.parametrize(("size", "periods"), [("20Gi", 560), ("1Ti", 10_600)])
def test_a_start_may_take_longer_with_a_larger_volume(site, size, periods):
    objects = site.render(f"persistence.size={size}").values()
    (node,) = (each for each in objects if each["kind"] == "StatefulSet")
    pod = node["spec"]["template"]["spec"]
    assert pod["containers"][0]["startupProbe"]["failureThreshold"] == periods


def test_services_have_the_ports_of_the_cluster_file(site):
    settings = "clientService.enabled=true,serviceMonitor.enabled=true,hsm.softhsm=false"
    linted = site.helm("lint", "--strict", "--set", settings)
    assert linted.returncode == 0, linted.stdout
    objects = site.render(settings)
    private, public = (
        {each["targetPort"]: f"127.0.0.1:{each['port']}" for each in objects[name]["spec"]["ports"]}
        for name in ("Service/vault", "Service/vault-client")
    )
    assert (private, public) == (site.entry.addresses, {"client": site.entry.client})
    labels = objects["ServiceMonitor/vault"]["spec"]["endpoints"][0]["relabelings"]
    assert [each["replacement"] for each in labels] == ["quorumvault", "3", site.entry.dc]


def test_the_values_of_managed_clusters_reach_every_pod(site):
    objects = site.render(
        f"{SERVICES},podAnnotations.a=b,podLabels.c=d,priorityClassName=high,"
        "serviceAccount.name=own,podSecurityContext.runAsUser=1000680000,"
        "podSecurityContext.runAsGroup=null,podSecurityContext.fsGroup=null,"
        "service.externalTrafficPolicy=Local,service.loadBalancerClass=internal"
    )
    assert len(pods(objects)) == 4
    for pod in pods(objects).values():
        metadata, spec = pod["metadata"], pod["spec"]
        assert (metadata["annotations"]["a"], metadata["labels"]["c"]) == ("b", "d")
        assert (spec["priorityClassName"], spec["serviceAccountName"]) == ("high", "own")
        assert spec["securityContext"] == {
            "runAsUser": 1000680000,
            "runAsNonRoot": True,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        }
    service = objects["Service/vault"]["spec"]
    assert (service["externalTrafficPolicy"], service["loadBalancerClass"]) == ("Local", "internal")
    selector = service["selector"].items()
    selected = [
        n for n, pod in pods(objects).items() if selector <= pod["metadata"]["labels"].items()
    ]
    assert selected == [NODE]


def test_a_release_without_a_node_has_only_the_services(site):
    settings = "node.enabled=false,nodeId=0,clusterFile=,config=,serviceMonitor.enabled=true"
    assert set(site.render(f"{SERVICES},{settings}")) == {
        "Deployment/vault-backup",
        "Deployment/vault-probe",
        "Service/vault-probe",
        "ServiceMonitor/vault-probe",
    }


SFTP = "sftp://anna@nas:2222/vault"
PASSWORD = ["--storage-option", "password=@password"]
SFTP_LOGINS = {
    "a key": (True, {"options": ["--storage-option=key_filename=key"]}),
    "a key with a passphrase": (True, {"options": ["--storage-option=passphrase=@password"]}),
    "a password": (False, {"options": PASSWORD}),
    "a password in the URL": (False, {"url": "ssh://anna:$(SECRET)@nas/vault"}),
    "a password of fsspec": (False, {"extraEnv": [{"name": "FSSPEC_SFTP_PASSWORD"}]}),
    "a password for WebDAV": (True, {"options": PASSWORD, "url": "webdavs://nas/vault"}),
    "a password and the host key": (True, {"options": PASSWORD, "knownHosts": "nas key"}),
    "a password and a mounted host key": (
        True,
        {"options": PASSWORD, "extraVolumeMounts": [{"mountPath": "/etc/ssh/ssh_known_hosts"}]},
    ),
    "a password and a home": (True, {"options": PASSWORD, "extraEnv": [{"name": "HOME"}]}),
}


@pytest.mark.parametrize("case", SFTP_LOGINS)
def test_an_upgrade_that_would_stop_the_backups_asks_for_the_host_key(site, case):
    is_accepted, values = SFTP_LOGINS[case]
    backup = json.dumps({"enabled": True, "url": SFTP} | values)
    done = site.helm("template", "--set-json", f"backup={backup}")
    assert done.returncode == 0 if is_accepted else "backup.knownHosts is empty" in done.stderr


def test_the_backup_service_gets_the_host_keys_and_restarts_when_they_change(site):
    annotations = []
    for lines in ("[nas]:2222 ssh-ed25519 AAAA\n# a comment\n", "nas ssh-rsa AAAA"):
        objects = site.render(SERVICES, "--set-json", f"backup.knownHosts={json.dumps(lines)}")
        pod = pods(objects)["Deployment/vault-backup"]
        mounts = {each["mountPath"]: each for each in pod["spec"]["containers"][0]["volumeMounts"]}
        mount = mounts[ssh_login.SYSTEM_FILES[0]]
        [volume] = (each for each in pod["spec"]["volumes"] if each["name"] == mount["name"])
        data = objects[f"ConfigMap/{volume['configMap']['name']}"]["data"]
        assert data[mount["subPath"]] == lines
        annotations.append(pod["metadata"]["annotations"])
    assert annotations[0] != annotations[1]


def test_a_restore_saves_the_host_key_on_the_nodes_volume(site):
    [container] = pods(site.render("maintenance=true"))[NODE]["spec"]["containers"]
    [state] = (each["value"] for each in container["env"] if each["name"] == "XDG_STATE_HOME")
    assert {"name": "data", "mountPath": str(Path(state).parent)} in container["volumeMounts"]


def test_the_probe_can_run_the_scripts_of_a_secret(site):
    objects = site.render(f"{SERVICES},probe.signInSecret=scripts")
    pod = objects["Deployment/vault-probe"]["spec"]["template"]["spec"]
    assert {"name": "sign-in", "secret": {"secretName": "scripts", "defaultMode": 0o550}} in pod[
        "volumes"
    ]
    mounts = {each["name"]: each["mountPath"] for each in pod["containers"][0]["volumeMounts"]}
    assert mounts["sign-in"] == "/etc/quorumvault/sign-in"


def test_the_network_policy_never_opens_the_ops_port_to_everybody(site):
    def rules(settings):
        policy = site.render(f"networkPolicy.enabled=true,{settings}")["NetworkPolicy/vault"]
        ingress = policy["spec"]["ingress"]
        return {each["port"]: rule.get("from") for rule in ingress for each in rule["ports"]}

    assert rules("") == {8443: None, 7443: None, 9443: None}
    named = rules("networkPolicy.opsFrom[0].ipBlock.cidr=10.0.0.0/8")
    assert named[9090] == [{"ipBlock": {"cidr": "10.0.0.0/8"}}]


def test_the_sample_for_a_new_site_chooses_a_real_hsm(site):
    values = site.root / "sample.yaml"
    values.write_text(re.search(r"(?m)^hsm: .*", PAGE.read_text())[0])
    argv = ["helm", "template", "vault", CHART, "-f", site.root / "site.yaml", "-f", values]
    rendered = subprocess.check_output(argv, text=True)
    assert 'module = "/opt/vendor/libpkcs11.so"' in rendered
    assert "/var/lib/quorumvault-token" not in rendered


@pytest.mark.parametrize("section", [{}, {"hsm": {"tokenLabel": "vault"}}])
def test_a_new_site_must_choose_its_hsm_and_an_upgrade_keeps_softhsm(tmp_path, section):
    site = Site(tmp_path)
    values = yaml.safe_load((tmp_path / "site.yaml").read_text())
    del values["hsm"]
    (tmp_path / "site.yaml").write_text(yaml.safe_dump(values | section))
    done = site.helm("template")
    assert (done.returncode, "hsm.softhsm is not set" in done.stderr) == (1, True), done.stderr
    upgraded = site.render("maintenance=true", "--is-upgrade")
    assert upgraded == site.render("maintenance=true,hsm.softhsm=true")
    claims = upgraded[NODE]["spec"]["volumeClaimTemplates"]
    assert [each["metadata"]["name"] for each in claims] == ["data", "token"]
    assert "Deployment/vault-probe" in site.render(f"{SERVICES},node.enabled=false")


@pytest.mark.parametrize("options", [(), ("--is-upgrade",)])
def test_a_pod_in_maintenance_is_not_ready_by_the_page_but_ends_helms_wait_by_default(
    site, options
):
    def is_probed(settings):
        pod = pods(site.render(settings, *options))[NODE]
        return "readinessProbe" in pod["spec"]["containers"][0]

    default = yaml.safe_load((CHART / "values.yaml").read_text())["probeInMaintenance"]
    assert is_probed("maintenance=true")
    assert not is_probed(f"maintenance=true,probeInMaintenance={default}")
    assert is_probed(f"maintenance=false,probeInMaintenance={default}")


@pytest.mark.parametrize("release", since("0.3.0"))
def test_the_defaults_of_a_release_give_the_same_node(site, tmp_path, release):
    """`helm upgrade --reuse-values` takes them instead of the present defaults."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    show = ["git", "-C", ROOT, "show", f"{COMMITS[release]}:deploy/helm/quorumvault/values.yaml"]
    (chart / "values.yaml").write_bytes(subprocess.check_output(show))
    reused, fresh = site.render("workers=1", chart=chart), site.render("workers=1")
    for pod in (*pods(fresh).values(), *pods(reused).values()):
        assert pod["spec"].pop("priorityClassName", "") == ""
    assert reused == fresh


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("tlsFiles.cert=tls.crt", "tls/tls.crt is missing: put it into the Secret quorumvault-tls"),
        ("hsm.module=/opt/no's.so", "/opt/no's.so is missing: add it to the image"),
    ],
)
def test_the_validation_names_a_missing_file(site, setting, message):
    argv = site.argv(site.mount(site.render(setting), "Job/vault-validate"))
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("nodeId=9", "set one of 1, 2, 3, 4, 5"),
        ("clusterFile=cluster.json", "--set-file clusterFile="),
        ("replicas=5", "replicas"),
        ("image=", "image is empty"),
        ("config=", "no [[tenants]]"),
        (r"files.node\.toml=x", "choose another name"),
        (r"podLabels.app\.kubernetes\.io/name=x", "choose another label"),
        ("node.enabled=false", "would run nothing"),
        ("backup.enabled=true", "backup.url is empty"),
        ("backup.enabled=true,backup.url=backups", "neither a URL nor an absolute path"),
    ],
)
def test_wrong_values_are_refused(site, setting, message):
    done = site.helm("template", "--set", setting)
    assert (done.returncode, message in done.stderr) == (1, True), done.stderr


def test_the_rendered_commands_validate_provision_and_run_a_node(site, monkeypatch):
    softhsm = site.root / "softhsm2.conf"
    softhsm.write_text(site.local((CHART / "../../image/softhsm2.conf").read_text()))
    monkeypatch.setenv("SOFTHSM2_CONF", str(softhsm))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    objects = site.render("maintenance=true")
    subprocess.run(site.argv(site.mount(objects, "Job/vault-validate")), check=True)
    argv = site.argv(site.mount(objects, NODE), "quorumvault-local", "provision", "--init-token")
    subprocess.run(argv, input="\n".join(site.words), text=True, check=True)
    container = site.mount(site.render("maintenance=false"), NODE)
    url = f"http://{site.entry.ops}{container['livenessProbe']['httpGet']['path']}"

    def is_alive():
        assert node.poll() is None
        with suppress(OSError), build_opener(ProxyHandler({})).open(url, timeout=30):
            return True
        return False

    with subprocess.Popen(site.argv(container)) as node:
        try:
            wait_until(is_alive, "the liveness probe")
        finally:
            node.kill()
    saved = Path(site.local("/var/lib/quorumvault/cluster.json"))
    saved.write_text("a newer revision")
    subprocess.run(site.argv(container, "true"), check=True)
    assert saved.read_text() == "a newer revision"


def test_only_a_new_node_takes_the_withdrawals_of_the_chart(tmp_path):
    site = Site(tmp_path)
    (given := tmp_path / "withdrawn.json").write_text('{"ada": 5}')
    objects = site.render("workers=1", rf"--set-file=files.withdrawn\.json={given}")
    start = site.argv(site.mount(objects, NODE), "true")
    home = Path(site.local("/var/lib/quorumvault"))
    subprocess.run(start, check=True)
    assert withdrawals.read(home) == {"ada": 5}
    (home / "data").mkdir()
    withdrawals.add(home, {"bob": 6})
    subprocess.run(start, check=True)
    assert withdrawals.read(home) == {"ada": 5, "bob": 6}
