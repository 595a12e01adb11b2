"""Keeps the keys of issuers with a `jwks_url` up to date (docs/apps/tokens.md).

Requests only read what is here and never wait for an issuer. A token can make a fetch happen
earlier, within a limit; it cannot choose the URL. The last set is saved in the data directory with
a MAC, like the store: whoever can write to the disk must not be able to add a key (I9).

A node fetches each URL once for all its workers, and hands them copies.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import math
import ssl
import struct
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

import aiohttp
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from cluster.duties import Duty, Supervisor
from cluster.transport import http_client, names
from cluster.transport.dial import DialError, failure_reason
from node.config.delivery import Tls
from node.config.public_keys import MAX_SET_BYTES, NO_USABLE_KEY, parse_key_set, reasons
from node.config.tenants import KeySetUrl
from node.config.trust import tls_context
from node.delivery.retry_after import retry_after_s
from node.monitoring.status_report import TenantLine
from node.monitoring.untrusted import cut
from quorumvault_engines.durable_file import replace_file

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from node.config.public_keys import DroppedKey, ParsedKeys, TokenKey
    from node.config.tenants import Tenant
    from node.monitoring.events import EventLog

REFRESH_S: Final = 300.0
"""The time between scheduled fetches. A withdrawn key is accepted until the next one."""
PAUSE_S: Final = 10.0
"""The least time between two fetches of a URL, whatever tokens arrive."""
FETCH_S: Final = 10.0
FETCHES_PER_TICK: Final = 20
"""How many fetches of each kind, scheduled or early, may begin in a second.

Hundreds of TLS handshakes at once would keep a node from answering its peers.
"""
FETCHES_PER_HOST: Final = 20
"""How many fetches of each kind may run at one host, which many tenants may share.

