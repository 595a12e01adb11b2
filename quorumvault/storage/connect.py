"""Opens the fsspec file system of a storage URL, and connects it again after a failure.

The packages' own retries and listing caches are switched off; `calls` has its own retries.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from fsspec import get_filesystem_class
from fsspec.core import url_to_fs

from quorumvault.storage.errors import StorageError
from quorumvault.storage.event_loop import storage_loop
from quorumvault.storage.failures import classify, provider_error, wrong_options
from quorumvault.storage.packages import SFTP
from quorumvault.storage.pool import Pool, naming_limits
from quorumvault.storage.time_limits import CONNECT_S, limit_unsent, run_within

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

    from quorumvault.storage.calls import RetryPolicy
    from quorumvault.storage.urls import StorageUrl

LOGIN_S: Final = 4 * CONNECT_S  # paramiko has no time limit for its last step
SINGLE: Final = SFTP | {"ftp"}
"""Protocols whose package has one connection, which two threads must not use at once."""
logging.getLogger("paramiko").addHandler(logging.NullHandler())  # or each cut prints a traceback


class Connections:
    """The file systems of one storage.

    With most packages, all threads share one file system. The packages in `SINGLE` are not
    thread-safe and do not reconnect, so each call borrows its own file system from a `Pool`.

    Attributes:
        root: the path of the storage in its file system.

    Raises:
        StorageError: wrong options, or an unreachable server.

    """

    def __init__(self, location: StorageUrl, retries: RetryPolicy) -> None:
        self._location = location
        self._retries = retries
        try:
            fs, root = self._open()
        except StorageError:
            raise
        except Exception as error:  # each package has its own exceptions
            if classify(error).kind != "other":
                raise provider_error(error, location, "open", "") from error
            raise wrong_options(error, location) from error
        self._first, self.root = fs, root.rstrip("/")
        is_single = location.protocol in SINGLE
        self._pool = Pool(fs, lambda: self._open()[0], _close) if is_single else None

    def one(self) -> contextlib.AbstractContextManager[AbstractFileSystem]:
        """Return a context manager that lends the caller a file system for one request."""
        return self._pool.one() if self._pool else contextlib.nullcontext(self._first)

    def close(self) -> None:
        """Close the connections that are not in use, if the package can."""
        if self._pool:
            self._pool.close()
        else:
            _close(self._first)

    def _open(self) -> tuple[AbstractFileSystem, str]:
        """Open the package's file system; raises its exceptions."""
        location, call_s = self._location, self._retries.call_s
        options: dict[str, Any] = {**location.options, "skip_instance_cache": True}
        if location.protocol == "webdav":
            return _open_webdav(location.address, options, call_s), location.path
        if location.protocol in SFTP:
            return _open_sftp(location, options, call_s)
        return _open_url(location.address, options)


def _close(fs: AbstractFileSystem) -> None:
    # webdav4 has `client.http.close`, and paramiko has `client.close`.
    with contextlib.suppress(AttributeError):
        getattr(fs.client, "http", fs.client).close()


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
    return naming_limits(lambda: run_within(LOGIN_S, log_in))


def _for_bundlers() -> None:
    """Make tools such as PyInstaller include the optional WebDAV package. Never called.

    fsspec imports the package dynamically by its name, which those tools cannot see.
    """
    import webdav4.fsspec  # type: ignore[import-untyped] # noqa: F401, PLC0415
