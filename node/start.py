"""Opens the resources of a node, in an order that changes nothing before all settings are checked.

Configuration, cluster file, certificates and ports come first: an operator's mistake is reported in
one line, with exit code 2 or 8, before the data directory or the HSM token is touched. Then come
the directory, the token (its PIN is tried once), the store, and the check of disk against stamp
(I9).
"""

from __future__ import annotations

import errno
import socket
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from cluster.membership import cluster_file
from cluster.membership.config import ClusterConfig
from cluster.next_step import for_node
from cluster.raft.boot import BootRefused, BootState, boot
from cluster.storage.data_dir import DataDir, DataDirError, DataDirForeignError, DataDirInUseError
from cluster.storage.format import (
    StoreError,
    StoreForeignError,
    StoreInUseError,
    StoreWrongKeyError,
)
from cluster.storage.store import LmdbStore
from cluster.transport.certificates import (
    CertificateError,
    TlsFiles,
    replace_certificate,
    server_context,
)
from hsm import Hsm, HsmError, HsmSettings
from hsm.errors import HsmAway, HsmRefused, KeyMismatch, ModuleDown, TokenMissing
from node import systemd
from node.audit.acts import started
from node.audit.database import Database, TrailError
from node.audit.recovery import open_database
from node.config import public_certificate, reload, tls_files
from node.config.files import ConfigError
from node.config.hsm_settings import hsm_settings
from node.wait_for_space import StopRequested, wait_for_space
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from node.config.node_toml import NodeConfig
    from node.config.reload_plan import RunningConfig

EXIT_OK: Final = 0
EXIT_UNEXPECTED: Final = 1
EXIT_CONFIGURATION: Final = 2
EXIT_CONFLICT: Final = 8
"""The data directory, HSM token or port belongs to another node, or is in use."""
EXIT_TRY_AGAIN: Final = 75
"""The HSM is absent. Only for systemd, which does not restart a node after EXIT_CONFIGURATION."""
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
BACKLOG: Final = 1024


class StartRefused(Exception):  # noqa: N818 - it says what happened, and the process ends with it
    """The node does not start; one line with the reason and the next step."""

    def __init__(self, line: str, exit_code: int) -> None:
        super().__init__(" ".join(line.split()))
        self.exit_code = exit_code


@dataclass(slots=True)
class OpenedNode:
    """The open resources of a node; `closing` closes them in reverse order."""

    path: Path
    config: NodeConfig
    running: RunningConfig
    cluster: ClusterFile
    entry: NodeEntry
    cluster_config: ClusterConfig
    tls: TlsFiles
    client_tls: ssl.SSLContext
    admin_tls: ssl.SSLContext
    sockets: Mapping[str, socket.socket]
    directory: DataDir
    hsm: Hsm
    store: LmdbStore
    state: BootState
    trail: Database
    closing: ExitStack = field(repr=False)


def open_node(path: Path, report: Callable[[str], None] = lambda _: None) -> OpenedNode:
    """Open the node that the TOML file at `path` describes; waits while its disk is full.

    Args:
        path: the node's configuration.
        report: called with one line when the node waits for disk space.

    Raises:
        StartRefused: nothing stays open.

    """
    with ExitStack() as undo:
        try:
            running = reload.read(path)
            config = running.config
            cluster = cluster_file.load(config.cluster_file)
            if (replaced := cluster.retirement(config.node_id)) is not None:
                raise StartRefused(replaced, EXIT_CONFLICT)
            entry = cluster.node(config.node_id)
            tls = running.pair.files
            tls_files.check_identity(running.pair, cluster, entry)
            client_tls = server_context(tls, require_client=False)
            admin_tls = server_context(tls, require_client=True)
            pair = running.pair
            replace_certificate([admin_tls], pair.cert_pem, pair.key_pem)
            replace_certificate([client_tls], pair.client_cert_pem(entry), pair.key_pem)
            public_certificate.serve(client_tls, running.public, running.pair.own)
            settings = hsm_settings(config, owns_data_dir=True)
        except (ConfigError, InputError, cluster_file.ClusterFileError, CertificateError) as error:
            raise StartRefused(str(error), EXIT_CONFIGURATION) from error
        sockets: dict[str, socket.socket] = {}
        for name in LISTENERS:
            sockets[name] = undo.enter_context(_listener(name, *getattr(config.listen, name)))
            if name == "ops":
                _wait_for_space(config.data_dir, sockets[name], report)
        try:
            directory = DataDir.claim(config.data_dir, cluster.cluster_id, config.node_id)
            undo.callback(directory.release)
            hsm = _hsm(settings, cluster, entry)
            undo.callback(hsm.close)
            store = LmdbStore.open(directory.store, hsm.state_key, map_bytes=config.map_bytes)
            undo.callback(store.close)
            cluster_config = ClusterConfig.from_file(cluster, entry.id)
            state = boot(store, hsm.read_stamp(), cluster_config)
            trail = open_database(directory.path, store, cluster_config, hsm.state_key)
            undo.callback(trail.close)
            trail.append([started(cluster, state.incarnation)])
        except BootRefused as error:
            raise StartRefused(f"{config.data_dir}: {error}", EXIT_CONFLICT) from error
        except tuple(EXIT_CODES) as error:
            code = next(code for kind, code in EXIT_CODES.items() if isinstance(error, kind))
            raise StartRefused(for_node(str(error), config.node_id), code) from error
        return OpenedNode(
            path=path,
            config=config,
            running=running,
            cluster=cluster,
            entry=entry,
            cluster_config=cluster_config,
            tls=tls,
            client_tls=client_tls,
            admin_tls=admin_tls,
            sockets=sockets,
            directory=directory,
            hsm=hsm,
            store=store,
            state=state,
            trail=trail,
            closing=undo.pop_all(),
        )


def _listener(name: str, host: str, port: int) -> socket.socket:
    """A listening socket."""
    where = f"listen.{name} = {host}:{port}"
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        listener = socket.socket(family, kind, protocol)
    except OSError as error:
        raise StartRefused(
            f"{where}: cannot be used ({error.strerror}); correct it", EXIT_CONFIGURATION
        ) from error
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
        listener.listen(BACKLOG)
        listener.setblocking(False)
    except OSError as error:
        listener.close()
        if error.errno == errno.EADDRINUSE:
            raise StartRefused(
                f"{where}: the port is in use by another process; stop it or choose another port",
                EXIT_CONFLICT,
            ) from error
        raise StartRefused(
            f"{where}: cannot listen there ({error.strerror}); correct it", EXIT_CONFIGURATION
        ) from error
    return listener


def _wait_for_space(directory: Path, ops: socket.socket, report: Callable[[str], None]) -> None:
    try:
        wait_for_space(directory, ops, report)
    except StopRequested:
        raise StartRefused("stopped while it waited for disk space", EXIT_OK) from None


def _hsm(settings: HsmSettings, cluster: ClusterFile, entry: NodeEntry) -> Hsm:
    try:
        hsm = Hsm(
            settings,
            seat=entry.seat,
            cluster_id=cluster.cluster_id,
            check_values={
                name: bytes.fromhex(value) for name, value in cluster.check_values.items()
            },
            threshold=cluster.threshold,
            seats=len(cluster.nodes),
        )
        hsm.start()
    except KeyMismatch:
        raise
    except (HsmError, ValueError) as error:
        absent = isinstance(error, ModuleDown | TokenMissing | HsmAway)
        again = absent and not isinstance(error, HsmRefused) and systemd.socket_address()
        raise StartRefused(str(error), EXIT_TRY_AGAIN if again else EXIT_CONFIGURATION) from error
    return hsm
