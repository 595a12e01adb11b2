"""Recovers a key through every node again and again, and serves the results to Prometheus."""

from __future__ import annotations

import asyncio
import socket
import time
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from aiohttp import web
from prometheus_client import (
    CONTENT_TYPE_LATEST,
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    generate_latest,
)

from cluster.duties import TURN_S, Duty, Supervisor
from cluster.transport.dial import failure_reason
from cluster.transport.listening import NO_SUCH_ADDRESS, listen
from node.monitoring.collectors import ScrapeCollector, duty_metrics
from quorumvault.errors import VaultError
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.probe.rounds import KeyGone, ProbeStep
from quorumvault_admin.probe.sign_in import COMMAND_S, ROUND_S, SignInStep
from quorumvault_engines.inputs.values import join_address

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from quorumvault import Endpoint
    from quorumvault.connection import ConnectionFile
    from quorumvault_admin.probe.rounds import Probe, ProbeResult
    from quorumvault_admin.probe.sign_in import SignIn, SignInResult

BUCKETS_S: Final = (0.025, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4)


class ProbeMetrics:
    """The Prometheus metrics with the results of the probe's rounds, by node."""

    def __init__(self) -> None:
        self.registry = registry = CollectorRegistry()
        labels = ("node", "dc")
        self._nodes: set[tuple[int, str]] = set()
        self.endpoints: Sequence[Endpoint] = ()
        self._success = Gauge(
            "quorumvault_probe_success",
            "1 when the last recovery through this node returned the key.",
            labels,
            registry=registry,
        )
        self._addresses = Gauge(
            "quorumvault_probe_address_success",
            "1 when the node answered at this address, which is one of several of its name.",
            (*labels, "address"),
            registry=registry,
        )
        self._failures = Counter(
            "quorumvault_probe_failures", "Rounds that failed here.", labels, registry=registry
        )
        self._seconds = Histogram(
            "quorumvault_probe_recovery_seconds",
            "Time of a successful recovery, without Argon2id.",
            labels,
            buckets=BUCKETS_S,
            registry=registry,
        )
        self._key_gone = Gauge(
            "quorumvault_probe_key_gone",
            "1 if the vault has lost the probe's key since the probe started, without a restore.",
            registry=registry,
        )
        self._finished = Gauge(
            "quorumvault_probe_timestamp_seconds",
            "When the last round ended, as Unix time.",
            registry=registry,
        )
        Gauge(
            "quorumvault_probe_clock_seconds", "The probe's clock, as Unix time.", registry=registry
        ).set_function(time.time)
        self._sign_ins = Counter(
            "quorumvault_probe_sign_ins",
            "Calls in which the vault accepted the token of the tenant's test account.",
            ("tenant",),
            registry=registry,
        )
        self._sign_in_failures = Gauge(
            "quorumvault_probe_sign_in_failures",
            "Rounds in a row in which the tenant's sign-in failed at this step.",
            ("tenant", "step", "result"),
            registry=registry,
        )
        self._streaks: dict[tuple[str, SignInStep], tuple[int, str]] = {}
        """Maps (tenant, step) to the number of consecutive failures and the name of the token check
        that failed last."""

    def add_sign_in(self, tenant: str, result: SignInResult) -> None:
        """Record the result of one test of a tenant's sign-in.

        A step that the test did not reach keeps its count of failures.
        """
        self._sign_ins.labels(tenant).inc(SignInStep.TOKEN in result.passed)
        self._streaks |= {(tenant, step): (0, "") for step in result.passed}
        if result.failed is not None:
            count, _ = self._streaks.get((tenant, result.failed), (0, ""))
            self._streaks[tenant, result.failed] = count + 1, result.check
        self._sign_in_failures.clear()
        for labels, (count, check) in self._streaks.items():
            self._sign_in_failures.labels(*labels, check).set(count)

    def add(self, results: Sequence[ProbeResult]) -> None:
        """Record a round in the metrics, and drop the time series of nodes that were replaced."""
        nodes = {(each.node, each.dc) for each in results}
        for gone in self._nodes - nodes:
            for metric in (self._success, self._failures, self._seconds):
                metric.remove(*gone)
        self._nodes = nodes
        self._addresses.clear()
        for each in results:
            for address, state, _ in each.addresses:
                if state != "not checked":
                    self._addresses.labels(each.node, each.dc, address).set(state == "ok")
            self._success.labels(each.node, each.dc).set(each.well)
            self._failures.labels(each.node, each.dc).inc(not each.well)
            seconds = self._seconds.labels(each.node, each.dc)
            if each.well:
                seconds.observe(each.times_ms[ProbeStep.RIGHT] / 1000)
            if isinstance(each.error, KeyGone):
                self._key_gone.set(1)
        self._finished.set_to_current_time()

    async def serve(self, request: web.BaseRequest) -> web.Response:
        """Answer one request."""
        if request.path == "/metrics":
            body = generate_latest(self.registry)
            return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE_LATEST})
        if request.path == "/targets":
            return web.json_response([_target(each) for each in self.endpoints])
        if request.path == "/livez":
            return web.Response(text="ok\n")
        return web.Response(status=404, text="no such page: /metrics, /targets, /livez\n")


