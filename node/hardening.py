"""Process settings before any secret is loaded, and the limits on open files (I9, I11).

Keys pass through this memory, so there are no core dumps, and other processes of the same user
cannot read it (ptrace, /proc/PID/mem).
"""

from __future__ import annotations

import contextlib
import ctypes
import faulthandler
import os
import resource
import signal
from asyncio.sslproto import SSLProtocol
from typing import Final, Literal

ListenerName = Literal["client", "peer", "admin", "ops"]

OPEN_FILES: Final = 65_536
"""Services often start with a limit of 1,024, which is too low."""
CONNECTION_LIMITS: Final[dict[ListenerName, int]] = {"peer": 256, "admin": 64, "ops": 128}
"""The most connections of each listener other than the client listener. Each of the four peers has
a link and up to four snapshot transfers. The ops listener serves up to 32 console streams, and
short connections from the console, probes and Prometheus."""
OTHER_FILES: Final = 256
"""For the store, the HSM module, links, snapshots and the log; some 30 are in use."""
MIN_CLIENTS: Final = 64
"""The lowest connection limit, even if the system allows too few open files for it."""
TLS_BUFFER_BYTES: Final = 32 << 10
"""asyncio's read buffer for each TLS connection, even an idle one. With its default of 256 KiB,
1,500 idle connections took 460 MB; a tenth of that costs no measurable speed."""
PR_SET_PDEATHSIG: Final = 1
PR_SET_DUMPABLE: Final = 4
"""From linux/prctl.h."""


def open_files() -> int:
    """How many files a node may open on this machine, after `harden` has raised the limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return OPEN_FILES
    return max(soft, OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES))


def raise_file_limit() -> None:
    """Let this process open `open_files()` files; raises OSError."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != resource.RLIM_INFINITY:
        resource.setrlimit(resource.RLIMIT_NOFILE, (open_files(), hard))


def files_needed(clients: int) -> int:
    """Files that a node has open when all its listeners are full."""
    return clients + sum(CONNECTION_LIMITS.values()) + OTHER_FILES


def client_limit(wanted: int) -> int:
    """The connection limit of the client listener: as wanted, if enough files may be opened."""
    return min(wanted, max(MIN_CLIENTS, open_files() - files_needed(0)))


def harden() -> None:
    """Disable core dumps and memory access, raise the limit on open files, save memory.

    Raises:
        OSError: the kernel refused; the node must not start.

    """
    with contextlib.suppress(OSError, ValueError, RuntimeError):  # there is no standard error
        # This reports a SIGBUS, which comes when the disk cannot read a mapped page. It prints no
        # values.
        faulthandler.enable(all_threads=False)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    raise_file_limit()
    SSLProtocol.max_size = TLS_BUFFER_BYTES
    _prctl("PR_SET_DUMPABLE", PR_SET_DUMPABLE, 0)


def end_with_parent(parent: int) -> None:
    """Have the kernel kill this process when process `parent` ends; raises OSError."""
    _prctl("PR_SET_PDEATHSIG", PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:  # it has ended already
        signal.raise_signal(signal.SIGKILL)


def _prctl(name: str, option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, value, 0, 0, 0) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"prctl({name}, {value}): {os.strerror(number)}")
