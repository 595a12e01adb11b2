"""Checks that the host names which a node dials can be looked up, and quickly."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final

from cluster.membership.cluster_file import split_address
from cluster.transport import names
from node.config.delivery import Http
from node.config.tenants import KeySetUrl
from quorumvault_admin.doctor.judge import ok, warn

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from cluster.membership.cluster_file import ClusterFile
    from node.config.node_toml import NodeConfig
    from quorumvault_admin.doctor.facts import Finding

CHECK: Final = "DNS"
COMPARE_S: Final = 3.0
"""The time limit of each extra lookup that `_is_captured` makes."""


def dialled_hosts(config: NodeConfig, cluster: ClusterFile) -> Iterator[str]:
    """Yield the hosts of the node's own client listener, its peers, issuers and receivers."""
    own = cluster.node(config.node_id)
    yield split_address(config.self_check_address or own.client, keep_dot=True)[0]
    for peer in cluster.peers_of(own.id):
        yield split_address(config.peer_addresses.get(peer.id, peer.peer), keep_dot=True)[0]
    for tenant in config.tenants:
        if isinstance(tenant.keys, KeySetUrl):
            yield names.host_of(tenant.keys.url)
    webhooks = [each.webhook for each in config.subscriptions if each.webhook]
    for target in [each.target for each in config.sinks] + webhooks:
        if isinstance(target, Http):
            yield names.host_of(target.address)
        elif isinstance(target.address, tuple):
            yield target.address[0]


def examine(hosts: Iterable[str]) -> list[Finding]:
    """Look up all names at once. A failure is only a warning: other sites may not exist yet."""
    wanted = sorted({host for host in hosts if not names.is_address(host)})
    if not wanted:
        return []

    async def look_up_all() -> list[Finding | None]:
        return await asyncio.gather(*map(_problem, wanted))

    problems = [each for each in asyncio.run(look_up_all()) if each]
    return problems or [ok(CHECK, f"every host name was found within {names.SLOW_S:g} s")]


async def _problem(host: str) -> Finding | None:
    began = time.monotonic()
    try:
        addresses = await names.look_up(host, fresh=True)
    except names.NameLookupError as error:
        return warn(CHECK, error.cause, error.next_step)
    except ValueError:
        return warn(CHECK, f"{host} is not a valid host name", "correct it")
    if (seconds := time.monotonic() - began) > names.SLOW_S:
        return warn(CHECK, f"the DNS lookup of {host} took {seconds:.1f} s", names.CHECK_SERVERS)
    if await _is_captured(host, set(addresses)):
        return warn(
            CHECK,
            f"{host} resolves to {addresses[0]} through a wildcard record of a search domain",
            "write the name with a final dot in node.toml (under [peers] for another node), or set"
            " ndots:1 in /etc/resolv.conf",
        )
    return None


async def _is_captured(host: str, addresses: set[str]) -> bool:
    """Whether the host's addresses come from a wildcard record in a DNS search domain.

    That is assumed if the absolute name (with a final dot) resolves to other addresses, while a
    made-up name resolves to the same ones. The second test rules out an entry in /etc/hosts, and a
    record whose addresses keep changing.
    """
    if host.endswith(".") or "." not in host:
        return False
    try:
        if addresses.intersection(await names.look_up(f"{host}.", COMPARE_S)):
            return False
        return not addresses.isdisjoint(await names.look_up(f"{host}.invalid", COMPARE_S))
    except (names.NameLookupError, ValueError):
        return False
