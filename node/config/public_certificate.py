"""The second certificate of the client listener, for clients that trust public authorities.

It is served only to clients that ask for one of its host names (SNI), and never under a name of the
node's own certificate: clients that pin the cluster's authority use those.
"""

from __future__ import annotations

import ssl
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cryptography import x509

from cluster.transport.certificates import CertificateError, replace_certificate, to_pem
from node.config import tls_files
from node.config.files import ConfigError
from quorumvault_engines.tls import new_context

if TYPE_CHECKING:
    from node.config.node_toml import NodeConfig


@dataclass(frozen=True, slots=True)
class PublicCertificate:
    """A certificate with its chain, ready for handshakes."""

    chain: tuple[x509.Certificate, ...]
    names: frozenset[str]
    """In lower case; `*.` stands for one label."""
    context: ssl.SSLContext = field(compare=False)
    key_pem: bytes = field(compare=False, repr=False)

    def __reduce__(self) -> tuple[object, ...]:
        return _load, (self.chain, self.names, self.key_pem)


def _load(
    chain: tuple[x509.Certificate, ...], names: frozenset[str], key_pem: bytes
) -> PublicCertificate:
    """Load a certificate into a new TLS context.

    No context is reused, so that a renewal may change the type of the key.
    """
    context = new_context(server=True)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    replace_certificate([context], to_pem(chain), key_pem)
    return PublicCertificate(chain, names, context, key_pem)


def read(config: NodeConfig, own: x509.Certificate) -> PublicCertificate | None:
    """The configured certificate, if any; `own` is the node's.

    Its dates are not checked: a missed renewal must not keep a voter from starting.

    Raises:
        ConfigError: it cannot be read, does not fit its key, or would never be served.

    """
    cert, key = config.clients.cert_file, config.clients.key_file
    if cert is None or key is None:
        return None
    chain, _, key_pem = tls_files.read_chain("clients", cert, key)
    names = _host_names(chain[0]) - _host_names(own)
    if not names:
        raise ConfigError(
            f"clients.cert_file {cert} has no host name beside those of tls.cert_file and would "
            "never be served; get a certificate for a name of its own"
        )
    try:
        return _load(chain, names, key_pem)
    except CertificateError:
        raise ConfigError(
            f"clients.key_file {key} does not load with clients.cert_file {cert}; "
            "use the key of this certificate"
        ) from None


def serve(
    listener: ssl.SSLContext, public: PublicCertificate | None, own: x509.Certificate
) -> None:
    """Use `public`, or no second certificate, in the new handshakes of a listener."""
    if public is None:
        listener.sni_callback = None
        return
    reserved = _host_names(own)

    def choose(connection: ssl.SSLObject, asked: str | None, _context: ssl.SSLContext) -> None:
        name = (asked or "").lower().removesuffix(".")
        if name not in reserved and public.names & {name, f"*.{name.partition('.')[2]}"}:
            connection.context = public.context

    listener.sni_callback = choose


def _host_names(certificate: x509.Certificate) -> frozenset[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, ValueError):
        return frozenset()
    return frozenset(name.lower() for name in names.get_values_for_type(x509.DNSName))