If a host got requests faster than it answers, all of them would time out. There is no such limit
across hosts, so a host that hangs holds up no other.
"""
MAX_AGE_S: Final = 7 * 86_400
"""How long fetched keys stay trusted while their URL fails. This is long enough to repair a
firewall after a holiday, but whoever blocks the URL cannot keep a key valid for ever."""
_BUSY_STATUSES: Final = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
_MAC_BYTES: Final = 32
_TIME: Final = struct.Struct(">d")


class Failure(NamedTuple):
    """Why a URL gives no usable key. Its text completes a sentence that begins with the URL."""

    cause: str
    """Any caller may read this, so it has no address and no text from the server."""
    needs_repair: bool
    """The issuer has answered, and waiting is unlikely to change its answer."""
    detail: str = ""
    """Only the operator may read this."""

    @property
    def text(self) -> str:
        """The cause with its detail."""
        return f"{self.cause}: {self.detail}" if self.detail else self.cause


class FetchError(Exception):
    """A URL gives no JWK Set."""

    def __init__(
        self, cause: str, *, needs_repair: bool, detail: str = "", pause_s: float = 0.0
    ) -> None:
        self.pause_s = min(pause_s, REFRESH_S)
        """The pause that the issuer's `Retry-After` asks for. It is capped, so that the node still
        learns of a new signing key soon."""
        self.failure = Failure(cause, needs_repair, detail)
        super().__init__(self.failure.text)


async def fetch(source: KeySetUrl, clock: Callable[[], float]) -> tuple[bytes, Fetched]:
    """The document at the URL, and its keys. Follows no redirect and uses no proxy.

    Raises:
        FetchError: there is no JWK Set.

    """
    document = await _download(source)
    try:
        keys, dropped = await asyncio.to_thread(parse_key_set, document, source.rsa_alg)
    except ValueError as error:
        raise FetchError(str(error), needs_repair=True) from None
    failure = None if keys else Failure(NO_USABLE_KEY, needs_repair=True)
    return document, Fetched(keys, clock(), failure, dropped)


async def _download(source: KeySetUrl) -> bytes:
    """The document, cut soon after MAX_SET_BYTES."""
    body = bytearray()
    try:
        context = await asyncio.to_thread(tls_context, Tls(source.authorities))
        async with (
            names.timeout_after_lookup(source.url, FETCH_S),
            http_client.get(context, source.url) as answer,
        ):
            if (status := answer.status) != HTTPStatus.OK:
                passes = status >= HTTPStatus.INTERNAL_SERVER_ERROR or status in _BUSY_STATUSES
                raise FetchError(
                    f"answers with HTTP status {status}",
                    needs_repair=not passes,
                    pause_s=retry_after_s(answer.headers),
                )
            while len(body) <= MAX_SET_BYTES and (chunk := await answer.content.readany()):
                body += chunk
    except TimeoutError:
        raise FetchError(f"does not answer within {FETCH_S:.0f} s", needs_repair=False) from None
    except (aiohttp.ClientError, OSError) as error:
        detail = cut(failure_reason(error))
        if isinstance(error, DialError) and isinstance(error.cause, ssl.SSLCertVerificationError):
            cause = "has a certificate that is not trusted"
            raise FetchError(cause, needs_repair=True, detail=detail) from None
        raise FetchError("cannot be fetched", needs_repair=False, detail=detail) from None
    except ValueError as error:  # such as a host name that DNS cannot encode
        raise FetchError("cannot be fetched", needs_repair=True, detail=cut(str(error))) from None
    except aiohttp.http.HttpProcessingError:
        raise FetchError("answers with malformed HTTP", needs_repair=False) from None
    return bytes(body)


class _SavedSet:
    """The file of one URL: MAC, time of the fetch, document. Its methods block."""

    def __init__(self, folder: Path, state_key: bytes, source: KeySetUrl) -> None:
        name = hashlib.sha256(f"{source.url} {source.authorities or ''}".encode()).hexdigest()
        self.path = folder / f"jwks-{name[:32]}"
        self._rsa_alg = source.rsa_alg
        self._key = HKDF(SHA256(), 32, None, f"quorumvault jwks 1 {name}".encode()).derive(
            state_key
        )

    def write(self, fetched_at: float, document: bytes) -> None:
        data = _TIME.pack(fetched_at) + document
        replace_file(self.path, hmac.digest(self._key, data, "sha256") + data, concurrent=True)

    def read(self) -> tuple[float, ParsedKeys]:
        with self.path.open("rb") as file:
            mac, data = file.read(_MAC_BYTES), file.read(_TIME.size + MAX_SET_BYTES)
        if not hmac.compare_digest(mac, hmac.digest(self._key, data, "sha256")):
            raise ValueError("damaged, or of another version")
        return _TIME.unpack_from(data)[0], parse_key_set(data[_TIME.size :], self._rsa_alg)


class Fetched(NamedTuple):
    """The keys last fetched from an issuer's URL, their time, and the latest failure if any."""

    keys: tuple[TokenKey, ...] = ()
    at: float = -math.inf
    failure: Failure | None = None
    """Why the last fetch gave no usable key."""
    dropped: tuple[DroppedKey, ...] = ()

    @property
    def error(self) -> str:
        """The failure in full, for the operator; empty if there is none."""
        return self.failure.text if self.failure else ""

    def trusted(self, now: float) -> tuple[TokenKey, ...]:
        """The keys, unless they are too old."""
        return self.keys if abs(now - self.at) < MAX_AGE_S else ()


class KeySet:
    """A worker's copy of the keys at one URL; `refresh` asks for an early fetch."""

    def __init__(self, refresh: Callable[[], None], clock: Callable[[], float]) -> None:
        self.refresh = refresh
        self._clock = clock
        self.fetched = Fetched()

    @property
    def keys(self) -> tuple[TokenKey, ...]:
        """The keys to trust now."""
        return self.fetched.trusted(self._clock())

    def is_fresh(self, since: float) -> bool:
        """Whether the last fetch succeeded, within the last PAUSE_S and not before `since`.

        If so, the keys are current: a key that signed a token at `since` and is missing here does
        not belong to the issuer.
        """
        failure, at = self.fetched.failure, self.fetched.at
        return not failure and at >= since and abs(self._clock() - at) < PAUSE_S


class KeySetCopies:
    """One worker's copies of the fetched key sets.

    The `refresh` callback asks the node's `KeySets` to fetch a URL early.
    """

    def __init__(
        self, refresh: Callable[[KeySetUrl], None], clock: Callable[[], float] = time.time
    ) -> None:
        self._refresh = refresh
        self._clock = clock
        self.by_url: dict[KeySetUrl, KeySet] = {}
        """Changed in place, so that `Tokens` sees a reload."""

    def adopt(self, tenants: Sequence[Tenant]) -> None:
        """Keep a key set for each URL of these tenants. A known URL keeps its keys."""
        for url in self.by_url.keys() - _urls(tenants):
            del self.by_url[url]
        for url in _urls(tenants) - self.by_url.keys():
            self.by_url[url] = KeySet(partial(self._refresh, url), self._clock)

    def update(self, url: KeySetUrl, fetched: Fetched) -> None:
        """Take the result of a fetch."""
        self.by_url[url].fetched = fetched


