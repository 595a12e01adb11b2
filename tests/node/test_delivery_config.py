"""`[[sinks]]` and `[[subscriptions]]`: errors name the table, and secrets are never shown."""

from __future__ import annotations

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from typer.testing import CliRunner

from node.config.node_toml import ConfigError, load
from node.delivery.probe import probe_receivers
from quorumvault_cli.config import app
from tests.support.node.node_toml import node_toml
from tests.support.node.receiver import SECRET

TOKEN = "0123456789abcdef" * 2
SINK = '[[sinks]]\nname = "s"\n'
SUBSCRIPTION = '[[subscriptions]]\ntenant = "demo"\ntoken_file = "token"\n'


@pytest.fixture
def write(tmp_path):
    key = Ed25519PrivateKey.generate().public_key()
    pem = key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (tmp_path / "tenant.pem").write_bytes(pem)
    (tmp_path / "token").write_text(f"{TOKEN} \r\n", encoding="utf-16")
    (tmp_path / "secret").write_text(f"{SECRET}\r\n", encoding="utf-8-sig")
    (tmp_path / "short").write_text("hunter2")

    def written(tables):
        (tmp_path / "node.toml").write_text(node_toml(tables))
        return tmp_path / "node.toml"

    return written


@pytest.mark.parametrize(
    ("tables", "error"),
    [
        (SINK, "exactly one of"),
        (SINK + 'syslog = "udp://logs.test:514"', "write syslog as"),
        (SINK + 'syslog = "tls://logs.test"', "host:port"),
        (SINK + 'url = "https://me:hunter2@logs.test"', "without a user"),
        (SINK + 'url = "https://logs.test:99999"', "write url as"),
        (SINK + 'url = "http://logs.test"\nauthorization_file = "short"', "must begin with https"),
        (SINK + 'url = "https://logs.test"\nkey_file = "short"', "both cert_file and key_file"),
        (SINK + 'file = "a"\n' + SINK + 'file = "b"', "same name"),
        (SUBSCRIPTION.replace("demo", "dmeo"), "no such tenant; use one of .'demo'"),
        (SUBSCRIPTION.replace('"token"', '"short"'), "openssl rand -hex"),
        (SUBSCRIPTION.replace('"token"', '"absent"'), "token_file .*absent"),
        (SUBSCRIPTION * 2, "same tenant"),
        (SUBSCRIPTION + 'url = "https://app.test"', "both url and secret_file"),
        (SUBSCRIPTION + 'url = "https://app.test"\nsecret_file = "short"', "whsec_"),
    ],
)
def test_a_bad_table_is_refused(write, tables, error):
    with pytest.raises(ConfigError, match=rf"node.toml: s\w+\[\d\] .*{error}") as raised:
        load(write(tables), {})
    assert "hunter2" not in str(raised.value)


def test_config_show_gives_an_equivalent_file_without_secrets(write):
    sink = SINK + 'url = "https://logs.test"\nauthorization_file = "token"\n'
    file = write(sink + SUBSCRIPTION + 'url = "https://app.test"\nsecret_file = "secret"')
    config = load(file, {})
    assert config.subscriptions[0].tokens == (TOKEN,)
    shown = CliRunner().invoke(app, ["show", "--config", str(file)]).stdout
    assert not any(each in shown + repr(config) for each in (TOKEN, SECRET, r"\x01\x02"))
    file.write_text(shown)
    assert load(file, {}) == config


def test_validate_refuses_an_unreachable_sink_and_creates_no_file(write, tmp_path):
    command = ["validate", "--config", str(write(SINK + 'file = "logs/audit"'))]
    assert "sinks[0] ('s')" in str(CliRunner().invoke(app, command).exception)
    assert CliRunner().invoke(app, [*command, "--offline"]).exit_code == 0
    (tmp_path / "logs").mkdir()
    assert CliRunner().invoke(app, command).exit_code == 0
    assert not (tmp_path / "logs/audit").exists()


async def test_a_reload_contacts_only_new_addresses(write):
    without = load(write(""), {})
    file = write(SINK + 'file = "logs/audit"')
    await probe_receivers(file, load(file, {}), load(file, {}))
    with pytest.raises(ConfigError, match="No such file or directory; repair"):
        await probe_receivers(file, load(file, {}), without)
