"""Finds what keeps a node from starting, in the order of the causes.

One fault makes many steps of a start fail. With another node's disk, the certificate is wrong too,
and a token that cannot be read seems to be missing. So a refused start and `doctor` both check
access, room, identity and certificate, and report the first failure. The HSM and the stores come
last. Only opening them shows their faults, and may cost a try of the PIN, so that is not done here.

These checks change nothing and take no lock. They explain a refusal, and never cause one.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.membership import cluster_file
from cluster.storage import data_dir, layout
from cluster.storage.format import DATA_FILE, LOCK_FILE
from hsm import softhsm_sync
from node import withdrawals
from node.audit import stopped
from node.config import node_toml, tls_files
from node.config.files import ConfigError
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_bytes

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from node.config.node_toml import NodeConfig

SECRET_FILES: Final = ("hsm.pin_file", "tls.key_file")
MIN_INODES: Final = 8
"""The fewest free inodes with which a disk passes the check. A start creates a few files, and
deletes some again if it fails, so a disk that caused a failure may still have free inodes."""


class Cause(NamedTuple):
    """A failed check, under the name that `doctor` gives it."""

    check: str
    line: str
    """The message: what was found, and then the next step after the last colon or semicolon."""


def first_cause(path: Path) -> str:
    """Return the first failure of the node with this node.toml, or an empty string."""
    with suppress(ConfigError, OSError):  # Then the refusal has already named the first cause.
        for cause in causes(node_toml.load(path)):
            return " ".join(cause.line.split())
    return ""


def causes(config: NodeConfig) -> Iterator[Cause]:
    """Yield the failed checks. A later one may be only a consequence of an earlier one."""
    token = softhsm_sync.token_files(config.hsm.module, config.hsm.token_label)
    disk = nearest_existing(config.data_dir)
    for key, path in named_files(config).items():
        yield from _access(f"file {key}", key, [path])
        yield from _presence(key, path)
    yield from _data_access(config.data_dir)
    yield from _access("HSM files", "SoftHSM's", token.read, token.written)
    yield from _room("file system", disk)
    for folder in token.written:
        yield from _room("HSM files", folder, needs_bytes=True)
    yield from _identity(config)
    try:
        withdrawals.read(config.cluster_file.parent)
    except InputError as error:
        yield Cause("withdrawals", str(error))


def named_files(config: NodeConfig) -> dict[str, Path]:
    """Return the files that every node reads at its start, by their settings."""
    return {
        "cluster_file": config.cluster_file,
        "hsm.module": config.hsm.module,
        "hsm.pin_file": config.hsm.pin_file,
        "tls.ca_file": config.tls.ca_file,
        "tls.cert_file": config.tls.cert_file,
        "tls.key_file": config.tls.key_file,
    }


def nearest_existing(path: Path) -> Path:
    """Return `path`, or the nearest of its parents that this user can see."""
    return next(filter(os.path.exists, (path, *path.parents)), path)


def _presence(key: str, path: Path) -> Iterator[Cause]:
    """Yield a failure if the file of this setting is missing.

    A file that exists is not read, because it may be a pipe.
    """
    try:
        if nearest_existing(path) != path:
            read_bytes(path, key, secret=key in SECRET_FILES)
    except InputError as error:
        step = "if the path is right, put the file back or mount its disk"
        yield Cause(f"file {key}", f"{error}; {step}")


def _data_access(root: Path) -> Iterator[Cause]:
    """Check only what a start opens, because other files, such as lost+found, do no harm."""
    trail = stopped.file_of(root)
    read = [root / data_dir.IDENTITY_NAME, *data_dir.snapshot_folders(root)]
    written = [nearest_existing(root), root / data_dir.LOCK_NAME, trail.parent]
    written += [trail.with_name(trail.name + suffix) for suffix in ("", "-wal", "-shm")]
    with suppress(OSError):  # The directory itself is then reported.
        for store in layout.all_store_paths(root):
            read.append(store)
            written += [store / DATA_FILE, store / LOCK_FILE]
    yield from _access("data directory", "the data path", read, written)


def _access(
    check: str, name: str, read: Iterable[Path], written: Iterable[Path] = ()
) -> Iterator[Cause]:
    """Yield the first of these paths that this user may not use. Missing ones are passed over."""
    for path, is_written in (dict.fromkeys(read, False) | dict.fromkeys(written, True)).items():
        with suppress(OSError):  # A running node may have deleted the file meanwhile.
            if denial := _denial(path, is_written=is_written):
                yield Cause(check, f"{name} {denial}: correct its owner or its permissions")
                return


def _denial(path: Path, *, is_written: bool) -> str:
    seen = nearest_existing(path)
    found = seen.stat()
    enter = os.X_OK if stat.S_ISDIR(found.st_mode) else 0
    needs = {"readable": enter | os.R_OK if seen == path else enter}
    if seen == path and is_written and not os.statvfs(path).f_flag & os.ST_RDONLY:
        needs["writable"] = os.W_OK
    for word, mode in needs.items():
        # Only the second call counts capabilities, but old container runtimes forbid it.
        if not (os.access(seen, mode) or os.access(seen, mode, effective_ids=True)):
            return (
                f"{seen} is not {word} for user {os.geteuid()} "
                f"(owner {found.st_uid}, mode {stat.S_IMODE(found.st_mode):04o})"
            )
    return ""


def _room(check: str, place: Path, *, needs_bytes: bool = False) -> Iterator[Cause]:
    """Yield a failure if a disk is read-only, lacks inodes or, with `needs_bytes`, is full.

    A full data disk does not make a start fail, because the node waits for space there.
    """
    try:
        disk = os.statvfs(place)
    except OSError:
        return
    free = "delete files on it that are not the vault's, or enlarge it"
    if disk.f_flag & os.ST_RDONLY:
        fault = "is mounted read-only: look for disk errors in the kernel's log, and remount it"
    elif disk.f_files and disk.f_favail < MIN_INODES:  # Btrfs has no limit, and reports 0 of 0.
        fault = f"has run out of inodes ({disk.f_favail} of {disk.f_files} are free): {free}"
    elif needs_bytes and disk.f_blocks and not disk.f_bavail:
        fault = f"is full: {free}"
    else:
        return
    yield Cause(check, f"the disk of {place} {fault}")


def _identity(config: NodeConfig) -> Iterator[Cause]:
    try:
        cluster = cluster_file.load(config.cluster_file)
        if (replaced := cluster.retirement(config.node_id)) is not None:
            yield Cause("cluster file", replaced)
            return
        entry = cluster.node(config.node_id)
    except cluster_file.ClusterFileError as error:
        yield Cause("cluster file", str(error))
        return
    try:
        data_dir.check_owner(config.data_dir, cluster.cluster_id, entry.id)
    except data_dir.DataDirError as error:
        yield Cause("data directory", str(error))
    yield from _certificate(config, cluster, entry)


def _certificate(config: NodeConfig, cluster: ClusterFile, entry: NodeEntry) -> Iterator[Cause]:
    try:
        pair = tls_files.read(config.tls.files)
        tls_files.check_identity(pair, cluster, entry)
    except ConfigError as error:
        yield Cause("certificate", str(error))
        return
    try:
        tls_files.check_key(pair)
    except ConfigError as error:
        yield Cause("certificate key", f"{error}, such as nodes/{entry.id}, or renew both")
