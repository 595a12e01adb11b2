"""A phone with a slow clock accepts a new certificate, and the backdating changes nothing else."""

from __future__ import annotations

import datetime as dt
from types import SimpleNamespace
from uuid import uuid4

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.verification import PolicyBuilder, Store

from cluster.transport import certificates
from node.config import tls_files
from quorumvault_admin.deploy import plan

HOUR, DAY = dt.timedelta(hours=1), dt.timedelta(days=1)
AUTHORITY = certificates.create_authority("test")
NOW = dt.datetime.now(dt.UTC).replace(microsecond=0)


def current(at, days=398):
    uri = certificates.node_uri(uuid4(), 1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certificates, "_now", lambda: at)
        issued = certificates.issue(
            AUTHORITY, uri=uri, hosts=["node.test"], days=days, server=True, client=True
        )
    return x509.load_pem_x509_certificate(issued.cert_pem)


def of_release_0_4(at, days=398):
    model = current(at, days)
    kept = [each for each in model.extensions if each.oid != x509.PrivateKeyUsagePeriod.oid]
    dates = at - dt.timedelta(minutes=10), at + days * DAY
    builder = x509.CertificateBuilder(
        model.issuer, model.subject, model.public_key(), 1, *dates, kept
    )
    key = serialization.load_pem_private_key(AUTHORITY.key_pem, None)
    return builder.sign(key, hashes.SHA256())


def test_a_clock_that_is_47_hours_slow_accepts_a_new_certificate_and_authority():
    store = Store(x509.load_pem_x509_certificates(AUTHORITY.cert_pem))
    phone = PolicyBuilder().store(store).time(NOW - 47 * HOUR)
    assert phone.build_server_verifier(x509.DNSName("node.test")).verify(current(NOW), [])


@pytest.mark.parametrize("days", [823, 824, 825])
def test_the_backdating_stays_within_the_limit_of_apple(days):
    certificate = current(NOW, days)
    assert certificate.not_valid_after_utc == NOW + days * DAY
    assert not tls_files.validity_problem("it", tls_files.validity(certificate))


@pytest.mark.parametrize("days", [1, 3, 398, 825])
@pytest.mark.parametrize("make", [current, of_release_0_4])
def test_a_certificate_is_due_after_two_thirds_of_its_days(make, days):
    assert abs(tls_files.due_at([make(NOW, days)]) - (NOW + days * DAY * 2 / 3)) < HOUR


@pytest.mark.parametrize("newer_by", [-DAY, -HOUR, HOUR, DAY], ids=str)
@pytest.mark.parametrize("ours", [current, of_release_0_4])
@pytest.mark.parametrize("theirs", [current, of_release_0_4])
def test_only_a_newer_certificate_is_deployed(tmp_path, ours, theirs, newer_by):
    path = tmp_path / "cert.pem"
    path.write_bytes(certificates.to_pem([ours(NOW + newer_by)]))
    machine = SimpleNamespace(
        certificate=certificates.to_pem([theirs(NOW)]), certificate_written=NOW.timestamp()
    )
    assert plan._is_current(path, machine) == (newer_by > dt.timedelta())
