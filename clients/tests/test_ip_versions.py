"""Each SDK recovers a key from five nodes that are installed by name, over IPv4, IPv6 and NAT64.

The sites follow docs/operate/install.md, except that this checkout stands in for the Debian
package, and that the test starts the nodes in place of systemd.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import jwt
import msgspec
import pytest

from chaos.conformance.contract import Task
from chaos.conformance.trial import PASSWORD
from clients.tests.internet import Router
from clients.tests.languages import KOTLIN, Driver
from clients.tests.support import ROOT
from tests.support.abilities import needs_root

pytestmark = [pytest.mark.gate, needs_root, pytest.mark.timeout(1800)]

NAMES = [f"vault{seat}.example.test" for seat in range(1, 6)]
SDKS = {
    "python": (sys.executable, ROOT / "docs/examples/conformance_client.py"),
    "node": ("node", ROOT / "clients/typescript/test/drivers/node.js"),
    "kotlin": KOTLIN,
}
PACKAGE = f"""
for folder in /etc /opt /var/lib; do
    mkdir -p $folder/quorumvault package$folder
    mount --bind package$folder $folder/quorumvault
done
mkdir -m 700 /etc/quorumvault/secrets /var/lib/quorumvault/tokens
ln -s {sys.prefix} /opt/quorumvault/current
sed -i /^quorumvault/d /etc/passwd
printf '%s:x:0:0::/:/bin/false\\n' quorumvault quorumvault-backup >> /etc/passwd
echo 'directories.tokendir = /var/lib/quorumvault/tokens' > /etc/quorumvault/softhsm2.conf
"""
HSM = (
    "SOFTHSM2_CONF=/etc/quorumvault/softhsm2.conf",
    "QUORUMVAULT_HSM_PIN_FILE=/etc/quorumvault/secrets/pin",
)
AWAIT_READY = """
import contextlib, sys, time, urllib.request
while True:
    with contextlib.suppress(OSError), urllib.request.urlopen(sys.argv[1]):
        break
    time.sleep(0.2)
"""
STALL = """
import signal, socket
with socket.create_server(("::", 8443), family=socket.AF_INET6, dualstack_ipv6=True):
    signal.pause()
