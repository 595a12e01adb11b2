"""Checks that sinks and webhooks answer, for `config validate` and a reload; never for a start."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from node.config.delivery import table_error
from node.delivery.loop import DeliveryError
from node.delivery.sinks import probe_sink
from node.delivery.webhooks import probe_webhook

if TYPE_CHECKING:
    from collections.abc import Awaitable
    from pathlib import Path

    from node.config.node_toml import NodeConfig

PROBE_S: Final = 4.0
"""Less than the time that `quorumvault node reload` waits for a node."""


async def probe_receivers(
    path: Path, config: NodeConfig, running: NodeConfig | None = None
) -> None:
    """Contact the addresses that `running` does not have: an outage must not block a reload.

    Raises:
        ConfigError: names the first table whose receiver does not answer.

    """
    known: set[object] = set()
    if running is not None:
        known |= {each.target.address for each in running.sinks}
        known |= {(x.tenant, x.webhook.address) for x in running.subscriptions if x.webhook}
    probes = {
        (f"sinks[{number}]", each.name): probe_sink(each)
        for number, each in enumerate(config.sinks)
        if each.target.address not in known
    } | {
        (f"subscriptions[{number}]", x.tenant): probe_webhook(x.tenant, x.webhook, x.secrets)
        for number, x in enumerate(config.subscriptions)
        if x.webhook and (x.tenant, x.webhook.address) not in known
    }
    failures = await asyncio.gather(*map(_failure, probes.values()))
    for place, failure in zip(probes, failures, strict=True):
        if failure:
            raise table_error(path, *place, f"{failure}; repair the receiver or correct this table")


async def _failure(probe: Awaitable[None]) -> str:
    try:
        await asyncio.wait_for(probe, PROBE_S)
    except TimeoutError:
        return f"no answer within {PROBE_S:.0f} s"
    except DeliveryError as error:
        return str(error)
    return ""
