"""An external authority that signs with `openssl`, and certificates that have aged."""

from __future__ import annotations

import datetime as dt
import shlex

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from cluster.transport.certificates import to_pem
from quorumvault_admin.certs import key_pair
from quorumvault_engines.inputs.keys import read_private_key


class ExternalCa:
    """A root CA and an intermediate CA, whose files are in `folder`."""

    def __init__(self, folder) -> None:
        self.folder, self.root = folder, trustme.CA()
        intermediate = self.root.create_child_ca()
        intermediate.cert_pem.write_to_path(folder / "issuer.pem")
        intermediate.private_key_pem.write_to_path(folder / "issuer.key")

    def trust(self, ca_file) -> None:
        ca_file.with_suffix(".next").write_bytes(ca_file.read_bytes() + self.root.cert_pem.bytes())
        ca_file.with_suffix(".next").replace(ca_file)

    def command(self, options="", extension="", then="cat issuer.pem") -> str:
        (self.folder / "extensions").write_text(f"authorityKeyIdentifier=keyid\n{extension}\n")
        script = (
            'cd "$0" && openssl x509 -req -CA issuer.pem -CAkey issuer.key -copy_extensions copy '
            f"-extfile extensions -days $QUORUMVAULT_SIGN_DAYS {options} && {then}"
        )
        return shlex.join(["sh", "-c", script, str(self.folder)])


def age(directory, folder, days_left) -> None:
    """Reissue a certificate so that `days_left` of its 300 days remain."""
    path = directory / folder / "cert.pem"
    old, ends = key_pair.certificate(path), dt.datetime.now(dt.UTC) + dt.timedelta(days_left)
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), old.serial_number, extensions=[*old.extensions]
    )
    builder = builder.not_valid_before(ends - dt.timedelta(300)).not_valid_after(ends)
    key = read_private_key(directory / "offline" / "ca.key", "key")
    path.write_bytes(to_pem([builder.sign(key, hashes.SHA256())]))
