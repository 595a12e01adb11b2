"""Opens the fsspec file system of a storage URL, and connects it again after a failure.

The packages' own retries and listing caches are switched off; `calls` has its own retries.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import ssl
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from fsspec import get_filesystem_class
from fsspec.core import url_to_fs

from quorumvault.storage.errors import StorageError
from quorumvault.storage.event_loop import storage_loop
from quorumvault.storage.failures import PATCHED_SSL, classify, provider_error
from quorumvault.storage.pool import Pool, naming_limits
from quorumvault.storage.traffic import Traffic, limit_unsent

if TYPE_CHECKING:
    import socket

    from fsspec import AbstractFileSystem

    from quorumvault.storage.calls import RetryPolicy
    from quorumvault.storage.urls import StorageUrl

CONNECT_S: Final = 20.0
LOGIN_S: Final = 4 * CONNECT_S  # paramiko has no time limit for its last step
CLOSE_S: Final = 5.0
S3: Final = frozenset({"s3", "s3a"})
SFTP: Final = frozenset({"sftp", "ssh"})
SINGLE: Final = SFTP | {"ftp"}
"""Protocols whose package has one connection, which two threads must not use at once."""
_PACKAGES: Final = {
    **dict.fromkeys(S3, "'aiobotocore>=3.1' 's3fs>=2026.1'"),
    **dict.fromkeys(SFTP, "'paramiko>=5.1,<6'"),
    **dict.fromkeys(("gs", "gcs"), "gcsfs"),
    **dict.fromkeys(("az", "abfs", "abfss"), "adlfs"),
    "webdav": "'webdav4[fsspec]>=0.10'",
    "smb": "smbprotocol",
    "dropbox": "dropboxdrivefs",
    "oci": "ocifs",
}
logging.getLogger("paramiko").addHandler(logging.NullHandler())  # or each cut prints a traceback


class Connections:
    """The file systems of one storage.

    With most packages, all threads share one file system. The packages in `SINGLE` are not
    thread-safe and do not reconnect, so each call borrows its own file system from a `Pool`.

    Attributes:
        root: the path of the storage in its file system.
        traffic: for `Calls`.

    Raises:
        StorageError: wrong options, a missing package, or an unreachable server.

    """

    def __init__(self, location: StorageUrl, retries: RetryPolicy) -> None:
        self._location = location
        self._retries = retries
        self.traffic = None if location.protocol in {"webdav", *SFTP} else Traffic()
        require_package(location)
        try:
            fs, root = self._open()
        except StorageError:
            raise
        except Exception as error:  # each package has its own exceptions
            if classify(error).kind != "other":
                raise provider_error(error, location, "open", "") from error
            why = location.redact(str(error))
            raise StorageError(
                f"{location.safe_url} can't be used with these options: {why}"
            ) from error
        self._first, self.root = fs, root.rstrip("/")
        is_single = location.protocol in SINGLE
        self._pool = Pool(fs, lambda: self._open()[0], _close) if is_single else None

    def one(self) -> contextlib.AbstractContextManager[AbstractFileSystem]:
        """A file system for one call."""
        return self._pool.one() if self._pool else contextlib.nullcontext(self._first)

    def close(self) -> None:
        """Close the connections that are not in use, if the package can."""
        if self._pool:
            self._pool.close()
        elif self._location.protocol not in S3:
            _close(self._first)
        elif self.traffic and self.traffic.moved_s:  # or `s3` would look for credentials first
            with contextlib.suppress(TimeoutError, RuntimeError):  # A forked process has no loop.
                loop, client = self._first.loop, self._first.s3
                asyncio.run_coroutine_threadsafe(_disconnect(client), loop).result(CLOSE_S)

    def _open(self) -> tuple[AbstractFileSystem, str]:
        """Open the package's file system; raises its exceptions."""
        location, call_s = self._location, self._retries.call_s
        options: dict[str, Any] = {**location.options, "skip_instance_cache": True}
        if location.protocol == "webdav":
            return _open_webdav(location.address, options, call_s), location.path
        if location.protocol in SFTP:
            return _open_sftp(location, options, call_s)
        if location.protocol in S3 and self.traffic:
            return _open_s3(location.address, options, self.traffic)
        return _open_url(location.address, options)


