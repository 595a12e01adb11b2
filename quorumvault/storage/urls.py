"""Parses and compares storage URLs, and checks object names; no access to a network.

Object names consist of letters, digits, `-`, `_`, `.` and `/`. Anything else that a provider lists
belongs to somebody else and is ignored. `StorageUrl.safe_url` and `StorageUrl.redact` keep the
secrets in a URL or an option out of every message (I11).
"""

from __future__ import annotations

import contextlib
import os
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote, urlsplit

from quorumvault.storage.errors import StorageError
from quorumvault.storage.messages import Message, Remedy
from quorumvault.storage.redaction import redact, secrets_of
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import is_loopback, parse_bool

if TYPE_CHECKING:
    from collections.abc import Mapping

FOLDER_SCHEMES: Final = ("file", "local")
"""The schemes of a URL that names a folder on this machine.

`deploy/site/quorumvault` and `deploy/stackctl` run without this package, so a test compares their
copies with this list.
"""
_NAME: Final = re.compile(
    r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,199}(?:/[A-Za-z0-9_-][A-Za-z0-9._-]{0,199}){0,7}"
)
_PREFIX: Final = re.compile(r"(?:[A-Za-z0-9_-][A-Za-z0-9._-]*/?)*")
_PROTOCOL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://")
_IPV6: Final = re.compile(r"\[[0-9A-Fa-f:.]+\]")
_PORT: Final = re.compile(r"[0-9]{1,5}")
_DAV: Final = {"webdav": "http", "dav": "http", "webdavs": "https", "davs": "https"}
_SYNONYMS: Final = {"s3a": "s3", "gcs": "gs", "abfs": "az", "abfss": "az", "ssh": "sftp"}
_USUAL_PORTS: Final = {"sftp": ":22", "smb": ":445", "ftp": ":21"}
_HOSTS: Final = frozenset(_USUAL_PORTS)  # their URLs begin with a host, not with a bucket
_PLACE_OPTIONS: Final = ("endpoint_url", "account_name")
"""The options that determine which storage a URL refers to, unlike credentials or time limits."""
_SWITCHES: Final = frozenset({
    "plain_http", "retry", "trust_env", "follow_redirects", "anon", "use_ssl", "requester_pays",
    "version_aware", "allow_agent", "look_for_keys", "compress", "tls", "encrypt",
})  # fmt: skip
"""Options to convert to bool: the providers' packages would read the text "false" as true."""


def is_name(name: str) -> bool:
    """Whether an object that this package stored could have this name."""
    return _NAME.fullmatch(name) is not None


def check_name(name: str) -> str:
    """Return the object name if it is valid, and otherwise raise ValueError."""
    if not is_name(name):
        raise ValueError("not a valid object name")
    return name


def check_prefix(prefix: str) -> tuple[str, str]:
    """Split into the folder to list ("" is the root) and the start of the names in it.

    Raises:
        ValueError: no object name can begin with it.

    """
    if _PREFIX.fullmatch(prefix) is None:
        raise ValueError("not a prefix of valid object names")
    folder, _, start = prefix.rpartition("/")
    return folder, start


@dataclass(frozen=True, slots=True)
class StorageUrl:
    """A parsed storage URL.

    Attributes:
        protocol: "folder", "webdav", "gdrive", or fsspec's name ("s3", "sftp" …).
        address: the folder's path, the server's URL for WebDAV, else the URL as given.
        path: the decoded path on the WebDAV server, or the path in Drive; "" for other protocols.
        safe_url: the URL without secrets, for messages.
        options: for the provider's package.
        secrets: texts that no message may contain.

    """

    protocol: str
    address: str = field(repr=False)
    path: str
    safe_url: str
    options: dict[str, object] = field(repr=False)
    secrets: tuple[str, ...] = field(repr=False)

    def redact(self, text: str) -> str:
        """A provider's message without secrets: one line of at most 200 characters."""
        return redact(text, self.secrets)


def parse_url(url: str, options: Mapping[str, object] | None = None) -> StorageUrl:
    """Parse a storage URL; a plain or relative path is a folder.

    Raises:
        StorageError: no storage can have this URL; the message says what to write instead.

    """
    try:
        options = with_booleans(options or {}, "the storage option")
    except InputError as error:
        raise StorageError(str(error)) from error
    _check_spelling(url)
    if not url.strip() or "\0" in url:
        raise StorageError("no storage given: name a folder or a URL such as s3://bucket/phone")
    if "::" in _IPV6.sub("", url) and _PROTOCOL.search(url):
        raise StorageError(
            "a storage URL can't be chained (`::`): a cache in between would hide what is stored"
        )
    match = _PROTOCOL.match(url)
    protocol = match[1].lower() if match else "file"
    if protocol in FOLDER_SCHEMES:
        return _folder(url, match is not None, options)
    check_url(url)
    url = f"{protocol}://{url.partition('://')[2]}"
    safe_url = _without_secrets(url)
    secrets = secrets_of(url, options)
    if protocol in _DAV:
        return _webdav(url, _DAV[protocol], safe_url, options, secrets)
    if protocol in {"http", "https"}:
        raise StorageError(
            f"{safe_url} is not writable: for a WebDAV server write"
            f" {'webdavs' if protocol == 'https' else 'webdav'}://…, for an S3-compatible one"
            " s3://bucket/prefix with the option endpoint_url"
        )
    if not url.partition("://")[2].strip("/"):
        raise StorageError(f"{safe_url} names no bucket, host or folder")
    if protocol == "gdrive":
        return _drive(url, safe_url, options, secrets)
    if protocol in {"s3", "s3a"} and "@" in url.partition("://")[2].partition("/")[0]:
        raise StorageError(
            f"{safe_url}: S3 takes no password in its URL; give the options key and secret, or"
            " AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment"
        )
    return StorageUrl(protocol, url, "", safe_url, options, secrets)


