"""Starts a vault of five processes with many records, for the benchmarks of large vaults."""

from __future__ import annotations

import shutil
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.bench.load import Accounts, BenchError
from chaos.local.cluster import ProcessCluster
from chaos.local.reopening import reopen
from cluster.membership import cluster_file
from cluster.storage.format import DATA_FILE
from tools.bench.fill import fill

if TYPE_CHECKING:
    from contextlib import AsyncExitStack

DISK_BYTES_PER_RECORD: Final = 9_000
"""For five stores, and for the snapshots on both sides."""
WAIT_S: Final = 1_800

say = partial(print, flush=True)


@dataclass
class Vault:
    """A filled vault that runs."""

    cluster: ProcessCluster
    records: int
    accounts: Accounts


async def start(stack: AsyncExitStack, folder: Path, records: int, real: int) -> Vault:
    """Start the vault of this size in the folder; fill it first if it is new."""
    root, accounts = folder / f"{records}-{real}", Accounts(real, "scale-")
    if (root / "filled").exists():
        file = cluster_file.load(root / "cluster" / "cluster.json")
        cluster = await reopen(root, file, wan=None, witness=False, say=say)
        stack.push_async_callback(cluster.stop)
    else:
        if root.exists():
            raise BenchError(f"{root} is no completely filled vault: use another folder")
        needed = records * DISK_BYTES_PER_RECORD
        if shutil.disk_usage(folder).free < needed:
            raise BenchError(f"{folder} needs {needed / 1e9:.1f} GB free: use fewer records")
        say(f"filling {records:,} records; {accounts.count:,} of them can log in")
        cluster = await ProcessCluster.create(root, wan="none")
        stack.push_async_callback(cluster.stop)
        began = time.monotonic()
        fill(cluster, accounts, records)
        (root / "filled").touch()
        say(f"  filled in {time.monotonic() - began:.1f} s")
    say(f"disk: {store_bytes(cluster, 1) / records:,.0f} bytes a record")
    began = time.monotonic()
    for number in cluster.nodes:
        await cluster.spawn(number)
    await cluster.until_ready(cluster.nodes, WAIT_S)
    say(f"  five nodes started in {time.monotonic() - began:.1f} s")
    return Vault(cluster, records, accounts)


def store_bytes(cluster: ProcessCluster, node: int) -> int:
    """The size of a node's store."""
    return sum(each.stat().st_size for each in cluster.nodes[node].data_dir.rglob(DATA_FILE))


def anonymous_mib(pid: int) -> float:
    """The memory of a process, without the cached pages of its store; 0 if it is ending."""
    status = Path(f"/proc/{pid}/status").read_text()
    kib, *_ = status.partition("RssAnon:")[2].split() or ["0"]
    return int(kib) / 1024