async def _disconnect(client: contextlib.AbstractAsyncContextManager[object]) -> None:
    """Close the connections of an S3 client, which s3fs leaves to the garbage collector.

    Entering the client again opens nothing, and lets s3fs leave it once more without an error.
    """
    await client.__aexit__(None, None, None)
    await client.__aenter__()


def _close(fs: AbstractFileSystem) -> None:
    # webdav4 has `client.http.close`, and paramiko has `client.close`.
    with contextlib.suppress(AttributeError):
        getattr(fs.client, "http", fs.client).close()


def require_package(location: StorageUrl) -> None:
    """Raise `StorageError` if fsspec does not know the protocol, or lacks its package."""
    protocol = location.protocol
    try:
        get_filesystem_class(protocol)
    except ImportError as error:
        package = _PACKAGES.get(protocol)
        hint = f"pip install {package}" if package else location.redact(str(error))
        raise StorageError(
            f"{location.safe_url} needs a package that is not installed: {hint}"
        ) from error
    except ValueError as error:
        raise StorageError(
            f"{location.safe_url}: unknown protocol {protocol}://; docs/backup/storage.md lists the"
            " supported ones"
        ) from error


def _open_url(url: str, options: dict[str, Any]) -> tuple[AbstractFileSystem, str]:
    kind = get_filesystem_class(url.partition("://")[0])
    if "loop" in inspect.signature(kind.__init__).parameters:
        options = {"loop": storage_loop(), **options}
    fs, root = url_to_fs(url, **options)
    fs.dircache.use_listings_cache = False
    return fs, root


def _open_webdav(url: str, options: dict[str, Any], call_s: float) -> AbstractFileSystem:
    from quorumvault.storage.webdav_login import Login  # noqa: PLC0415 - httpx is optional

    def trace(event: str, details: dict[str, Any]) -> None:
        if event.endswith("connect_tcp.complete"):
            limit_unsent(details["return_value"].get_extra_info("socket"))

    if isinstance(options.get("auth"), tuple):
        options["auth"] = Login(*options["auth"])
    hooks = {"request": [lambda request: request.extensions.update(trace=trace)]}
    defaults = {"timeout": call_s, "retry": False, "event_hooks": hooks}
    return get_filesystem_class("webdav")(url, **defaults | options)


def _open_sftp(
    location: StorageUrl, options: dict[str, Any], call_s: float
) -> tuple[AbstractFileSystem, str]:
    from quorumvault.storage.sftp import open_sftp  # noqa: PLC0415 - paramiko is optional

    limits = dict.fromkeys(("timeout", "banner_timeout", "auth_timeout"), CONNECT_S)
    log_in = partial(open_sftp, location, limits | options, LOGIN_S, call_s)
    return naming_limits(lambda: Traffic().watch(log_in, LOGIN_S))


def _open_s3(url: str, options: dict[str, Any], traffic: Traffic) -> tuple[AbstractFileSystem, str]:
    context_class = ssl.SSLContext

    def new_socket(address: tuple[Any, ...]) -> socket.socket:
        # aiohttp verifies nothing once the class of the package's context has been replaced.
        if ssl.SSLContext is not context_class:
            raise ssl.SSLCertVerificationError(0, PATCHED_SSL)
        return traffic.new_socket(address)

    given = options.get("config_kwargs")
    config = {
        "retries": {"total_max_attempts": 1},
        "connect_timeout": CONNECT_S,
        "max_pool_connections": 32,  # the default of 10 would hold up `Storage.parallel_requests`
        "read_timeout": None,  # it would begin while the upload is still in buffers
        **(given if isinstance(given, dict) else {}),
    }
    config["connector_args"] = {
        "keepalive_timeout": 12,  # aiobotocore's default: S3 closes idle connections after 20 s
        "socket_factory": new_socket,
        **config.get("connector_args", {}),
    }
    fs, root = _open_url(url, options | {"config_kwargs": config})
    fs.retries = 1
    return fs, root


def _for_bundlers() -> None:
    """Never called. fsspec imports these optional packages by name, which no bundler follows."""
    import s3fs  # type: ignore[import-untyped] # noqa: F401, PLC0415
    import webdav4.fsspec  # type: ignore[import-untyped] # noqa: F401, PLC0415
