"""Turns the exceptions of disks and providers into `StorageError`s, and tells transient ones apart.

Each provider's package has its own exception classes. They are recognised by HTTP status, error
code, errno and class name, so that no package has to be imported. A message names the operation and
the object, quotes the provider on one line without secrets, and gives the next step.
"""

from __future__ import annotations

import errno
import os
import re
import traceback
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault.storage.errors import (
    Damaged,
    NotDownloaded,
    NotThere,
    StorageDenied,
    StorageError,
    StorageFull,
    StorageUnreachable,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.storage.urls import StorageUrl

MAX_CAUSES: Final = 10
PATCHED_SSL: Final = (
    "the app has patched ssl after the storage's package was imported. Call truststore's or"
    " gevent's patch before all other imports"
)

_FULL_ERRNO: Final = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}
_DENIED_ERRNO: Final = {errno.EACCES, errno.EPERM, errno.EROFS}
_UNREACHABLE_ERRNO: Final = {
    errno.ETIMEDOUT,
    errno.ECONNREFUSED,
    errno.ECONNRESET,
    errno.ECONNABORTED,
    errno.EPIPE,
    errno.EHOSTUNREACH,
    errno.EHOSTDOWN,
    errno.ENETUNREACH,
    errno.ENETDOWN,
    errno.ENETRESET,
    errno.ENOTCONN,
    errno.ESTALE,
    errno.ENODEV,
    errno.ENXIO,
}
_STATUS_KINDS: Final = {
    404: "missing",
    410: "missing",
    416: "past end",
    423: "locked",
    429: "busy",
    507: "full",
    509: "capped",  # "Bandwidth Limit Exceeded" at web hosts
    **dict.fromkeys((401, 403, 407), "denied"),
    # Temporary failures: the same request may succeed later.
    **dict.fromkeys((408, 425, 500, 502, 503, 504, *range(520, 525)), "unreachable"),
}
_STATUS_ADVICE: Final[dict[int | None, str]] = {
    405: ". Check the address, and that the server allows this (nginx: dav_ext_methods)",
    413: ". Let the server accept uploads of at least 5 MiB (nginx: client_max_body_size)",
    503: ". A server also answers this at its limit on requests or connections",
}
_WORD_KINDS: Final = {
    "archived": re.compile(r"InvalidObjectState|BlobArchived|archived blob"),
    # Checked before a full disk, because Google also says "Quota exceeded" for a rate limit.
    "busy": re.compile(
        r"slow ?down|(?:rate|daily|request) ?limit|too many requests|reduce your request rate"
        r"|download ?quota|(?:queries|requests|calls) per|per (?:second|minute)"
        r"|ServerBusy|over the account limit",  # Azure
        re.IGNORECASE,
    ),
    "full": re.compile(
        r"quota ?exceeded|storage ?full|disk (?:is )?full|insufficient ?storage|no space left"
        r"|storage ?quota|over ?quota|not enough (?:space|storage)|storage limit"
        r"|storage[ _]cap[ _]exceeded"
        r"|(?:teamDriveFile|numChildrenInNonRoot|activeItemCreation)LimitExceeded",
        re.IGNORECASE,
    ),
    # Backblaze's daily limits, and the monthly ones of WebDAV providers.
    "capped": re.compile(r"cap[ _]exceeded|bandwidth ?limit|TrafficRateExhausted", re.IGNORECASE),
    "checksum": re.compile(
        r"SignatureDoesNotMatch.*Invalid argument|x-amz-(?:sdk-)?checksum|XAmzContentSHA256Mismatch"
    ),
}
_CHECKSUM_ADVICE: Final = (
    ". It probably refuses checksums: set the storage option config_kwargs to"
    ' {"request_checksum_calculation": "when_required"}'
)
_SSH_ENDED: Final = re.compile(r"Socket is closed|transport shut down|Authentication timeout")
_HTTPX_HINT: Final = re.compile(r" for url '\S*'|\s*For more information check: \S+")
"""httpx repeats the URL and appends a link to a page about HTTP, which helps no user."""
_DENIED_CODES: Final = {
    "AccessDenied",
    "AccountProblem",
    "AllAccessDisabled",
    "AuthorizationHeaderMalformed",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "RequestTimeTooSkewed",
    "SignatureDoesNotMatch",
}
_DENIED_CLASSES: Final = {
    "AuthenticationException",
    "CredentialRetrievalError",
    "DefaultCredentialsError",
    "NoAuthTokenError",
    "NoCredentialsError",
    "PartialCredentialsError",
    "PasswordRequiredException",
    "ProfileNotFound",
    "RefreshError",
    "TokenRetrievalError",
    "UnauthorizedSSOTokenError",
}
_UNREACHABLE_CLASSES: Final = {
    "BadGatewayError",
    "ClientConnectionError",
    "ClientPayloadError",
    "ConnectionError",
    "EOFError",
    "HTTPClientError",
    "IncompleteRead",
    "IncompleteReadError",
    "NoValidConnectionsError",
    "ParseError",
    "ResponseParserError",
    "SSHException",
    "TransportError",
    "gaierror",
}
_TIMEOUT_CLASSES: Final = {"ConnectTimeoutError", "ReadTimeoutError", "TimeoutException"}


