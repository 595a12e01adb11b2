"""How much a running backup slows the clients: backups and equally long pauses take turns."""

from __future__ import annotations

import asyncio
import math
import statistics
import time
from concurrent.futures import ProcessPoolExecutor
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from chaos.local.python_process import spawn_context
from tools.restore_drill import restore
from tools.restore_drill.users import Load

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tools.restore_drill.drill import Drill
    from tools.restore_drill.users import Call

SECONDS: Final = 100
MIN_ROUNDS: Final = 2
MIN_RATIO: Final = 0.95


async def measure(drill: Drill, seconds: float) -> None:
    """Print the ratio of the calls served with and without a backup."""
    drill.say("Clients during a backup")
    with drill.timed(f"register {len(drill.accounts):,} accounts"):
        await drill.users.register_many(drill.accounts)
    # One process for all backups, as in the service: the start of Python is not measured.
    with spawn_context() as context, ProcessPoolExecutor(1, context) as process:

        async def back_up() -> tuple[float, float]:
            began = time.monotonic()
            await asyncio.wrap_future(
                process.submit(restore.back_up, drill.cluster.connection_file, drill.storage)
            )
            return began, time.monotonic()

        async with Load(drill.users, drill.clients) as load:
            spans = [await back_up()]  # warms up
            deadline = time.monotonic() + seconds
            while True:
                await asyncio.sleep(spans[-1][1] - spans[-1][0])
                if len(spans) > MIN_ROUNDS and time.monotonic() > deadline:
                    break
                spans.append(await back_up())
            await load.until_more(2 * drill.clients)  # calls are noted a little later
    _report(drill, load.calls, spans)


def _report(drill: Drill, calls: Sequence[Call], spans: Sequence[tuple[float, float]]) -> None:
    during = [_rate(calls, *span) for span in spans[1:]]
    pauses = [_rate(calls, ended, 2 * ended - began) for began, ended in spans]
    # The pauses on both sides, so that a drift of the machine cancels out.
    around = [statistics.mean(pair) for pair in pairwise(pauses)]
    with_backup, without = statistics.mean(during), statistics.mean(around)
    differences = [a - b for a, b in zip(during, around, strict=True)]
    error = statistics.stdev(differences) / math.sqrt(len(during)) / without
    ratio = with_backup / without
    each_s = statistics.mean(ended - began for began, ended in spans[1:])
    drill.say("backups", f"{len(during)} of {each_s:.1f} s each")
    drill.say("calls a second, without and with a backup", f"{without:.1f}, {with_backup:.1f}")
    drill.say("ratio, and its standard error", f"{ratio:.3f} ± {error:.3f}")
    if ratio < MIN_RATIO:
        drill.failures.append(f"a backup slows the clients by {1 - ratio:.1%}")


def _rate(calls: Sequence[Call], began: float, ended: float) -> float:
    """Calls a second; one that crosses a border counts in part."""
    shares = (
        max(0.0, min(ended, call.ended) - max(began, call.began)) / (call.ended - call.began)
        for call in calls
    )
    return sum(shares) / (ended - began)
