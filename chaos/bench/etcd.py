"""Measures five etcd members on loopback: mutual TLS between them, TLS to clients, and fsync."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import shutil
import ssl
import subprocess
import tempfile
from asyncio.sslproto import SSLProtocol
from collections import Counter
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import aiohttp
from msgspec import Struct

from chaos.bench.cpu import CpuMeter
from chaos.bench.etcd_client import EtcdConnection
from chaos.bench.load import Accounts, BenchError, repeat
from chaos.bench.report import objections, ratio
from chaos.process.cluster import POLL_S, READY_TIMEOUT_S, SEATS, PortBlock, answers
from node.hardening import TLS_BUFFER_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from chaos.bench.load import Load

MEMBERS: Final = range(1, SEATS + 1)
VALUE_BYTES: Final = 128
"""With its key, about the size of a login's commands."""


class EtcdRun(Struct, frozen=True):
    """The results of one run."""

    commits_per_second: float
    member_cpu_ms_per_commit: float | None
    client_cpu_ms_per_commit: float | None
    invalid_because: list[str]


def program() -> str:
    """The path of etcd; raises BenchError."""
    if path := shutil.which("etcd"):
        return path
    raise BenchError("etcd is not installed: on Debian, apt-get install etcd-server")


def measure_etcd(folder: Path, certificates: Path, load: Load, keys: int) -> EtcdRun:
    """Make one run on a new cluster below `folder`, with a vault's certificates."""
    ports = PortBlock.reserve()
    with contextlib.ExitStack() as stack:
        stack.enter_context(ports.guard)
        data = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=folder)))
        log = stack.enter_context((data / "log").open("ab"))
        pids = []
        for member in MEMBERS:
            argv = _argv(member, ports.base, data, certificates)
            # No ETCD_ variable may change the set-up. Linux may divide the CPU by session, so each
            # member has its own, as each node does.
            process = subprocess.Popen(argv, stdout=log, stderr=log, env={}, start_new_session=True)
            stack.callback(process.wait)
            stack.callback(process.kill)
            pids.append(process.pid)
        try:
            return asyncio.run(_run(ports.base, certificates / "ca.pem", pids, load, keys))
        except OSError as error:
            said = (data / "log").read_text(errors="replace")[-1000:]
            raise BenchError(f"etcd does not answer ({error!r}); its log ends:\n{said}") from error


def _url(port: int) -> str:
    return f"https://127.0.0.1:{port}"


def _argv(member: int, base: int, data: Path, certificates: Path) -> list[str]:
    own = certificates / "nodes" / str(member)
    client, peer = _url(base + member), _url(base + SEATS + member)
    options = {
        "name": member,
        "data-dir": data / str(member),
        "initial-cluster": ",".join(f"{each}={_url(base + SEATS + each)}" for each in MEMBERS),
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "cert-file": own / "cert.pem",
        "key-file": own / "key.pem",
        "peer-cert-file": own / "cert.pem",
        "peer-key-file": own / "key.pem",
        "peer-trusted-ca-file": certificates / "ca.pem",
        "peer-client-cert-auth": "true",
        "logger": "zap",
        "log-level": "error",
    }
    return [program(), *(f"--{name}={value}" for name, value in options.items())]


async def _until_healthy(base: int, ca_file: Path) -> None:
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=ca_file))
    async with asyncio.timeout(READY_TIMEOUT_S), aiohttp.ClientSession(connector=connector) as http:
        for member in MEMBERS:
            while not await answers(http, f"{_url(base + member)}/health"):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)


async def _run(base: int, ca_file: Path, pids: list[int], load: Load, keys: int) -> EtcdRun:
    await _until_healthy(base, ca_file)
    SSLProtocol.max_size = TLS_BUFFER_BYTES
    context = ssl.create_default_context(cafile=ca_file)
    context.set_alpn_protocols(["h2"])
    members: list[EtcdConnection] = []
    names, versions, value = Accounts(keys), Counter[bytes](), os.urandom(VALUE_BYTES)

    async def write(client: int, turns: Iterator[int]) -> None:
        turn = next(turns)
        key = names.of_client(client, load.clients, turn).encode()
        await members[(client + turn) % SEATS].compare_and_set(key, versions[key], value)
        versions[key] += 1

    with contextlib.ExitStack() as stack:
        for member in MEMBERS:
            transport, connection = await asyncio.get_running_loop().create_connection(
                EtcdConnection, "127.0.0.1", base + member, ssl=context
            )
            stack.callback(transport.abort)
            members.append(connection)
        clients = [partial(write, client, itertools.count()) for client in range(load.clients)]
        await repeat(clients, load.warm_up_s)
        meter = CpuMeter(pids)
        tally = await repeat(clients, load.seconds)
        cpu = meter.read()
    return EtcdRun(
        commits_per_second=round(len(tally.latencies_s) / load.seconds, 1),
        member_cpu_ms_per_commit=ratio(cpu.servers_s, tally.completed, 1000),
        client_cpu_ms_per_commit=ratio(cpu.clients_s, tally.completed, 1000),
        invalid_because=objections(tally, cpu),
    )
