"""Opens the resources of a node, in an order that changes nothing before all settings are checked.

Configuration, cluster file, certificates and ports come first: an operator's mistake is reported in
one line, with exit code 2 or 8, before the data directory or the HSM token is touched. Then come
the directory, the token (its PIN is tried once), the store, and the check of disk against stamp
(I9).

The first process calls `claim_node`, forks the other workers and calls `prepare_node`. Then each
process calls `open_worker`.
"""

from __future__ import annotations

import errno
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING, Final

from cluster.membership import cluster_file
from cluster.membership.config import ClusterConfig
from cluster.next_step import for_node
from cluster.raft.boot import BootRefused, BootState
from cluster.regroup import newest_head
from cluster.schema import META_AUDIT_HEAD
from cluster.storage.data_dir import DataDir, DataDirError, DataDirForeignError, DataDirInUseError
from cluster.storage.format import (
    StoreError,
    StoreForeignError,
    StoreInUseError,
    StoreWrongKeyError,
)
from cluster.transport.certificates import (
    CertificateError,
    TlsFiles,
    replace_certificate,
    server_context,
)
from cluster.transport.listening import listen
from cluster.workers import WorkerSlot
from hsm import Hsm, HsmError, HsmSettings, stamps
from hsm.errors import (
    HsmRefused,
    HsmUnavailable,
    KeyMismatch,
    ModuleDown,
    ModuleMissing,
    TokenMissing,
)
from node import withdrawals
from node.audit.acts import started
from node.audit.database import Database, TrailError
from node.audit.recovery import open_database
from node.config import account_names, public_certificate, tls_files
from node.config.files import ConfigError
from node.config.hsm_settings import hsm_settings
from node.config.running import read_config
from node.exits import (
    EXIT_CONFIGURATION,
    EXIT_CONFLICT,
    EXIT_OK,
    EXIT_UNEXPECTED,
    StartRefused,
    code_for,
    is_temporary,
    try_again_code,
)
from node.listeners import accept_with_first_byte
from node.startup.move import ShardMover
from node.startup.stores import open_store
from node.startup.wait_for_space import StopRequested, wait_for_space
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import join_address

if TYPE_CHECKING:
    import socket
    import ssl
    from collections.abc import Callable, Iterable, Iterator, Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.storage.store import LmdbStore
    from node.config.node_toml import NodeConfig
    from node.config.running import RunningConfig

EXIT_CODES: Final[dict[type[Exception], int]] = {
    DataDirForeignError: EXIT_CONFLICT,
    DataDirInUseError: EXIT_CONFLICT,
    DataDirError: EXIT_CONFIGURATION,
    KeyMismatch: EXIT_CONFLICT,
    HsmError: EXIT_UNEXPECTED,
    StoreInUseError: EXIT_CONFLICT,
    StoreForeignError: EXIT_CONFLICT,
    StoreWrongKeyError: EXIT_CONFLICT,
    StoreError: EXIT_UNEXPECTED,
    TrailError: EXIT_UNEXPECTED,
}
"""Exit code for each exception; the first class that matches is used."""
LISTENERS: Final = ("ops", "client", "peer", "admin")
"""In the order of binding: a node that waits for disk space answers only on the first."""


@dataclass(slots=True)
class ClaimedNode:
    """The checked settings, bound ports and locked data directory that a node's workers share.

    `closing` closes all resources in reverse order.
    """

    path: Path
    config: NodeConfig
    running: RunningConfig
    cluster: ClusterFile
    entry: NodeEntry
    tls: TlsFiles
    client_tls: ssl.SSLContext
    admin_tls: ssl.SSLContext
    sockets: Mapping[str, socket.socket]
    directory: DataDir
    hsm: Hsm
    """The HSM, which is not started yet, because each process opens its own session."""
    closing: ExitStack = field(repr=False)


@dataclass(slots=True)
class OpenedNode(ClaimedNode):
    """The open resources of one worker."""

    cluster_config: ClusterConfig
    snapshots: Path
    store: LmdbStore
    state: BootState
    audit_head: bytes
    """This store's copy of the head of the audit trail; may be empty."""
    trail: Database | None
    """Only worker 0 has it."""


