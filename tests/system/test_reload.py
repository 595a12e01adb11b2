"""Reloading a node's configuration and certificate, by the operator's call and by SIGHUP.

The certificate in use is read from TLS handshakes with each listener, and from the node's own
connections to a peer.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import http.client
import json
import signal
import socket
import ssl
import subprocess
import sys
import threading
from typing import TYPE_CHECKING, Any

import pytest
import requests
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from cluster.membership.cluster_file import split_address
from cluster.transport.certificates import Authority, issue, node_uri, operator_uri
from tests.support.cluster.reissue import reissue
from tests.support.node.issuer import Issuer, jwk
from tests.support.system.accounts import Account
from tests.support.system.admin_session import AdminSession
from tests.support.system.harness import Vault5
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.system

HOSTS = ["127.0.0.1", "::1", "localhost"]
DAY = dt.timedelta(days=1)
NODE = 1


class Reloaded(AdminSession):
    """The files of node 1, its reloads, and its certificates in use."""

    def __init__(self, vault: Vault5) -> None:
        super().__init__(vault)
        folder = vault.root / "cluster"
        self.node = vault.cluster.nodes[NODE]
        self.cert = folder / "nodes" / str(NODE) / "cert.pem"
        self.key = folder / "nodes" / str(NODE) / "key.pem"
        self.authority = Authority(
            (folder / "ca.pem").read_bytes(), (folder / "offline" / "ca.key").read_bytes()
        )
        self.cluster_id = json.loads((folder / "cluster.json").read_text())["cluster_id"]
        self.uri = node_uri(self.cluster_id, NODE)
        self.context = ssl.create_default_context(cafile=vault.ca_file)
        operator = folder / "operator"
        self.context.load_cert_chain(operator / "cert.pem", operator / "key.pem")

    def put(self, issued) -> int:
        """Replace certificate and key; returns the serial number."""
        self.cert.write_bytes(issued.cert_pem)
        self.key.write_bytes(issued.key_pem)
        return x509.load_pem_x509_certificate(issued.cert_pem).serial_number

    @contextlib.contextmanager
    def kept(self) -> Iterator[None]:
        """Restore the node's files at the end."""
        files = {path: path.read_bytes() for path in (self.cert, self.key, self.node.config)}
        try:
            yield
        finally:
            for path, data in files.items():
                if path.is_dir():
                    path.rmdir()
                path.write_bytes(data)

    def renewed(self) -> int:
        return self.put(
            issue(self.authority, uri=self.uri, hosts=HOSTS, days=60, server=True, client=True)
        )

    def reload(self) -> tuple[int, dict[str, Any]]:
        return self.post(NODE, "reload")

    def send_sighup(self) -> None:
        self.vault.on_loop(self.vault.cluster.signal, NODE, signal.SIGHUP)

    def shown(self) -> dict[str, int]:
        """The serial number of each listener's certificate."""
        found = {}
        for name in ("client", "peer", "admin"):
            host, port = split_address(getattr(self.node.entry, name))
            with (
                socket.create_connection((host, port), timeout=5) as plain,
                self.context.wrap_socket(plain, server_hostname=host) as channel,
            ):
                der = channel.getpeercert(binary_form=True)
                found[name] = x509.load_der_x509_certificate(der).serial_number
        return found

    def told(self) -> tuple[str, list[str]]:
        status = self.status(NODE)
        alarms = [each for each in status["alarms"] if each.startswith("configuration: ")]
        return status["failed_reload"], alarms

    def metric(self, node: int, name: str) -> float:
        text = requests.get(f"{self.vault.ops_url(node)}/metrics", timeout=5).text
        line = next(line for line in text.splitlines() if line.startswith(f"{name} "))
        return float(line.rpartition(" ")[2])

    def links(self) -> list[float]:
        """The number of connects of each link of node 1, at both ends."""
        ours = [
            self.metric(NODE, f'quorumvault_peer_connects_total{{peer="{other}"}}')
            for other in self.vault.ids
            if other != NODE
        ]
        theirs = [
            self.metric(other, f'quorumvault_peer_connects_total{{peer="{NODE}"}}')
            for other in self.vault.ids
            if other != NODE
        ]
        return ours + theirs


@pytest.fixture(scope="module")
def admin(shared_vault: Vault5) -> Iterator[Reloaded]:
    made = Reloaded(shared_vault)
    with made.kept():
        yield made
    assert made.reload()[0] == 200
    made.session.close()


