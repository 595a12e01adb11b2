"""Declares every setting of node.toml, with its type, range and default.

The parser, the environment variables, `config show`, a reload and the reference page all follow
these structs, so a setting is declared only here. A `Path` is made absolute when the file is read.
The docstring of a field is its meaning on the reference page, in Markdown.
"""

from pathlib import Path
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from cluster.membership.cluster_file import split_address
from cluster.transport.certificates import TlsFiles
from cluster.workers import MAX_WORKERS
from hsm.settings import KeyTypeName, StampStorage
from node.config.delivery import Sink, SinkTable, Subscription, SubscriptionTable
from node.config.tenants import Tenant, TenantTable
from node.hardening import MIN_CLIENTS

ARRAYS: Final = ("tenants", "sinks", "subscriptions")
"""Arrays of tables; only the file can have them."""
RELOADABLE: Final = (
    "log.level",
    "limits",
    *ARRAYS,
    "clients",
    "tls",
    "audit",
    "self_check_address",
)
"""The keys and whole tables that a reload changes. All others need a restart.
`Worker.reconfigure` passes the new values to the parts that use them."""
MIN_BODY_BYTES: Final = 4096
"""The largest request, PUT of a registration, has about 2,000 bytes; twice that must pass."""
DEFAULT_MAP_BYTES: Final = 64 << 30
"""LMDB's address space, fixed and large: unused space costs 48 KiB (measured)."""


