"""`cluster.json`: what every node must agree on before the first of them starts.

`quorumvault cluster create` writes it. Shards, limit, grace period and threshold never change: two
nodes with different values would apply the same log differently (I1, I8). So they have no defaults,
and any invalid, unknown or duplicate key is refused with a message that names it.

The members change one at a time. `quorumvault member replace` writes the next *revision*, in
which a new node with a higher id takes the seat of a retired one. The file contains all joined and
retired nodes with their revisions, so two files show which one is newer and whether it continues
the older one (`extends`). A retired node never returns.

`quorumvault cluster finalize` raises the *level*. `quorumvault cluster restore` begins a new *life*
of the vault, whose files continue none of the former life (versions.md, Lives).
"""

from __future__ import annotations

import hashlib
import ipaddress
import re
from typing import TYPE_CHECKING, Annotated, Final, NoReturn
from uuid import UUID

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from cluster.levels import (
    ADDRESS_LEVEL,
    FIRST_LEVEL,
    HIGHEST_LEVEL,
    RESTORE_LEVEL,
    UNDO_LEVEL,
    unknown_level,
)
from cluster.limits import UNDO_S
from cluster.membership.restore_point import Restore  # noqa: TC001 - msgspec reads annotations
from cluster.types import NodeId, Seat, ShardId
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.encoding import b64u_decode
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import decode_text, parse_json, read_bytes
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path


def retirement_notice(node: int, successor: int, revision: int) -> str:
    """Return the message for the operator of a replaced node; the node also ends with it."""
    return (
        f"node {node} was replaced by node {successor} (revision {revision} of cluster.json): shut"
        " this one down, or correct its node_id if it has the new node's disk and token"
    )


VERSION: Final = 1
MAX_FILE_BYTES: Final = 16 << 20
"""Real files have about 3 KiB. A restore adds up to 1 MiB for each day since its backup."""
MAX_SHARDS: Final = 256
MAX_LIMIT: Final = 100
DAY_S: Final = 86_400
"""The default grace period, and the longest one."""
STORED_AS_DAY_S: Final = 120
"""Earlier releases stored this as their default grace period. It is read as one day
(state-machine.md, Grace)."""
MAX_NODE_ID: Final = 2**53 - 1
"""The largest node id. Clients get ids as JSON numbers, which are exact only up to this value."""
THRESHOLD_OF_SEATS: Final = {5: 3, 3: 2}
"""Real clusters have five seats; three seats are for tests."""
MAX_REVISION: Final = 4096
"""The most revisions that a cluster file can have. This keeps the file well under
MAX_FILE_BYTES."""
PUBLIC_KEY_BYTES: Final = 32
CHANGING: Final = frozenset({"revision", "nodes", "retired", "level"})
"""The fields of the cluster file that change when a node is replaced or an upgrade is finalized.
All others stay the same until the vault is restored."""
NEXT_STEP: Final = "correct it, or use the file that 'quorumvault cluster create' wrote"

NAME_RULE: Final = (
    "1 to 63 ASCII letters and digits, with dots, hyphens or underscores between them"
)
MAX_DC_CHARS: Final = 63

NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9._-]{0,61}[A-Za-z0-9])?")
_HOST = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]{0,251}[A-Za-z0-9])?")
_CHECK_NAME = re.compile(r"[a-z0-9][a-z0-9/._-]{0,63}")
_CHECK_VALUE = re.compile(r"[0-9a-f]{16}")

Address = Annotated[str, Meta(min_length=3, max_length=260)]


class ClusterFileError(Exception):
    """`cluster.json` is missing or wrong; the message names the field and the next step."""


