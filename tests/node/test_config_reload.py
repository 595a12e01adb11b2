"""A reload applies what can change, names the rest, and ignores invalid files."""

from __future__ import annotations

import datetime as dt
import os
import pickle
import sys
from contextlib import suppress

import jwt
import pytest
import structlog
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)

from cluster.transport.certificates import (
    TlsFiles,
    create_authority,
    issue,
    node_uri,
    operator_uri,
    to_pem,
)
from node import reload
from node.admission.intake import AccountRate
from node.admission.queue import CallQueue
from node.api.tokens import Scope, Tokens
from node.config import tls_files as pairs
from node.config.node_toml import ConfigError, load
from node.config.reload_plan import plan
from node.config.running import read_config
from node.monitoring.events import MAX_TEXT, EventLog, Query
from node.monitoring.untrusted import cut
from node.problems import Problem
from node.reload import Reloader
from node.workers.group import WorkerGroup
from node.workers.pickling import dumps
from quorumvault_admin.doctor import clients
from quorumvault_cli.config import validate
from tests.support.cluster.link_mesh import CLUSTER_ID, HOSTS, cluster_file, write_tls
from tests.support.cluster.reissue import reissue
from tests.support.node.node_toml import node_toml

CONFIG = node_toml('[limits]\nbody_bytes = 9000\n[log]\nlevel = "info"', iss="one")
FILTERING = structlog.make_filtering_bound_logger(0)
NODE = node_uri(CLUSTER_ID, 1)
DAY = dt.timedelta(days=1)


class ReloadingNode:
    """The files of one node, and a reloader that records the applied plans."""

    def __init__(self, root) -> None:
        self.root = root
        self.authority = create_authority("demo")
        self.tls = write_tls(root, self.authority, NODE)
        self.write_tenant()
        self.path = root / "node.toml"
        self.path.write_text(CONFIG)
        self.used = []
        self.logged = []
        log = structlog.wrap_logger(
            structlog.PrintLogger(), processors=[self.hear], wrapper_class=FILTERING
        )
        self.events = EventLog(log)
        self.wrong: Exception | None = None
        self.start()

    def start(self) -> None:
        cluster = cluster_file()
        self.reloader = Reloader(
            self.path,
            read_config(self.path),
            cluster,
            cluster.node(1),
            self.use,
            self.events,
            WorkerGroup().settle,
        )

    def use(self, found) -> None:
        if self.wrong is not None:
            raise self.wrong
        self.used.append(found)

    def hear(self, _logger, _method, event):
        self.logged.append(event)
        raise structlog.DropEvent

    @property
    def last(self) -> tuple[str, str, str]:
        event = self.events.page(Query()).events[-1]
        return event.kind, event.level, event.text

    def write_tenant(self, name: str = "tenant.pem") -> ed25519.Ed25519PrivateKey:
        key = ed25519.Ed25519PrivateKey.generate()
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (self.root / name).write_bytes(public)
        return key

    def edit(self, old: str, new: str) -> None:
        text = self.path.read_text()
        assert old in text
        self.path.write_text(text.replace(old, new))

    def put(self, issued) -> None:
        self.tls.cert.write_bytes(issued.cert_pem)
        self.tls.key.write_bytes(issued.key_pem)

    def renewed(self, **changes):
        return reissue(self.authority, NODE, HOSTS, **changes)


@pytest.fixture
def node(tmp_path):
    return ReloadingNode(tmp_path)


# ---- renewal without an operator


def run_with(node, **dates):
    node.put(node.renewed(begins_in=-300 * DAY, **dates))
    node.reloader.running = read_config(node.path)


@pytest.mark.parametrize(("days_left", "loads"), [(151, 0), (149, 1), (-1, 1)])
async def test_automatic_renewal_loads_only_the_tls_files_and_only_when_due(node, days_left, loads):
    run_with(node, ends_in=days_left * DAY)
    await node.reloader.load_renewal()
    node.put(node.renewed())
    node.edit('"info"', '"debug"')
    await node.reloader.load_renewal()
    assert [each.changed for each in node.used] == [("tls.cert", "tls.key")] * loads


