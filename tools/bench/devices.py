"""Measures what the calls of new devices cost a vault, with the SDK of the vault's own build."""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import subprocess
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from msgspec import Struct

from chaos.bench.load import BenchError, Tally
from chaos.bench.measure import observe
from chaos.bench.report import objections, ratio
from node.hardening import raise_file_limit
from tools.bench.relay import counting_relays

if TYPE_CHECKING:
    from collections.abc import Iterator

    from chaos.bench.load import Accounts, Load
    from tools.bench.builds import Build

Call = Literal["recover", "register"]
CALLS: Final[tuple[Call, ...]] = ("recover", "register")
AT_ONCE: Final = 8
"""More devices would mostly wait for their own process, and take that for a slow node."""
MAX_CALLS_PER_SECOND: Final = 1000
"""More than one process can make; it bounds the number of accounts in an order."""
SCRIPT: Final = Path(__file__).with_name("device_load.py")


class Outcome(Struct, frozen=True):
    """The answer of `tools.bench.device_load` to an order."""

    started: int
    ended_s: list[float]
    failures: dict[str, int]
    late_s: float
    waits_s: list[float]
    guesses_given_back: int

    def __add__(self, other: Outcome) -> Outcome:
        """The outcome of two processes that have made their calls at the same time."""
        return Outcome(
            started=self.started + other.started,
            ended_s=self.ended_s + other.ended_s,
            failures=dict(Counter(self.failures) + Counter(other.failures)),
            late_s=max(self.late_s, other.late_s),
            waits_s=self.waits_s + other.waits_s,
            guesses_given_back=self.guesses_given_back + other.guesses_given_back,
        )


class DeviceRun(Struct, frozen=True):
    """The results of one run. All but the rate are for one call, summed over the nodes."""

    calls_per_second: float | None
    node_cpu_ms: float | None
    node_cpu_ms_without_idle: float | None
    client_cpu_ms: float | None
    requests: float | None
    connections: float | None
    handshakes: float | None
    requests_under_load: float | None
    per_call: dict[str, float | None]
    invalid_because: list[str]


class Devices:
    """A process that makes calls of new devices. Its methods block, and raise BenchError."""

    def __init__(self, process: subprocess.Popen[bytes], accounts: Accounts) -> None:
        self._process, self._accounts = process, accounts

    @classmethod
    @contextlib.contextmanager
    def of(cls, build: Build, accounts: Accounts, *options: str) -> Iterator[Devices]:
        """Start the process. It recovers the keys of `accounts`, and registers new accounts."""
        raise_file_limit()  # the process inherits it, and a crowd has thousands of connections
        argv, pipe = [str(build.python), str(SCRIPT), *options], subprocess.PIPE
        # Linux may divide the CPU by session, so this process has its own, as each node does.
        with subprocess.Popen(
            argv, env=build.environment(), stdin=pipe, stdout=pipe, start_new_session=True
        ) as process:
            try:
                yield cls(process, accounts)
            finally:
                process.kill()

    def call(
        self, call: Call, file: Path, seconds: float, *, at_once: int = 1, per_second: float = 0
    ) -> Outcome:
        """Make calls for some time: `at_once` at a time, or else beginning `per_second`.

        With zero seconds, this is a single burst of `at_once` calls.
        """
        most, accounts = int(seconds * MAX_CALLS_PER_SECOND) + at_once, self._accounts
        if call == "register":
            prefix = f"{accounts.prefix}{secrets.token_hex(4)}-"
            names = [f"{prefix}{number}" for number in range(most)]
        else:
            turns = range(accounts.login_number, accounts.login_number + min(most, accounts.count))
            names = [accounts.of_client(0, 1, turn) for turn in turns]
        order = {"file": str(file), "call": call, "accounts": names, "seconds": seconds}
        order |= {"at_once": at_once, "per_second": per_second}
        orders, answers = self._process.stdin, self._process.stdout
        if orders is None or answers is None:
            raise TypeError("the process has no pipes")
        orders.write(json.dumps(order).encode() + b"\n")
        orders.flush()
        if not (line := answers.readline()):
            raise BenchError("the process of the devices ended; see its message above")
        outcome = msgspec.json.decode(line, type=Outcome)
        accounts.login_number += outcome.started
        return outcome


def measure_call(
    devices: Devices, call: Call, file: Path, load: Load, idle_percent: float | None
) -> DeviceRun:
    """Count what single calls send, and then measure their CPU time under load."""

    async def through_relays() -> tuple[Outcome, int, int]:
        async with counting_relays(file) as (relayed, counts):
            outcome = await asyncio.to_thread(devices.call, call, relayed, load.warm_up_s)
        return outcome, counts.connections, counts.handshakes

    at_once = min(AT_ONCE, load.clients)
    devices.call(call, file, load.warm_up_s, at_once=at_once)
    (single, connections, handshakes), counted = observe(
        file, lambda: asyncio.run(through_relays())
    )
    loaded, usage = observe(file, lambda: devices.call(call, file, load.seconds, at_once=at_once))
    calls, cpu = len(loaded.ended_s), usage.cpu
    failures = Counter(single.failures) + Counter(loaded.failures)
    return DeviceRun(
        calls_per_second=ratio(calls, cpu.seconds),
        node_cpu_ms=ratio(cpu.servers_s, calls, 1000),
        node_cpu_ms_without_idle=ratio(usage.working_s(idle_percent), calls, 1000),
        client_cpu_ms=ratio(cpu.clients_s, calls, 1000),
        requests=ratio(counted.grown("requests_total"), single.started),
        connections=ratio(connections, single.started),
        handshakes=ratio(handshakes, single.started),
        requests_under_load=ratio(usage.grown("requests_total"), loaded.started),
        per_call=usage.work(calls),
        invalid_because=objections(Tally(loaded.ended_s, calls, failures), cpu),
    )
