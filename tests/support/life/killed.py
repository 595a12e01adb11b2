"""Runs a `quorumvault` command, and kills its process group just before the Nth sync.

    python -m tests.support.life.killed N node run …

Files and folders are synced around each rename, so the numbers lead through the durable steps of
any command. Unlike a time, a number means the same step on every machine.
"""

import itertools
import os
import signal
import sys

from quorumvault_cli.__main__ import run

LAST, GROUP = int(sys.argv.pop(1)), os.getpid()
syncs, fsync = itertools.count(1), os.fsync


def syncing(descriptor):
    if next(syncs) == LAST:
        os.write(2, f"killed at sync {LAST}\n".encode())
        os.killpg(GROUP, signal.SIGKILL)
    fsync(descriptor)


os.fsync = syncing
run()
