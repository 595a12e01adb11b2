"""What the benchmark can see of a vault's nodes: their processes, interpreter and metrics."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import sysconfig
from collections import defaultdict
from pathlib import Path
from typing import Final

import aiohttp
import msgspec
from msgspec import Struct
from prometheus_client.parser import text_string_to_metric_families

from quorumvault import connection
from quorumvault_engines.inputs.files import read_json

SCRAPE_TIMEOUT_S: Final = 5.0


def has_pgo() -> bool:
    """Whether this interpreter was built with profile-guided optimisation."""
    if "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or ""):
        return True
    # Debian and Ubuntu use it for /usr/bin/python3, but install the options of another build.
    return sys.base_prefix == "/usr" and Path("/etc/debian_version").exists()


class _Process(Struct, frozen=True):
    pid: int | None = None


class _Processes(Struct, frozen=True):
    nodes: tuple[_Process, ...] = ()


class Nodes:
    """The nodes of a connection file; raises ConnectionFileError."""

    def __init__(self, connection_file: Path) -> None:
        self._ops_urls = [each.ops_url for each in connection.read(connection_file).endpoints]
        try:
            listed = msgspec.convert(read_json(connection_file, "--connection"), _Processes)
        except msgspec.ValidationError as error:
            raise connection.ConnectionFileError(
                f"the connection file {connection_file} is malformed: {error}"
            ) from error
        self.pids = [node.pid for node in listed.nodes if node.pid is not None]

    def pgo(self) -> bool | None:
        """Whether the nodes' Python was built with profile-guided optimisation.

        It is None unless the nodes use the same interpreter as this process.
        """
        with contextlib.suppress(OSError, IndexError):
            program = Path(f"/proc/{self.pids[0]}/cmdline").read_bytes().partition(b"\0")[0]
            if Path(os.fsdecode(program)).samefile(sys.executable):
                return has_pgo()
        return None

    def metrics(self) -> dict[str, float]:
        """Return each metric, summed over all nodes and labels.

        The keys `nodes` and `shards` give their numbers. The result is empty unless every node
        answers.
        """
        if None in self._ops_urls:
            return {}
        try:
            pages = asyncio.run(self._scrape())
            families = [each for page in pages for each in text_string_to_metric_families(page)]
        except (aiohttp.ClientError, TimeoutError, ValueError):
            return {}
        sums: defaultdict[str, float] = defaultdict(float, nodes=len(pages))
        for family in families:
            if family.name == "quorumvault_raft_term":
                sums["shards"] = len(family.samples)
            for sample in family.samples:
                sums[sample.name.removeprefix("quorumvault_")] += sample.value
        return dict(sums)

    async def _scrape(self) -> list[str]:
        timeout, pages = aiohttp.ClientTimeout(total=SCRAPE_TIMEOUT_S), []
        async with aiohttp.ClientSession(timeout=timeout, raise_for_status=True) as session:
            for url in self._ops_urls:
                async with session.get(f"{url}/metrics", allow_redirects=False) as answer:
                    pages.append(await answer.text())
        return pages