def describe_url(url: str) -> StorageUrl:
    """Parse a URL without its options. The result is only for display, not for connecting."""
    is_dav = "://" in url and url.partition("://")[0].lower() in _DAV
    return parse_url(url, {"plain_http": True} if is_dav else None)


def with_booleans(options: Mapping[str, object], what: str) -> dict[str, object]:
    """The options, with a bool for each switch; InputError if one has another value."""
    found = dict(options)
    for name, value in options.items():
        if name in _SWITCHES and value is not None:
            found[name] = parse_bool(value, f"{what} {name}")
        elif name == "verify":
            with contextlib.suppress(InputError):  # the value may also be the path of a CA file
                found[name] = parse_bool(value, name)
    return found


def _check_spelling(url: str) -> None:
    """Refuse a misspelt URL that would be taken for a local folder; quotes no secret of it."""
    if re.match(r"[A-Za-z]:(?!//)|\\\\", url):
        cause = "a Windows path: write the path at which that disk is mounted here"
    elif re.match("[\"'\u2018-\u201e]", url):
        cause = "in quotes: remove them"
    elif re.match(r"[\w.-]+@[\w.-]+:", url):
        cause = "USER@HOST:PATH: write sftp://USER@HOST/PATH"
    elif match := re.match(r"([^\W\d][\w.+-]*):(?!//|:.*://)", url):
        cause = f"{match[1]}:… without //: for a URL write {match[1]}://…"
    else:
        return
    raise StorageError(f"the storage is {cause}; for a folder of this name, put ./ in front")


def check_url(url: str) -> None:
    """Refuse a URL with an unescaped `/`, `?` or `#` in its user name or password.

    Such a URL can't be split into its parts, so a message could quote a piece of the password.

    Raises:
        StorageError: quotes no part of the URL.

    """
    if _PROTOCOL.match(url) is None:
        return
    authority = url.partition("://")[2].partition("/")[0]
    _, colon, port = _IPV6.sub("", authority).rpartition(":")
    ambiguous = bool(colon) and "@" not in authority and not _PORT.fullmatch(port)
    try:
        urlsplit(url)
    except ValueError:  # its message would quote the URL
        ambiguous = True
    if (ambiguous and not authority.startswith("arn:")) or set("?#") & set(
        authority.rpartition("@")[0]
    ):
        raise StorageError(
            f"{url.partition('://')[0]}://… is not a valid URL: its host and port are ambiguous."
            " Give a user name or password that has /, ? or # as a storage option, not in the URL"
        )


def same_storage(
    first: str,
    second: str,
    first_options: Mapping[str, object] | None = None,
    second_options: Mapping[str, object] | None = None,
) -> bool:
    """Whether two URLs name one storage, however they are written.

    `/mnt/x/` equals `file:///mnt/x`, and `S3://b/p` equals `s3://b/p/`. Credentials are ignored,
    except the user name at a WebDAV server, where each user may have other files.
    """
    if (first, first_options) == (second, second_options):
        return True  # without a look at the disk, which may hang
    try:
        return place(first, first_options) == place(second, second_options)
    except StorageError:  # a URL can't be parsed, perhaps because an option is missing
        return first == second


def place(url: str, options: Mapping[str, object] | None) -> tuple[object, ...]:
    """The parts of a URL and its options that say which storage it is; they have no secret."""
    location = parse_url(url, options)
    if location.protocol == "folder":
        return "folder", os.path.realpath(location.address)
    if location.protocol == "webdav":
        auth = location.options.get("auth")
        return "webdav", location.address, location.path, auth[0] if isinstance(auth, tuple) else ""
    if location.protocol == "gdrive":
        option = location.options.get
        return (
            "gdrive",
            location.path,
            str(option("account", "")).lower(),
            option("spaces", "drive"),
            option("root_file_id", "root"),
        )
    protocol = _SYNONYMS.get(location.protocol, location.protocol)
    authority, _, path = location.address.partition("://")[2].partition("/")
    authority = authority.rpartition("@")[2] if protocol in _HOSTS else authority
    inner = location.options.get("client_kwargs")
    found = {**(inner if isinstance(inner, dict) else {}), **location.options}
    chosen = (str(found.get(name) or "").rstrip("/") for name in _PLACE_OPTIONS)
    host = authority.lower() if protocol in _HOSTS else authority
    host = host.removesuffix(_USUAL_PORTS.get(protocol, ""))
    return protocol, host, path.partition("?")[0].rstrip("/"), *chosen


