"""The command line, which kills itself at one step of finalizing.

    python killed_finalize.py STEP node run …
    python killed_finalize.py STEP cluster finalize …

STEP is `written` (the new cluster file has its temporary name), `renamed`, `stored` (a node has
committed a batch of level 4) or `sent` (the command has reached one more node).
"""

import os
import signal
import sys
from pathlib import Path

from cluster.storage.store import LmdbStore
from quorumvault.cli import cluster_directory, main

STEP = sys.argv.pop(1)
replace, commit, hand_out = Path.replace, LmdbStore.commit, cluster_directory.hand_out


def reached(step: str, really: bool = True) -> None:
    if really and step == STEP:
        os.kill(os.getpid(), signal.SIGKILL)


def replacing(source, target):
    reached("written", Path(target).name == "cluster.json")
    replace(source, target)
    reached("renamed", Path(target).name == "cluster.json")


def committing(store, batch):
    commit(store, batch)
    reached("stored", batch.level == 4)


def handing_out(client, cluster, nodes, news):
    hand_out(client, cluster, nodes[:1], news)
    reached("sent")


Path.replace, LmdbStore.commit, cluster_directory.hand_out = replacing, committing, handing_out
main()