class Caller:
    """A client that sends requests to node 1 over one connection without a pause."""

    def __init__(self, admin: Reloaded) -> None:
        host, port = split_address(admin.node.entry.client)
        context = ssl.create_default_context(cafile=admin.vault.ca_file)
        self._connection = http.client.HTTPSConnection(host, port, timeout=10, context=context)
        self._connection.connect()
        self._connection.auto_open = 0  # do not open a new connection when this one ends
        self._headers = {"Authorization": f"Bearer {admin.vault.token('reload')}"}
        self._ended = threading.Event()
        self.answers: list[int] = []
        self.error: Exception | None = None
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        try:
            while not self._ended.is_set():
                self._connection.request("GET", "/v1/record", headers=self._headers)
                with self._connection.getresponse() as answer:
                    answer.read()
                    self.answers.append(answer.status)
        except (OSError, http.client.HTTPException) as error:
            self.error = error

    def more(self, count: int) -> None:
        """Wait for this many more answers."""
        wanted = len(self.answers) + count
        wait_until(lambda: self.error or len(self.answers) >= wanted, "answers")

    def end(self) -> None:
        self._ended.set()
        self._thread.join()
        self._connection.close()


def test_a_renewed_certificate_is_used_by_all_listeners_and_no_connection_is_lost(admin: Reloaded):
    before = admin.shown()
    wait_until(lambda: not any(p["last_error"] for p in admin.status(NODE)["peers"]), "links up")
    links = admin.links()
    caller = Caller(admin)
    try:
        caller.more(5)
        renewed = admin.renewed()
        assert admin.shown() == before, "nothing changes before it is told to"
        code, answer = admin.reload()
        assert (code, answer) == (200, {"changed": ["tls.cert", "tls.key"], "needs_restart": []})
        assert admin.shown() == dict.fromkeys(before, renewed)
        caller.more(20)
        again = admin.renewed()
        admin.send_sighup()
        wait_until(lambda: admin.shown() == dict.fromkeys(before, again), "SIGHUP is obeyed")
        caller.more(20)
    finally:
        caller.end()
    assert caller.error is None
    assert set(caller.answers) == {200}
    assert admin.links() == links, "the links to and from the peers live on"
    own = admin.status(NODE)["certificates"][0]
    ends = x509.load_pem_x509_certificate(admin.cert.read_bytes()).not_valid_after_utc
    assert dt.datetime.fromisoformat(own["not_after"]) == ends
    family = 'quorumvault_tls_not_after_timestamp_seconds{certificate="node"}'
    assert admin.metric(NODE, family) == ends.timestamp()

    def reloaded_by() -> list[str]:
        lines = admin.node.log.read_text().splitlines()
        return [json.loads(line)["by"] for line in lines if '"event":"reload"' in line]

    wait_until(lambda: reloaded_by()[-2:] == ["operator operator", "SIGHUP"], "both log lines")


@contextlib.contextmanager
def in_place_of(admin: Reloaded, node: int) -> Iterator[list[int]]:
    """A listener in place of a peer; yields the serial numbers that node 1 presents."""
    vault = admin.vault
    folder = vault.root / "cluster" / "nodes" / str(node)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=vault.ca_file)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    found: list[int] = []
    ended = threading.Event()

    def accept(listener: socket.socket) -> None:
        while not ended.is_set():
            with contextlib.suppress(OSError):
                plain, _ = listener.accept()
                plain.settimeout(5)
                with plain, context.wrap_socket(plain, server_side=True) as channel:
                    der = channel.getpeercert(binary_form=True)
                    shown = x509.load_der_x509_certificate(der)
                    names = shown.extensions.get_extension_for_class(x509.SubjectAlternativeName)
                    uris = names.value.get_values_for_type(x509.UniformResourceIdentifier)
                    if uris == [admin.uri]:
                        found.append(shown.serial_number)

    vault.kill(node)
    with socket.create_server(split_address(vault.cluster.nodes[node].entry.peer)) as listener:
        listener.settimeout(0.2)
        thread = threading.Thread(target=accept, args=(listener,))
        thread.start()
        try:
            yield found
        finally:
            ended.set()
            thread.join()