def absolute_url(url: str) -> str:
    """Normalise a typed URL for saving: strip white space, and make a path absolute.

    Raises:
        StorageError: it looks like a misspelt URL, or a path on another machine.

    """
    stripped = url.removeprefix("\ufeff").strip()
    if stripped != url and not os.path.isdir(os.path.expanduser(url)):  # noqa: PTH111, PTH112 - it may have backups
        url = stripped
    _check_spelling(url)
    if "://" in url or "::" in url or not url.strip():
        return url
    return exact_url(os.path.abspath(os.path.expanduser(url)))  # noqa: PTH100, PTH111 - keeps links


def folder_path(url: str) -> str:
    """Remove the scheme from a folder's URL. A path or any other URL is returned unchanged."""
    match = _PROTOCOL.match(url)
    return url[match.end() :] if match and match[1].lower() in FOLDER_SCHEMES else url


def exact_url(url: str) -> str:
    """Append a slash if the URL ends in white space, so that `absolute_url` does not strip it."""
    return f"{url}/" if url[-1:].isspace() else url


def _folder(url: str, has_protocol: bool, options: dict[str, object]) -> StorageUrl:  # noqa: FBT001
    path = url.partition("://")[2] if has_protocol else url
    if has_protocol:
        if not path.startswith("/"):
            raise StorageError(
                f"{url} has a host or a relative path: write file:///full/path, or just the path"
            )
        path = unquote(path)
    if options:
        raise StorageError(f"a folder takes no options, but got {', '.join(sorted(options))}")
    if not has_protocol:
        path = os.path.expanduser(path)  # noqa: PTH111 - a str, as address is
    path = os.path.abspath(path)  # noqa: PTH100 - without following the last symlink
    return StorageUrl("folder", path, "", path, {}, ())


def _drive(
    url: str, safe_url: str, options: dict[str, object], secrets: tuple[str, ...]
) -> StorageUrl:
    parts = [part for part in url.partition("://")[2].split("/") if part]
    if safe_url != url or {".", ".."} & set(parts) or re.search("[\ud800-\udfff]", url):
        raise StorageError(
            f"{safe_url} is not a path of folders: write gdrive://FOLDER/FOLDER, and give the"
            " account and its credentials as options"
        )
    return StorageUrl("gdrive", url, "/".join(parts), safe_url, options, secrets)


def _webdav(
    url: str, scheme: str, safe_url: str, options: dict[str, object], secrets: tuple[str, ...]
) -> StorageUrl:
    parts = urlsplit(url)
    try:
        host, port = parts.hostname, parts.port
    except ValueError as error:
        raise StorageError(f"{safe_url} is not a valid URL: {error}") from error
    if not host:
        raise StorageError(f"{safe_url} names no host: write webdavs://host/folder")
    path = unquote(parts.path).strip("/")
    if parts.query or parts.fragment or set("#?%") & set(path):
        raise StorageError(f"{safe_url}: a WebDAV folder can't have #, ? or % in its name")
    user, password = options.pop("username", None), options.pop("password", None)
    if parts.username is not None and "auth" not in options:
        user = unquote(parts.username) if user is None else user
        password = unquote(parts.password or "") if password is None else password
    if user is None and password is not None:
        raise StorageError(f"{safe_url}: the option password needs the option username too")
    if user is not None:
        options["auth"] = (str(user), str(password or ""))
    elif isinstance(options.get("auth"), list):
        options["auth"] = tuple(map(str, options["auth"]))  # type: ignore[call-overload]
    plain_http = options.pop("plain_http", is_loopback(host))
    if scheme == "http" and "auth" in options and not plain_http:
        why = (
            f"{safe_url} would send the password unencrypted: write webdavs://, or set the option "
        )
        remedy = Remedy("allow-plain-http", "plain_http")
        raise StorageError(Message(why, remedy, " if the network is private"))
    bracketed = f"[{host}]" if ":" in host else host
    usual = port in {None, 443 if scheme == "https" else 80}
    server = f"{scheme}://{bracketed}" + ("" if usual else f":{port}")
    return StorageUrl("webdav", server, path, safe_url, options, secrets)


def _without_secrets(url: str) -> str:
    protocol, _, rest = url.partition("://")
    authority, slash, path = rest.partition("/")
    if "@" in authority:
        authority = "…@" + authority.rpartition("@")[2]
    place, question, _ = f"{authority}{slash}{path}".partition("?")
    return f"{protocol}://{place}{'?…' if question else ''}"
