"""The simulator: the real `cluster/` code and Raft engine in one process, under virtual time.

`World` is five nodes and the links between them; nothing in it sleeps, and the same seed gives the
same run. From the inside out:

- the world: `world` (time, links), `node` (one machine's processes), `worker` (the ports of
  one host), `disk` (the store, as a power cut leaves it), `members` (cluster.json), `account` (a
  user).
- the nodes' client API: `api` runs the product's request code (`node.api`, `node.evaluation`) on
  `event_loop`, with the keys of `device`.
- a run: `plan` (faults and client operations, drawn from a seed), `inject` with `link_faults` and
  `old_disk` (the faults), `clients`, `newcomers`, `lying_peer`, `run`, `trace`, `shrink`
  (the shortest plan that still fails).
- a vault that is lost: `backups` (the backup service), `restore` (the restored vault's state).
- the checks: `invariants` (every node, after every event), `reference` (the one agreed log),
  `shares` (every share that an HSM made), and at the end the checkers of `chaos.checkers`.
"""

from chaos.sim.account import Account
from chaos.sim.disk import SimFiles, SimStore
from chaos.sim.node import Killed, SimNode
from chaos.sim.units import CLUSTER, MS, SECOND
from chaos.sim.worker import Moment
from chaos.sim.world import World

__all__ = [
    "CLUSTER",
    "MS",
    "SECOND",
    "Account",
    "Killed",
    "Moment",
    "SimFiles",
    "SimNode",
    "SimStore",
    "World",
]
