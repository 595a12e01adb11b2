"""Gets a certificate from an external authority, by a command of the operator's choice.

The command reads a signing request and prints a certificate chain. It never sees the private key.
An authority may change the requested names and usages according to its own templates, so the
certificate is compared with the request before it is stored.
"""

from __future__ import annotations

import os
import selectors
import shlex
import shutil
import subprocess
import tempfile
import time
from typing import IO, TYPE_CHECKING, Final, cast

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cluster.membership.cluster_file import split_address
from cluster.transport.certificates import CertificateError, Issued, create_authority, to_pem
from cluster.transport.chains import MAX_INTERMEDIATES, intermediates_of
from node.config.tls_files import try_handshake
from node.monitoring.untrusted import cut
from quorumvault_admin.create import LOCAL_HOSTS
from quorumvault_admin.errors import InvalidInputError, TimedOutError, UnreachableError
from quorumvault_engines.inputs.keys import parse_certificates, private_pem
from quorumvault_engines.processes import kill_session

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from quorumvault_admin.certs.holders import Holder

TIMEOUT_S: Final = 60.0
MAX_OUTPUT_BYTES: Final = 64 << 10
"""The size limit for the command's output. A chain of three certificates takes about 3 KiB."""
_REQUESTED: Final = (x509.SubjectAlternativeName, x509.KeyUsage, x509.ExtendedKeyUsage)
_USAGES: Final = {
    ExtendedKeyUsageOID.SERVER_AUTH: "serverAuth",
    ExtendedKeyUsageOID.CLIENT_AUTH: "clientAuth",
}


