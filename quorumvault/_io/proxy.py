"""Chooses the proxy that HTTPS_PROXY names, and limits the tries of the proxy's password.

The proxy only tunnels TLS. A company may lock a user's proxy account after a few wrong passwords.
So further connections wait until the proxy has answered the first connection, and a call never
repeats a password that the proxy has refused.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import re
import urllib.parse
import urllib.request
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import aiohttp

from quorumvault_engines.inputs.values import is_loopback

if TYPE_CHECKING:
    from types import SimpleNamespace

FIRST_ANSWER_S: Final = 1.0
"""How long a call's other connections wait for the proxy's answer to its first one.

If that takes longer, the node is probably slow, and not the proxy.
"""
MAX_CALLS: Final = 1000
"""The number of calls whose first connection is remembered."""


class ProxyError(Exception):
    """The proxy cannot be used until somebody changes its settings."""


def proxy_for(url: str) -> str | None:
    """Return the proxy that HTTPS_PROXY and NO_PROXY select for this URL, or None.

    A loopback address never uses a proxy.
    """
    parts = urllib.parse.urlsplit(url)
    host = (parts.hostname or "").removesuffix(".")
    if is_loopback(host):
        return None
    proxy = urllib.request.getproxies().get("https")
    if proxy is None or _is_exempt(host, parts.netloc):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _is_exempt(host: str, netloc: str) -> bool:
    """Whether NO_PROXY exempts this host, by Python's rules or by those of curl.

    By curl's rules, an IPv6 address needs no brackets, and a final dot is ignored.
    """
    if any(map(urllib.request.proxy_bypass, {netloc, re.sub(r"\.(?=:|$)", "", netloc)})):
        return True
    entries = urllib.request.getproxies().get("no", "").split(",")
    return any(_covers(entry.strip(" .[]").lower(), host) for entry in entries)


def _covers(entry: str, host: str) -> bool:
    try:
        return ipaddress.ip_address(host) == ipaddress.ip_address(entry)
    except ValueError:
        return f".{host}".endswith(f".{entry}")


def name_of(proxy: str) -> str:
    """The proxy's name in messages, without its user and password.

    Raises:
        ProxyError: the URL is malformed. It is not quoted, because any part may be the password.

    """
    with contextlib.suppress(ValueError):
        parts = urllib.parse.urlsplit(proxy)
        is_whole = "@" not in parts.path + parts.query + parts.fragment and "\\" not in proxy
        if parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0 and is_whole:
            return f"the proxy {parts.netloc.rpartition('@')[2]} of HTTPS_PROXY"
    raise ProxyError(
        "HTTPS_PROXY must have the form http://[user:password@]host:port, with special characters"
        " of the user and password percent-encoded, such as %23 for #"
    )


@dataclass(slots=True)
class _Try:
    """A call's first connection, which finds out whether the proxy accepts the password."""

    ended: asyncio.Event = field(default_factory=asyncio.Event)
    refusal: aiohttp.ClientHttpProxyError | None = None


class PasswordGuard:
    """Lets each call try the proxy's password once. Open tunnels stay in use after a refusal.

    A request that has the password passes the id of its call in aiohttp's `trace_request_ctx`.
    """

    def __init__(self) -> None:
        self._is_accepted = False
        self._tries: dict[str, _Try] = {}

    def hooks(self) -> aiohttp.TraceConfig:
        """The hooks for the session that uses the proxy."""
        hooks = aiohttp.TraceConfig()
        hooks.on_connection_create_start.append(self._before_connecting)
        hooks.on_connection_create_end.append(self._after_connecting)
        hooks.on_request_exception.append(self._after_failure)
        return hooks

    def _try_of(self, call: str) -> _Try:
        if call not in self._tries and len(self._tries) >= MAX_CALLS:
            del self._tries[next(iter(self._tries))]
        return self._tries.setdefault(call, _Try())

    async def _before_connecting(self, _: object, trace: SimpleNamespace, __: object) -> None:
        call = trace.trace_request_ctx["call"]
        if call is None or self._is_accepted:
            return
        is_first, first = call not in self._tries, self._try_of(call)
        if not is_first:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(first.ended.wait(), FIRST_ANSWER_S)
            first.ended.set()
        if first.refusal:
            raise first.refusal

    async def _after_connecting(self, _: object, trace: SimpleNamespace, __: object) -> None:
        if trace.trace_request_ctx["call"] is not None:
            self._is_accepted = True
            while self._tries:
                self._tries.popitem()[1].ended.set()

    async def _after_failure(
        self, _: object, trace: SimpleNamespace, failure: aiohttp.TraceRequestExceptionParams
    ) -> None:
        call, error = trace.trace_request_ctx["call"], failure.exception
        if call is None or not isinstance(error, aiohttp.ClientHttpProxyError):
            return
        first = self._try_of(call)
        if error.status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
            first.refusal, self._is_accepted = error, False
        first.ended.set()
