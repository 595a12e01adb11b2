"""Every mistake in a configuration file is one line; environment variables override the file."""

from __future__ import annotations

from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.membership.cluster_file import save
from node.config.node_toml import ConfigError, load
from node.config.public_keys import load_public_key
from node.config.shared_settings import digests
from tests.support.cluster.table_cluster import FOUNDING
from tests.support.node.node_toml import SOFTHSM, node_toml

GOOD = node_toml()


def pem(key) -> bytes:
    return key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


@pytest.fixture
def folder(tmp_path) -> Path:
    (tmp_path / "tenant.pem").write_bytes(pem(ed25519.Ed25519PrivateKey.generate()))
    (tmp_path / "node.toml").write_text(GOOD)
    return tmp_path


def refused(folder: Path, text: str | None = None, environment=None) -> str:
    if text is not None:
        (folder / "node.toml").write_text(text)
    with pytest.raises(ConfigError) as raised:
        load(folder / "node.toml", environment or {})
    message = str(raised.value)
    assert "\n" not in message
    return message


def test_a_peer_and_a_syslog_server_keep_their_final_dot(folder):
    tables = '[peers]\n2 = "b.test.:7443"\n[[sinks]]\nname = "s"\nsyslog = "tcp://log.test.:514"\n'
    (folder / "node.toml").write_text(f"{GOOD}\n{tables}")
    config = load(folder / "node.toml", {})
    assert config.peer_addresses == {2: "b.test.:7443"}
    assert config.sinks[0].target.address == ("log.test.", 514)
    for host in ("b.test..", ".", "10.0.0.1."):
        assert "peers.2" in refused(folder, f'{GOOD}\n[peers]\n2 = "{host}:7443"\n')


def test_a_good_file_has_absolute_paths_and_defaults(folder):
    config = load(folder / "node.toml", {})
    assert config.cluster_file == folder / "cluster.json"
    assert config.hsm.module == Path(SOFTHSM)
    assert config.listen.address("peer") == ("::1", 7443)
    assert (config.limits.concurrent_requests, config.limits.account_per_minute) == (1024, 600)
    assert (config.drain_s, config.log.level, config.witness.file) == (10.0, "info", None)


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ("node_id = 1", "node_id = 1\nspeed = 9", "unknown field `speed`"),
        ("[hsm]", "[hsm]\npin = '1234'", "unknown field `pin` - at `$.hsm`"),
        ("[hsm]", "[hsmm]", "`hsmm`"),
        ("node_id = 1", "", "missing required field `node_id`"),
        ("node_id = 1", "node_id = 0", "$.node_id"),
        ("node_id = 1", "node_id = '1'", "$.node_id"),
        ("node_id = 1", "node_id = 1\ndrain_s = -1", "$.drain_s"),
        ('client = "127.0.0.1:8443"', 'client = "127.0.0.1"', "listen.client must be host:port"),
        ('client = "127.0.0.1:8443"', 'client = "h:70000"', "listen.client the port"),
        ('alg = "EdDSA"', 'alg = "HS256"', "$.tenants[0].alg"),
        ('alg = "EdDSA"', 'alg = "none"', "$.tenants[0].alg"),
        ('alg = "EdDSA"', 'alg = "RS256"', "does not fit alg RS256"),
        ('public_key_file = "tenant.pem"', 'public_key_file = "none.pem"', "none.pem"),
        ("[[tenants]]", "[limits]\nbody_bytes = 10\n[[tenants]]", "$.limits.body_bytes"),
        ("[[tenants]]", "[peers]\ntwo = 'h:1'\n[[tenants]]", "peers.two must be a node id"),
        ("[[tenants]]", "[peers]\n2 = 'h'\n[[tenants]]", "peers.2 must be host:port"),
        ("[[tenants]]", "[log]\nlevel = 'loud'\n[[tenants]]", "$.log.level"),
        ("[hsm]", "[clients]\ncert_file = 'c'\n[hsm]", "both clients.cert_file and"),
        *(
            ("[hsm]", f"[clients]\norigins = ['{origin}']\n[hsm]", f"origins has '{origin}'")
            for origin in ("*", "null", "https://a.test/", "https://A.test", "https://a.test:443")
        ),
        ("[hsm]", "[hsm", "is not TOML"),
    ],
)
def test_each_mistake_is_reported_in_one_line_that_names_it(folder, old, new, named):
    assert old in GOOD
    assert named in refused(folder, GOOD.replace(old, new))