def claim_node(path: Path, report: Callable[[str], None] = lambda _: None) -> ClaimedNode:
    """Check the settings, bind the ports and lock the directory; waits while the disk is full.

    It opens no token or store and leaves no thread, so the process may fork afterwards.

    Args:
        path: the node's configuration.
        report: called with one line when the node waits for disk space.

    Raises:
        StartRefused: nothing stays open.

    """
    with ExitStack() as undo:
        try:
            running = account_names.without_unconfirmed(read_config(path))
            config = running.config
            cluster = cluster_file.load(config.cluster_file)
            if (replaced := cluster.retirement(config.node_id)) is not None:
                raise StartRefused(replaced, EXIT_CONFLICT)
            entry = cluster.node(config.node_id)
            withdrawals.read(config.cluster_file.parent)  # A damaged list must let nobody back in.
            tls = running.pair.files
            tls_files.check_identity(running.pair, cluster, entry)
            client_tls = server_context(tls, require_client=False)
            admin_tls = server_context(tls, require_client=True)
            pair = running.pair
            replace_certificate([admin_tls, client_tls], pair.cert_pem, pair.key_pem)
            public_certificate.serve(client_tls, running.public, running.pair.own)
            settings = hsm_settings(config, owns_data_dir=True)
        except (ConfigError, InputError, cluster_file.ClusterFileError, CertificateError) as error:
            raise StartRefused(str(error), code_for(error)) from error
        if not settings.module.is_file():
            missing = ModuleMissing(settings.module, "no such file")
            raise StartRefused(str(missing), try_again_code())
        _require_log_folder(config.log.file, config.data_dir)
        sockets: dict[str, socket.socket] = {}
        for name in LISTENERS:
            sockets[name] = undo.enter_context(_listener(name, *config.listen.address(name)))
            if name == "ops":
                _wait_for_space(config.data_dir, sockets[name], report)
        with refusals(config, undo):
            directory = DataDir.claim(config.data_dir, cluster.cluster_id, config.node_id)
        undo.callback(directory.release)
        hsm = new_hsm(settings, cluster, entry)
        undo.callback(hsm.close)
        return ClaimedNode(
            path=path,
            config=config,
            running=running,
            cluster=cluster,
            entry=entry,
            tls=tls,
            client_tls=client_tls,
            admin_tls=admin_tls,
            sockets=sockets,
            directory=directory,
            hsm=hsm,
            closing=undo.pop_all(),
        )


def prepare_node(claimed: ClaimedNode, report: Callable[[str], None] = lambda _: None) -> int:
    """Try the PIN, and move the shards if `workers` has changed; returns this start's incarnation.

    Raises:
        StartRefused: nothing stays open.

    """
    with refusals(claimed.config, claimed.closing):
        start_hsm(claimed.hsm, stamps.LABEL)
        config = ClusterConfig.from_file(claimed.cluster, claimed.entry.id)
        return ShardMover(claimed.config, config, claimed.directory, claimed.hsm, report).run()


def open_worker(
    claimed: ClaimedNode,
    index: int,
    incarnation: int,
    other_heads: Callable[[], Iterable[bytes]] = tuple,
) -> OpenedNode:
    """Open the token and a worker's store in this process, and check the store against its stamp.

    Args:
        claimed: from `claim_node`, in this process or its parent.
        index: of the worker.
        incarnation: from `prepare_node`.
        other_heads: returns the `audit_head` of the other workers; only worker 0 calls it.

    Raises:
        StartRefused: nothing stays open.

    """
    node, cluster, hsm, undo = claimed.config, claimed.cluster, claimed.hsm, claimed.closing
    with refusals(node, undo):
        start_hsm(hsm, stamps.label_of(index, node.workers))
        slot = WorkerSlot(index, node.workers, cluster.shards)
        config = ClusterConfig.from_file(cluster, claimed.entry.id, slot)
        store, state = open_store(undo, node, config, hsm.state_key, hsm.read_stamp(), incarnation)
        head, trail = store.get("meta", META_AUDIT_HEAD) or b"", None
        if index == 0:
            newest = newest_head([head, *other_heads()])
            trail = open_database(node.data_dir, newest, config, hsm.state_key)
            undo.callback(trail.close)
            trail.append([started(cluster, incarnation)])
            account_names.remember(node)
        return OpenedNode(
            **{each.name: getattr(claimed, each.name) for each in fields(ClaimedNode)},
            cluster_config=config,
            snapshots=claimed.directory.snapshots_of(index),
            store=store,
            state=state,
            audit_head=head,
            trail=trail,
        )


