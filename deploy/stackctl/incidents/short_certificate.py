"""Prints a copy of a certificate that expires within a minute. It runs in a container."""

import datetime as dt
import sys
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

LIFETIME = dt.timedelta(seconds=60)
"""The certificate's remaining lifetime.

The nodes need this time to load it, because they refuse a certificate that has already expired.
"""

if __name__ == "__main__":
    old = x509.load_pem_x509_certificate(sys.stdin.buffer.read())
    key = serialization.load_pem_private_key(Path("/ca.key").read_bytes(), None)
    if not isinstance(key, EllipticCurvePrivateKey):
        sys.exit("the stack's CA has an unexpected kind of key")
    dates = old.not_valid_before_utc, dt.datetime.now(dt.UTC) + LIFETIME
    new = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), old.serial_number, *dates, list(old.extensions)
    ).sign(key, hashes.SHA256())
    sys.stdout.buffer.write(new.public_bytes(serialization.Encoding.PEM))
