"""Only a peer under the pinned authority gets a request, whatever the app has done to its TLS."""

from __future__ import annotations

import datetime as dt
import subprocess
from functools import partial

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from chaos.conformance.listeners import LOOPBACK, Listeners
from chaos.conformance.trial import Scenario, Trial
from chaos.conformance.vault import SEATS, HonestVault
from clients.tests.languages import JAVA, KOTLIN_BUILD, Driver
from clients.tests.support import ROOT
from cluster.transport import certificates
from cluster.transport.certificates import Authority
from quorumvault_engines.inputs.keys import private_pem

pytestmark = [pytest.mark.gate, pytest.mark.timeout(1800)]


def authority(name, issuer=None, *, may_sign=True, key=None, shift_days=0):
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    now = dt.datetime.now(dt.UTC) + dt.timedelta(shift_days)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(x509.load_pem_x509_certificate(issuer.cert_pem).subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(100))
        .not_valid_after(now + dt.timedelta(100))
        .add_extension(x509.BasicConstraints(ca=may_sign, path_length=None), critical=True)
        .sign(load_pem_private_key(issuer.key_pem, None) if issuer else key, hashes.SHA256())
    )
    return Authority(certificate.public_bytes(Encoding.PEM), private_pem(key))


def intermediates(root, count):
    chain = [root]
    for number in range(count):
        chain.insert(0, authority(f"intermediate {number}", chain[0]))
    return chain[:-1]


PINNED, NEXT, FOREIGN = authority("vault"), authority("next"), authority("company")
ACCEPTED = {
    "the pinned authority": [PINNED],
    "the second authority of the file": [NEXT],
    "four intermediates": intermediates(PINNED, 4),
}
REFUSED = {
    "a foreign authority": [FOREIGN],
    "a foreign intermediate": intermediates(FOREIGN, 1),
    "a foreign authority before a true chain": [FOREIGN, *intermediates(PINNED, 1), PINNED],
    "an authority with the pinned name": [authority("vault")],
    "a certificate that may not sign": [authority("operator", PINNED, may_sign=False)],
}
CHAINS = ACCEPTED | REFUSED
"""What a peer sends after its own certificate, beginning with the issuer of that."""


@pytest.fixture(scope="module", params=["further-authority", "no-refusal", "jvm"])
def client(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("host")
    if request.param == "jvm":
        path = f"{KOTLIN_BUILD}/*:{KOTLIN_BUILD}/lib/*:{folder}"
        source = ROOT / "clients/tests/java/drivers/TrustingEverything.java"
        command = ["javac", "-cp", path, "-d", folder, source]
        subprocess.check_call(command)
        return Driver(*JAVA, "-cp", path, source.stem)
    (folder / "foreign.pem").write_bytes(FOREIGN.cert_pem)
    program = ROOT / "clients/typescript/test/drivers/patched-node.js"
    return Driver("node", program, request.param, folder / "foreign.pem")


@pytest.fixture
def trial(client, tmp_path):
    listeners = Listeners(HonestVault(), tmp_path, PINNED)
    try:
        listeners.start()
        pinned = PINNED.cert_pem + NEXT.cert_pem
        listeners.ca.write_bytes(pinned)
        trial = Trial(Scenario("patched", "", "", "", lambda _: None), listeners, client)
        trial.task = partial(trial.task, ca_pem=pinned.decode())
        yield trial
    finally:
        listeners.stop()


def present(listeners, chain):
    for node in SEATS:
        own = certificates.issue(
            chain[0], uri=listeners.uris[node], hosts=[LOOPBACK], days=30, server=True, client=False
        )
        file = listeners.folder / "chain.pem"
        file.write_bytes(b"".join([own.key_pem, own.cert_pem, *(each.cert_pem for each in chain)]))
        listeners._contexts[node].load_cert_chain(file)


@pytest.mark.parametrize("chain", CHAINS)
def test_only_a_chain_to_a_pinned_authority_gets_a_request(trial, chain):
    present(trial.listeners, CHAINS[chain])
    result = trial.task("status", "ok" if chain in ACCEPTED else "unavailable")
    if chain in REFUSED:
        assert trial.calls == []
        assert result.message.lower().endswith("[certificate]")


def test_an_app_that_fakes_the_date_accepts_valid_intermediates(trial, monkeypatch):
    monkeypatch.setenv("NODE_OPTIONS", "--import=data:text/javascript,Date.now=()=>0")
    present(trial.listeners, CHAINS["four intermediates"])
    assert trial.task("status", "ok")


def test_an_expired_certificate_gets_no_request(trial, monkeypatch):
    monkeypatch.setattr(certificates, "_now", lambda: dt.datetime.now(dt.UTC) - dt.timedelta(40))
    present(trial.listeners, [PINNED])
    assert trial.task("status", "unavailable").message.lower().endswith("dates]")
    assert trial.calls == []


@pytest.mark.parametrize("shift_days", [-200, 200], ids=["expired", "not yet valid"])
def test_a_foreign_authority_cannot_renew_an_intermediate(trial, shift_days):
    key = ec.generate_private_key(ec.SECP256R1())
    out_of_date = authority("intermediate", PINNED, key=key, shift_days=shift_days)
    present(trial.listeners, [authority("intermediate", FOREIGN, key=key), out_of_date])
    trial.task("status", "unavailable")
    assert trial.calls == []
