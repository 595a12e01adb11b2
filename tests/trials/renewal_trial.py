"""Five nodes with expired certificates are renewed by the Vault recipe of certificates.md.

Then one gets a new host. The trial needs `vault` on the PATH.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time

import pytest

from quorumvault_admin import https
from quorumvault_admin.client import AdminClient
from tests.support import ROOT
from tests.support.admin.external_ca import age
from tests.support.cluster.link_mesh import free_ports
from tests.support.system.harness import vault5
from tests.support.system.rotation import SteadyClients, reload, run
from tests.support.waiting import wait_until

PAGE = (ROOT / "docs/operate/external-ca.md").read_text()
RECIPE = PAGE.split("## HashiCorp Vault")[1]
NODE_ROLE, OPERATOR_ROLE, SIGN = re.findall(r"(?s)```sh\n(.*?)```", RECIPE)[:3]
ENGINES = """
for path in root quorumvault; do vault secrets enable -path=$path -max-lease-ttl=3650d pki >&2; done
vault write -field=certificate root/root/generate/internal common_name=root key_type=ec ttl=3650d
vault write -field=csr quorumvault/intermediate/generate/internal common_name=issuer key_type=ec |
  vault write -field=certificate root/root/sign-intermediate csr=- ttl=1800d common_name=issuer |
  vault write quorumvault/intermediate/set-signed certificate=- >&2
"""


def sh(script):
    return subprocess.check_output(["/bin/sh", "-ec", script], text=True)


@pytest.fixture
def root_pem(monkeypatch):
    address = f"127.0.0.1:{free_ports(2)[0]}"
    monkeypatch.setenv("VAULT_ADDR", f"http://{address}")
    monkeypatch.setenv("VAULT_TOKEN", "trial")
    options = "-dev-no-store-token", "-dev-root-token-id=trial", f"-dev-listen-address={address}"
    argv = ["vault", "server", "-dev", "-log-level=error", *options]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("Root Token" in line for line in server.stdout)
            yield sh(ENGINES) + "\n"
        finally:
            server.terminate()


@pytest.mark.search
def test_expired_certificates_are_renewed_and_a_node_moves_to_a_new_host(tmp_path, root_pem):
    sign = tmp_path / "sign"
    sign.write_text(SIGN)
    sign.chmod(0o700)
    with vault5(tmp_path / "vault", shards=1) as vault:
        directory, nodes = vault.root / "cluster", vault.cluster.nodes
        connection = directory / "operator/connection.json"
        vault.kill(*vault.ids)
        with (directory / "ca.pem").open("a") as file:
            file.write(root_pem)
        for folder in ("operator", *(f"nodes/{n}" for n in nodes)):
            age(directory, folder, -1)
        vault.spawn(*vault.ids)
        admin, commands = AdminClient.from_connection(connection), {}
        wait_until(lambda: {*map(type, admin.statuses().values())} == {https.Expired}, "a start")
        sh(f"CLUSTER_ID={admin.cluster_id} NAME=operator\n{OPERATOR_ROLE}")
        for n in nodes:
            sh(f"CLUSTER_ID={admin.cluster_id} NODE_ID={n} SEAT={n} HOST=localhost\n{NODE_ROLE}")
            token = sh(f"vault token create -field=token -policy=node-{n}")
            commands[n] = "--if-due", "--sign-command", f"env VAULT_TOKEN={token} {sign}"
        said = [run("node", "reload", 1, "--connection", connection, code=3) + "\n"]
        run("certs", "renew", "--config", nodes[2].config, *commands[1], code=3)
        run("certs", "renew", "--connection", connection, "--if-due", "--sign-command", sign)
        said += [run("certs", "renew", "--config", nodes[n].config, *commands[n]) for n in nodes]
        began = time.monotonic()
        reload(vault, 5)
        vault.until_ready()
        said.append(f"all ready {time.monotonic() - began:.1f} s after the last renewal\n")
        (tmp_path / "backups").mkdir()
        said.append(run("cluster", "backup", tmp_path / "backups", "--connection", connection))
        with SteadyClients(shutil.copy(vault.connection_file, tmp_path)) as clients:
            clients.start("new", sys.executable)
            clients.work("renewed", "three")
            vault.kill(5)
            nodes[5].config.write_text(nodes[5].config.read_text().replace(".0.0.1:", ".0.0.2:"))
            vault.spawn(5)
            moved = admin.nodes[5].ops.replace(".0.0.1:", ".0.0.2:") + "/livez"
            wait_until(lambda: hasattr(https.get_all(admin.context, [moved])[0], "body"), "a start")
            said.append(run("member", "update", 5, "--cluster", directory, "--host", "127.0.0.2"))
            began, admin = time.monotonic(), AdminClient.from_connection(connection)
            wait_until(lambda: admin.overview()[0].verdict == "healthy", "a healthy cluster")
            said.append(f"healthy {time.monotonic() - began:.1f} s after the update\n")
            clients.work("moved")
        sys.stdout.write("".join(said))