"""


class NamedVault:
    """Five sites with these IP versions, and one account with a key."""

    def __init__(self, router, versions):
        self.router, self.key = router, os.urandom(32).hex()
        self.sites = {name: router.attach(versions) for name in NAMES}
        self.records = {name: list(site.addresses.values()) for name, site in self.sites.items()}
        self.operator = router.attach(versions)
        for machine in (self.operator, *self.sites.values()):
            machine.resolve(self.records)
        nodes = " ".join(f"--node site{seat}@{name}" for seat, name in enumerate(NAMES, 1))
        created = self.operator.shell(f"""
            quorumvault cluster create vault --name prod --shards 2 --sites \
                --tenant my-app --shares-dir words {nodes} 2>&1
            quorumvault cluster app-file app.json --connection vault/operator/connection.json
        """)
        self._fingerprint = re.search(r"([0-9a-f]{4}-){7}[0-9a-f]{4}", created)[0]
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._install, range(1, 6), self.sites.values()))
        node = "quorumvault", "node", "run", "--config", "/etc/quorumvault/node.toml"
        for site in self.sites.values():
            site.start(*HSM, *node, until="ss -Hltn sport 9090")
        for name in NAMES:
            self.operator.run(
                "timeout", "180", "python", "-c", AWAIT_READY, f"http://{name}:9090/readyz"
            )
        result = self.call("python", self.operator, "register")
        assert result.outcome == "ok", result.message

    def _install(self, seat, site):
        site.shell(PACKAGE)
        file = self.operator.folder / f"sites/prod-seat{seat}-v1.site"
        options = "--no-start", "--hsm=softhsm", "--fingerprint", self._fingerprint
        site.run(*HSM, "quorumvault", "site", "apply", file, *options)
        words = [
            f"--words-file={each}" for each in self.operator.folder.glob(f"words/seat-{seat}-*")
        ]
        site.run(*HSM, "quorumvault-local", "provision", "--init-token", *words[:3])

    def _token(self):
        now = int(time.time())
        claims = {"iss": "my-app", "aud": "prod", "sub": "olivia", "iat": now, "exp": now + 600}
        claims |= {"auth_time": now, "device": "primary", "scope": "vault:restore vault:manage"}
        pem = (self.operator.folder / "my-app.key").read_text()
        return jwt.encode(claims, jwt.Key.load(pem, "EdDSA"))

    def call(self, sdk, phone, operation, *, nodes=5, final_dot=False):
        """Perform one operation on a new device, whose app knows so many nodes."""
        text = (self.operator.folder / "app.json").read_text()
        app = json.loads(text.replace(".test:", ".test.:") if final_dot else text)
        task = app | {
            "id": 1,
            "scenario": "ip-versions",
            "operation": operation,
            "endpoints": app["endpoints"][:nodes],
            "ca_file": str(self.operator.folder / "vault/ca.pem"),
            "token": self._token(),
            "password": PASSWORD,
            "backup_key": self.key if operation == "register" else None,
            "replace": False,
            "device": "phone",
            "state_dir": str(phone.folder),
        }
        return Driver(*phone.inside, *SDKS[sdk]).run(msgspec.convert(task, Task))

    def expect_key(self, sdk, phone, **options):
        result = self.call(sdk, phone, "recover", **options)
        assert (result.outcome, result.backup_key) == ("ok", self.key), result.message

    def phone(self, versions, records=None, **dns):
        phone = self.router.attach(versions)
        phone.resolve(self.records if records is None else records, **dns)
        return phone


@pytest.fixture(scope="class", name="vault")
def named_vault(request, tmp_path_factory):
    with Router(tmp_path_factory.mktemp("internet") / "router") as router:
        router.start_nat64()
        yield NamedVault(router, request.cls.versions)


@pytest.fixture(params=SDKS)
def sdk(request):
    return request.param


class AnySites:
    versions: str

    def test_a_phone_that_shares_an_ip_version_recovers(self, vault, sdk):
        for versions in sorted({*self.versions, "46"}):
            with vault.phone(versions) as phone:
                vault.expect_key(sdk, phone)

    def test_a_phone_with_only_ipv6_and_dns64_recovers(self, vault, sdk):
        """DNS64 leaves a name with an AAAA record alone, so only IPv4 sites are behind NAT64."""
        with vault.phone("6", dns64=True) as phone:
            vault.expect_key(sdk, phone)


class TestSitesWithIpv4(AnySites):
    versions = "4"

    def test_without_dns64_the_error_names_the_address_and_the_cause(self, vault, sdk):
        with vault.phone("6", {NAMES[0]: vault.records[NAMES[0]]}) as phone:
            message = vault.call(sdk, phone, "recover").message
        assert re.search(r"10\.77\.1\.2: (Network is unreachable|ENETUNREACH)", message)
        assert "the name lookup failed" in message


class TestSitesWithIpv6(AnySites):
    versions = "6"


class TestSitesWithBoth(AnySites):
    versions = "46"

    # The JVM prefers IPv4, and the others prefer IPv6.
    @pytest.mark.parametrize(("bad", "good"), ["46", "64"])
    def test_an_address_of_another_server_hides_no_node(self, vault, sdk, bad, good):
        records = {
            name: [vault.sites[NAMES[index - 1]].addresses[bad], vault.sites[name].addresses[good]]
            for index, name in enumerate(NAMES)
        }
        with vault.phone("46", records) as phone:
            vault.expect_key(sdk, phone)

    @pytest.mark.parametrize(("bad", "good"), ["46", "64"])
    def test_an_address_that_stalls_hides_no_node(self, vault, sdk, bad, good):
        with vault.router.attach(bad) as stranger:
            stranger.start("python", "-c", STALL, until="ss -Hltn sport 8443")
            addresses = [stranger.addresses[bad], vault.sites[NAMES[0]].addresses[good]]
            with vault.phone("46", {NAMES[0]: addresses}) as phone:
                result = vault.call(sdk, phone, "status", nodes=1)
        assert result.outcome == "ok", result.message

    def test_two_silent_names_hide_no_other(self, vault, sdk):
        options = "options timeout:30 attempts:1"  # as long as the whole call
        with vault.phone("46", silent=NAMES[:2], options=options) as phone:
            vault.expect_key(sdk, phone)

    def test_a_final_dot_avoids_the_search_domain(self, vault, sdk):
        records = vault.records | {"*.pods.test": [vault.operator.addresses["4"]]}
        with vault.phone("46", records, options="search pods.test\noptions ndots:5") as phone:
            assert vault.call(sdk, phone, "status").outcome == "unavailable"
            vault.expect_key(sdk, phone, final_dot=True)