class NodeEntry(Struct, frozen=True, forbid_unknown_fields=True):
    """A member: its Raft id, seat in the threshold scheme, data center and four listeners.

    Addresses are "host:port", with an IPv6 host in brackets. `joined` is the revision that added
    the node, 0 for founding nodes. `known_as` is the id of a former node of this seat, which is
    kept in old files and has no effect. `moves` counts the changes of its addresses.
    """

    id: Annotated[NodeId, Meta(ge=1, le=MAX_NODE_ID)]
    seat: Annotated[Seat, Meta(ge=1, le=max(THRESHOLD_OF_SEATS))]
    dc: Annotated[str, Meta(min_length=1, max_length=MAX_DC_CHARS)]
    peer: Address
    client: Address
    admin: Address
    ops: Address
    joined: Annotated[int, Meta(ge=0, le=MAX_REVISION)] = 0
    known_as: NodeId | UnsetType = UNSET
    moves: Annotated[int, Meta(ge=1, le=MAX_NODE_ID)] | UnsetType = UNSET

    @property
    def addresses(self) -> dict[str, str]:
        """The address of each listener."""
        return {"peer": self.peer, "client": self.client, "admin": self.admin, "ops": self.ops}


class Retired(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A replaced node, with the revisions that added and retired it; all members refuse it."""

    id: Annotated[NodeId, Meta(ge=1, le=MAX_NODE_ID)]
    seat: Annotated[Seat, Meta(ge=1, le=max(THRESHOLD_OF_SEATS))]
    joined: Annotated[int, Meta(ge=0, le=MAX_REVISION)] = 0
    retired: Annotated[int, Meta(ge=1, le=MAX_REVISION)]


class ClusterFile(Struct, frozen=True, forbid_unknown_fields=True):
    """The whole file.

    Attributes:
        stated_grace_s: `grace_s` in the file; read the property `grace_s`.
        check_values: key name -> PRF(key, "kcv")[:8] in hex (crypto.md, Keys).
        opaque_public_key: the vault's AKE public key, 32 bytes as base64url.
        revision: the number of replacements so far.
        retired: every replaced node.
        stated_level: `level` in the file, absent at the first level; read the property `level`.
        restore: absent unless the vault was restored.
        stated_undo_s: `undo_s` in the file, absent for a week; read the property `undo_s`.

    """

    version: int
    cluster_id: UUID
    name: str
    shards: Annotated[int, Meta(ge=1, le=MAX_SHARDS)]
    limit: Annotated[int, Meta(ge=1, le=MAX_LIMIT)]
    stated_grace_s: Annotated[int, Meta(ge=1, le=DAY_S)] = msgspec.field(name="grace_s")
    threshold: int
    nodes: tuple[NodeEntry, ...]
    check_values: dict[str, str]
    opaque_public_key: str
    revision: Annotated[int, Meta(ge=0, le=MAX_REVISION)] = 0
    retired: tuple[Retired, ...] = ()
    stated_level: Annotated[int, Meta(gt=FIRST_LEVEL)] | UnsetType = msgspec.field(
        default=UNSET, name="level"
    )
    restore: Restore | UnsetType = UNSET
    stated_undo_s: Annotated[int, Meta(ge=1, lt=UNDO_S)] | UnsetType = msgspec.field(
        default=UNSET, name="undo_s"
    )

    @property
    def undo_s(self) -> int:
        """For how long a deletion can be undone."""
        return self.stated_undo_s or UNDO_S

    @property
    def restored_at(self) -> int:
        """The Unix time at which the vault was last restored; 0 if the file does not state one."""
        return 0 if self.restore is UNSET else self.restore.time or 0

    @property
    def grace_s(self) -> int:
        """The grace period in seconds.

        A stored value of STORED_AS_DAY_S, the default of earlier releases, is read as one day. The
        file keeps that value, because the life id is computed from it.
        """
        return DAY_S if self.stated_grace_s == STORED_AS_DAY_S else self.stated_grace_s

    @property
    def level(self) -> int:
        """The format level in which the vault writes its stored data."""
        return FIRST_LEVEL if self.stated_level is UNSET else self.stated_level

    @property
    def epoch(self) -> int:
        """The epoch, a number that rises with each restore; 0 if the vault was never restored."""
        return 0 if self.restore is UNSET else self.restore.epoch

    @property
    def founding_revision(self) -> int:
        """The file's revision at the last restore; 0 if the vault was never restored."""
        return 0 if self.restore is UNSET else self.restore.revision

    @property
    def life_id(self) -> UUID:
        """The id of the vault's present *life*, which each restore begins anew.

        It is the cluster id before any restore, and afterwards a hash of all fields that never
        change.
        """
        if self.restore is UNSET:
            return self.cluster_id
        fixed = msgspec.json.encode(_fixed_fields(self), order="sorted")
        return UUID(bytes=hashlib.sha256(b"quorumvault life\0" + fixed).digest()[:16])

    def node(self, node_id: int) -> NodeEntry:
        """Return a member.

        Raises:
            ClusterFileError: no node has this id, or it was replaced.

        """
        for entry in self.nodes:
            if entry.id == node_id:
                return entry
        gone = self.retirement(node_id)
        if gone is not None:
            raise ClusterFileError(gone)
        known = ", ".join(str(entry.id) for entry in self.nodes)
        raise ClusterFileError(
            f"node {node_id} is not in the cluster file: name one of its nodes ({known})",
        )

    def peers_of(self, node_id: int) -> tuple[NodeEntry, ...]:
        """Return all other members, in the order of the file."""
        return tuple(entry for entry in self.nodes if entry.id != node_id)

    def all_nodes(self) -> tuple[NodeEntry | Retired, ...]:
        """Return all present and former members."""
        return (*self.nodes, *self.retired)

    def founders(self) -> tuple[NodeId, ...]:
        """Return the members at the vault's creation or last restore, in ascending order.

        This includes those that were replaced since.
        """
        joined = {each.id for each in self.all_nodes() if each.joined <= self.founding_revision}
        left = {each.id for each in self.retired if each.retired <= self.founding_revision}
        return tuple(sorted(joined - left))

    def retired_ids(self) -> frozenset[NodeId]:
        """Return the ids of all replaced nodes."""
        return frozenset(each.id for each in self.retired)

    def successor(self, node_id: int) -> NodeId | None:
        """Return the node that replaced `node_id`, or None."""
        gone = next((each for each in self.retired if each.id == node_id), None)
        if gone is None:
            return None
        return next(each.id for each in self.all_nodes() if each.joined == gone.retired)

    def retirement(self, node_id: int) -> str | None:
        """Return `retirement_notice` for `node_id`, or None if it was not replaced."""
        successor = self.successor(node_id)
        if successor is None:
            return None
        return retirement_notice(node_id, successor, self.revision)

    def shard_ids(self) -> tuple[ShardId, ...]:
        """Return all shards, ascending from 0."""
        return tuple(ShardId(shard) for shard in range(self.shards))


def check_new_grace(grace_s: int) -> None:
    """Raise ClusterFileError if a new vault would not get the grace period that is asked for."""
    if grace_s == STORED_AS_DAY_S:
        raise ClusterFileError(
            f"{grace_s} was the default of earlier releases, so a vault that stores it has a grace "
            f"period of a day. For about two minutes, give {grace_s + 1}"
        )


def _fixed_fields(cluster: ClusterFile) -> dict[str, object]:
    fields = msgspec.to_builtins(cluster)
    return {key: value for key, value in fields.items() if key not in CHANGING}


def same_cluster(one: ClusterFile, other: ClusterFile) -> bool:
    """Whether two files are of the same vault and restore: all unchangeable fields are equal."""
    return _fixed_fields(one) == _fixed_fields(other)


def at_level(cluster: ClusterFile, level: int) -> ClusterFile:
    """Return a copy of the cluster file with another format level."""
    return msgspec.structs.replace(cluster, stated_level=UNSET if level == FIRST_LEVEL else level)


def extends(newer: ClusterFile, older: ClusterFile) -> bool:
    """Whether `newer` equals `older`, or follows from it by allowed changes.

    These are replacements of nodes, changes of addresses, and rises of the format level.
    """
    behind = newer.revision < older.revision or newer.level < older.level
    if behind or not same_cluster(newer, older):
        return False
    now = {entry.id: entry for entry in newer.nodes}
    gone = {each.id: each for each in newer.retired}
    for each in older.retired:
        if gone.get(each.id) != each:
            return False
    for entry in older.nodes:
        left = gone.get(entry.id)
        if left is None:
            if entry.id not in now or not _continues(now[entry.id], entry):
                return False
        elif (left.seat, left.joined) != (entry.seat, entry.joined) or (
            left.retired <= older.revision
        ):
            return False
    return True


def address_conflict(newer: ClusterFile, older: ClusterFile) -> NodeId | None:
    """Return a node whose change of address in `older` is missing from `newer`, or None."""
    now = {entry.id: entry for entry in newer.nodes}
    lost = (e.id for e in older.nodes if e.moves and e.id in now and not _continues(now[e.id], e))
    return next(lost, None)


def _continues(newer: NodeEntry, older: NodeEntry) -> bool:
    if (newer.moves or 0) > (older.moves or 0):
        older = msgspec.structs.replace(older, moves=newer.moves, **newer.addresses)
    return newer == older


def moved(cluster: ClusterFile, node_id: int, addresses: Mapping[str, str]) -> ClusterFile:
    """Return the file in which a member has these addresses; `cluster` if it has them already.

    Raises:
        ClusterFileError: no such member, an address that is in use, or too low a level.

    """
    old = cluster.node(node_id)
    new = msgspec.structs.replace(old, **addresses)
    if new == old:
        return cluster
    new = msgspec.structs.replace(new, moves=(old.moves or 0) + 1)
    nodes = tuple(new if entry is old else entry for entry in cluster.nodes)
    after = msgspec.structs.replace(cluster, nodes=nodes)
    if (error := _error(after)) is not None:
        raise ClusterFileError(f"node {node_id} cannot have these addresses: {error}")
    return after


def replaced(cluster: ClusterFile, old_id: int, new: NodeEntry) -> ClusterFile:
    """Return the next revision, in which `new` replaces `old_id`; sets `new.joined`.

    Raises:
        ClusterFileError: `old_id` is no member; `new` has another seat, an address of another node,
            or an id that is not higher than all earlier ones.

    """
    old = cluster.node(old_id)
    revision = cluster.revision + 1
    if new.seat != old.seat:
        raise ClusterFileError(
            f"node {old_id} has seat {old.seat}: its replacement must have it, not {new.seat}"
        )
    new = msgspec.structs.replace(new, joined=revision, moves=UNSET)
    gone = Retired(id=old.id, seat=old.seat, joined=old.joined, retired=revision)
    after = msgspec.structs.replace(
        cluster,
        revision=revision,
        nodes=tuple(new if entry.id == old_id else entry for entry in cluster.nodes),
        retired=(*cluster.retired, gone),
    )
    return parse(msgspec.json.encode(after), f"with node {new.id} in place of node {old_id}")


def next_id(cluster: ClusterFile) -> NodeId:
    """Return the lowest id that a replacement may have."""
    return NodeId(1 + max(each.id for each in cluster.all_nodes()))


def split_address(address: str, *, keep_dot: bool = False) -> tuple[str, int]:
    """Split "host:port" into ("host", port), without the brackets of an IPv6 host.

    For addresses in a cluster file, which must load as long as the cluster lives. What a person
    types goes through the stricter `parse_address` first. The final dot of a name matters only to
    a lookup, so it is removed unless `keep_dot` is set.

    Raises:
        ValueError: the address is not valid.

    """
    host, colon, port_text = address.rpartition(":")
    if not colon:
        raise ValueError("must be host:port")
    if not (port_text.isascii() and port_text.isdigit() and 1 <= int(port_text) <= 65535):
        raise ValueError("the port must be a number from 1 to 65535")
    if host.startswith("[") and host.endswith("]"):
        try:
            return str(ipaddress.IPv6Address(host[1:-1])), int(port_text)
        except ValueError as error:
            raise ValueError("brackets must contain an IPv6 address") from error
    name = host if re.fullmatch(r"[0-9.]+", host) else host.removesuffix(".")
    if not _HOST.fullmatch(name):
        raise ValueError("the host must be a name or an address; IPv6 in brackets")
    return host if keep_dot else name, int(port_text)


def load(path: Path) -> ClusterFile:
    """Read and validate the file.

    Raises:
        ClusterFileError: missing, unreadable, or no valid cluster file of this version.

    """
    try:
        data = read_bytes(path, "cluster file", MAX_FILE_BYTES)
    except InputError as error:
        if isinstance(error.__cause__, FileNotFoundError):
            raise ClusterFileError(
                f"cluster file {path} does not exist: run 'quorumvault cluster create' once, "
                "then copy its cluster.json to every node",
            ) from None
        raise ClusterFileError(str(error)) from error
    return parse(data, str(path))


def parse(data: bytes, source: str = "cluster.json") -> ClusterFile:
    """Decode and validate a cluster file; error messages name `source`.

    Raises:
        ClusterFileError: names the field and the next step.

    """

    def refuse(what: str) -> NoReturn:
        raise ClusterFileError(f"cluster file {source}: {printable(what)}: {NEXT_STEP}")

    name = f"cluster file {source}"
    try:
        fields = parse_json(decode_text(data, name), name)
        # First the level: it explains the unknown fields that a later release may have written.
        level = fields.get("level") if isinstance(fields, dict) else None
        if isinstance(level, int) and level > HIGHEST_LEVEL:
            raise ClusterFileError(f"{name}: {unknown_level(level)}")
        cluster = msgspec.convert(fields, ClusterFile)
    except InputError as error:
        raise ClusterFileError(str(error)) from error
    except msgspec.ValidationError as error:
        what, _, where = str(error).partition(" - at ")
        refuse(f"{where.strip('`') or 'top level'}: {what}")
    except ValueError as error:  # half a character in a string
        refuse(f"not JSON ({error})")
    error_text = _error(cluster)
    if error_text is not None:
        refuse(error_text)
    return cluster


def encode(cluster: ClusterFile) -> bytes:
    """Return the content of the file, which is equal for equal cluster files."""
    return msgspec.json.format(msgspec.json.encode(cluster), indent=2) + b"\n"


def save(path: Path, cluster: ClusterFile) -> None:
    """Validate the cluster file and replace the file at `path` atomically and durably.

    Raises:
        ClusterFileError: it is not valid, or cannot be written.

    """
    data = encode(cluster)
    parse(data, str(path))
    try:
        replace_file(path, data, 0o644, concurrent=True)
    except OSError as error:
        raise ClusterFileError(
            f"cluster file {path} cannot be written ({error.strerror}): check the directory",
        ) from error


def _error(cluster: ClusterFile) -> str | None:
    """Check what the types do not express; return the first error, or None."""
    if cluster.version != VERSION:
        return f"$.version: this program reads version {VERSION}, not {cluster.version}"
    if not NAME.fullmatch(cluster.name):
        return f"$.name: {NAME_RULE}"
    seats = len(cluster.nodes)
    if seats not in THRESHOLD_OF_SEATS:
        return f"$.nodes: {seats} nodes; there must be five, one per seat (three in small tests)"
    if cluster.threshold != THRESHOLD_OF_SEATS[seats]:
        return f"$.threshold: must be {THRESHOLD_OF_SEATS[seats]} for {seats} seats"
    if cluster.level < ADDRESS_LEVEL and any(entry.moves for entry in cluster.nodes):
        return f"$.nodes[...].moves: not allowed below level {ADDRESS_LEVEL}"
    if cluster.level < UNDO_LEVEL and (cluster.stated_undo_s or cluster.restored_at):
        return f"$.level: undo_s and restore.time are not allowed below level {UNDO_LEVEL}"
    return (
        _error_in_nodes(cluster.nodes)
        or _error_in_history(cluster)
        or _error_in_public_ids(cluster)
        or _error_in_keys(cluster)
        or _error_in_restore(cluster)
    )


def _error_in_restore(cluster: ClusterFile) -> str | None:
    if cluster.restore is not UNSET and cluster.level < RESTORE_LEVEL:
        return f"$.level: a restored vault has at least level {RESTORE_LEVEL}"
    if cluster.founding_revision > cluster.revision:
        return f"$.restore.revision: must not be above the file's revision {cluster.revision}"
    return None


def _error_in_nodes(nodes: tuple[NodeEntry, ...]) -> str | None:
    if {entry.seat for entry in nodes} != set(range(1, len(nodes) + 1)):
        return f"$.nodes[...].seat: every seat from 1 to {len(nodes)} needs exactly one node"
    ids: set[int] = set()
    taken: dict[tuple[str, int], str] = {}
    for place, entry in enumerate(nodes):
        if entry.id in ids:
            return f"$.nodes[{place}].id: {entry.id} is used twice"
        ids.add(entry.id)
        if not entry.dc.isprintable():
            return f"$.nodes[{place}].dc: must be printable, because terminals show it"
        for field, address in entry.addresses.items():
            where = f"$.nodes[{place}].{field}"
            try:
                key = split_address(address)
            except ValueError as error:
                return f"{where}: {error}"
            if key in taken:
                return f"{where}: {address} is already {taken[key]}"
            taken[key] = where
    return None


def _error_in_history(cluster: ClusterFile) -> str | None:
    """Check that each revision has replaced exactly one node by a node with a higher id.

    Returns the first error, or None.
    """
    revisions = [each.retired for each in cluster.retired]
    if revisions != list(range(1, cluster.revision + 1)):
        return (
            f"$.retired: revision {cluster.revision} needs one retired node for each revision from "
            f"1 to {cluster.revision}, in that order, not {revisions}"
        )
    all_nodes = cluster.all_nodes()
    ids = [each.id for each in all_nodes]
    for place, gone in enumerate(cluster.retired):
        where = f"$.retired[{place}]"
        if ids.count(gone.id) > 1:
            return f"{where}.id: {gone.id} is used twice; an id is never used again"
        if gone.joined >= gone.retired:
            return f"{where}.joined: {gone.joined} is not before revision {gone.retired}"
        joined = [each for each in all_nodes if each.joined == gone.retired]
        if len(joined) != 1 or joined[0].seat != gone.seat:
            return (
                f"{where}.retired: exactly one node must have joined at revision {gone.retired}, "
                f"in seat {gone.seat}"
            )
        if any(joined[0].id <= each.id for each in all_nodes if each.joined < gone.retired):
            return (
                f"{where}: its replacement has id {joined[0].id}, which must be higher than all "
                "earlier ids"
            )
    too_new = [each.id for each in cluster.nodes if each.joined > cluster.revision]
    if too_new:
        return f"$.nodes: node {too_new[0]} joined after revision {cluster.revision}"
    return None


def _error_in_public_ids(cluster: ClusterFile) -> str | None:
    seats = {each.id: each.seat for each in cluster.retired}
    for place, entry in enumerate(cluster.nodes):
        if entry.known_as is UNSET:
            continue
        if cluster.level == FIRST_LEVEL:
            return f"$.nodes[{place}].known_as: not allowed at level {FIRST_LEVEL}"
        if seats.get(entry.known_as) != entry.seat:
            return f"$.nodes[{place}].known_as: must be a retired node of seat {entry.seat}"
    return None


def _error_in_keys(cluster: ClusterFile) -> str | None:
    if not cluster.check_values:
        return "$.check_values: empty; every shared HSM key needs one"
    for name, value in cluster.check_values.items():
        if not _CHECK_NAME.fullmatch(name):
            return f"$.check_values: {name!r} is not the name of a key"
        if not _CHECK_VALUE.fullmatch(value):
            return f"$.check_values[{name!r}]: must be 16 lower-case hex digits"
    try:
        b64u_decode(cluster.opaque_public_key, PUBLIC_KEY_BYTES)
    except ValueError as error:
        return f"$.opaque_public_key: {error}"
    return None