def test_a_missing_file_is_named(folder):
    (folder / "node.toml").unlink()
    assert str(folder / "node.toml") in refused(folder)


def test_a_duplicate_tenant_without_key_ids_is_refused(folder):
    tenant = GOOD[GOOD.index("[[tenants]]") :]
    assert "another kid" in refused(folder, GOOD + tenant)
    (folder / "node.toml").write_text(GOOD + tenant + 'kid = "b"\n')
    assert len(load(folder / "node.toml", {}).tenants) == 2


def test_a_configuration_without_tenants_is_refused(folder):
    assert "tenants" in refused(folder, GOOD[: GOOD.index("[[tenants]]")])


def test_the_environment_overrides_the_file(folder):
    environment = {
        "QUORUMVAULT_NODE_ID": "3",
        "QUORUMVAULT_DATA_DIR": "/var/lib/vault",
        "QUORUMVAULT_HSM_PIN_FILE": "/run/secrets/pin",
        "QUORUMVAULT_LIMITS_CONCURRENT_REQUESTS": "7",
        "QUORUMVAULT_PEERS_2": "proxy:17002",
        "QUORUMVAULT_LOG_LEVEL": "debug",
        "QUORUMVAULT_CONNECTION": "somebody else's",
        "QUORUMVAULT_CLUSTER_NAME": "",
        "QUORUMVAULT_NODE_IP": "",
        "QUORUMVAULT_LOG_FILE": "",
        "PATH": "/bin",
    }
    config = load(folder / "node.toml", environment)
    assert config.node_id == 3
    assert config.data_dir == Path("/var/lib/vault")
    assert config.hsm.pin_file == Path("/run/secrets/pin")
    assert config.limits.concurrent_requests == 7
    assert config.peer_addresses == {2: "proxy:17002"}
    assert config.log.level == "debug"


@pytest.mark.parametrize(
    ("name", "value", "said"),
    [
        ("QUORUMVAULT_HSM_PIN", "1234", "has no key 'pin'"),
        ("QUORUMVAULT_LIMITS_SPEED", "1", "has no key 'speed'"),
        ("QUORUMVAULT_NODE_ID", "one", "must be a number"),
        ("QUORUMVAULT_NODE_ID", "0", ">= 1"),
        ("QUORUMVAULT_DATA_DIR", "", "is empty"),
        ("QUORUMVAULT_DATA_DIR", '"/var/lib/vault"', "quotes"),
        ("QUORUMVAULT_DATA_DIR", "/var/lib/vault\r", "line end"),
        ("QUORUMVAULT_DATA_DIR", "~nobody-here/data", "home directory"),
        ("QUORUMVAULT_DATADIR", "/data", "there is QUORUMVAULT_DATA_DIR"),
        ("QUORUMVAULT_LIMIT_BODY_BYTES", "9000", "there is QUORUMVAULT_LIMITS_BODY_BYTES"),
        ("QUORUMVAULT_TENANTS_0_ISS", "app", "only in the file"),
        ("QUORUMVAULT_LOG_LEVEL", "WARN", "debug, error, info, warning"),
        ("QUORUMVAULT_LISTEN_CLIENT", "8443", "host:port"),
        ("QUORUMVAULT_PEERS_TWO", "h:1", "node id"),
        ("QUORUMVAULT_HSM_TOKEN_LABEL", "é" * 17, "32 bytes"),
        ("QUORUMVAULT_CLIENTS_ORIGINS", "https://a.test, b.test", "'b.test'"),
    ],
)
def test_a_mistake_in_the_environment_is_named(folder, name, value, said):
    message = refused(folder, None, {name: value})
    assert said in message
    assert message.startswith(f"environment variable {name}: ")
    assert "1234" not in message


