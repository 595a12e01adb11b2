"""Checks that a node listens on the IP versions at which others look for it.

DNS64 leaves a name with an AAAA record alone. So a phone that has only IPv6 cannot reach a node
that has such a record and listens only on IPv4.
"""

from __future__ import annotations

import asyncio
import ipaddress
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.membership.cluster_file import split_address
from cluster.transport import names
from cluster.transport.listening import ALL_ADDRESSES, ALL_IPV4
from quorumvault_admin.doctor.judge import ok, warn
from quorumvault_engines.inputs.values import join_address

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.membership.cluster_file import NodeEntry
    from node.config.node_toml import NodeConfig
    from quorumvault_admin.doctor.facts import Finding

CHECK: Final = "IP versions"
LOOKUP_S: Final = 5.0
"""The time limit of a name lookup. Failed or slow lookups are reported by the check "DNS", not
here."""
_DNS64: Final = ipaddress.ip_network("64:ff9b::/32")
"""Covers the prefixes under which a resolver makes up AAAA records (RFC 6052 and RFC 8215)."""


class Gap(NamedTuple):
    """A listener that does not listen on the IP version of one of its published addresses."""

    listener: str
    found: str
    next_step: str
    is_unreachable: bool
    """The listener is on `0.0.0.0`, and its host has no IPv4 address."""


def examine(config: NodeConfig, entry: NodeEntry) -> list[Finding]:
    """Warn about each listener that does not serve an IP version which it needs.

    A listener without IPv6 gets a warning only if its host has an IPv6 address.
    """
    if found := [warn(f"{CHECK} {x.listener}", x.found, x.next_step) for x in gaps(config, entry)]:
        return found
    host, port = config.listen.address("client")
    if host != ALL_IPV4:
        return []
    return [ok(CHECK, f"clients are served only over IPv4; for IPv6, {_advice('client', port)}")]


def gaps(config: NodeConfig, entry: NodeEntry) -> Iterator[Gap]:
    """Yield the listeners that do not serve an IP version which they need.

    The client listener needs every version that its host name has. For the other listeners one
    version is enough, because peers and operators try all addresses. Nothing is checked if
    `self_check_address` is set, because a proxy or NAT may then change the version.
    """
    if config.self_check_address:
        return
    listen = {name: config.listen.address(name) for name in entry.addresses}
    published = {
        name: split_address(address, keep_dot=True)[0]
        for name, address in entry.addresses.items()
        if listen[name][0] != ALL_ADDRESSES
    }
    known = asyncio.run(_look_up({*published.values(), *(listen[name][0] for name in published)}))
    for name, host in published.items():
        bound, port = listen[name]
        own = next(filter(_is_reachable, known[bound][:1]), None)
        wanted = list(filter(_is_reachable, known[host]))
        missed = [each for each in wanted if own and (":" in each) != (":" in own)]
        # A loopback address in /etc/hosts may hide a record of the listener's own version.
        misses_all = len({":" in each for each in known[host]}) == 1
        if missed and (name == "client" or misses_all):
            version = "IPv6" if ":" in missed[0] else "IPv4"
            where = host if names.is_address(host) else f"{host} ({', '.join(missed)})"
            yield Gap(
                name,
                f"listen.{name} is {join_address(bound, port)}, so it does not serve {version}"
                f" at {where}",
                f"{_advice(name, port)}. Otherwise stop publishing that address, or set"
                " self_check_address if a proxy serves it",
                is_unreachable=bound == ALL_IPV4 and misses_all,
            )


def _advice(name: str, port: int) -> str:
    return (
        f'let the firewall cover IPv4 and IPv6, then set listen.{name} = "[::]:{port}" (Compose:'
        " ADDRESS=[::] in .env, Helm: ipv6=true)"
    )


def _is_reachable(text: str) -> bool:
    """Whether other machines could use this IP address.

    A machine may resolve its own name to a loopback, link-local or DNS64 address, which they could
    not use.
    """
    address = ipaddress.ip_address(text)
    return not (address.is_loopback or address.is_link_local or address in _DNS64)


async def _look_up(hosts: set[str]) -> dict[str, tuple[str, ...]]:
    async def addresses(host: str) -> tuple[str, ...]:
        try:
            return await names.look_up_all(host, LOOKUP_S)
        except (names.NameLookupError, ValueError):
            return ()

    return dict(zip(hosts, await asyncio.gather(*map(addresses, hosts)), strict=True))
