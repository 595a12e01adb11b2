"""Turns the facts about a node into findings with next steps. Each check is a pure function.

A warning means that there will be a problem later. A failure means that the node cannot start, or
that its peers will not trust it.
"""

from __future__ import annotations

import datetime as dt
from pathlib import PurePath
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from cluster.levels import UNDO_LEVEL
from cluster.limits import MAX_STAMP_MS
from cluster.membership.cluster_file import split_address
from cluster.storage.disk_space import SpaceLevel, bytes_to_start, space_level
from cluster.transport.certificates import AUTHORITY_NOTICE_DAYS, in_use_from
from cluster.transport.chains import authorities_of
from hsm.speed import describe_hmac
from node.config import tls_files
from node.config.node_toml import ConfigError
from quorumvault_admin.doctor.facts import Finding, Level
from quorumvault_engines.text import shell_word, size

if TYPE_CHECKING:
    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from node.config.tls_files import TlsPair
    from quorumvault_admin.doctor.facts import (
        ClockFacts,
        DirectoryFacts,
        DiskFacts,
        FileFacts,
        HsmFacts,
        MachineFacts,
        MoveFacts,
        PortFacts,
        SyncFacts,
        UserFacts,
    )

CERTIFICATE_WARN_DAYS: Final = 30
"""The doctor warns this many days before a certificate expires."""
SYNC_WARN_P50_MS: Final = 20.0
SYNC_WARN_P99_MS: Final = 200.0
"""Slow fsyncs delay clients: a recovery attempt waits for two in a row on each of three nodes."""
SYNC_FAIL_P50_MS: Final = 250.0
"""Each turn of the Raft host waits for one fsync, and clients time out if it manages only four
turns a second. This limit is stricter than SLOW_DISK_MS, at which a running node stops leading
shards."""
CLOCK_AHEAD_OK: Final = dt.timedelta(minutes=5)
"""How far in the future a file's time may be: half the clock skew that certificates allow."""
EARLIEST_YEAR: Final = 2025
HSM_WARN_MS: Final = 50.0
"""One evaluation of a password computes six PRFs in the HSM, and must finish in two seconds."""
MEMORY_WARN_BYTES: Final = 512 << 20
"""A node needs this much for Python, a thousand requests and the pages of a small store."""
VOLATILE: Final = frozenset({"tmpfs", "ramfs"})
NETWORKED: Final = frozenset(
    {"nfs", "nfs4", "cifs", "smb3", "9p", "ceph", "fuse.sshfs", "glusterfs"}
)


def ok(check: str, found: str) -> Finding:
    """A finding that needs no action."""
    return Finding(Level.OK, check, found)


def warn(check: str, found: str, next_step: str) -> Finding:
    """A finding that does no harm yet, but needs attention."""
    return Finding(Level.WARN, check, found, next_step)


def fail(check: str, found: str, next_step: str) -> Finding:
    """A finding that keeps the node from starting, or makes its peers reject it."""
    return Finding(Level.FAIL, check, found, next_step)


def deletions(level: int) -> list[Finding]:
    """Tell the operator if deletions cannot be undone yet at the vault's level.

    This is not a warning, because it is normal to wait a while before finalizing an upgrade.
    """
    found = (
        f"at level {level} they are final; they can be undone only after 'quorumvault cluster"
        " finalize' (docs/operate/upgrade.md)"
    )
    return [ok("deletions", found)] if level < UNDO_LEVEL else []


