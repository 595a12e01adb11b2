"""The exit codes of a node (exit-codes.md, Exit codes), and the error that ends a start."""

from __future__ import annotations

import errno
import socket
import ssl
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from cluster import threads
from node import systemd

if TYPE_CHECKING:
    from collections.abc import Iterator

EXIT_OK: Final = 0
EXIT_UNEXPECTED: Final = 1
EXIT_CONFIGURATION: Final = 2
EXIT_CONFLICT: Final = 8
"""The data directory, HSM token or port belongs to another node, or is in use."""
EXIT_TRY_AGAIN: Final = 75
"""Something is absent that may come by itself, such as the HSM, an address or a disk."""
_TEMPORARY: Final = frozenset({
    errno.EADDRNOTAVAIL,  # The address is tentative, or DHCP has not assigned it yet.
    errno.ENOENT, errno.ENODEV, errno.ENXIO,  # A disk or a secret has not been mounted yet.
    errno.EIO, errno.ESTALE, errno.ETIMEDOUT, errno.ENOTCONN, errno.EHOSTDOWN,  # A mount is down.
    errno.ENOSPC, errno.EDQUOT, errno.ENOMEM, errno.ENOBUFS, errno.ENFILE, errno.EAGAIN,
    errno.EBUSY,
})  # fmt: skip


class StartRefused(Exception):  # noqa: N818 - a refusal, not a fault
    """The node does not start. The message is one line with the reason and the next step."""

    def __init__(self, line: str, exit_code: int) -> None:
        super().__init__(" ".join(line.split()))
        self.exit_code = exit_code


def try_again_code() -> int:
    """Return the exit code for a failure that may be temporary.

    It is EXIT_TRY_AGAIN under systemd, which would not restart the node after code 2. Elsewhere it
    is 2.
    """
    return EXIT_TRY_AGAIN if systemd.socket_address() else EXIT_CONFIGURATION


def is_temporary(error: BaseException | None) -> bool:
    """Whether the OSError that caused this error may go away without a change of the settings.

    That includes an unknown host name, because a resolver that has no network yet may report one.
    """
    while error is not None and not isinstance(error, OSError):
        error = error.__cause__ or error.__context__
    if error is None or isinstance(error, ssl.SSLError):  # OpenSSL has its own numbers.
        return False
    return isinstance(error, socket.gaierror) or error.errno in _TEMPORARY


def code_for(error: BaseException) -> int:
    """The code for a file, folder or address that cannot be used. Never use it for a wrong PIN."""
    return try_again_code() if is_temporary(error) else EXIT_CONFIGURATION


@contextmanager
def explaining_refused_threads() -> Iterator[None]:
    """Raise StartRefused if the system refuses a thread, so that systemd tries again."""
    try:
        yield
    except RuntimeError as error:
        if threads.is_refusal(error):
            raise StartRefused(threads.REFUSED, EXIT_UNEXPECTED) from error
        raise
