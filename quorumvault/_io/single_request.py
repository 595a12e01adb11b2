"""Sends one request outside a call of the core, and accepts only the node's own new answer."""

from __future__ import annotations

import math
import os
import time
from typing import TYPE_CHECKING, Final

from quorumvault._io.messages import NoAnswer
from quorumvault_engines._engines import core_provenance

if TYPE_CHECKING:
    from quorumvault._io.messages import Reply, Request
    from quorumvault._io.transport import Transport

REFRESH_PAUSES_S: Final = (0.05, 0.1, 0.2, 0.4, 0.8, 1.6)
"""The pauses before each repetition of a GET that a cache has answered."""


async def send_single(
    transport: Transport,
    endpoint: int,
    request: Request,
    timeout_s: float,
    headers: dict[str, str],
    *,
    waits_for_cache: bool = False,
) -> Reply:
    """Send one request with a new request id, and return the node's own answer.

    A GET is repeated if its response may have come from a cache. With `waits_for_cache`, it is
    repeated several times while a cache answers, because the cache may refresh itself.
    """
    import asyncio  # noqa: PLC0415 - a backup starts without it

    deadline = time.monotonic() + timeout_s
    pauses = iter(REFRESH_PAUSES_S if waits_for_cache else ())
    sent_id, doubted, was_cached = "", None, False
    while True:
        sent_id = sent_id or f"{headers['X-Request-Id']}.{os.urandom(4).hex()}"
        left_s = deadline - time.monotonic()
        reply = await transport.send(endpoint, request, left_s, headers | {"X-Request-Id": sent_id})
        if isinstance(reply, NoAnswer):
            return reply
        ids, body = reply.request_ids, reply.body.decode(errors="replace")
        is_cached, is_foreign, doubt = core_provenance(sent_id, ids, reply.status, body)
        if is_cached or (was_cached and sent_id not in ids) or (doubt and doubt == doubted):
            was_cached, pause = True, next(pauses, math.inf)
            if time.monotonic() + 2 * pause >= deadline:
                return NoAnswer("a cache has answered in its place", sent=True, cached=True)
            await asyncio.sleep(pause)  # the cache may be fetching the answer with this id
        elif is_foreign:
            detail = "a cache, a proxy or another server has answered in its place"
            return NoAnswer(f"{detail} (status {reply.status})", sent=True)
        elif doubted or not doubt or request.method != "GET":
            return reply
        else:
            sent_id, doubted = "", doubt