def file(facts: FileFacts, me: int) -> Finding:
    """Check that this user can read the file, and that nobody else can read a secret one."""
    check = f"file {facts.key}"
    if facts.error:
        step = f"correct {facts.key}, or give the node's user read permission"
        return fail(check, f"{facts.path} cannot be read ({facts.error})", step)
    found = f"{facts.path}, mode {facts.mode:04o}"
    quoted = shell_word(PurePath(facts.path))
    protect = f"chmod 0600 {quoted}"
    if me not in (0, facts.owner):
        protect = f"chown {me} {quoted} && {protect}"
    if facts.secret and facts.mode & 0o007:
        return fail(check, f"{found}: everybody on this machine can read it", protect)
    # Kubernetes has no other way to give a Secret to a pod that does not run as root.
    is_lent_by_root = (facts.owner, facts.mode) == (0, 0o440) and facts.own_group
    if facts.secret and facts.mode & 0o070 and not is_lent_by_root:
        return warn(check, f"{found}: its group can read it", protect)
    if not facts.secret and facts.mode & 0o002:
        return fail(
            check, f"{found}: everybody on this machine can change it", f"chmod 0644 {quoted}"
        )
    if facts.owner not in (0, me):
        step = f"chown it to the node's user or to root: {facts.path}"
        return warn(check, f"{found}, belongs to user {facts.owner}", step)
    return ok(check, found)


def user(facts: UserFacts) -> list[Finding]:
    """Check that the current user owns the data directory and can update the cluster file."""
    findings = []
    if facts.owner is not None and facts.owner != facts.me:
        findings.append(
            warn(
                "user",
                f"this is user {facts.me}, and the data directory belongs to user {facts.owner}",
                "run doctor as the node's user, whose permissions may differ",
            )
        )
    if not facts.cluster_folder_writable:
        findings.append(
            warn(
                "folder of cluster_file",
                f"{facts.cluster_folder} cannot be written: a newer cluster file from the peers"
                " would not be saved",
                f"give the node's user write permission for {facts.cluster_folder}",
            )
        )
    return findings


def directory(facts: DirectoryFacts) -> Finding:
    """Report which process uses the data directory.

    Whether the directory belongs to this node is checked by `node.startup.checks`.
    """
    check = "data directory"
    if not facts.exists:
        return ok(check, f"{facts.path} does not exist yet; the first start creates it")
    if facts.holder:
        return ok(check, f"{facts.path}; the node runs as process {facts.holder}")
    if facts.is_held_elsewhere:
        return warn(
            check,
            f"{facts.path} is in use by a process in another container",
            "if that is the node, run doctor there; otherwise stop that container",
        )
    return ok(check, facts.path + ("; no node is running" if facts.has_identity else ", empty"))


def disk(facts: DiskFacts) -> list[Finding]:
    """Check the free space against the node's own thresholds, and the type of the file system."""
    space = facts.space
    found = f"{size(space.disk_free)} free of {size(space.disk_total)} at {facts.place}"
    level = space_level(SpaceLevel.ENOUGH, space)
    enough = f"free at least {size(bytes_to_start(space))} there"
    if space.map_used * 10 > space.map_total * 9:
        found += f"; the store fills {100 * space.map_used // space.map_total} % of store.map_bytes"
        enough += ", and raise store.map_bytes"
    findings = [
        {
            SpaceLevel.ENOUGH: ok("disk space", found),
            SpaceLevel.SHORT: warn(
                "disk space", f"{found}: the node would not lead any shard", enough
            ),
            SpaceLevel.FULL: fail("disk space", f"{found}: the node would not start", enough),
        }[level]
    ]
    kind = facts.file_system
    if kind in VOLATILE:
        step = "put data_dir on a disk: a reboot would destroy this node"
        findings.append(warn("file system", f"{kind} at {facts.place} is in memory", step))
    elif kind in NETWORKED:
        step = "put data_dir on a local disk: network file systems have unreliable locks and fsyncs"
        findings.append(warn("file system", f"{kind} at {facts.place} is on a network", step))
    else:
        findings.append(ok("file system", f"{kind} at {facts.place}"))
    return findings


def move(facts: MoveFacts) -> Finding:
    """Check that the disk has room to move the shards, or to convert the stores."""
    if facts.refusal:
        found, _, step = facts.refusal.rpartition(": ")
        found += " (estimated from the sizes of the stores' files)"
        return fail("move", found, step)
    if facts.source == facts.target:
        return ok("move", "the next start converts the stores to the newest format")
    return ok("move", f"the next start moves from workers = {facts.source} to {facts.target}")


