"""The work whose instructions `tools.bench.instructions` counts; it runs this under valgrind.

After one set-up, each workload runs in a forked process, which inherits the count so far. The count
of a process that does nothing is subtracted from it.
"""

from __future__ import annotations

import gc
import os
import sys
from typing import TYPE_CHECKING, Final

from chaos.sim.account import Account, digest
from chaos.sim.members import SimMembers
from chaos.sim.world import World
from cluster.api import Applied
from cluster.ports import Batch
from cluster.state_machine.commands import Attributed, Charge, Owner, encode_command
from cluster.state_machine.log_entry import encode_entry
from cluster.types import ShardId, check

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.state_machine.commands import Attributable

SHARDS: Final = 16
ACCOUNTS: Final = 4
"""Each is in a shard of its own; the other shards are idle."""
GUESSES: Final = 8
ERAS: Final = 4


def _attributed(command: Attributable) -> Attributed:
    return Attributed(command, 1, Owner("bench", bytes(16)))


def _charge(account: Account, number: int, era: int = 1) -> Attributed:
    return _attributed(Charge(account.record_id, era, digest(number, era)))


def _apply(world: World, accounts: Sequence[Account]) -> Callable[[], None]:
    """One node applies guesses and proofs; few proofs, or their signatures would hide the rest."""
    host = world.alive[0]
    machine, overlay = host.running._parts.machine, host.running._core.overlay  # noqa: SLF001
    entries = []
    for shard, account in enumerate(accounts):
        for era in range(1, ERAS + 1):
            commands = [_charge(account, number, era) for number in range(GUESSES)]
            commands.append(_attributed(account.charge(era, era)))
            commands.append(_attributed(account.prove(era, era)))
            own = [(int(host.id), machine.incarnation, 0, encode_command(c)) for c in commands]
            entries.append((ShardId(shard), encode_entry(own)))

    def work() -> None:
        for index, (shard, data) in enumerate(entries, 100):
            machine.apply_entry(shard, index, data)
            overlay.write(Batch())
            overlay.mark_durable()
        statuses = {getattr(outcome, "status", None) for *_, outcome in machine.outcomes}
        check(statuses == {"done"}, f"apply: commands ended as {statuses}")

    return work


def _turn(world: World, accounts: Sequence[Account]) -> Callable[[], None]:
    """Five hosts forward, replicate and commit guesses, with their ticks and heartbeats."""
    commands = [_charge(account, number) for number in range(GUESSES) for account in accounts]

    def work() -> None:
        results = []
        for number, command in enumerate(commands):
            results.append(world.propose(world.node_ids[number % len(world.node_ids)], command))
            world.run(0.01)
        world.run(0.3)
        applied = all(each and isinstance(each[0], Applied) for each in results)
        check(applied, "turn: a command was not applied")

    return work


def main() -> None:
    """Print the name and process id of each workload."""
    gc.disable()  # a collection would fall into one workload or another by chance
    members = SimMembers.founded(5, SHARDS, limit=10, grace_s=120)
    world = World(shards=SHARDS, delay_ms=(5, 5), members=members).start()
    accounts = [Account(str(shard), shard, SHARDS).enrol(world, 1) for shard in range(ACCOUNTS)]
    world.run(0.2)
    workloads: dict[str, Callable[[], None]] = {
        "nothing": lambda: None,
        "apply": _apply(world, accounts),
        "turn": _turn(world, accounts),
    }
    for name, work in workloads.items():
        if (pid := os.fork()) == 0:
            work()
            os._exit(0)
        check(os.waitpid(pid, 0)[1] == 0, f"the workload {name} failed")
        sys.stdout.write(f"{name} {pid}\n")


if __name__ == "__main__":
    main()