@dataclass(frozen=True, slots=True)
class Failure:
    """What an exception means.

    Attributes:
        kind: "missing" (the object), "no bucket", "past end" (of the object), "denied", "full",
            "unreachable", "timeout" (the request may still be running at the provider), "busy" (a
            rate limit), "capped" (a limit for a day or a month), "locked", "archived" (the object
            must be restored first), "checksum" (the server knows none) or "other".
        text: the exception's message, which may contain secrets.
        status: the HTTP status, if there is one.

    """

    kind: str
    text: str
    status: int | None = None


def classify(error: BaseException) -> Failure:
    """Classify an exception by itself and its causes."""
    details = _details(error)
    text = details.text
    if any(map(_is_recursion_in_ssl, _causes(error))):
        return Failure("other", PATCHED_SSL)
    if any("SSLCertVerification" in name or "CertificateError" in name for name in details.classes):
        dated = "has expired" in details.words or "not yet valid" in details.words
        doubt = ", or this machine's clock is wrong" if dated else ""
        return Failure("unreachable", f"its certificate is not trusted ({text}){doubt}")
    if details.status is not None and str(details.status) not in text:
        code = f", {details.code}" if details.code and not details.code.isdigit() else ""
        text = f"{text} (HTTP {details.status}{code})"
    kind = _response_kind(details) or _connection_kind(details)
    return Failure(kind, "no answer in time" if kind == "timeout" else text, details.status)


def detach(error: BaseException, handled: BaseException | None) -> None:
    """Keep `classify` from treating the unrelated exception `handled` as a cause of `error`.

    Python links every exception to the one that the caller was handling when it was raised.
    """
    for cause in _causes(error):
        if handled is not None and cause.__context__ is handled:
            cause.__suppress_context__ = True


def is_limit(error: BaseException) -> bool:
    """Whether the cause is a provider's limit on requests or traffic."""
    return classify(error).kind in {"busy", "capped"}


@dataclass(frozen=True, slots=True)
class _Details:
    text: str
    words: str
    classes: set[str]
    errnos: set[int]
    status: int | None
    code: str


def _details(error: BaseException) -> _Details:
    chain = list(_causes(error))
    codes = [code for cause in chain if (code := _s3_code(cause))]
    code = next((code for code in codes if not code.isdigit()), "".join(codes[:1]))
    text = next((str(cause) for cause in reversed(chain) if str(cause)), type(error).__name__)
    return _Details(
        text=_HTTPX_HINT.sub("", text),
        words=" ".join([*map(str, chain), code]),
        classes={cls.__name__ for cause in chain for cls in type(cause).__mro__},
        errnos={
            cause.errno for cause in chain if isinstance(cause, OSError) and cause.errno is not None
        },
        status=next((status for cause in chain if (status := _status(cause)) is not None), None),
        code=code,
    )


