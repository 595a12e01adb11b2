"""Reads a plain SSH configuration for the built-in login, and refuses every other.

A setting that was ignored could send a password to the wrong server. So each setting for the host
must be followed, or be known not to matter. This module runs no command.
"""

from __future__ import annotations

import glob
import os
import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quorumvault.storage.errors import StorageDenied, StorageError
from quorumvault.storage.ssh_host_keys import matches

if TYPE_CHECKING:
    from collections.abc import Iterator

USER_CONFIG: Final = "~/.ssh/config"
SYSTEM_CONFIG: Final = "/etc/ssh/ssh_config"
DEFAULT_KEYS: Final = ("~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519")
NO_CONFIG: Final = "none"
MAX_INCLUDE_DEPTH: Final = 16  # as in OpenSSH
_FOLLOWED: Final = re.compile(
    r"(user|identityfile|preferredauthentications) .+|port \d+|(hostname|hostkeyalias) [^%$]+"
    r"|userknownhostsfile ([^%$]|%[hpr])+|globalknownhostsfile [^%$]+"
    r"|(identitiesonly|(pubkey|password|kbdinteractive)authentication) (yes|no)"
    r"|stricthostkeychecking (yes|ask|accept-new|no|off)"
    r"|(identityagent|certificatefile) ([^%]|%[dhpr])+|proxycommand ([^%]|%[%hnpr])+"
    r"|nohostauthenticationforlocalhost (yes|no)|proxyjump none|(checkhostip|verifyhostkeydns) no"
)
_HARMLESS: Final = re.compile(
    r"addkeystoagent|batchmode|compression|connecttimeout|control\w+|\w*forward\w*|gssapi\w+"
    r"|hashknownhosts|ignoreunknown|loglevel|requesttty|se(nd|t)env|serveralive\w+|tcpkeepalive"
    r"|updatehostkeys|usekeychain|visualhostkey|ciphers|kexalgorithms|macs|protocol|ipqos"
    r"|addressfamily|connectionattempts|escapechar|\w*(local|remote)command|rekeylimit"
)
"""The settings that may be ignored, because they affect neither which server is contacted nor which
credentials it gets."""
_LISTS: Final = frozenset({"identityfile", "certificatefile"})
_SETTING: Final = re.compile(r"\s*([A-Za-z0-9]+)[\s=]+(\S.*)")


def config_files(option: str | None) -> list[str]:
    """The configuration files, given the storage option `ssh_config`."""
    if option is None:
        return [*filter(os.path.exists, (os.path.expanduser(USER_CONFIG), SYSTEM_CONFIG))]  # noqa: PTH111 - works without a home too
    if option == NO_CONFIG:
        return []
    if not os.path.exists(path := os.path.abspath(os.path.expanduser(option))):  # noqa: PTH100, PTH110, PTH111
        raise unusable("the file of the option ssh_config", "it does not exist")
    return [path]


def expand(path: str, host: str, port: object, user: str) -> str:
    """A path of the configuration, with its variables and the usual tokens replaced."""
    tokens = {"%%": "%", "%d": "~", "%h": host.lower(), "%p": str(port), "%r": user}
    path = re.sub("%.", lambda found: tokens.get(found[0], found[0]), path)
    return os.path.expanduser(os.path.expandvars(path))  # noqa: PTH111 - works without a home too


def unusable(file: str, why: str) -> StorageError:
    """Return the error for a configuration file that cannot be used.

    `why` must not quote the file's content, because the user may have named a key file by mistake.
    """
    return StorageError(
        f"cannot use {file}: {why}. Correct it, or ignore it with the storage option"
        f" ssh_config={NO_CONFIG}"
    )


def look_up(host: str, files: list[str], advice: str) -> dict[str, list[str]]:
    """Read the SSH settings that apply to a host; raises StorageError.

    The result maps each setting's name, in lower case, to the words of its value.
    """
    found: dict[str, list[str]] = {}
    read: list[os.stat_result] = []
    for file in files:
        folder = str(Path(file).parent) if file == SYSTEM_CONFIG else "~/.ssh"
        for place, name, words in _settings(host, found, read, file, folder):
            key = name.lower()
            if _HARMLESS.fullmatch(key) or (key in found and key not in _LISTS):
                continue  # the first value counts
            if not _FOLLOWED.fullmatch(" ".join([key, *words])):
                what = " ".join([name, *filter(str.isalpha, words)]) if key == "match" else name
                raise StorageDenied(
                    f"{what} in {place} {advice}. If this server needs none of your SSH settings,"
                    f" set the storage option ssh_config={NO_CONFIG}"
                )
            if key == "proxycommand" and words != ["none"] and not all(map(_is_trusted, read)):
                raise StorageDenied(
                    f"{name} in {place} is not run, because another user may be able to change the"
                    " SSH configuration. Correct its permissions, or run this command as that user"
                )
            found.setdefault(key, []).extend(words)
            if key.startswith("proxy"):
                found["proxycommand"] = found["proxyjump"] = words
    return found


def _is_trusted(file: os.stat_result) -> bool:
    """Whether only this user and root can change a file, as `ssh` requires."""
    return os.name == "posix" and file.st_uid in {0, os.geteuid()} and not file.st_mode & 0o022


def _settings(
    host: str,
    found: dict[str, list[str]],
    read: list[os.stat_result],
    file: str,
    folder: str,
    *,
    depth: int = 0,
) -> Iterator[tuple[str, str, list[str]]]:
    """Yield (location, name, words) for each setting in a file that applies to the host.

    Every `Match` line that this module cannot evaluate is yielded too. The status of each file that
    is read is appended to `read`.
    """
    if depth > MAX_INCLUDE_DEPTH:
        raise unusable(file, "it includes itself")
    try:
        with Path(file).open(encoding="utf-8-sig", errors="surrogateescape") as opened:
            read.append(os.fstat(opened.fileno()))
            lines = opened.read().splitlines()
    except OSError as error:
        raise unusable(file, str(error.strerror)) from None
    applies = True
    filled = {at: line for at, line in enumerate(lines, 1) if line.partition("#")[0].strip()}
    for number, line in filled.items():
        if not (setting := _SETTING.fullmatch(line)) or not (words := _words(setting[2])):
            raise unusable(file, f"line {number} is not understood")
        key = setting[1].lower()
        if key == "host":
            applies = matches(words, host)
        elif key == "match" and len(words) == 2 and words[0].lower() in {"host", "originalhost"}:
            name = found.get("hostname", [host])[0] if words[0].lower() == "host" else host
            applies = matches(words[1].lower().split(","), name.lower())
        elif applies and key == "include" and not {"%", "$"} & {*"".join(words)}:
            paths = (os.path.join(*map(os.path.expanduser, (folder, each))) for each in words)  # noqa: PTH118
            for each in (name for path in paths for name in sorted(glob.glob(path))):  # noqa: PTH207
                yield from _settings(host, found, read, each, folder, depth=depth + 1)
        elif applies or key == "match":
            is_command = key == "proxycommand" and words != ["none"]  # a shell will split it
            yield f"{file}, line {number},", setting[1], [setting[2]] if is_command else words


def _words(value: str) -> list[str]:
    """Split a setting's value into words, up to any comment; empty if a quote is not closed."""
    try:
        before = re.match(r"""(?:"[^"]*"|'[^']*'|(?!\s#).)*""", value)
        return shlex.split(before[0].replace("\\", "\\\\")) if before else []
    except ValueError:
        return []
