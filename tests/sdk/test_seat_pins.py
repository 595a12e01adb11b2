"""A client follows a replaced node and a rotated authority, and counts each seat once."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from chaos.conformance.vault import CLUSTER, SEATS
from cluster.transport.certificates import create_authority, node_uri
from quorumvault import Endpoint, Vault, errors
from quorumvault._io.transport import PinnedNode


def certificate_of(node, own_id, seat):
    key = Ed25519PrivateKey.generate()
    units = [x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, f"seat {seat}")] if seat else []
    name = x509.Name([*units, x509.NameAttribute(NameOID.COMMON_NAME, str(own_id))])
    uri, now = x509.UniformResourceIdentifier(node_uri(CLUSTER, node)), datetime.now(UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now)
    builder = builder.add_extension(x509.SubjectAlternativeName([uri]), critical=False)
    return builder.sign(key, None).public_bytes(Encoding.DER)


def open_vault(served, *, pinned=True):
    urls = [(served.urls[n], n) for n in (1, 2, 3)]
    return Vault(
        [Endpoint(url, n, n) if pinned else url for url, n in urls],
        ca_file=served.ca,
        token="a-token",
        state_file=served.folder / "state.json",
        hazmat_identity_ksf=True,
    )


def replace(served, old, *, seat):
    served.vault.replaced[old] = 6
    served.certify(old, uri=node_uri(CLUSTER, 6), seat=seat)
    served.disconnect()


@pytest.mark.parametrize(
    ("pins", "node", "own_id", "seat", "accepted"),
    [
        ((3, 3), 3, 3, None, True),
        ((3, 3), 6, 6, 3, True),
        ((3, 3), 6, 6, 4, False),
        ((3, 3), 6, 6, None, False),
        ((3, None), 6, 6, 3, False),
        ((None, 3), 6, 6, 3, True),
        ((None, 3), 4, 4, 4, False),
        ((6, 3), 3, 3, 3, False),
        ((6, 3), 3, 6, 3, False),
        ((6, 3), 3, 7, 3, False),
        ((7, 3), 3, 6, 3, False),
    ],
)
def test_only_the_pinned_node_or_a_successor_in_its_seat_is_accepted(
    pins, node, own_id, seat, accepted
):
    certificate = certificate_of(node, own_id, seat)
    pin = PinnedNode(Endpoint("https://a.test", *pins), CLUSTER)
    if accepted:
        assert pin.check(certificate).node == node
    else:
        with pytest.raises(ssl.SSLCertVerificationError):
            pin.check(certificate)


@pytest.mark.parametrize(
    ("first_seat", "node", "seat", "accepted"),
    [
        (None, 3, None, True),
        (None, 4, None, False),
        (None, 2, 2, False),
        (None, 6, 3, True),
        (3, 4, None, False),
        (3, 6, 4, False),
        (3, 6, 3, True),
    ],
)
def test_the_first_certificate_at_a_bare_url_pins_its_node(first_seat, node, seat, accepted):
    pin = PinnedNode(Endpoint("https://a.test"), None)
    pin.check(certificate_of(3, 3, first_seat))
    if accepted:
        assert pin.check(certificate_of(node, node, seat)).node == node
    else:
        with pytest.raises(ssl.SSLCertVerificationError):
            pin.check(certificate_of(node, node, seat))


@pytest.mark.parametrize("pinned", [True, False])
def test_a_running_client_registers_through_a_replacement_node(served, pinned):
    with open_vault(served, pinned=pinned) as vault:
        vault.register("first")
        replace(served, 3, seat=3)
        assert vault.register("second", replace=True).confirmed


def test_two_nodes_of_one_seat_never_count_as_two_data_centers(served):
    replace(served, 3, seat=2)
    with (
        open_vault(served, pinned=False) as vault,
        pytest.raises(errors.Tampered, match="another seat than its certificate"),
    ):
        vault.register("first")
    assert served.vault.record is None


def test_a_running_client_reloads_its_authority_file(served):
    new = create_authority("new")
    with open_vault(served) as vault:
        vault.status()
        served.ca.write_text("half of a file")
        vault.status()
        served.ca.write_bytes(new.cert_pem)
        for node in SEATS:
            served.certify(node, authority=new)
        served.disconnect()
        assert vault.register("first").confirmed