async def test_an_incomplete_renewal_is_reported_once_and_only_if_it_persists(node):
    run_with(node, ends_in=DAY)
    new = node.renewed()
    node.tls.cert.write_bytes(new.cert_pem)
    for reports in (0, 1, 1):
        await node.reloader.load_renewal()
        assert len(node.reloader.alarms) == len(node.logged) == reports
    node.put(new)
    await node.reloader.load_renewal()
    assert (len(node.used), node.reloader.alarms) == (1, [])


@pytest.mark.parametrize(("days_left", "loads"), [(1, 0), (-1, 1)])
async def test_only_an_expired_node_loads_a_new_authority_and_certificate_together(
    node, days_left, loads
):
    run_with(node, ends_in=days_left * DAY)
    write_tls(node.root, create_authority("next"), NODE)
    await node.reloader.load_renewal()
    assert len(node.used) == loads


def deliver(node, files: dict[str, bytes]) -> None:
    """Write a new version of a Secret's volume, as the kubelet does."""
    version = node.root / f"..{os.urandom(4).hex()}"
    version.mkdir()
    for name in ("ca.pem", "cert.pem", "key.pem", "public.pem"):
        path = node.root / name
        (version / name).write_bytes(files.get(name) or path.read_bytes())
    (node.root / "..new").symlink_to(version.name)
    (node.root / "..new").replace(node.root / "..data")
    for file in version.iterdir():
        (node.root / file.name).unlink(missing_ok=True)
        (node.root / file.name).symlink_to(f"..data/{file.name}")


def public_pem() -> bytes:
    issued = reissue(create_authority("public"), NODE, ["a.test"])
    return issued.cert_pem + issued.key_pem


@pytest.fixture
def pod(node):
    deliver(node, {"public.pem": public_pem()})
    node.edit("[log]", '[clients]\ncert_file = "public.pem"\nkey_file = "public.pem"\n[log]')
    node.start()
    return node


async def test_each_new_version_of_a_secret_is_loaded_although_nothing_is_due(pod):
    new, authorities = pod.renewed(), pod.authority.cert_pem + create_authority("next").cert_pem
    pod.edit('"info"', '"debug"')
    for files in (
        {},
        {"cert.pem": new.cert_pem, "key.pem": new.key_pem},
        {"ca.pem": authorities},
        {"public.pem": public_pem()},
    ):
        deliver(pod, files)
        await pod.reloader.load_renewal()
    changes = [each.changed for each in pod.used]
    assert changes == [("tls.cert", "tls.key"), ("tls.ca",), ("clients.cert",)]


async def test_an_unusable_secret_raises_an_alarm_until_it_is_corrected(pod):
    good = pod.tls.cert.read_bytes()
    deliver(pod, {"cert.pem": pod.renewed().cert_pem})
    for _ in range(2):
        await pod.reloader.load_renewal()
    assert "is not the key of tls.cert_file" in pod.reloader.failed
    deliver(pod, {"cert.pem": good})
    await pod.reloader.load_renewal()
    assert (pod.used, pod.reloader.alarms) == ([], [])


# ---- changes