def sync(facts: SyncFacts) -> Finding:
    """Check the time of an fsync, which every attempt waits for."""
    if facts.error:
        step = "see the checks 'disk space' and 'data directory'"
        return fail("fsync", f"not measured ({facts.error})", step)
    found = f"median {facts.p50_ms:.1f} ms, p99 {facts.p99_ms:.1f} ms in {facts.count} writes"
    step = "give the data directory a faster disk, or move other programs off it"
    if facts.p50_ms > SYNC_FAIL_P50_MS:
        return fail("fsync", f"{found}: clients would time out", step)
    if facts.p50_ms > SYNC_WARN_P50_MS or facts.p99_ms > SYNC_WARN_P99_MS:
        return warn("fsync", f"{found}: this slows every request down", step)
    return ok("fsync", found)


def clock(facts: ClockFacts, pair: TlsPair | None) -> list[Finding]:
    """Check the wall clock, and compare it with the dates of the node's certificate and its CA.

    Safety does not depend on clocks (I10), but a wrong clock rejects valid tokens and certificates.
    """
    now = facts.now
    made = None if pair is None else in_use_from(pair.own)
    ends = None if pair is None else max(each.not_valid_after_utc for each in pair.authorities)
    step = "correct the clock (timedatectl set-ntp true) before the node starts"
    findings = [ok("clock", f"{now:%Y-%m-%d %H:%M:%S} UTC")]
    if now.year < EARLIEST_YEAR:
        findings = [fail("clock", f"it shows the year {now.year}", step)]
    elif made is not None and now < made:
        found = f"it shows {now:%Y-%m-%d %H:%M} UTC, before the node's certificate was issued"
        findings = [fail("clock", f"{found} ({made:%Y-%m-%d %H:%M})", step)]
    elif ends is not None and now >= ends:
        # The CA certificate is valid for ten years, so a wrong clock is more likely.
        found = f"it shows {now:%Y-%m-%d %H:%M} UTC, after the CA certificate expired"
        findings = [fail("clock", f"{found} ({ends:%Y-%m-%d})", step)]
    elif facts.newest - now > CLOCK_AHEAD_OK:
        seconds = (facts.newest - now).total_seconds()
        found = f"{facts.newest_path} has a time {seconds:.0f} s in the future: the clock is behind"
        findings = [fail("clock", found, step)]
    if facts.synchronised is None:
        findings.append(ok("time synchronisation", "unknown"))
    elif facts.synchronised:
        findings.append(ok("time synchronisation", "the kernel's clock is synchronised"))
    else:
        findings.append(
            warn(
                "time synchronisation",
                "the kernel's clock is not synchronised",
                "run chrony or systemd-timesyncd, here or on the host machine",
            )
        )
    return findings


def tls(pair: TlsPair, cluster: ClusterFile, entry: NodeEntry, now: dt.datetime) -> list[Finding]:
    """Check certificate, key and CA of the node `entry`."""
    renew = f"run quorumvault certs renew DIR --node {entry.id} on the machine with offline/ca.key"
    files = f"copy ca.pem and the files of nodes/{entry.id} from the cluster directory"
    findings = [_certificate(pair, cluster, entry, files, renew)]
    try:
        tls_files.check_key(pair)
        findings.append(ok("certificate key", "tls.key_file is the key of tls.cert_file"))
    except ConfigError as error:
        findings.append(fail("certificate key", str(error), f"{files}, or {renew}"))
    hosts = tls_files.hosts(pair.own)
    missing = {split_address(each)[0] for each in (entry.client, entry.admin)} - hosts
    if missing:
        names = ", ".join(sorted(missing))
        found = f"it lacks {names}, which clients and operators use for this node"
        findings.append(fail("certificate names", found, renew))
    else:
        findings.append(ok("certificate names", ", ".join(sorted(hosts))))
    begins, ends = pair.own.not_valid_before_utc, pair.first_to_expire.not_valid_after_utc
    findings.append(_dates("certificate dates", begins, ends, now, renew))
    findings += too_long("certificate validity", "tls.cert_file", tls_files.validity(pair.own))
    step = (
        "rotate it with 'quorumvault certs authority' before it expires (docs/operate/rotation.md)"
    )
    ends = max(each.not_valid_after_utc for each in _issuers(pair) or pair.authorities)
    findings.append(_dates("authority dates", None, ends, now, step, AUTHORITY_NOTICE_DAYS))
    return findings