def test_the_renewed_certificate_is_used_for_connections_to_peers(
    admin: Reloaded, killable_vault: Vault5
):
    other = killable_vault.ids[-1]
    with in_place_of(admin, other) as shown:
        wait_until(lambda: shown, "node 1 calls")
        renewed = admin.renewed()
        assert admin.reload()[0] == 200
        wait_until(lambda: renewed in shown, "it calls with the renewed pair")
    killable_vault.restart(other)
    wait_until(lambda: all(p["connected"] for p in admin.status(NODE)["peers"]), "and is heard")


def unknown_key(admin: Reloaded) -> None:
    config = admin.node.config
    config.write_text(config.read_text().replace("account_per_minute", "account_per_second"))


def expired(admin: Reloaded) -> None:
    admin.put(reissue(admin.authority, admin.uri, HOSTS, begins_in=-2 * DAY, ends_in=-DAY))


def wrong_key(admin: Reloaded) -> None:
    admin.key.write_bytes(reissue(admin.authority, admin.uri, HOSTS).key_pem)


def of_a_peer(admin: Reloaded) -> None:
    admin.put(reissue(admin.authority, node_uri(admin.cluster_id, 2), HOSTS))


def of_an_operator(admin: Reloaded) -> None:
    admin.put(reissue(admin.authority, operator_uri(admin.cluster_id, "operator"), HOSTS))


def unreadable(admin: Reloaded) -> None:
    admin.key.unlink()
    admin.key.mkdir()


BAD = [
    (lambda admin: admin.cert.write_text("nonsense"), "is not a PEM certificate"),
    (of_a_peer, "belongs to node 2, but this is node 1"),
    (of_an_operator, "belongs to an operator"),
    (expired, "expired"),
    (wrong_key, "is not the key of tls.cert_file"),
    (unknown_key, "unknown field `account_per_second`"),
    (unreadable, "cannot be read (Is a directory)"),
    (lambda admin: admin.node.config.unlink(), "cannot be read (No such file"),
]


@pytest.mark.parametrize("by_signal", [False, True], ids=["operator", "SIGHUP"])
def test_a_bad_configuration_is_refused_and_raises_an_alarm_until_it_is_corrected(
    admin: Reloaded, by_signal: bool
):
    before = admin.shown()
    for damage, words in BAD:
        with admin.kept():
            damage(admin)
            if by_signal:
                admin.send_sighup()
                wait_until(lambda words=words: words in admin.told()[0], words)
            else:
                code, problem = admin.reload()
                assert (code, problem["code"]) == (422, "bad-configuration")
                assert words in problem["detail"]
        failed, alarms = admin.told()
        assert words in failed
        assert alarms == [f"configuration: {failed}"]
        events = admin.ask("GET", NODE, "events?limit=1000")[1]["events"]
        last = [each for each in events if each["kind"].startswith("reload")][-1]
        assert (last["kind"], last["level"]) == ("reload-refused", "error")
        assert admin.metric(NODE, "quorumvault_configuration_refused") == 1
        assert admin.shown() == before
    if by_signal:
        admin.send_sighup()
        wait_until(lambda: admin.told() == ("", []), "the next good one clears it")
    else:
        assert admin.reload() == (200, {"changed": [], "needs_restart": []})
        assert admin.told() == ("", [])
    assert admin.metric(NODE, "quorumvault_configuration_refused") == 0
    # On a busy machine a shard may have no leader for a moment.
    url = f"{admin.vault.ops_url(NODE)}/readyz"
    wait_until(lambda: requests.get(url, timeout=5).status_code == 200, "ready")


def test_log_level_and_limits_change_and_other_settings_need_a_restart(admin: Reloaded):
    config = admin.node.config
    text = config.read_text()
    changed = text.replace("account_per_minute = 0", "account_per_minute = 0\nbody_bytes = 4096")
    assert changed != text
    config.write_text(f'drain_s = 3\n{changed}\n[log]\nlevel = "error"\n')
    code, answer = admin.reload()
    assert code == 200
    assert answer == {"changed": ["limits.body_bytes", "log.level"], "needs_restart": ["drain_s"]}
    status = admin.status(NODE)
    assert (status["log_level"], status["limits"]["body_bytes"]) == ("error", 4096)
    size = admin.node.log.stat().st_size
    answer = requests.post(
        f"{admin.vault.url(NODE)}/v1/attempts",
        data=b"x" * 5000,
        headers={"Authorization": f"Bearer {admin.vault.token('reload')}"},
        verify=admin.vault.ca_file,
        timeout=10,
    )
    assert (answer.status_code, answer.json()["code"]) == (413, "too-large")
    assert admin.node.log.stat().st_size == size, "at level error a request leaves no line"
    settings = {row["key"]: row for row in admin.ask("GET", NODE, "config")[1]["settings"]}
    assert settings["drain_s"]["value"] == 10.0, "what waits for a restart is not shown as in use"
    assert settings["limits.body_bytes"] == {
        "key": "limits.body_bytes",
        "value": 4096,
        "source": "file",
    }
    config.write_text(text)
    assert admin.reload()[1]["changed"] == ["limits.body_bytes", "log.level"]
    assert admin.status(NODE)["log_level"] == "info"


