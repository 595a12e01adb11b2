"""Tries each address of a node's name, for `doctor --online` and the probe.

A connection succeeds if any address works. That hides a stale record, or a node that is closed to
IPv6, although a phone may be able to use only that address.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from cluster.transport import names
from node.monitoring.verdict import Silent
from quorumvault_admin import https
from quorumvault_engines.inputs.values import is_loopback

if TYPE_CHECKING:
    import ssl
    from collections.abc import Sequence

NEXT_STEP: Final = "follow docs/runbooks/ProbeAddressFailing.md"
LOOKUP_S: Final = https.LOOKUP_TIMEOUTS * https.TIMEOUT_S
_NODE_STATUSES: Final = (200, 429, 503)
"""The HTTP statuses which show that a node was reached, even if it is busy or not ready."""
_UNIQUE_LOCAL: Final = ipaddress.ip_network("fc00::/7")


class AddressResult(NamedTuple):
    """The result of trying one IP address of a node's host name."""

    address: str
    state: Literal["ok", "failed", "not checked"]
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.address}: {self.state}" + (self.reason and f" ({self.reason})")


async def try_each(
    context: ssl.SSLContext, url: str, timeout_s: float = https.TIMEOUT_S
) -> list[AddressResult]:
    """GET the URL at each address of its host.

    The result is empty if trying each address would show no more than an ordinary request. That is
    so if the host is a loopback name, if the lookup fails, or if the host has a single address and
    this machine has a route to it.
    """
    try:
        host = names.host_of(url)
        if is_loopback(host) or host.endswith(".localhost"):
            return []
        found = await names.look_up_all(host, LOOKUP_S)
    except (names.NameLookupError, ValueError):
        return []
    # Only a machine's own name resolves to addresses with an interface, and only on that machine.
    sources = {each: _source_for(each) for each in sorted(found) if "%" not in each}
    routed = [each for each, source in sources.items() if source]
    if len(sources) == len(routed) <= 1:
        return []
    answers = await asyncio.to_thread(
        https.get_all, context, [url] * len(routed), timeout_s=timeout_s, addresses=routed
    )
    answer_of = dict(zip(routed, answers, strict=True))
    return [_result(each, source, answer_of.get(each)) for each, source in sources.items()]


def hidden_failures(results: Sequence[AddressResult]) -> list[AddressResult]:
    """Return the addresses that fail although another address of the host works.

    If no address works, the result is empty, because the node is simply down.
    """
    works = any(each.state == "ok" for each in results)
    return [each for each in results if works and each.state == "failed"]


def unchecked(results: Sequence[AddressResult]) -> list[AddressResult]:
    """Return the addresses that could not be checked from this machine."""
    return [each for each in results if each.state == "not checked"]


def is_out_of_reach(results: Sequence[AddressResult]) -> bool:
    """Whether the host has addresses, but none of them could be checked from this machine."""
    return 0 < len(results) == len(unchecked(results))


def _source_for(address: str) -> str:
    """Return the address from which this machine would connect, if any. No packet is sent."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as route:
            route.connect((address, 1))
            source: str = route.getsockname()[0]
    except OSError:
        return ""
    own = ipaddress.ip_address(source)
    # With a route but no IPv6 address, Linux takes one that cannot leave the link.
    is_confined = own.version == 6 and (own.is_link_local or own.is_loopback)
    return "" if is_confined and source != address else source


def _result(address: str, source: str, answer: https.HttpResponse | Silent | None) -> AddressResult:
    if answer is None:
        version = ipaddress.ip_address(address).version
        return AddressResult(
            address, "not checked", f"this machine has no IPv{version} route to it"
        )
    if not isinstance(answer, Silent):
        if answer.status in _NODE_STATUSES:
            return AddressResult(address, "ok")
        return AddressResult(address, "failed", f"it answers with status {answer.status}")
    # Many containers have a private IPv6 address and a default route that leads nowhere.
    is_private = [ipaddress.ip_address(each) in _UNIQUE_LOCAL for each in (source, address)]
    was_reached = isinstance(answer, https.Rejected | https.PortClosed)
    if is_private == [True, False] and not was_reached:
        reason = f"this machine has no public IPv6 address, and got: {answer.reason}"
        return AddressResult(address, "not checked", reason)
    return AddressResult(address, "failed", answer.reason)
