"""The Kotlin package accepts what the JVM's TLS accepts, and names a setting that stops it."""

from __future__ import annotations

import ssl

import pytest

from chaos.conformance.listeners import LOOPBACK, Listeners
from chaos.conformance.trial import Scenario, Trial
from chaos.conformance.vault import SEATS, HonestVault
from clients.tests.languages import KOTLIN, Driver
from clients.tests.test_patched_tls import PINNED, intermediates
from cluster.transport import certificates

pytestmark = [pytest.mark.gate, pytest.mark.timeout(1800)]


@pytest.fixture
def listeners(tmp_path):
    listeners = Listeners(HonestVault(), tmp_path, PINNED)
    try:
        listeners.start()
        yield listeners
    finally:
        listeners.stop()


def trial(listeners, *options):
    client = Driver(KOTLIN[0], *options, *KOTLIN[1:])
    return Trial(Scenario("tls", "", "", "", lambda _: None), listeners, client)


def present(listeners, order):
    """Let the nodes send their intermediates in this order, in which 0 is the lowest."""
    chain = intermediates(PINNED, len(set(order)))
    file = listeners.folder / "chain.pem"
    for node in SEATS:
        own = certificates.issue(
            chain[0], uri=listeners.uris[node], hosts=[LOOPBACK], days=30, server=True, client=False
        )
        file.write_bytes(own.key_pem + own.cert_pem + b"".join(chain[at].cert_pem for at in order))
        listeners._contexts[node].load_cert_chain(file)


@pytest.mark.parametrize("order", [(1, 0), (2, 0, 3, 1), (0, 1, 0)], ids=str)
def test_intermediates_may_come_in_any_order(listeners, order):
    present(listeners, order)
    trial(listeners).task("status", "ok")


@pytest.mark.parametrize(
    ("setting", "value", "fields"),
    [
        ("jdk.tls.client.cipherSuites", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", {}),
        ("jdk.tls.namedGroups", "misspelt", {}),
        ("jdk.tls.client.SignatureSchemes", "rsa_pss_rsae_sha256", {}),
        ("javax.net.ssl.trustStore", "NONE", {"ca_pem": None}),
    ],
)
def test_a_setting_that_stops_every_handshake_is_named(listeners, setting, value, fields):
    message = (
        trial(listeners, f"-D{setting}={value}").task("status", "unavailable", **fields).message
    )
    assert setting in message
    assert "Try again" not in message


def test_an_algorithm_that_the_platform_forbids_is_named(listeners, tmp_path):
    present(listeners, (0, 1))
    (tmp_path / "security").write_text("jdk.certpath.disabledAlgorithms=SHA256 usage TLSServer\n")
    option = f"-Djava.security.properties={tmp_path}/security"
    message = trial(listeners, option).task("status", "unavailable").message
    assert "SHA256withECDSA" in message
    assert "jdk.certpath.disabledAlgorithms" in message


@pytest.mark.parametrize("entry", ["ecdsa_secp256r1_sha256", "ECDSA", "EC keySize < 384"])
def test_a_forbidden_signature_scheme_is_named(listeners, tmp_path, entry):
    (tmp_path / "security").write_text(f"jdk.tls.disabledAlgorithms=SSLv3, {entry}\n")
    option = f"-Djava.security.properties={tmp_path}/security"
    message = trial(listeners, option).task("status", "unavailable").message
    assert "jdk.tls.disabledAlgorithms" in message
    assert "Try again" not in message


def test_harmless_settings_are_not_blamed_if_the_nodes_end_the_handshake(listeners):
    for context in listeners._contexts.values():
        context.sni_callback = lambda *_: ssl.ALERT_DESCRIPTION_HANDSHAKE_FAILURE
    option = "-Djdk.tls.client.SignatureSchemes=ed25519,ecdsa_secp256r1_sha256"
    assert "Try again" in trial(listeners, option).task("status", "unavailable").message