def _target(endpoint: Endpoint) -> dict[str, object]:
    """Describe a node for Prometheus' HTTP service discovery, with the probe's labels for it."""
    labels = {"node": endpoint.node, "dc": endpoint.dc, "__meta_quorumvault_seat": endpoint.seat}
    return {
        "targets": [urlsplit(endpoint.url).netloc],
        "labels": {name: str(value) for name, value in labels.items() if value is not None},
    }


async def _listen(runner: web.BaseRunner, host: str, port: int) -> None:
    """Listen on each address of the host that this machine has; raises OSError."""
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
    absent = []
    for address in dict.fromkeys(socket.getnameinfo(each[4], numeric)[0] for each in found):
        try:
            await web.SockSite(runner, listen(address, port)).start()
        except OSError as error:
            if error.errno not in NO_SUCH_ADDRESS:
                raise
            absent.append(error)
    if not runner.sites:
        raise absent[0]


def _sign_in_duty(
    sign_in: SignIn, probe: Probe, metrics: ProbeMetrics, log: Callable[[str], None]
) -> Duty:
    """Return the duty that tests one tenant's sign-in repeatedly, and records the results.

    Each tenant has its own duty, so that a slow token command delays nothing else.
    """
    logged: SignInResult | None = None

    async def run_round() -> float:
        nonlocal logged
        began = time.monotonic()
        if (result := await sign_in.round(probe.connection, probe.timeout_s)) is not None:
            metrics.add_sign_in(sign_in.tenant, result)
            if result != logged:
                log(f"tenant {sign_in.tenant}: {result.text}")
                logged = result
        return max(0.0, began + ROUND_S - time.monotonic())

    limit_s = TURN_S + COMMAND_S + probe.timeout_s
    return Duty("sign-in", run_round, limit_s=limit_s, subject=sign_in.tenant)


async def export(
    probe: Probe,
    reread: Callable[[], ConnectionFile],
    address: tuple[str, int],
    every_s: float,
    report: Callable[[Sequence[ProbeResult] | VaultError], None],
    log: Callable[[str], None],
    sign_ins: Sequence[SignIn] = (),
) -> None:
    """Serve the metrics and run rounds until cancelled.

    `reread` loads the connection file before each round. `report` gets the results of each round,
    or the error that prevented it. `log` gets a line if the rounds fail unexpectedly or hang,
    and whenever the result of one of the `sign_ins` changes.
    """
    metrics = ProbeMetrics()
    metrics.endpoints = probe.connection.endpoints

    async def run_round() -> float:
        began = time.monotonic()
        try:
            probe.connection = reread()
            metrics.endpoints = probe.connection.endpoints
            results = [each async for each in probe.round(keep_key=True)]
        except VaultError as error:
            # The connection file or a key is probably being replaced, so try again in the next
            # round. If the error lasts, the alert ProbeDown fires.
            report(error)
        else:
            metrics.add(results)
            report(results)
        return max(0.0, began + every_s - time.monotonic())

    supervisor = Supervisor(lambda text, _is_problem: log(text))
    metrics.registry.register(ScrapeCollector(lambda: duty_metrics(supervisor)))
    duties = [Duty("probe", run_round, limit_s=TURN_S + probe.longest_round_s)]
    duties += [_sign_in_duty(each, probe, metrics, log) for each in sign_ins]
    runner = web.ServerRunner(web.Server(metrics.serve, access_log=None))
    await runner.setup()
    try:
        try:
            await _listen(runner, *address)
        except OSError as error:
            where = f"--listen {join_address(*address)}"
            text = f"{where}: {failure_reason(error)}; choose another address"
            raise InvalidInputError(text) from None
        for duty in duties:
            supervisor.start(duty)
        await asyncio.Event().wait()
    finally:
        for duty in duties:
            await duty.stop()
        await runner.cleanup()