def _response_kind(details: _Details) -> str:
    """The kind of an error that the provider reported; "" if it reported none."""
    status = details.status or 0
    if 0 < status < 400:
        return ""
    if status in {423, 429}:  # these statuses take priority over the message text
        return _STATUS_KINDS[status]
    # S3: a conflicting request is running, or an upload paused for too long (status 400).
    if (status == 409 and details.code) or details.code == "RequestTimeout":
        return "unreachable"
    for kind, words in _WORD_KINDS.items():
        if words.search(details.words) and (status or kind == "full"):
            return kind
    if details.errnos & _FULL_ERRNO:
        return "full"
    if details.code in _DENIED_CODES:
        return "denied"
    if details.code == "NoSuchBucket":
        return "no bucket"
    if status == 409 or "ResourceNotFound" in details.classes:  # WebDAV: no such folder
        return "missing"
    return _STATUS_KINDS.get(status, "")


def _connection_kind(details: _Details) -> str:
    """The kind of an error raised by the connection or by the provider's package."""
    classes = details.classes
    if _SSH_ENDED.search(details.words):  # paramiko has no class or errno for these
        return "unreachable"
    if classes & _DENIED_CLASSES:
        return "denied"
    if "NewConnectionError" in classes:  # urllib3 derives it from its class for timeouts
        return "unreachable"
    if "TimeoutError" in classes or classes & _TIMEOUT_CLASSES:
        return "timeout"
    if classes & _UNREACHABLE_CLASSES or details.errnos & _UNREACHABLE_ERRNO:
        return "unreachable"
    if "PermissionError" in classes or details.errnos & _DENIED_ERRNO:
        return "denied"
    if "FileNotFoundError" in classes:
        return "missing"
    return "other"


def provider_error(
    error: BaseException, location: StorageUrl, action: str, name: str
) -> StorageError:
    """The `StorageError` for an exception of a provider's package; `action` is a verb."""
    failure = classify(error)
    text = location.redact(failure.text).removesuffix(".")
    url = location.safe_url
    name = name or "the storage"
    if text == "Failure" and action in {"write", "create"}:  # all that SFTP 3 says of a full disk
        return _full(url, action, name, 'the server says only "Failure", as it does when full')
    match failure.kind:
        case "missing":
            return NotThere(f"{name} does not exist in {url}")
        case "no bucket":
            return no_bucket(url)
        case "denied":
            is_skewed = _details(error).code == "RequestTimeTooSkewed"
            what = "this machine's clock" if is_skewed else "the credentials and their permissions"
            return StorageDenied(f"{url} refused to {action} {name}: {text}. Check {what}")
        case "full":
            return _full(url, action, name, text)
        case "unreachable" | "timeout":
            advice = _STATUS_ADVICE.get(failure.status, "")
            return StorageUnreachable(
                f"{url} failed to {action} {name}: {text}. Try again when it is reachable{advice}"
            )
        case "busy" | "capped":
            step = "raise that cap at the provider, or " if failure.kind == "capped" else ""
            return StorageUnreachable(
                f"{url} has a limit on requests or traffic, and failed to {action} {name}: {text}."
                f" Nothing is full: {step}try again later"
            )
        case "locked":
            return StorageUnreachable(
                f"{url} failed to {action} {name}, because it is locked: {text}. Another program"
                " uses it, or an upload was cut off. Locks end by themselves, most within an hour:"
                " try again then"
            )
        case "archived":
            return StorageUnreachable(
                f"{url} keeps {name} in an archive tier, where nothing can be read: {text}. Restore"
                " it at the provider first, then try again"
            )
        case _:
            advice = _STATUS_ADVICE.get(failure.status, "")
            advice = _CHECKSUM_ADVICE if failure.kind == "checksum" else advice
            return StorageError(f"{url} failed to {action} {name}: {text}{advice}")


