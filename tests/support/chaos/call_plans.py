"""Plans for the simulator in which users make whole calls at a steady rate."""

import random

from msgspec.structs import replace

from chaos import faults as f
from chaos.checkers.progress import LIGHT, TIME_LIMIT_MS, Demand
from chaos.sim.plan import NODES, Job, Plan, Settings
from cluster.types import NodeId


def with_calls(seed: int, faults: f.Schedule, demand: Demand = LIGHT) -> Plan:
    """A plan in which users make one call each during these faults. Every fourth one registers."""
    rng = random.Random(seed)
    nodes = [NodeId(node) for node in range(1, NODES + 1)]
    users = int(demand.per_second * faults[-1].at_ms / 1000)
    gap_ms = 20  # The users who will log in are registered first, at this interval.
    start_ms = users * gap_ms + 2_000
    jobs: list[Job] = []
    calls: list[Job] = []
    for user in range(users):
        order = tuple(rng.sample(nodes, NODES))
        job = Job(user * gap_ms, user, user, "enrol", user, order, TIME_LIMIT_MS)
        if user % 4:
            jobs.append(job)
            job = replace(job, work="login", number=users + user)
        calls.append(replace(job, at_ms=start_ms + int(1000 * user / demand.per_second)))
    return Plan(
        seed=seed,
        settings=Settings(seconds=faults[-1].at_ms / 1000, shards=3, accounts=users, limit=10),
        faults=tuple(replace(each, at_ms=start_ms + each.at_ms) for each in faults),
        jobs=tuple(jobs),
        delay_ms=(5, 20),
        curious=False,
        calls=tuple(calls),
        least_per_second=demand.least_per_second,
    )