@pytest.mark.parametrize(
    ("key", "alg", "said"),
    [
        (ed448.Ed448PrivateKey.generate(), "EdDSA", "does not fit"),
        (ec.generate_private_key(ec.SECP384R1()), "ES256", "needs P-256"),
        (ec.generate_private_key(ec.SECP256R1()), "EdDSA", "does not fit"),
        (rsa.generate_private_key(65537, 1024), "RS256", "needs 2048"),  # noqa: S505
    ],
)
def test_a_tenant_key_of_the_wrong_kind_is_refused(tmp_path, key, alg, said):
    path = tmp_path / "key.pem"
    path.write_bytes(pem(key))
    with pytest.raises(ConfigError, match=said):
        load_public_key(path, alg)


def test_a_tenant_key_that_is_no_public_key_is_refused(tmp_path):
    path = tmp_path / "key.pem"
    path.write_bytes(b"-----BEGIN PUBLIC KEY-----\nnot\n-----END PUBLIC KEY-----\n")
    with pytest.raises(ConfigError, match="not a PEM public key"):
        load_public_key(path, "EdDSA")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_saved_on_windows_are_read_the_same(folder, encoding):
    before = load(folder / "node.toml", {})
    for path in folder.iterdir():
        path.write_text(path.read_text(), encoding, newline="\r\n")
    assert load(folder / "node.toml", {}) == before


def test_a_key_of_500_parts_is_refused(folder):
    assert "a key of over" in refused(folder, "a." * 499 + "a = 1\n" + GOOD)


def test_an_abbreviated_address_is_valid_only_if_the_system_can_parse_it(folder):
    config = load(folder / "node.toml", {"QUORUMVAULT_LISTEN_OPS": "0:9090"})
    assert config.listen.address("ops") == ("0", 9090)
    assert "listen.ops: an IPv4" in refused(folder, node_toml(ops="127.0.0.256:9090"))


@pytest.mark.parametrize(
    "form",
    [(Encoding.DER, PublicFormat.SubjectPublicKeyInfo), (Encoding.OpenSSH, PublicFormat.OpenSSH)],
)
def test_a_tenant_key_may_be_der_or_openssh(tmp_path, form):
    key = ed25519.Ed25519PrivateKey.generate().public_key()
    (tmp_path / "key").write_bytes(key.public_bytes(*form))
    assert load_public_key(tmp_path / "key", "EdDSA") == key


def test_several_workers_need_at_least_one_shard_each(folder):
    assert "cannot be checked" in refused(folder, f"workers = {FOUNDING.shards}\n{GOOD}")
    save(folder / "cluster.json", FOUNDING)
    assert load(folder / "node.toml", {}).workers == FOUNDING.shards
    too_many = {"QUORUMVAULT_WORKERS": str(FOUNDING.shards + 1)}
    assert f"use at most {FOUNDING.shards}" in refused(folder, environment=too_many)
    assert "QUORUMVAULT_WORKERS" in refused(folder, environment={"QUORUMVAULT_WORKERS": "0"})


def test_a_sign_in_limit_that_would_not_be_enforced_is_refused(folder):
    limited = GOOD + "guesses_per_sign_in = 3\n"
    (folder / "node.toml").write_text(limited)
    assert load(folder / "node.toml", {}).tenants[0].limits.guesses_per_sign_in == 3
    unlimited = '[[tenants]]\nname = "demo"\niss = "other"\njwks_url = "https://example.com/"\n'
    assert "give both the same max_auth_age_s" in refused(folder, limited + unlimited)
    for key in ("max_auth_age_s", "guesses_per_sign_in"):
        assert f"tenants[0].{key}" in refused(folder, f"{GOOD}{key} = 0\n")


@pytest.mark.parametrize(
    ("old", "new", "names"),
    [
        ("[[tenants]]", "[[tenants]]\nmax_auth_age_s = 600", {"sign-in limits"}),
        ("[[tenants]]", "[[tenants]]\nany_device = true", {"token claims"}),
        ("[[tenants]]", '[[tenants]]\nkid = "new"', {"token keys"}),
        ("[[tenants]]", '[[tenants]]\nname = "other"', {"tenants"}),
        ("[hsm]", "drain_s = 3\n[hsm]", set()),
    ],
)
def test_changing_a_shared_setting_changes_only_its_digest(folder, old, new, names):
    path, found = folder / "node.toml", []
    for text in (GOOD, GOOD.replace(old, new)):
        path.write_text(text)
        found.append(digests(load(path, {}), ()).items())
    assert {name for name, _ in found[0] ^ found[1]} == names
