"""The key exchange that a TLS server chooses, read from its ServerHello (RFC 8446, 4.1.3).

The `ssl` module reports the key exchange only from Python 3.15 on, so this module parses the
ServerHello itself. That message is the server's first answer and is not encrypted, so there is no
need to complete the handshake.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import struct
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from cluster.transport import dial
from cluster.transport.certificates import CertificateError, replace_certificate
from cluster.transport.server_name import RECORD_HEAD_BYTES, hello_bytes
from quorumvault_admin.doctor.judge import ok
from quorumvault_engines.tls import new_context

if TYPE_CHECKING:
    import socket

    from cluster.transport.certificates import Issued
    from quorumvault_admin.doctor.facts import Finding

HYBRID: Final = {
    0x11EB: "SecP256r1MLKEM768",
    0x11EC: "X25519MLKEM768",
    0x11ED: "SecP384r1MLKEM1024",
}
GROUPS: Final = {23: "P-256", 24: "P-384", 25: "P-521", 29: "X25519", 30: "X448", **HYBRID}
"""The names of the key exchange groups, by their numbers in IANA's registry."""
SERVER_HELLO: Final = 2
KEY_SHARE: Final = 51
SESSION_ID_AT: Final = 38
"""The offset of the session id, after the message's type, length, version and 32 random bytes."""
TIMEOUT_S: Final = 4.0
"""The time for TCP and the answer at each address."""


class _Choice(NamedTuple):
    group: str

    def abort(self) -> None:
        """Do nothing, because the connection is closed already."""


def with_listener(url: str) -> str | None:
    """Return the TLS key exchange group that the listener at this URL chooses.

    Return None if the listener does not answer.
    """
    try:
        parts = urlsplit(url)
        asking = dial.connect(parts.hostname or "", parts.port or 443, _ask, limit_s=TIMEOUT_S)
        return asyncio.run(asking).group
    except (OSError, ValueError):
        return None


async def _ask(destination: dial.Destination, channel: socket.socket) -> _Choice:
    loop, answer = asyncio.get_running_loop(), b""
    with channel:
        await loop.sock_sendall(channel, _client_hello(destination.host.removesuffix(".")))
        while (missing := hello_bytes(answer) - len(answer)) and (
            more := await loop.sock_recv(channel, missing)
        ):
            answer += more
    if (group := _group(answer[RECORD_HEAD_BYTES:])) is None:
        raise ValueError("the answer is not a ServerHello of TLS 1.3")
    return _Choice(group)


def on_this_machine(pair: Issued) -> list[Finding]:
    """Report the group that this machine's TLS library chooses, by a handshake in memory."""
    context = new_context(server=True)
    try:
        replace_certificate([context], pair.cert_pem, pair.key_pem)
    except CertificateError:
        return []  # the certificate checks already report this error
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    incoming.write(_client_hello(None))
    with contextlib.suppress(ssl.SSLError):
        context.wrap_bio(incoming, outgoing, server_side=True).do_handshake()
    group = _group(outgoing.read()[RECORD_HEAD_BYTES:])
    return [] if group is None else [finding({group: "clients and peers that offer it"})]


def finding(partners: dict[str, str]) -> Finding:
    """Return a finding that names each TLS key exchange group, and who negotiated it.

    A group that is not post-quantum causes no warning, because it depends on the version of OpenSSL
    on both sides and not on the node's configuration.
    """
    found = "; ".join(
        f"{group} with {whom}" + (" (post-quantum)" if group in HYBRID.values() else "")
        for group, whom in partners.items()
    )
    if partners.keys() - HYBRID.values():
        found += (
            "; a post-quantum exchange needs OpenSSL 3.5 on both sides, "
            f"and this machine has {ssl.OPENSSL_VERSION}"
        )
    return ok("key exchange", found)


def _client_hello(host: str | None) -> bytes:
    context = new_context()
    context.check_hostname = False
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=host).do_handshake()
    return outgoing.read()


def _group(hello: bytes) -> str | None:
    """Read the group from the key_share extension of a ServerHello or a HelloRetryRequest."""
    with contextlib.suppress(IndexError, struct.error):
        # After the session id come the cipher, the compression, and the extensions' length.
        at = SESSION_ID_AT + 1 + hello[SESSION_ID_AT] + 5
        while hello[0] == SERVER_HELLO:
            kind, length, group = struct.unpack_from("!HHH", hello, at)
            if kind == KEY_SHARE:
                return GROUPS.get(group, f"group {group}")
            at += 4 + length
    return None