@contextmanager
def refusals(config: NodeConfig, opened: ExitStack) -> Iterator[None]:
    """Turn the known errors of a start inside the `with` block into StartRefused.

    After any error, the resources in `opened` are closed.
    """
    try:
        with ExitStack() as undo:
            undo.push(opened)
            yield
            undo.pop_all()
    except BootRefused as error:
        line = for_node(f"{config.data_dir}: {error}", config.node_id)
        raise StartRefused(line, EXIT_CONFLICT) from error
    except tuple(EXIT_CODES) as error:
        code = next(code for kind, code in EXIT_CODES.items() if isinstance(error, kind))
        if code == EXIT_CONFIGURATION:
            code = code_for(error)
        raise StartRefused(for_node(str(error), config.node_id), code) from error
    except OSError as error:
        raise StartRefused(
            f"data directory {config.data_dir} cannot be used ({error}): check permissions and"
            " space",
            code_for(error),
        ) from error


def _require_log_folder(file: Path | None, data_dir: Path) -> None:
    """Refuse the start at once if the log file's folder is missing.

    The log itself is opened after the stores. Without this check, every retry would open the stores
    again until the log's disk is mounted.
    """
    try:
        # The first start creates the data directory and the folders above it.
        if file is not None and not data_dir.is_relative_to(file.parent):
            file.parent.stat()
    except OSError as error:
        line = f"log.file: {error}; correct the path, or mount its disk"
        raise StartRefused(line, code_for(error)) from error


def _listener(name: str, host: str, port: int) -> socket.socket:
    """A listening socket."""
    where = f"listen.{name} = {join_address(host, port)}"
    try:
        listener = listen(host, port)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise StartRefused(
                f"{where}: the port is in use by another process; stop it or choose another port",
                EXIT_CONFLICT,
            ) from error
        step = "correct it, or wait for the network" if is_temporary(error) else "correct it"
        raise StartRefused(
            f"{where}: cannot listen there ({error.strerror}); {step}", code_for(error)
        ) from error
    if name == "client":
        accept_with_first_byte(listener)
    return listener


def _wait_for_space(directory: Path, ops: socket.socket, report: Callable[[str], None]) -> None:
    try:
        wait_for_space(directory, ops, report)
    except StopRequested:
        raise StartRefused("stopped while it waited for disk space", EXIT_OK) from None


def new_hsm(settings: HsmSettings, cluster: ClusterFile, entry: NodeEntry) -> Hsm:
    """The node's HSM, not started yet; raises StartRefused."""
    try:
        return Hsm(
            settings,
            seat=entry.seat,
            cluster_id=cluster.cluster_id,
            check_values={
                name: bytes.fromhex(value) for name, value in cluster.check_values.items()
            },
            threshold=cluster.threshold,
            seats=len(cluster.nodes),
        )
    except ValueError as error:
        raise StartRefused(str(error), EXIT_CONFIGURATION) from error


def start_hsm(hsm: Hsm, stamp_label: str) -> None:
    """Log in to the token; raises StartRefused, KeyMismatch."""
    try:
        hsm.start(stamp_label)
    except KeyMismatch:
        raise
    except (HsmError, ValueError) as error:
        absent = isinstance(error, ModuleDown | TokenMissing | HsmUnavailable)
        again = absent and not isinstance(error, HsmRefused)
        raise StartRefused(str(error), try_again_code() if again else EXIT_CONFIGURATION) from error