CHANGES = {
    "nothing": (lambda _: None, [], []),
    "log level": (lambda g: g.edit('"info"', '"debug"'), ["log.level"], []),
    "a limit that was a default": (
        lambda g: g.edit("[limits]", "[limits]\nconcurrent_requests = 7"),
        ["limits.concurrent_requests"],
        [],
    ),
    "the default written out": (
        lambda g: g.edit("[limits]", "[limits]\nconcurrent_requests = 1024"),
        [],
        [],
    ),
    "a limit taken out": (
        lambda g: g.edit("body_bytes = 9000", ""),
        ["limits.body_bytes"],
        [],
    ),
    "another tenant": (
        lambda g: g.edit(
            "[[tenants]]",
            '[[tenants]]\niss = "two"\nalg = "EdDSA"\npublic_key_file = "tenant.pem"\n[[tenants]]',
        ),
        ["tenants"],
        [],
    ),
    "the content of a tenant's key": (lambda g: g.write_tenant(), ["tenants"], []),
    "a renewed pair": (lambda g: g.put(g.renewed()), ["tls.cert", "tls.key"], []),
    "a longer certificate of the same key": (
        lambda g: g.put(g.renewed(key=load_pem_private_key(g.tls.key.read_bytes(), None))),
        ["tls.cert"],
        [],
    ),
    "the same pair elsewhere": (
        lambda g: (
            (g.root / "new.pem").write_bytes(g.tls.cert.read_bytes()),
            g.edit('"cert.pem"', '"new.pem"'),
        ),
        ["tls.cert"],
        [],
    ),
    "another authority": (
        lambda g: g.tls.ca.write_bytes(g.authority.cert_pem + create_authority("other").cert_pem),
        ["tls.ca"],
        [],
    ),
    "origins": (
        lambda g: g.edit("[log]", '[clients]\norigins = ["capacitor://localhost"]\n[log]'),
        ["clients.origins"],
        [],
    ),
    "a listener": (lambda g: g.edit("8443", "8444"), [], ["listen.client"]),
    "a peer's address": (
        lambda g: g.edit("[[tenants]]", '[peers]\n2 = "a:1"\n[[tenants]]'),
        [],
        ["peers.2"],
    ),
    "where the log goes": (
        lambda g: g.edit("[log]", '[log]\nfile = "node.log"'),
        [],
        ["log.file"],
    ),
    "some of each": (
        lambda g: (
            g.edit('data_dir = "data"', 'data_dir = "other"\ndrain_s = 3'),
            g.edit('"seat-1"', '"seat-2"'),
            g.edit('"info"', '"error"'),
            g.edit("9000", "9001"),
        ),
        ["limits.body_bytes", "log.level"],
        ["data_dir", "drain_s", "hsm.token_label"],
    ),
}


@pytest.mark.parametrize(("change", "changed", "needs_restart"), CHANGES.values(), ids=CHANGES)
async def test_changes_are_named_and_applied_or_need_a_restart(
    node, change, changed, needs_restart
):
    before = node.reloader.running
    change(node)
    done = await node.reloader.reload("ada")
    assert (list(done.changed), list(done.needs_restart)) == (changed, needs_restart)
    assert node.used == [done]
    text = f"by ada: {', '.join(changed) or 'nothing'} changed"
    if needs_restart:
        text += f"; {', '.join(needs_restart)} needs a restart"
    assert node.last == ("reload", "info", text)
    assert node.logged[-1]["by"] == "ada"
    after = node.reloader.running
    old, new = before.config, after.config
    assert (new.listen, new.data_dir, new.peer_addresses, new.log.file, new.drain_s) == (
        old.listen,
        old.data_dir,
        old.peer_addresses,
        old.log.file,
        old.drain_s,
    )
    assert (new == load(node.path)) == (not needs_restart)
    assert after.pair.cert_pem == new.tls.cert_file.read_bytes()
    assert after.pair.key_pem == new.tls.key_file.read_bytes()
    assert to_pem(after.pair.authorities) == new.tls.ca_file.read_bytes()
    # At a second reload only the settings that need a restart still differ.
    again = await node.reloader.reload("ada")
    assert (list(again.changed), list(again.needs_restart)) == ([], needs_restart)


async def test_the_settings_shown_are_those_in_use(node):
    node.edit("8443", "8444")
    node.edit("9000", "9001")
    await node.reloader.reload("ada")
    shown = {row.key: (row.value, row.source) for row in node.reloader.running.settings}
    assert shown["listen.client"] == ("127.0.0.1:8443", "file")
    assert shown["limits.body_bytes"] == (9001, "file")
    assert shown["limits.account_per_minute"] == (600, "default")


async def test_the_environment_overrides_the_file_at_a_reload(node, monkeypatch):
    monkeypatch.setenv("QUORUMVAULT_LOG_LEVEL", "error")
    first = await node.reloader.reload("ada")
    assert first.changed == ("log.level",)
    node.edit('"info"', '"debug"')
    assert (await node.reloader.reload("ada")).changed == ()
    assert node.reloader.running.config.log.level == "error"


# ---- invalid files


def other_authority(g):
    g.put(reissue(create_authority("demo"), NODE, HOSTS))


def encrypted(g):
    key = load_pem_private_key(g.tls.key.read_bytes(), None)
    g.tls.key.write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"x"))
    )


