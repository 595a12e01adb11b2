"""Checks that the host names which a node dials can be looked up, and quickly."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final

from cluster.membership.cluster_file import split_address
from cluster.transport import names
from node.config.delivery import Http
from node.config.tenants import KeySetUrl
from quorumvault.admin.doctor.judge import ok, warn

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from cluster.membership.cluster_file import ClusterFile
    from node.config.node_toml import NodeConfig
    from quorumvault.admin.doctor.facts import Finding

CHECK: Final = "DNS"


def dialled_hosts(config: NodeConfig, cluster: ClusterFile) -> Iterator[str]:
    """Yield the hosts of the node's own client listener, its peers, issuers and receivers."""
    own = cluster.node(config.node_id)
    yield split_address(config.self_check_address or own.client)[0]
    for peer in cluster.peers_of(own.id):
        yield split_address(config.peer_addresses.get(peer.id, peer.peer))[0]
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
        await names.look_up(host, fresh=True)
    except names.NameLookupError as error:
        found, _, step = str(error).rpartition("; ")
        return warn(CHECK, found, step)
    except ValueError:
        return warn(CHECK, f"{host} is not a valid host name", "correct it")
    if (seconds := time.monotonic() - began) > names.SLOW_S:
        return warn(CHECK, f"the DNS lookup of {host} took {seconds:.1f} s", names.CHECK_SERVERS)
    return None
