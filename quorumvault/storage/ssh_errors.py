"""Explains why an SSH login failed, from the messages that `ssh` has printed.

The exit code is no help, because it is 255 for every cause. Only a failure of the network is
temporary. Every other one lasts until somebody acts.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from quorumvault.storage import ssh_host_keys
from quorumvault.storage.errors import StorageDenied, StorageError
from quorumvault.storage.ssh_config import USER_CONFIG

if TYPE_CHECKING:
    from quorumvault.storage.urls import StorageUrl

TOO_MANY_KEYS: Final = "It hung up after too many attempts; set IdentitiesOnly."
NETWORK: Final = re.compile(
    r"Connection refused|timed out|is unreachable|is down|No route to host|Could not resolve"
    r"|in name resolution|Name or service not known|not responding",
    re.IGNORECASE,
)
_CUT: Final = re.compile(r"Connection (to .* )?(closed|reset)|Broken pipe|connection abort")
_LIMIT: Final = re.compile(r"(?i)(too many|maximum) .*(connections|logins|sessions|clients|users)")
_NOISE: Final = re.compile(r"[@*]|Warning: Permanently added|no such identity")
_KEY_PROBLEM: Final = re.compile(r"Load key |Permissions 0|.* disabled to avoid man-in-the-middle")


def no_credential(
    location: StorageUrl, findings: list[str], *, too_many: bool = False
) -> StorageDenied:
    """The error for a refused login, with the sentences that may explain it."""
    advice = (
        f"Check the credentials: name the key as IdentityFile in {USER_CONFIG}, or in the storage"
        " option key_filename. A key with a passphrase needs ssh-agent, or the option passphrase"
    )
    if urlsplit(location.address).password:
        advice += ". A password in the URL is not percent-decoded, so prefer the option password"
    refusal = f"{location.safe_url} accepted no key or password."
    error = StorageDenied(" ".join([refusal, *dict.fromkeys(findings), advice]))
    error._ssh_login = "too-many-keys" if too_many else "refused"  # noqa: SLF001 - not for apps
    return error


def no_sftp(url: str, why: str) -> StorageDenied:
    """The error for a server that accepts the login, but then does not speak SFTP."""
    return StorageDenied(
        f"{url} accepted the login, but did not start SFTP: {why}. Enable SFTP for this account,"
        " and make sure that its shell prints nothing at the start"
    )


def explain(
    location: StorageUrl, output: str, status: int, name: str, known: list[ssh_host_keys.Entry]
) -> Exception:
    """The error for the messages and exit code of `ssh`; a ConnectionError if waiting may help.

    `name` is the server's name in `known_hosts` files, and `known` has its entries there.
    """
    url = location.safe_url
    lines = [each for each in output.splitlines() if each.strip() and not _NOISE.match(each)]
    causes = [each for each in lines if not _CUT.search(each)]
    quoted = location.redact(" ".join(causes[-2:] or lines)).rstrip(".") or f"exit code {status}"
    if "Host key verification failed" in output or "revoked by file" in output:
        old = [each for each in known if not each.marker]
        if old and f"Host key for {name} has changed" in output:
            shown = location.redact("".join(re.findall(r"(?m)^(?:SHA256|MD5):[\w+/:]+", output)))
            return ssh_host_keys.changed(name, shown, old[0])
        if f"is known for {name} and" in output:
            return StorageDenied(f"the host key of {name} {ssh_host_keys.UNKNOWN}")
        return StorageDenied(
            f"ssh refused a host key on the way to {url}: {quoted}. Nothing was sent. Ask that"
            " server's administrator for its key, and check it by connecting once with sftp"
        )
    if refusal := re.search(r".*: Permission denied \(.*|.*[Tt]oo many authentication", output):
        findings = [each for each in lines if _KEY_PROBLEM.match(each)]
        too_many = "too many" in refusal[0].lower()
        findings.append(TOO_MANY_KEYS if too_many else refusal[0])
        return no_credential(location, [*map(location.redact, findings)], too_many=too_many)
    if "Unable to negotiate" in output:
        return StorageDenied(
            f"{url} shares no algorithm with ssh: {quoted}. Update the server, or allow its"
            f" algorithm for this host in {USER_CONFIG}, for example: HostKeyAlgorithms +ssh-rsa"
        )
    if _LIMIT.search(quoted) and "subsystem request" not in quoted:
        return ConnectionError(f"the server has a limit on connections: {quoted}")
    if "subsystem request failed" in output or 0 <= status < 255:  # the server's exit code
        return no_sftp(url, quoted)
    # A proxy that fails says why, and ssh then only sees a closed connection without an address.
    has_proxy_failed = bool(causes) and "UNKNOWN port 65535" in output
    if NETWORK.search(output) or (_CUT.search(output) and not has_proxy_failed):
        return ConnectionError(quoted)
    return StorageError(
        f"ssh cannot connect to {url}: {quoted}. Check the address and the SSH settings with sftp"
    )