def client_only(g):
    g.put(issue(g.authority, uri=NODE, hosts=HOSTS, days=1, server=False, client=True))


def weak_tenant(g):
    weak = rsa.generate_private_key(65537, 1024).public_key()  # noqa: S505 - refused
    pem = weak.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (g.root / "tenant.pem").write_bytes(pem)
    g.edit('"EdDSA"', '"RS256"')


REFUSED = {
    "not TOML": (lambda g: g.path.write_text("node_id ="), "is not TOML"),
    "no file": (lambda g: g.path.unlink(), "cannot be read"),
    "an unknown key": (lambda g: g.edit("body_bytes", "bodybytes"), "unknown field `bodybytes`"),
    "a limit out of range": (lambda g: g.edit("9000", "1"), "limits.body_bytes"),
    "another node": (lambda g: g.edit("node_id = 1", "node_id = 2"), "this is node 1"),
    "a tenant's weak key": (weak_tenant, "RS256 needs 2048"),
    "no certificate": (lambda g: g.tls.cert.unlink(), "tls.cert_file .* cannot be read"),
    "a folder for a key": (
        lambda g: g.edit('"key.pem"', '"."'),
        r"tls.key_file .* cannot be read \(Is a directory\)",
    ),
    "garbage for a certificate": (lambda g: g.tls.cert.write_text("x"), "not a PEM certificate"),
    "garbage for an authority": (lambda g: g.tls.ca.write_text("x"), "tls.ca_file .* not a PEM"),
    "garbage for a key": (lambda g: g.tls.key.write_text("x"), "not a PEM private key"),
    "an endless certificate": (lambda g: g.tls.cert.write_bytes(bytes(2 << 20)), "over 1 MiB"),
    "an encrypted key": (encrypted, "is encrypted"),
    "the key of another": (
        lambda g: g.tls.key.write_bytes(g.renewed().key_pem),
        "is not the key of tls.cert_file",
    ),
    "a peer's pair": (
        lambda g: g.put(reissue(g.authority, node_uri(CLUSTER_ID, 2), HOSTS)),
        "belongs to node 2, but this is node 1",
    ),
    "an operator's pair": (
        lambda g: g.put(reissue(g.authority, operator_uri(CLUSTER_ID, "ada"), HOSTS)),
        "belongs to an operator",
    ),
    "another cluster's pair": (
        lambda g: g.put(reissue(g.authority, node_uri(type(CLUSTER_ID)(int=7), 1), HOSTS)),
        "belongs to vault",
    ),
    "an expired pair": (
        lambda g: g.put(g.renewed(begins_in=-2 * DAY, ends_in=-DAY)),
        "expired .*; renew it",
    ),
    "a pair of tomorrow": (
        lambda g: g.put(g.renewed(begins_in=DAY)),
        "not valid before .*; check the clock",
    ),
    "another authority's pair": (other_authority, "would be refused by the other nodes"),
    "only the next authority": (
        lambda g: g.tls.ca.write_bytes(create_authority("next").cert_pem),
        "lacks the authority of tls.cert_file",
    ),
    "a pair that cannot serve": (client_only, "would be refused by the other nodes .*purpose"),
    "another kind of key": (
        lambda g: g.put(g.renewed(key=ed25519.Ed25519PrivateKey.generate())),
        "another type of key .* restart",
    ),
    "a pair without the host": (
        lambda g: g.put(reissue(g.authority, NODE, ["elsewhere.test"])),
        "lacks 127.0.0.1, the address of this node",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(("damage", "words"), REFUSED.values(), ids=REFUSED)
async def test_an_invalid_file_changes_nothing_and_raises_an_alarm_until_it_is_corrected(
    node, damage, words
):
    kept = {path: path.read_bytes() for path in (node.path, *node.root.glob("*.pem"))}
    before = node.reloader.running
    damage(node)
    if node.path.exists() and "debug" not in node.path.read_text():
        good = node.path.read_text().replace('level = "info"', 'level = "debug"')
        node.path.write_text(good)  # a valid change in the same reload is not applied either
    with pytest.raises(ConfigError, match=words) as refused:
        await node.reloader.reload("ada")
    assert "\n" not in str(refused.value)
    assert node.used == []
    assert node.reloader.running is before
    assert node.reloader.failed == str(refused.value)
    assert node.reloader.alarms == [f"configuration: {refused.value}"]
    kind, level, text = node.last
    assert (kind, level) == ("reload-refused", "error")
    assert text == cut(f"by ada: {refused.value}", MAX_TEXT)
    assert [each["reason"] for each in node.logged] == [str(refused.value)], "uncut"
    for path, data in kept.items():
        path.write_bytes(data)
    await node.reloader.reload("ada")
    assert (node.reloader.failed, node.reloader.alarms) == ("", [])


async def test_a_certificate_that_cannot_be_applied_is_refused_like_an_invalid_one(node):
    before = node.reloader.running
    node.edit("9000", "9001")
    node.wrong = OSError("no descriptors are left")
    with pytest.raises(ConfigError, match="no descriptors"):
        await node.reloader.reload("ada")
    assert node.reloader.running is before
    node.wrong = None
    assert (await node.reloader.reload("ada")).changed == ("limits.body_bytes",)


@pytest.fixture(params=["reload", "renewal"])
def load_files(request, node):
    """Each way in which a node loads a new certificate."""
    run_with(node, ends_in=DAY)
    node.put(node.renewed())

    async def by_operator():
        with suppress(ConfigError):
            await node.reloader.reload("ada")

    return by_operator if request.param == "reload" else node.reloader.load_renewal


async def test_a_change_that_may_be_half_applied_ends_the_node(node, load_files, monkeypatch):
    monkeypatch.setattr(reload, "end_process", sys.exit)
    node.wrong = AttributeError("a secret")
    with pytest.raises(SystemExit) as ended:
        await load_files()
    assert ended.value.code == "applying a reload raised AttributeError; start the node again"
    assert node.logged == []


@pytest.mark.parametrize("step", ["plan", "probe_receivers"])
async def test_an_unexpected_error_before_any_change_is_a_refusal(node, monkeypatch, step):
    with monkeypatch.context() as patch:
        patch.setattr(reload, step, lambda *_: {}["a secret"])
        with pytest.raises(ConfigError, match="raised KeyError"):
            await node.reloader.reload("ada")
    (alarm,) = node.reloader.alarms
    assert "a secret" not in alarm
    assert node.used == []


async def test_a_node_still_loads_its_files_after_an_unexpected_error(
    node, load_files, monkeypatch
):
    with monkeypatch.context() as patch:
        patch.setattr(reload, "plan", lambda *_: {}["a secret"])
        await load_files()
        await load_files()
    assert "raised KeyError" in node.reloader.failed
    await load_files()
    assert (len(node.used), node.reloader.alarms) == (1, [])


async def test_a_reload_gives_up_when_the_disk_does_not_answer(node, monkeypatch):
    monkeypatch.setattr(reload, "READ_S", 0.05)
    node.tls.cert.unlink()
    os.mkfifo(node.tls.cert)
    with pytest.raises(ConfigError, match="could not be read within"):
        await node.reloader.reload("ada")
    with node.tls.cert.open("wb"):  # opens the pipe for writing, which ends the reading thread
        pass


def test_other_settings_reload_although_the_certificate_in_use_has_expired(node):
    """Peers refuse the expired certificate anyway, and an alert reports it."""
    node.put(node.renewed(begins_in=-2 * DAY, ends_in=-DAY))
    node.reloader.running = read_config(node.path)
    node.edit("9000", "9001")
    assert node.reloader._plan().changed == ("limits.body_bytes",)


def test_no_repr_shows_a_private_key(node):
    key = node.tls.key.read_bytes()
    running = node.reloader.running
    assert key == running.pair.key_pem
    assert repr(key) not in repr(running) + repr(plan(running, running))
    assert "PRIVATE" not in repr(running)


@pytest.mark.parametrize("field", ["ca", "cert"])
@pytest.mark.parametrize("words", ["cannot be read", "not a PEM"])
def test_a_missing_or_malformed_tls_file_is_reported_with_its_setting(node, field, words):
    path = getattr(node.tls, field)
    path.unlink() if words == "cannot be read" else path.write_text("x")
    with pytest.raises(ConfigError, match=f"tls.{field}_file .*{words}"):
        pairs.read(TlsFiles(node.tls.ca, node.tls.cert, node.tls.key))


# ---- the parts that use the new values


def test_a_lowered_slot_limit_counts_the_running_requests(node):
    queue = CallQueue(3)
    with queue.at_once("demo", b"a"), queue.at_once("demo", b"b"):
        queue.most = 1
        with pytest.raises(Problem), queue.at_once("demo", b"c"):
            pass
    with queue.at_once("demo", b"c"):
        pass


def test_changing_the_account_rate_limit_keeps_earlier_requests_counted():
    rate = AccountRate(2, lambda: 0.0)
    account = b"a"
    for _ in range(2):
        rate.admit(account)
    with pytest.raises(Problem):
        rate.admit(account)
    rate.retune(60)
    rate.retune(0)
    rate.admit(account)
    rate.retune(1)
    with pytest.raises(Problem):
        rate.admit(account)


def test_a_cached_token_is_refused_once_its_key_is_no_longer_trusted(node):
    old = node.write_tenant()
    tenants = read_config(node.path).config.tenants
    tokens = Tokens(tenants, "demo", lambda _iss, _sub: b"", lambda: 1000.0)
    claims = {"iss": "one", "sub": "s", "aud": "demo", "iat": 1000, "exp": 2000}
    token = jwt.encode(
        claims | {"device": "primary", "scope": "vault:manage"}, jwt.Key.load(old, "EdDSA")
    )
    allowed = frozenset({Scope.MANAGE})
    assert tokens.caller(f"Bearer {token}", allowed).expires == 2000
    node.write_tenant()
    tokens.adopt(read_config(node.path).config.tenants)
    with pytest.raises(Problem):
        tokens.caller(f"Bearer {token}", allowed)


@pytest.mark.parametrize(
    ("hosts", "ends_in", "key", "said"),
    [
        (["a.test"], DAY, "key.pem", "does not load with clients.cert_file"),
        (["a.test"], DAY, "none.pem", "cannot be read"),
        (["a.test"], -DAY / 2, "public.pem", "expired"),
        (HOSTS, DAY, "public.pem", "never be served"),
    ],
)
async def test_reload_and_doctor_refuse_a_bad_public_certificate(node, hosts, ends_in, key, said):
    issued = reissue(create_authority("public"), NODE, hosts, ends_in=ends_in)
    (node.root / "public.pem").write_bytes(issued.cert_pem + issued.key_pem)
    node.edit("[log]", f'[clients]\ncert_file = "public.pem"\nkey_file = "{key}"\n[log]')
    with pytest.raises(ConfigError, match=said):
        await node.reloader.reload("SIGHUP")
    assert not node.used
    own, now = node.reloader.running.pair.own, dt.datetime.now(dt.UTC)
    assert said in clients.certificate(load(node.path, {}), own, now)[0].found


def test_doctor_and_validate_warn_of_a_public_certificate_that_apple_refuses(node, capsys):
    issued = reissue(create_authority("public"), NODE, ["a.test"], ends_in=900 * DAY)
    (node.root / "public.pem").write_bytes(issued.cert_pem + issued.key_pem)
    node.edit("[log]", '[clients]\ncert_file = "public.pem"\nkey_file = "public.pem"\n[log]')
    own, now = node.reloader.running.pair.own, dt.datetime.now(dt.UTC)
    finding = clients.certificate(load(node.path, {}), own, now)[-1]
    assert (finding.check, finding.level) == ("public certificate validity", "warn")
    validate(node.path, offline=True)
    assert capsys.readouterr().err.count("iOS and macOS refuse") == 1


def test_another_worker_gets_the_configuration_without_reading_a_file(node):
    issued = reissue(create_authority("public"), NODE, ["vault.example.com"], ends_in=DAY)
    (node.root / "public.pem").write_bytes(issued.cert_pem + issued.key_pem)
    node.edit("[log]", '[clients]\ncert_file = "public.pem"\nkey_file = "public.pem"\n[log]')
    running = read_config(node.path)
    (node.root / "public.pem").unlink()
    assert pickle.loads(dumps(running)) == running  # noqa: S301