def test_the_node_and_the_command_show_the_same_configuration(admin: Reloaded):
    shown = subprocess.run(
        [
            *(sys.executable, "-m", "quorumvault_cli", "config", "show", "--effective"),
            *("--config", str(admin.node.config), "-o", "json"),
        ],
        capture_output=True,
        timeout=60,
        check=True,
    )
    rows = admin.ask("GET", NODE, "config")[1]["settings"]
    by_node = {row["key"]: {"value": row["value"], "from": row["source"]} for row in rows}
    assert by_node == json.loads(shown.stdout)
    assert (admin.node.folder / "pin").read_text().strip() not in json.dumps(rows)


def test_a_public_certificate_is_served_only_under_its_names_and_can_be_renewed(admin, tmp_path):
    authority, file = trustme.CA(), tmp_path / "public.pem"
    context = ssl.create_default_context(cafile=admin.vault.ca_file)
    context.check_hostname = False
    authority.configure_trust(context)

    def shown(name: str | bytes | None) -> int:
        with (
            socket.create_connection(split_address(admin.node.entry.client), timeout=30) as plain,
            context.wrap_socket(plain, server_hostname=name) as channel,
        ):
            return int(channel.getpeercert()["serialNumber"], 16)

    assert admin.reload()[0] == 200
    own = shown(None)
    with admin.kept():
        with admin.node.config.open("a") as config:
            config.write(f'\n[clients]\ncert_file = "{file}"\nkey_file = "{file}"\n')
        for kind in trustme.KeyType:
            issued = authority.issue_cert("one.test", "*.vault.test", "localhost", key_type=kind)
            issued.private_key_and_cert_chain_pem.write_to_path(file)
            assert admin.reload()[1]["changed"] == ["clients.cert"]
            public = x509.load_pem_x509_certificate(file.read_bytes())
            assert {shown(b"ONE.test"), shown("a.vault.test")} == {public.serial_number}
            assert set(map(shown, (None, "localhost", "vault.test", "a.b.vault.test"))) == {own}
        metric = 'quorumvault_tls_not_after_timestamp_seconds{certificate="public"}'
        assert admin.metric(NODE, metric) == public.not_valid_after_utc.timestamp()
    assert admin.reload()[1]["changed"] == ["clients.cert"]
    assert shown("one.test") == own


def test_a_reload_adds_an_issuer_to_a_tenant_and_keeps_its_accounts(admin, tmp_path):
    vault, issuer = admin.vault, Issuer(tmp_path)
    key = load_pem_private_key((vault.root / "tenant" / "private.pem").read_bytes(), None)
    issuer.publish(jwk(key, "EdDSA", "one"))

    def record(iss: str) -> requests.Response:
        headers = {"Authorization": f"Bearer {vault.token('moved', iss=iss)}"}
        url = f"{vault.url(NODE)}/v1/record"
        return requests.get(url, headers=headers, verify=vault.ca_file, timeout=30)

    with contextlib.closing(Account(vault, "moved")) as account:
        account.client.token = vault.token("moved")  # without the random end of the name
        account.register(NODE, b"right", bytes(32))
    before = record("demo").json()["registration_id"]
    assert before
    vault.call(issuer.start())
    with admin.kept(), contextlib.ExitStack() as closing:
        closing.callback(lambda: vault.call(issuer.stop()))
        with admin.node.config.open("a") as config:
            config.write(f'\n[[tenants]]\nname = "demo"\niss = ["new"]\n{issuer.settings}')
        assert "tenants" in admin.reload()[1]["changed"]
        keys = 'quorumvault_tenant_keys{tenant="demo"}'
        wait_until(lambda: admin.metric(NODE, keys) == 2, "the key set is fetched")
        assert record("new").json()["registration_id"] == before
    assert admin.reload()[1]["changed"] == ["tenants"]
    assert record("new").status_code == 401