def too_long(check: str, name: str, validity: dt.timedelta) -> list[Finding]:
    """Warn about a server certificate that Apple's systems refuse."""
    problem = tls_files.validity_problem(name, validity)
    return [warn(check, problem, tls_files.SHORTEN)] if problem else []


def _issuers(pair: TlsPair) -> list[x509.Certificate]:
    """Return the authorities in tls.ca_file that signed the node's certificate."""
    return authorities_of(pair.own, pair.chain, pair.authorities)


def _certificate(
    pair: TlsPair, cluster: ClusterFile, entry: NodeEntry, files: str, renew: str
) -> Finding:
    """Check the certificate's issuer, the node that it names, and its extended key usage."""
    check = "certificate"
    if not _issuers(pair):
        return fail(check, "tls.ca_file did not issue tls.cert_file", files)
    try:
        tls_files.check_identity(pair, cluster, entry)
    except ConfigError as error:
        return fail(check, str(error), files)
    try:
        usage = set(pair.own.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
    except (x509.ExtensionNotFound, ValueError):
        usage = set()
    if not usage >= {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}:
        return fail(check, "it must be valid for both a server and a client", renew)
    return ok(check, f"it names node {entry.id}, and tls.ca_file issued it")


def _dates(
    check: str,
    begins: dt.datetime | None,
    ends: dt.datetime,
    now: dt.datetime,
    step: str,
    warn_days: int = CERTIFICATE_WARN_DAYS,
) -> Finding:
    if begins is not None and now < begins:
        found = f"not valid before {begins:%Y-%m-%d %H:%M} UTC"
        return fail(check, found, "correct the clock, or issue the certificate again")
    if now >= ends:
        found = f"expired {ends:%Y-%m-%d %H:%M} UTC (now: {now:%Y-%m-%d %H:%M})"
        return fail(check, found, f"if the clock is right: {step}")
    days = (ends - now).days
    found = f"{days} days left"
    return warn(check, found, step) if days < warn_days else ok(check, found)


def port(facts: PortFacts, holder: int) -> Finding:
    """Check that an address is free, unless the node is running.

    `holder` is the process id of the running node, or 0 if the node is stopped.
    """
    check = f"port {facts.name}"
    if facts.taken and holder:
        return ok(check, f"{facts.address} is used by the running node")
    if facts.taken:
        step = f"find the process with 'ss -ltnp' and stop it, or change listen.{facts.name}"
        return fail(check, f"{facts.address} is in use by another process", step)
    if facts.error:
        found = f"{facts.address} cannot be used ({facts.error})"
        return fail(check, found, f"correct listen.{facts.name}")
    return ok(check, f"{facts.address} is free")


def hsm(
    facts: HsmFacts, wanted: str, data: DirectoryFacts, epoch: int = 0, *, founder: bool = False
) -> list[Finding]:
    """Check the HSM token, its keys, and its stamp.

    The stamp must belong to `wanted`, which is "node N of vault LIFE_ID", and must match the data
    directory `data`. `epoch` is the vault's restore epoch, or 0 if it was never restored. A
    `founder` is one of the first nodes after a restore, and must load the backup before it starts.
    """
    if facts.error:
        return [fail("HSM", facts.error, facts.next_step)]
    found = f"{facts.keys} keys are present and correct; {describe_hmac(facts.sign_ms)}"
    if facts.stamp_ms:
        found += f"; a stamp takes {facts.stamp_ms:.0f} ms (elections allow for {MAX_STAMP_MS} ms)"
    slow = facts.sign_ms > HSM_WARN_MS or facts.stamp_ms > MAX_STAMP_MS
    step = "check the device and its network"
    return [
        warn("HSM", found, step) if slow else ok("HSM", found),
        _not_restored(facts, wanted, data, epoch, founder=founder) or _stamp(facts, wanted, data),
    ]


def _not_restored(
    facts: HsmFacts, wanted: str, data: DirectoryFacts, epoch: int, *, founder: bool
) -> Finding | None:
    check = "HSM stamp"
    if not epoch or not facts.stamp_holder:
        return None
    if facts.stamp_holder != wanted:
        step = (
            "check hsm.token_label and node_id; if both are right, provision a new token "
            "(quorumvault-local provision)"
        )
        return fail(check, f"the token is not enrolled for this node in restore {epoch}", step)
    empty = facts.stored is None and not (facts.stored_error or data.is_in_use)
    if founder and empty and not facts.stamped:
        return fail(check, f"restore {epoch} is not loaded yet", "run quorumvault-local restore")
    return None


def _stamp(facts: HsmFacts, wanted: str, data: DirectoryFacts) -> Finding:
    check = "HSM stamp"
    if facts.refusal:
        found, _, step = facts.refusal.partition(": ")
        return fail(check, found, step)
    if facts.stamp_error:
        return fail(check, facts.stamp_error, "first check hsm.token_label and the device")
    if facts.stamp_holder != wanted:
        found = f"the token is enrolled for {facts.stamp_holder}, not for {wanted}"
        return fail(check, found, "correct node_id or hsm.token_label")
    if facts.stored_error:
        step = "attach the node's own disk and token, and start it; the node checks the whole store"
        return fail(check, facts.stored_error, step)
    last = f"the HSM recorded start {facts.stamped}"
    if data.is_in_use:
        return ok(check, f"{last}; the store is in use, so it was not compared")
    if facts.stored is None and facts.stamped:
        return fail(
            check,
            f"this node has run {facts.stamped} times, and {facts.store} is empty",
            "mount its disk; if it is lost: quorumvault member replace",
        )
    if facts.stored is not None and facts.stored < facts.stamped:
        return fail(
            check,
            f"{facts.store} is an old copy: it was last used at start {facts.stored},"
            f" but the HSM recorded start {facts.stamped}",
            "mount the node's current disk; if it is lost: quorumvault member replace",
        )
    if facts.stored is not None and facts.stored > facts.stamped + 1:
        return fail(
            check,
            f"the HSM recorded start {facts.stamped},"
            f" but {facts.store} was last used at start {facts.stored}",
            "insert the token that this node used last",
        )
    return ok(check, f"{last}; the data directory is up to date")


def machine(facts: MachineFacts, needed: int) -> list[Finding]:
    """Check the memory and the limits of the process. The node may open `needed` files."""
    if facts.open_files < needed:
        step = (
            f"ulimit -n {2 * needed} (LimitNOFILE= of systemd, --ulimit of Docker),"
            " or lower limits.client_connections; until then fewer clients can connect"
        )
        found = f"the limit is {facts.open_files}, but the node may need {needed}"
        files = warn("open files", found, step)
    else:
        files = ok("open files", f"the limit is {facts.open_files}, and the node needs {needed}")
    if facts.core_bytes == 0:
        cores = ok("core dumps", "off")
    else:
        cores = ok("core dumps", "on for this shell; the node disables its own")
    memory = ok("memory", f"{size(facts.memory_available)} available")
    if facts.memory_available < MEMORY_WARN_BYTES:
        memory = warn(
            "memory",
            f"{size(facts.memory_available)} available",
            f"give the node at least {size(MEMORY_WARN_BYTES)}",
        )
    return [files, cores, memory, ok("version", f"{facts.version}, Python {facts.python}")]
