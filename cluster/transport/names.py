"""Looks up host names, so that a slow name server does not make a working server look dead.

A lookup has its own time limit, which is no part of the limit of a request. If a lookup is slow, or
the name servers fail, the last known addresses are used. That is safe where TLS shows who answers.

A lookup cannot be cancelled. So each lookup has its own daemon thread, where it delays neither
other work nor the end of the process. A process runs at most one lookup of a name at a time, and
one more for `look_up_all`. Names come only from configuration files, which bounds their number.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import math
import socket
import threading
from concurrent.futures import Future
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

from cluster import threads

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

LOOKUP_S: Final = 30.0
"""The time limit of a lookup. By default, glibc asks up to three name servers twice, and waits 5 s
for each (resolv.conf)."""
PATIENCE_S: Final = 0.25
"""When a lookup has run for this long, its callers take the last known addresses."""
REUSE_S: Final = 1.0
"""How long an answer is used without a new lookup."""
SLOW_S: Final = 1.0
"""The log and `doctor` warn of a lookup that takes longer."""
OTHER_VERSION_S: Final = 2.0
"""How much longer `look_up_all` waits for the addresses that this machine cannot use."""
WARN_EVERY_S: Final = 600.0
CHECK_SERVERS: Final = "check the name servers in /etc/resolv.conf"
_NO_SUCH_NAME: Final = (socket.EAI_NONAME, socket.EAI_NODATA, socket.EAI_ADDRFAMILY)

_log = logging.getLogger("quorumvault.names")
_log.addHandler(logging.NullHandler())  # Commands use this module too, and have no log.


class NameLookupError(OSError):
    """No address of a host is known. The message has the cause and the next step."""

    def __init__(self, cause: str, next_step: str) -> None:
        super().__init__(f"{cause}; {next_step}")
        self.cause, self.next_step = cause, next_step


class _Trouble(NamedTuple):
    what: str
    next_step: str = CHECK_SERVERS


class _CacheEntry:
    """What this process knows about one host name."""

    def __init__(self, host: str, *, all_versions: bool) -> None:
        self._host = host
        self._all_versions = all_versions
        self._lock = threading.Lock()
        self._lookup: Future[_Trouble | None] | None = None
        self.addresses: tuple[str, ...] = ()
        self.asked_at = self.answered_at = self._warned_at = -math.inf

    def refresh(self, clock: Callable[[], float]) -> Future[_Trouble | None]:
        """Start a lookup, or join the running one. Its result is None if it succeeds."""
        with self._lock:
            if self._lookup is None or self._lookup.done():
                lookup: Future[_Trouble | None] = Future()
                lookup.set_running_or_notify_cancel()
                self.asked_at = clock()
                try:
                    threading.Thread(
                        target=self._run_lookup, args=(lookup, clock), name="lookup", daemon=True
                    ).start()
                except RuntimeError:
                    problem = _Trouble(f"failed: {threads.CAUSE}", threads.NEXT_STEP)
                    lookup.set_result(problem)
                    self._warn(problem, clock())
                self._lookup = lookup
            return self._lookup

    def _run_lookup(self, lookup: Future[_Trouble | None], clock: Callable[[], float]) -> None:
        try:
            lookup.set_result(self._resolve(clock))
        except Exception as error:  # noqa: BLE001 - all later callers would join this lookup
            lookup.set_result(_Trouble(f"failed with {type(error).__name__}"))

    def _resolve(self, clock: Callable[[], float]) -> _Trouble | None:
        try:
            self.addresses = _ask_system(self._host, all_versions=self._all_versions)
        except OSError as error:
            if error.errno in _NO_SUCH_NAME:
                self.addresses = ()
                return _Trouble(f"failed: {error.strerror}", "check the name and its DNS record")
            problem = _Trouble(f"failed: {error.strerror or error}")
            self._warn(problem, clock())
            return problem
        self.answered_at = now = clock()
        if now - self.asked_at > SLOW_S:
            self._warn(_Trouble(f"took {now - self.asked_at:.1f} s"), now)
        return None

    def _warn(self, problem: _Trouble, now: float) -> None:
        if now - self._warned_at >= WARN_EVERY_S:
            self._warned_at = now
            _log.warning("the DNS lookup of %s %s; %s", self._host, *problem)


def _ask_system(host: str, *, all_versions: bool) -> tuple[str, ...]:
    """Ask first for the IP versions that this machine has, because some networks drop AAAA queries.

    That would hide 127.0.0.1 on a machine whose network has only IPv6. So `localhost` and a name
    without a usable address are looked up in both versions.
    """
    name = host.removesuffix(".")
    if name != host and name in _names_in_hosts_file():
        # glibc would not match the final dot. No search domain applies to a name in this file.
        return _addresses(name)
    if not (all_versions or name.rpartition(".")[2] == "localhost"):
        try:
            return _addresses(host, socket.AI_ADDRCONFIG)
        except OSError as error:
            if error.errno not in _NO_SUCH_NAME:
                raise
    return _addresses(host)


def _addresses(host: str, flags: int = 0) -> tuple[str, ...]:
    found = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM, flags=flags)
    # Use getnameinfo, because its result includes the zone of an IPv6 address.
    numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
    return tuple(socket.getnameinfo(each[4], numeric)[0] for each in found)


def _names_in_hosts_file() -> set[str]:
    try:
        lines = Path("/etc/hosts").read_text("ascii", "replace").lower().splitlines()
    except OSError:
        return set()
    return {name for line in lines for name in line.partition("#")[0].split()[1:]}


_names: dict[tuple[str, bool], _CacheEntry] = {}


def _cache_entry(host: str, *, all_versions: bool = False) -> _CacheEntry:
    name = host.encode("idna").decode("ascii").lower()
    return _names.setdefault((name, all_versions), _CacheEntry(name, all_versions=all_versions))


def is_address(host: str) -> bool:
    """Whether `host` is an IP address, which needs no lookup."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def host_of(url: str) -> str:
    """Return the host of a URL, without the brackets of an IPv6 address."""
    return urlsplit(url).hostname or ""