class AuditSettings(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[audit]`. Only size limits the trail, so that a wrong clock cannot erase it."""

    max_mib: Annotated[int, Meta(ge=1, le=1 << 20)] = 2048
    """The size in MiB above which the oldest lines of the audit trail are removed."""


class HsmTable(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[hsm]`."""

    module: Path
    """The path of the PKCS#11 library."""
    token_label: Annotated[str, Meta(min_length=1, max_length=32)]
    """The label of the HSM token, at most 32 bytes."""
    pin_file: Path
    """The file with the user PIN. It is read at each login to the HSM, and a wrong PIN is tried
    only once."""
    init_args: Annotated[str, Meta(max_length=4096)] = ""
    """Text for the library's `C_Initialize`. It must not contain secrets."""
    key_type: KeyTypeName = "auto"
    """The PKCS#11 type of the keys."""
    stamp_storage: StampStorage = "auto"
    """Where the HSM keeps the stamp, by which the node detects an old copy of its disk."""
    token_serial: Annotated[str, Meta(max_length=16)] = ""
    """The token's serial number. It is needed only if several tokens have the same label."""


class TlsTable(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[tls]`."""

    ca_file: Path
    """The certificates of the vault's CA."""
    cert_file: Path
    """The node's certificate."""
    key_file: Path
    """The certificate's private key. Changing the key's algorithm needs a restart."""

    @property
    def files(self) -> TlsFiles:
        """The three files, as the transport takes them."""
        return TlsFiles(self.ca_file, self.cert_file, self.key_file)


class Listen(Struct, frozen=True, forbid_unknown_fields=True):
    """The addresses of the four listeners, each as `host:port`."""

    client: str
    """The [client API](docs/reference/client-api.md), over HTTPS."""
    peer: str
    """The links to other nodes, over mutual TLS 1.3."""
    admin: str
    """The [admin API](docs/reference/admin-api.md), over mutual TLS 1.3."""
    ops: str
    """Health checks, metrics and the console, over plain HTTP."""

    def address(self, name: str) -> tuple[str, int]:
        """The host and the port of the listener with this name."""
        return split_address(getattr(self, name), keep_dot=True)


class ClientsTable(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[clients]`."""

    origins: tuple[str, ...] = ()
    """The origins whose pages may call the API, such as `https://app.example.com`."""
    cert_file: Path | None = None
    """A certificate chain from a public CA for the client listener."""
    key_file: Path | None = None
    """The private key of that certificate. Set both files or neither."""


class Limits(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[limits]`."""

    concurrent_requests: Annotated[int, Meta(ge=1, le=100_000)] = 1024
    """The most client requests in progress, including those that
    [wait to be admitted](docs/spec/state-machine.md#admission). The surplus gets 429 `busy`."""
    account_per_minute: Annotated[int, Meta(ge=0, le=1_000_000)] = 600
    """The most requests of one account in a minute; 0 means no limit."""
    body_bytes: Annotated[int, Meta(ge=MIN_BODY_BYTES, le=1 << 20)] = 8192
    """The largest body of a request."""
    client_connections: Annotated[int, Meta(ge=MIN_CLIENTS, le=60_000)] = 3072
    """The most open connections of clients."""


class LogTable(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[log]`."""

    level: Literal["debug", "info", "warning", "error"] = "info"
    """The lowest level that is logged."""
    file: Path | None = None
    """The file for the log, in JSON lines; by default standard error."""


class WitnessTable(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[witness]`, which turns on a log for tests of each share given or refused."""

    file: Path | None = None
    """For tests: a log of each share that the node gives or refuses. The log contains only hashes
    and ids."""


class StoreTable(Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[store]`."""

    map_bytes: Annotated[int, Meta(ge=1 << 24, le=1 << 44)] = DEFAULT_MAP_BYTES
    """The size to which the store of each worker may grow. This reserves only address space, so the
    unused part costs nothing."""


class Settings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """All settings except the arrays, in the order in which commands show them."""

    node_id: Annotated[int, Meta(ge=1, lt=2**53)]
    """The id of this node in the cluster file."""
    cluster_file: Path
    """This node's copy of `cluster.json`. The node saves newer revisions there, so it must be able
    to create files in that folder."""
    data_dir: Path
    """The folder of the store and the audit trail."""
    workers: Annotated[int, Meta(ge=1, le=MAX_WORKERS)] = 1
    """The number of processes, at most one per shard."""
    drain_s: Annotated[float, Meta(ge=0, le=600)] = 10.0
    """How many seconds a stopping node waits for open requests to finish."""
    self_check_address: str = ""
    """The `host:port` at which the node checks its own client listener. Set it if NAT keeps the
    node from reaching the address in the cluster file."""
    hsm: HsmTable
    """The hardware security module that holds the keys of the node's seat; see
    [HSMs](docs/operate/hsm.md)."""
    tls: TlsTable
    """The node's [certificate](docs/operate/certificates.md), for the peer, client and admin
    listeners."""
    listen: Listen
    """Each address has the form `host:port`. `[::]` means all IPv4 and IPv6 addresses, and also
    works without IPv6. `0.0.0.0` means only IPv4, and a name means its first address."""
    clients: ClientsTable = ClientsTable()
    """Settings for [browsers and public
    certificates](docs/operate/certificates.md#browsers-and-public-certificates)."""
    limits: Limits = Limits()
    """Each node applies its own limits."""
    log: LogTable = LogTable()
    witness: WitnessTable = WitnessTable()
    peers: dict[str, str] = {}
    """Addresses of other nodes to use instead of those in the cluster file, by node id: `2 =
    "proxy-2.example.com:7443"`. A replacement node without an entry is reached through the entry of
    the node that it replaced."""
    store: StoreTable = StoreTable()
    audit: AuditSettings = AuditSettings()

    @property
    def peer_addresses(self) -> dict[int, str]:
        """Addresses by node id, used instead of those in the cluster file."""
        return {int(node): address for node, address in self.peers.items()}


class NodeFile(Settings, frozen=True, kw_only=True):
    """The content of node.toml as it is written, before the files that it names are read.

    Its arrays of tenants, sinks and subscriptions name the files with their keys and secrets.
    """

    tenants: Annotated[tuple[TenantTable, ...], Meta(min_length=1)]
    """A tenant is an app whose tokens the vault accepts; see [Tokens](docs/apps/tokens.md). At
    least one table is required, and each has exactly one of `public_key_file`, `jwks_file` and
    `jwks_url`. All nodes must have the same `[[tenants]]` tables. To name a nested claim in a
    `…_claim` key, give its path as a list."""
    sinks: Annotated[tuple[SinkTable, ...], Meta(max_length=8)] = ()
    """A [sink](docs/operate/audit.md#sinks) receives every line of the node's audit trail. A node
    has up to 8 sinks, each with exactly one of `file`, `syslog` and `url`."""
    subscriptions: tuple[SubscriptionTable, ...] = ()
    """A subscription gives a tenant the [events](docs/apps/events.md) of its accounts."""


class NodeConfig(Settings, frozen=True, kw_only=True):
    """A node's validated configuration, from `node.toml`.

    The files that its tenants, sinks and subscriptions name have already been read.
    """

    tenants: tuple[Tenant, ...]
    sinks: tuple[Sink, ...] = ()
    subscriptions: tuple[Subscription, ...] = ()