def _urls(tenants: Sequence[Tenant]) -> set[KeySetUrl]:
    return {each.keys for each in tenants if isinstance(each.keys, KeySetUrl)}


class _Fetcher:
    """Fetches one URL; used on the event loop."""

    def __init__(
        self,
        source: KeySetUrl,
        saved: _SavedSet,
        events: EventLog,
        publish: Callable[[KeySetUrl, Fetched], None],
        clock: Callable[[], float],
    ) -> None:
        self._source = source
        self.host = urlsplit(source.url).netloc
        self._saved = saved
        self._events = events
        self._publish = publish
        self._clock = clock
        self.fetched = Fetched()
        self._tried_at = -math.inf
        self.asked_pause_s = 0.0
        """The pause that the last answer has asked for. It applies only to this URL, so that one
        tenant cannot delay the keys of other tenants at the same host."""
        self._dropped: tuple[DroppedKey, ...] = ()
        self._is_loaded = False
        self._has_work = asyncio.Event()
        self._has_work.set()
        self.duty = Duty("tenant-keys", self._work, self._has_work.wait, subject=self.host)
        self.is_wanted = False
        """Whether a reload or a token has asked for a fetch that has not begun yet."""
        self.ended: asyncio.Future[None] | None = None
        """The end of the running or last fetch."""

    def _since(self, moment: float) -> float:
        return abs(self._clock() - moment)  # a clock that is set back must not stop the fetches

    def _is_running(self) -> bool:
        return self.ended is not None and not self.ended.done()

    def _pause_s(self) -> float:
        return max(PAUSE_S, self.asked_pause_s)

    def overdue_s(self) -> float:
        """How long the next fetch has been due; negative if it is not due."""
        interval_s = self._pause_s() if self.is_wanted or self.fetched.failure else REFRESH_S
        return -math.inf if self._is_running() else self._since(self._tried_at) - interval_s

    def may_start(self) -> bool:
        """Whether the pause after the last fetch, if any, is over."""
        return not self._is_running() and self._since(self._tried_at) >= self._pause_s()

    def start(self) -> asyncio.Future[None]:
        """Start a fetch."""
        self.is_wanted = False
        self._has_work.set()
        self.ended = asyncio.get_running_loop().create_future()
        return self.ended

    def cancel(self) -> None:
        """Stop all work, so that no further keys are published."""
        self.duty.cancel()
        self._end_fetch()

    def _end_fetch(self) -> None:
        self._has_work.clear()
        if self.ended is not None and not self.ended.done():
            self.ended.set_result(None)

    async def _work(self) -> None:
        """Load the saved keys once, and make the fetch that was started, if any."""
        if not self._is_loaded:
            self._is_loaded = True
            await self._load()
        try:
            if self._is_running():
                await self._fetch()
        except Exception as error:
            detail = f"unexpected {type(error).__name__}"
            failure = Failure("cannot be fetched", needs_repair=False, detail=detail)
            self._update(self.fetched._replace(failure=failure))
            raise
        finally:
            self._end_fetch()

    async def _fetch(self) -> None:
        self.asked_pause_s = 0.0
        try:
            document, fetched = await fetch(self._source, self._clock)
        except FetchError as error:
            self.asked_pause_s = error.pause_s
            self._update(self.fetched._replace(failure=error.failure))
            return
        finally:
            self._tried_at = self._clock()
        self._update(fetched)
        if fetched.dropped and fetched.dropped != self._dropped:
            self._warn(f"keys at {self._source.url} are not used: {reasons(fetched.dropped)}")
        self._dropped = fetched.dropped
        try:
            await asyncio.to_thread(self._saved.write, self.fetched.at, document)
        except OSError as error:
            self._warn(f"{self._saved.path} cannot be written ({error.strerror})")

    async def _load(self) -> None:
        try:
            with suppress(FileNotFoundError):
                at, saved = await asyncio.to_thread(self._saved.read)
                self._update(Fetched(saved.keys, at, None, saved.dropped))
        except (OSError, ValueError) as error:
            self._warn(f"saved keys are not used ({error}): {self._saved.path}")

    def _update(self, fetched: Fetched) -> None:
        if fetched.error and not self.fetched.error:
            self._warn(f"{self._source.url} {fetched.error}")
        elif self.fetched.error and not fetched.error:
            self._events.record("tenant-keys", f"{self._source.url} answers again")
        self.fetched = fetched
        self._publish(self._source, fetched)

    def _warn(self, text: str) -> None:
        self._events.record("tenant-keys", text, level="warning")