async def look_up(host: str, limit_s: float = LOOKUP_S, *, fresh: bool = False) -> tuple[str, ...]:
    """Return the IP addresses of a host. With `fresh`, do not fall back on the last known ones.

    Raises:
        NameLookupError: the lookup failed, or is still running after `limit_s`.
        ValueError: DNS cannot encode the name.

    """
    if is_address(host):
        return (host,)
    name, clock = _cache_entry(host), asyncio.get_running_loop().time
    if (addresses := name.addresses) and clock() - name.answered_at < REUSE_S:
        return addresses
    lookup = name.refresh(clock)
    deadline = clock() + limit_s
    if addresses and not fresh:
        await _wait_for(lookup, name.asked_at + PATIENCE_S - clock())
        # The lookup's thread may have dropped the addresses meanwhile.
        if addresses := name.addresses:
            return addresses
    await _wait_for(lookup, deadline - clock())
    silence = _Trouble(f"got no answer within {limit_s:g} s")
    problem = lookup.result() if lookup.done() else silence
    if (addresses := name.addresses) and not (fresh and problem):
        return addresses
    what, step = problem or _Trouble("found no address", "check its DNS record")
    raise NameLookupError(f"the DNS lookup of {host} {what}", step)


async def look_up_all(host: str, limit_s: float) -> tuple[str, ...]:
    """Like `look_up`, but include an IP version that this machine lacks, if DNS answers in time."""
    if is_address(host):
        return (host,)
    name = _cache_entry(host, all_versions=True)
    lookup = name.refresh(asyncio.get_running_loop().time)
    usable = await look_up(host, limit_s)
    await _wait_for(lookup, OTHER_VERSION_S)
    return name.addresses or usable


async def _wait_for(lookup: Future[_Trouble | None], seconds: float) -> None:
    if seconds > 0:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await asyncio.wrap_future(lookup)


@contextlib.asynccontextmanager
async def timeout_after_lookup(url: str, seconds: float) -> AsyncIterator[None]:
    """Limit the time of a request, from the moment when its host's address is known."""
    await look_up(host_of(url), fresh=urlsplit(url).scheme != "https")
    async with asyncio.timeout(seconds):
        yield
