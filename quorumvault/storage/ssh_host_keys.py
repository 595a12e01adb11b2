"""Finds a host in `known_hosts` files (see sshd(8)), and remembers its key at the first use.

A nightly job cannot ask about an unknown host, so it trusts the first key that it sees. That key
goes into a file of our own, because `ssh` must not come to trust a key that nobody has confirmed.
A server whose key is forgotten could be another one at each run, so it gets no password.
paramiko's reader of these files knows neither patterns nor markers.
"""

from __future__ import annotations

import base64
import contextlib
import fnmatch
import hashlib
import hmac
import logging
import os
import re
import shlex
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from quorumvault import _files, _platform
from quorumvault.storage.errors import StorageDenied

if TYPE_CHECKING:
    from collections.abc import Iterable

_LINE: Final = re.compile(r"\s*(?:@(\S+)\s+)?([^#\s]\S*)\s+(\S+)\s+(AAAA[\w+/=]+)")
UNKNOWN: Final = (
    "is not confirmed by a known_hosts file, and the SSH settings do not let it be trusted at its"
    " first use. Ask the server's administrator for the key, and add it there"
)
NOT_KEPT: Final = "cannot be saved, because the SSH settings have UserKnownHostsFile /dev/null"

log: Final = logging.getLogger("quorumvault.sftp")
_unsaved: Final[dict[tuple[Path, str], str]] = {}
"""The `known_hosts` lines that could not be saved, by file and host. They stay trusted until the
process ends."""


class Entry(NamedTuple):
    """A line of a `known_hosts` file. The marker is "", "cert-authority" or "revoked"."""

    marker: str
    kind: str
    key: str  # in base64
    file: Path
    line: int


def known_name(host: str, port: int, alias: str | None) -> str:
    """The name of a host in `known_hosts` files; `alias` is its `HostKeyAlias`."""
    return (alias or (host if port == 22 else f"[{host}]:{port}")).lower()


def entries(files: Iterable[str | Path], name: str) -> list[Entry]:
    """The entries for a host. Like OpenSSH, it skips unreadable files and malformed lines."""
    result = []
    for file in map(Path, files):
        text = ""
        with contextlib.suppress(OSError):
            text = file.read_text("utf-8-sig", "replace")
        for number, line in enumerate((text + _unsaved.get((file, name), "")).split("\n"), 1):
            if (found := _LINE.match(line)) and _names_host(found[2], name):
                result.append(Entry(found[1] or "", found[3], found[4], file, number))
    return result


def authority(kind: str, blob: bytes, name: str) -> str | None:
    """Return the key that has signed a host certificate, in base64.

    Returns None unless the certificate is valid now, and for this host.
    """
    with contextlib.suppress(ValueError, InvalidSignature, UnsupportedAlgorithm):
        line = kind.encode() + b" " + base64.b64encode(blob)
        certificate = serialization.load_ssh_public_identity(line)
        if (
            isinstance(certificate, serialization.SSHCertificate)
            and certificate.type is serialization.SSHCertificateType.HOST
            and certificate.valid_after <= time.time() < certificate.valid_before
            and not certificate.critical_options
            and matches(map(bytes.decode, certificate.valid_principals), name)
            # This is the type of an RSA authority, and also that of a signature with SHA-1.
            and blob.count(b"\0\0\0\7ssh-rsa") <= 1
        ):
            certificate.verify_cert_signature()
            form = serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
            return certificate.signature_key().public_bytes(*form).split()[1].decode()
    return None


def changed(name: str, fingerprint: str, old: Entry) -> StorageDenied:
    """The error for a host that shows another key than `old`."""
    remove = shlex.join(["ssh-keygen", "-f", str(old.file), "-R", name])
    return StorageDenied(
        f"the host key of {name} ({fingerprint}) differs from the one in {old.file}, line"
        f" {old.line}. Somebody may be posing as the server, so nothing was sent. If its"
        f" administrator confirms the new key, remove that line: {remove}"
    )


def password_withheld(name: str, why: str) -> StorageDenied:
    """The error for a login that needed the password. `why` says why the key is not saved."""
    return StorageDenied(
        f"the password was not sent, because the host key of {name} is unknown and {why}. Ask the"
        " server's administrator for the key, and add it to /etc/ssh/ssh_known_hosts"
    )


def own_file() -> Path:
    """The file with the keys that were trusted at their first use."""
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")  # noqa: PTH111 - never raises
    return Path(state, "quorumvault", "known_hosts")


def remember(name: str, kind: str, key: str) -> None:
    """Add a host's first key to `own_file`, and log its fingerprint."""
    digest = base64.b64encode(hashlib.sha256(base64.b64decode(key)).digest()).decode().rstrip("=")
    log.warning(
        "The host key of %s is trusted at its first use. Compare its fingerprint with the"
        " server's: %s SHA256:%s",
        *(name, kind, digest),
    )
    # The line break in front ends a line that an editor or a full disk has left open.
    _unsaved[own_file(), name] = f"\n{name} {kind} {key}\n"
    if why := save(name):
        log.warning("That key %s. Until it is saved, each run accepts any key.", why)


def save(name: str) -> str:
    """Write a host's key to `own_file` if it is not saved yet.

    Returns the reason if that fails, and otherwise "".
    """
    file = own_file()
    if not (line := _unsaved.get((file, name))):
        return ""
    try:
        _files.create_folder(file.parent)
        with contextlib.suppress(FileExistsError):
            os.close(_files.create_file(file))
        flags = os.O_WRONLY | os.O_APPEND | _platform.O_NOFOLLOW
        with os.fdopen(os.open(file, flags), "wb") as out:
            out.write(line.encode())
    except OSError as error:
        return f"cannot be saved in {file} ({error.strerror}; XDG_STATE_HOME sets the folder)"
    _unsaved.pop((file, name), None)
    return ""


def _names_host(hosts: str, name: str) -> bool:
    if hosts.startswith("|1|"):
        try:
            salt, digest = map(base64.b64decode, hosts.split("|")[2:])
        except ValueError:
            return False
        return hmac.digest(salt, name.encode(), "sha1") == digest
    return matches(hosts.lower().split(","), name)


def matches(patterns: Iterable[str], name: str) -> bool:
    """Whether a name fits one of OpenSSH's patterns, and none that begins with `!`."""
    escaped = (each.replace("[", "[[]") for each in patterns)
    fitting = [each for each in escaped if fnmatch.fnmatchcase(name, each.removeprefix("!"))]
    return bool(fitting) and not any(each.startswith("!") for each in fitting)