class SignCommand:
    """Runs the command of --sign-command. Its certificates must chain to a `trusted` authority."""

    def __init__(self, text: str, trusted: Sequence[x509.Certificate]) -> None:
        try:
            self._words = shlex.split(text)
        except ValueError as error:
            raise InvalidInputError(f"--sign-command: {error}; correct its quotes") from None
        program = next(iter(self._words), "")
        if shutil.which(program) is None:
            raise InvalidInputError(
                f"--sign-command: {program!r} is not an executable program; give its full path"
            )
        self._name = f"--sign-command {program}"  # without arguments, which may be secret
        self._trusted = trusted

    def issue(self, holder: Holder, days: int) -> Issued:
        """Generate a key, and have the command sign a certificate for it."""
        # A throwaway authority issues the certificate that we want. It serves as a model: the
        # signing request is built from it, and the command's certificate is compared with it.
        wanted = holder.issue(create_authority("model"), days)
        model = x509.load_pem_x509_certificate(wanted.cert_pem)
        key = ec.generate_private_key(ec.SECP256R1())
        addresses = holder.entry.addresses if holder.entry else {}
        used = {split_address(each)[0] for name, each in addresses.items() if name != "ops"}
        optional = {f"name {host}" for host in LOCAL_HOSTS if host not in used}
        variables = {"QUORUMVAULT_SIGN_NAME": holder.name, "QUORUMVAULT_SIGN_DAYS": str(days)}
        output = self._run(_request(model, key), variables)
        answer = parse_certificates(output, f"the output of {self._name}")
        try:
            chain = self._checked(answer, model, key, optional)
        except (
            CertificateError,
            ValueError,
            UnsupportedAlgorithm,
            x509.DuplicateExtension,
            x509.UnsupportedGeneralNameType,
        ) as error:
            raise InvalidInputError(
                f"the certificate from {self._name} is refused, and {holder.cert} is "
                f"unchanged: {cut(str(error), 600)} (docs/operate/external-ca.md)"
            ) from None
        return Issued(to_pem(chain), private_pem(key))

    def _checked(
        self,
        answer: list[x509.Certificate],
        model: x509.Certificate,
        key: ec.EllipticCurvePrivateKey,
        optional: set[str],
    ) -> list[x509.Certificate]:
        own, intermediates = answer[0], intermediates_of(answer)
        if own.public_key() != key.public_key():
            raise CertificateError(
                "it has another key; the command must print the signed certificate first"
            )
        if len(intermediates) > MAX_INTERMEDIATES:
            raise CertificateError(
                f"it has too many intermediates; the command may print at most {MAX_INTERMEDIATES}"
            )
        wanted, got = _claims(model), _claims(own)
        differences = [f"lacks {each}" for each in sorted(wanted - got - optional)]
        differences += [f"adds {each}" for each in sorted(got - wanted)]
        if differences:
            raise CertificateError(
                f"it {', '.join(differences)}; correct the authority's role or template"
            )
        chain = [own, *intermediates]
        try:
            try_handshake(
                Issued(to_pem(chain), private_pem(key)),
                self._trusted,
                server="usage serverAuth" in wanted,
                client="usage clientAuth" in wanted,
            )
        except CertificateError as error:
            raise CertificateError(
                f"TLS does not accept it ({error}); check that the command prints the "
                "intermediates after it, that ca.pem has the root, and that the clock is right"
            ) from None
        return chain

    def _run(self, request: bytes, variables: Mapping[str, str]) -> bytes:
        """Run the command and return its output. It writes its own messages to our stderr."""
        deadline = time.monotonic() + TIMEOUT_S
        with tempfile.TemporaryFile() as stdin:
            stdin.write(request)
            stdin.seek(0)
            with subprocess.Popen(
                self._words,
                stdin=stdin,
                stdout=subprocess.PIPE,
                env={**os.environ, **variables},
                start_new_session=True,
            ) as process:
                try:
                    output = self._read(cast("IO[bytes]", process.stdout), deadline)
                    code = process.wait(deadline - time.monotonic())
                except (TimeoutError, subprocess.TimeoutExpired):
                    raise TimedOutError(
                        f"{self._name} did not end within {TIMEOUT_S:g} s: check that the "
                        "authority answers, and that the command asks for no password"
                    ) from None
                finally:
                    if process.returncode is None:
                        kill_session(process.pid)
        if code != 0:
            raise UnreachableError(
                f"{self._name} ended with exit code {code}, so the certificate was not renewed: "
                "see its messages above"
            )
        return output

    def _read(self, stdout: IO[bytes], deadline: float) -> bytes:
        output = b""
        with selectors.DefaultSelector() as selector:
            selector.register(stdout, selectors.EVENT_READ)
            while selector.select(deadline - time.monotonic()):
                if not (piece := os.read(stdout.fileno(), MAX_OUTPUT_BYTES)):
                    return output
                output += piece
                if len(output) > MAX_OUTPUT_BYTES:
                    raise InvalidInputError(
                        f"{self._name} printed more than {MAX_OUTPUT_BYTES:,} bytes: let it "
                        "print only the chain"
                    )
        raise TimeoutError


def _request(model: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> bytes:
    extensions = [each for each in model.extensions if isinstance(each.value, _REQUESTED)]
    builder = x509.CertificateSigningRequestBuilder(model.subject, extensions)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


def _claims(certificate: x509.Certificate) -> set[str]:
    """List the fields of a certificate that nodes and clients rely on, worded for a message."""
    claims = {
        each.rfc4514_string()
        for each in certificate.subject
        if each.oid in (NameOID.COMMON_NAME, NameOID.ORGANIZATIONAL_UNIT_NAME)
    }
    for extension in certificate.extensions:
        match extension.value:
            case x509.SubjectAlternativeName() as names:
                claims |= {f"name {each.value}" for each in names}
                if len(names.get_values_for_type(x509.UniformResourceIdentifier)) > 1:
                    claims.add("a second URI")
            case x509.ExtendedKeyUsage() as usages:
                claims |= {f"usage {_USAGES.get(each, each.dotted_string)}" for each in usages}
            case x509.KeyUsage(digital_signature=True):
                claims.add("usage digitalSignature")
            case x509.BasicConstraints(ca=True):
                claims.add("CA:TRUE")
    return claims
