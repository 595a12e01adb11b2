"""Connects the parts of one worker around its Raft host and its HSM; opens no socket."""

from __future__ import annotations

import hmac
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.admission.intake import AccountRate, Intake
from node.admission.queue import CallQueue
from node.api.context import AkeKeys, CallContext
from node.api.replica import Replica
from node.api.server import Api
from node.api.tokens import Tokens
from node.evaluation.combine import Hedge
from node.evaluation.exchange import Exchange
from node.evaluation.recent_shares import RecentShares
from node.evaluation.share_service import Scheme, ShareService
from node.evaluation.witness import WitnessFile
from node.exits import EXIT_CONFLICT, StartRefused
from node.monitoring.health import HealthInputs
from node.monitoring.metrics import Metrics
from quorumvault_engines import identifiers
from quorumvault_engines._engines import __version__, opaque_derive_key_pair
from quorumvault_engines.encoding import b64u_decode
from quorumvault_engines.version import commit

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    import structlog

    from cluster.host.host import Host
    from cluster.membership.cluster_file import ClusterFile
    from cluster.storage.disk_space import Space
    from cluster.types import NodeId
    from hsm import Hsm
    from node.api.events import TenantEvents
    from node.api.key_sets import KeySet
    from node.config.node_toml import NodeConfig
    from node.config.tenants import KeySetUrl


@dataclass(frozen=True, slots=True)
class Assembly:
    """The parts of one worker."""

    context: CallContext
    exchange: Exchange
    api: Api
    queue: CallQueue
    intake: Intake
    check: Callable[[], HealthInputs]
    """Reads the worker's health, and closes the intake while the disk is nearly full or slow."""
    metrics: Metrics
    witness: WitnessFile


def ake_keys(seed: bytes, cluster: ClusterFile) -> AkeKeys:
    """The OPAQUE key pair of the vault.

    Raises:
        StartRefused: clients of this cluster pin another public key.

    """
    private, public = opaque_derive_key_pair(seed)
    if not hmac.compare_digest(public, b64u_decode(cluster.opaque_public_key)):
        raise StartRefused(
            "the HSM's OPAQUE key is not opaque_public_key of the cluster file: use the token and "
            "cluster.json of the same vault",
            EXIT_CONFLICT,
        )
    return AkeKeys(private, public)


def assemble(
    config: NodeConfig,
    cluster: ClusterFile,
    host: Host,
    hsm: Hsm,
    *,
    send: Callable[[NodeId, bytes, int | None], bool],
    route: Callable[[NodeId, bytes], int | None],
    space: Callable[[], Space],
    log: structlog.typing.FilteringBoundLogger,
    fatal: Callable[[str], None],
    key_sets: Mapping[KeySetUrl, KeySet] | None = None,
    tenant_events: TenantEvents | None = None,
) -> Assembly:
    """Create the parts of the node that `config` describes.

    Args:
        config: of this node.
        cluster: the cluster file.
        host: the Raft host.
        hsm: the HSM, started.
        send: queues a message about shares to a peer.
        route: see `Exchange`.
        space: the disk space of the store.
        log: the node's logger.
        fatal: ends the process with one line.
        key_sets: the fetched keys of the tenants that publish theirs at a URL.
        tenant_events: answers the tenants' requests for account events; only worker 0 has it.

    Raises:
        StartRefused: see `ake_keys`.
        OSError: the witness file cannot be opened.

    """
    entry = cluster.node(config.node_id)
    metrics = Metrics(version=__version__, commit=commit(), seats=range(1, len(cluster.nodes) + 1))
    metrics.add_tenants(each.name for each in config.tenants)
    witness = WitnessFile(config.witness.file, entry.id, entry.seat)
    scheme = Scheme(cluster.cluster_id, entry.seat, len(cluster.nodes), cluster.threshold)
    queue = CallQueue(config.limits.concurrent_requests)
    shares = RecentShares(on_new=queue.reconsider)
    service = ShareService(scheme, host, hsm, witness, metrics, recent=shares)
    exchange = Exchange(entry.id, service, send, metrics, route)
    intake = Intake()
    record_key, cluster_id = hsm.record_key, cluster.cluster_id
    context = CallContext(
        cluster=cluster,
        node_id=entry.id,
        seat=entry.seat,
        replica=Replica(host, cluster, metrics.proposal, record_key, time.time),
        device=hsm,
        exchange=exchange,
        hedge=Hedge(),
        ake=ake_keys(hsm.ake_seed, cluster),
        signing_seed=hsm.signing_seed,
        witness=witness,
        metrics=metrics,
        log=log,
    )
    api = Api(
        context,
        Tokens(
            config.tenants,
            cluster.name,
            lambda name, sub: identifiers.record_id(record_key, cluster_id, name, sub),
            time.time,
            key_sets,
            on_token=lambda tenant: metrics.tenant_requests.labels(tenant).inc(),
            on_result=metrics.token,
            digest=lambda name, token: identifiers.account_hash(
                identifiers.account_key(record_key, cluster_id, name), token
            ),
        ),
        queue,
        AccountRate(config.limits.account_per_minute),
        intake,
        shares=shares,
        max_body=config.limits.body_bytes,
        origins=config.clients.origins,
        fatal=fatal,
        events=tenant_events,
    )

    def check() -> HealthInputs:
        api.guess_sources.expire()
        status = host.status()
        inputs = HealthInputs(
            status=status,
            space=space(),
            hsm=hsm.healthy,
            hsm_reason=hsm.reason,
            stopping=intake.stopping,
            drained=intake.drained,
            share_servers=host.fewest_share_servers(),
            threshold=cluster.threshold,
            lost_files=(),
        )
        intake.halted = status.halted
        intake.disk_short = inputs.is_short
        intake.disk_slow = status.disk_refuses
        return inputs

    metrics.gauge("requests_in_flight", "Client requests under way.").set_function(
        lambda: queue.running + queue.waiting
    )
    return Assembly(context, exchange, api, queue, intake, check, metrics, witness)