def disk_error(error: OSError, location: StorageUrl, action: str, name: str) -> StorageError:
    """The `StorageError` for what the operating system reported about a storage folder."""
    text = os.strerror(error.errno) if error.errno else str(error)
    url = location.safe_url
    name = name or "the folder"
    if error.errno in _FULL_ERRNO:
        return _full(url, action, name, text)
    if error.errno == errno.EDEADLK:  # how macOS refuses to read an evicted file
        return NotDownloaded(
            f"{name} exists in {url}, but is not downloaded to this device. Have the app that"
            " synchronises the folder download all of it and keep it, then try again"
        )
    if error.errno in {errno.ENOENT, errno.ENOTDIR} and action != "write":
        return NotThere(f"{name} does not exist in {url}")
    failed = f"can't {action} {name} in {url}"
    if error.errno in {errno.ELOOP, errno.ENOTDIR, errno.EISDIR, errno.EEXIST}:
        return StorageError(
            f"{failed}: something else is in its place ({text})."
            " Move it away, or choose another folder"
        )
    if error.errno in _DENIED_ERRNO:
        return StorageDenied(
            f"{failed}: {text}. Check the folder's owner and permissions, and that the disk is not"
            " mounted read-only"
        )
    if error.errno in _UNREACHABLE_ERRNO or error.errno == errno.EIO:
        return StorageUnreachable(f"{failed}: {text}. Check the disk or the mounted share")
    return StorageError(f"{failed}: {text}")


def wrong_options(error: Exception, location: StorageUrl) -> StorageError:
    """The error for a provider's package that refuses the storage's options."""
    why = location.redact(str(error))
    return StorageError(f"{location.safe_url} can't be used with these options: {why}")


def no_bucket(url: str) -> StorageError:
    """The error for a bucket or container that does not exist."""
    return StorageError(f"{url} names a bucket that does not exist: create it, or correct the name")


def _full(url: str, action: str, name: str, text: str) -> StorageFull:
    return StorageFull(
        f"{url} has no room left to {action} {name}: {text}. Free some space, then try again"
    )


def _causes(error: BaseException) -> Iterator[BaseException]:
    cause: BaseException | None = error
    for _ in range(MAX_CAUSES):
        if cause is None:
            return
        yield cause
        cause = cause.__cause__ or (None if cause.__suppress_context__ else cause.__context__)


def _is_recursion_in_ssl(error: BaseException) -> bool:
    """Whether this is a RecursionError inside the `ssl` module.

    The property setters of `ssl.SSLContext` recurse for ever if a library has replaced that class.
    """
    frames = traceback.walk_tb(error.__traceback__ if isinstance(error, RecursionError) else None)
    return any(frame.f_globals.get("__name__") == "ssl" for frame, _ in frames)


def _status(error: BaseException) -> int | None:
    """The HTTP status in an exception of botocore, httpx, aiohttp, Google's or Azure's package."""
    response = getattr(error, "response", None)
    if isinstance(response, dict):
        metadata = response.get("ResponseMetadata")
        status = metadata.get("HTTPStatusCode") if isinstance(metadata, dict) else None
        return status if isinstance(status, int) else None
    for holder in (error, response):
        for attribute in ("status_code", "status", "code"):
            status = getattr(holder, attribute, None)
            if isinstance(status, int) and 100 <= status <= 599:
                return status
    return 403 if str(error).startswith("Forbidden: ") else None  # gcsfs gives only this word


def _s3_code(error: BaseException) -> str:
    response = getattr(error, "response", None)
    inner = response.get("Error") if isinstance(response, dict) else None
    code = inner.get("Code") if isinstance(inner, dict) else None
    return code if isinstance(code, str) else ""


def too_large(name: str, size: int, limit: int) -> Damaged:
    """The error for an object that is larger than an object of its kind can be."""
    return Damaged(
        f"{name} is damaged: it has {size} bytes, at most {limit} are possible", objects=(name,)
    )