class _Limiter:
    """Keeps the fetches that it starts within FETCHES_PER_TICK and FETCHES_PER_HOST."""

    def __init__(self) -> None:
        self.started_in_tick = 0
        self._running: Counter[str] = Counter()

    def start_if_allowed(self, fetcher: _Fetcher) -> None:
        host = fetcher.host
        if self.started_in_tick < FETCHES_PER_TICK and self._running[host] < FETCHES_PER_HOST:
            self.started_in_tick += 1
            self._running[host] += 1
            fetcher.start().add_done_callback(lambda _: self._running.subtract([host]))


class KeySets:
    """Fetches the keys that verify tokens, for all tenants that publish theirs at a URL.

    `folder` is the data directory, and `clock` is the wall clock.
    """

    def __init__(
        self,
        folder: Path,
        state_key: bytes,
        events: EventLog,
        publish: Callable[[KeySetUrl, Fetched], None],
        supervisor: Supervisor,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._supervisor = supervisor
        self._report: list[TenantLine] | None = None
        self._expiry = math.inf
        """The next time at which keys in the cached report expire, so that it must be made
        again."""

        def changed(url: KeySetUrl, fetched: Fetched) -> None:
            self._report = None
            publish(url, fetched)

        self._new: Callable[[KeySetUrl], _Fetcher] = lambda url: _Fetcher(
            url, _SavedSet(folder, state_key, url), events, changed, clock
        )
        self._clock = clock
        self._tenants: Sequence[Tenant] = ()
        # Anybody can cause early fetches. With a shared limit, they could keep the scheduled ones
        # from removing a withdrawn key.
        self._scheduled, self._early = _Limiter(), _Limiter()
        self.by_url: dict[KeySetUrl, _Fetcher] = {}

    def adopt(self, tenants: Sequence[Tenant]) -> None:
        """Fetch the keys of these tenants from now on. A known URL keeps its keys."""
        self._tenants, self._report = tenants, None
        wanted = _urls(tenants)
        for url in self.by_url.keys() - wanted:
            self.by_url.pop(url).cancel()
        for url in wanted - self.by_url.keys():
            self.by_url[url] = self._new(url)
            self._supervisor.start(self.by_url[url].duty)
        for each in self.by_url.values():
            each.is_wanted = True
            each.asked_pause_s = 0.0  # An operator may reload to remove a stolen key.
        self.tick()

    def refresh(self, url: KeySetUrl) -> None:
        """Fetch early for a token, or schedule the fetch if too many have begun."""
        fetcher = self.by_url.get(url)  # a reload may have removed it meanwhile
        if fetcher is not None and fetcher.may_start():
            fetcher.is_wanted = True
            self._early.start_if_allowed(fetcher)

    def tick(self) -> None:
        """Start the fetches that have been due for longest. The node calls this every second."""
        self._scheduled.started_in_tick = self._early.started_in_tick = 0
        due = [each for each in self.by_url.values() if each.overdue_s() >= 0]
        for each in sorted(due, key=_Fetcher.overdue_s, reverse=True):
            self._scheduled.start_if_allowed(each)

    def close(self) -> None:
        """Cancel all fetches."""
        self.adopt(())

    def report(self) -> list[TenantLine]:
        """Return the state of each tenant's keys, with one entry for each tenant name.

        The result is cached, because the node asks for it several times a second.
        """
        now = self._clock()
        if self._report is None or now >= self._expiry:
            ends = (each.fetched.at + MAX_AGE_S for each in self.by_url.values())
            self._expiry = min((each for each in ends if each > now), default=math.inf)
            self._report = self._lines()
        return self._report

    def _lines(self) -> list[TenantLine]:
        lines: dict[str, TenantLine] = {}
        for tenant in self._tenants:
            keys, error = tenant.keys, ""
            if isinstance(keys, KeySetUrl):
                fetched = self.by_url[keys].fetched
                error, keys = fetched.error, fetched.trusted(self._clock())
            line = lines.get(tenant.name, TenantLine(tenant.name, 0, ""))
            lines[tenant.name] = TenantLine(tenant.name, line.keys + len(keys), line.error or error)
        return list(lines.values())
