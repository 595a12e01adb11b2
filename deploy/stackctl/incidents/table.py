"""The incidents: how each is caused, what reports it, and how it is repaired.

`tests/deploy/test_incidents.py` checks every row against the stack and its Prometheus.
"""

from __future__ import annotations

import secrets
from typing import Final, NamedTuple

from stackctl import SEATS
from stackctl.docker import must, run
from stackctl.incidents.faults import (
    NODES,
    Client,
    DeletedShards,
    Edit,
    ExpiredCertificates,
    Fault,
    Firewall,
    ForgottenContainer,
    FullDisk,
    Limit,
    Moved,
    OldDisk,
    OwnedByRoot,
    ReadOnlyDisk,
    Reload,
    Restart,
    RestartAfterRepair,
    SwappedDisks,
    TakenAddress,
)


class Incident(NamedTuple):
    """One incident, with its cause, its symptoms and its repair.

    Attributes:
        story: what has happened.
        faults: its faults, which are caused in this order, and repaired in the same order.
        alert: the alert that is sent. No other alert pages anybody, except for `warned_by`.
        signs: words that name the cause, in an alert, `make status`, `cluster guesses`, `events` or
            the last line of a log.
        advice: words that lead to the repair, in one of those places or in the alert's runbook.
        source: a public report of the same cause in another system.
        needs_own_probe: the alert fires only if the probe has a tenant of its own.
        warned_by: an alert that pages before the harm begins.

    """

    story: str
    faults: tuple[Fault, ...]
    alert: str
    signs: tuple[str, ...]
    advice: str
    source: str = ""
    needs_own_probe: bool = False
    warned_by: str = ""


def _another_key(_: str) -> str:
    return must(run("openssl", "genpkey", "-algorithm=EC", "-pkeyopt=ec_paramgen_curve:P-256"))


def _add_setting(line: str, issuer: str = "demo") -> Edit:
    table = f'iss = "{issuer}"'
    return Edit("config-{}/node.toml", SEATS, lambda text: text.replace(table, f"{line}\n{table}"))


_SINK: Final = '\n[[sinks]]\nname = "archive"\nsyslog = "tcp://127.0.0.1:514"\n'
_PROBE: Final = "quorumvault-probe"

INCIDENTS: Final = {
    "swapped-disks": Incident(
        "The disks of nodes 1 and 4 were attached the wrong way round.",
        (SwappedDisks(("node-1", "node-4")),),
        "QuorumAtRisk",
        ("belongs to node 4", "belongs to node 1"),
        "attach this node's own disk",
    ),
    "old-disk": Incident(
        "Node 3 got a snapshot of its disk in place of the disk.",
        (OldDisk(3),),
        "NodeDown",
        ("it is an old copy",),
        "put the right one back",
    ),
    "taken-address": Incident(
        "A load balancer was given the address of node 2.",
        (TakenAddress(2),),
        "PeerLinkDown",
        ("No link between node 2 (amsterdam) and most other nodes",),
        "another machine has taken its address",
    ),
    "renamed-tenant": Incident(
        "A tenant got another name in the nodes' copies of node.toml.",
        (_add_setting('name = "messenger"'), Reload()),
        "ConfigurationRefused",
        ("would hide all accounts",),
        "undo the change",
    ),
    "blind-monitoring": Incident(
        "The disk of Prometheus filled up. Then node 1 was limited to four threads.",
        (FullDisk("prometheus", "bytes"), Limit("node-1", "PidsLimit", ("--pids-limit",), 4)),
        "MonitoringBlind",
        ("no space left on device", "refuses to start a thread"),
        "Free or enlarge the disk of Prometheus",
    ),
    "token-of-root": Incident(
        "A tool that ran as root took over the files of node 3's HSM token.",
        (OwnedByRoot("token-3/tokens"), Restart(("node-3",))),
        "NodeDown",
        ("is not readable for user 10001 (owner 0",),
        "correct its owner",
    ),
    "guessing-loop": Incident(
        "A tenant's program repeats an old password on one account after the other.",
        (Client("repeat_an_old_password"),),
        "GuessesRunningOut",
        ("tenant demo are running out of guesses", ".0.200"),
        "stop the program there",
    ),
    "power-cut": Incident(
        "Nodes 2 and 3 had wrong PIN files and node 5 a wrong TLS key, when all nodes restarted.",
        (
            Edit("pin-{}/pin", (2, 3), lambda _: secrets.token_hex(16)),
            Edit("node-{}/etc/key.pem", (5,), _another_key),
            Restart(NODES),
        ),
        "NoLeader",
        ("shards are not served", "'seat-2' refused", "'seat-3' refused", "is not the key of"),
        "correct the PIN file",
    ),
    "no-inodes": Incident(
        "Another program's empty files used up the inodes of node 5's disk.",
        (FullDisk("node-5", "inodes"),),
        "NodeDown",
        ("has run out of inodes",),
        "delete those that are not the vault's",
    ),
    "clients-firewall": Incident(
        "A new firewall rule at every site admits only other nodes to the client port.",
        (Firewall(NODES, "--protocol tcp --dport 8443 ! --source MESH.0/24 ! --in-interface lo"),),
        "ClientsRefused",
        ("whose client port does not answer this machine",),
        "undo the last change of the firewall",
    ),
    "forgotten-container": Incident(
        "A forgotten container runs on the volumes of node 4.",
        (ForgottenContainer(4),),
        "NodeDown",
        ("is in use by",),
        "may run in another container",
    ),
    "read-only-backups": Incident(
        "The volume of the backups became read-only.",
        (ReadOnlyDisk("backups"), Restart(("backup",))),
        "EndedListsOld",
        ("Read-only file system",),
        "repair the storage",
    ),
    "deleted-backups": Incident(
        "A cleanup job deleted the shard files of all backups.",
        (DeletedShards(),),
        "BackupLost",
        ("backups lost: 2 more nodes may fail", "a backup vanished from the storage"),
        "Stop the job",
    ),
    "expired-certificates": Incident(
        "The certificates of nodes 1 to 3 expired, while their open links went on working.",
        (ExpiredCertificates((1, 2, 3)),),
        "ClientsRefused",
        ("degraded: 0 more nodes", "certificate has expired", "do not restart node 1-3"),
        "Renew the certificates",
        warned_by="CertificateExpiresSoon",
    ),
    "broken-switch": Incident(
        "A switch drops the packets between nodes 1 and 3, and no others.",
        (Firewall(("node-1",), "--source MESH.13"),),
        "PeerLinkDown",
        ("no link between node 1 (frankfurt) and node 3 (paris)",),
        "Check the firewall and the route",
        "https://blog.cloudflare.com/a-byzantine-failure-in-the-real-world/",
    ),
    "one-way-network": Incident(
        "Node 4 can open connections to its peers, but they cannot open any to it.",
        (Firewall(("node-4",), "--protocol tcp --dport 7443"),),
        "PeerLinkDown",
        ("No link between node 4 (dublin) and most other nodes",),
        "Each direction uses its own connection",
        "https://github.com/cockroachdb/cockroach/issues/49220",
    ),
    "full-disk": Incident(
        "Another program filled the disk of node 2.",
        (FullDisk("node-2", "bytes"),),
        "DiskFull",
        ("node 2 (amsterdam): its disk is full",),
        "delete files that are not the vault's",
        "https://github.com/cockroachdb/cockroach/issues/21752",
    ),
    "out-of-memory": Incident(
        "Node 5 has too little memory.",
        (Limit("node-5", "Memory", ("--memory", "--memory-swap"), 24 << 20),),
        "NodeDown",
        ("ran out of memory",),
        "raise mem_limit",
        "https://github.com/etcd-io/etcd/issues/7957",
    ),
    "moved-store": Incident(
        "A script moved the store of node 1 while the node was running.",
        (Moved("node-1/data/store"),),
        "FilesGone",
        ("deleted, moved or replaced",),
        "put them back",
        "https://github.com/etcd-io/etcd/issues/13521",
    ),
    "hsm-away": Incident(
        "Node 4 can no longer reach its HSM.",
        (Moved("token-4/tokens"),),
        "HSMDown",
        ("node 4 (dublin): HSM away",),
        "the node reopens it",
        "https://github.com/hashicorp/vault/issues/25357",
    ),
    "log-server-away": Incident(
        "Node 2 sends its audit trail to a server that no longer exists.",
        (Edit("config-{}/node.toml", (2,), lambda text: text + _SINK), Restart(("node-2",))),
        "DeliveryBacklog",
        ("archive", "Connection refused"),
        "remove it from `node.toml`",
        "https://github.com/hashicorp/vault/issues/15932",
    ),
    "half-renewed-certificate": Incident(
        "A renewal replaced the key of node 3 but not its certificate.",
        (Edit("node-{}/etc/key.pem", (3,), _another_key), Reload()),
        "ConfigurationRefused",
        ("is not the key of",),
        "put the previous one back",
        "https://github.com/hashicorp/vault/issues/7765",
    ),
    "monitoring-firewall": Incident(
        "A new firewall rule at every site closes the port of the metrics.",
        (Firewall(NODES, "--protocol tcp --dport 9090 ! --in-interface lo"),),
        "MonitoringBlind",
        ("cannot reach nodes that serve the probe",),
        "Repair the firewall",
    ),
    "new-signing-key": Incident(
        "A tenant signs its tokens with a new key, and has not told the operators.",
        (Client("change_the_signing_key"),),
        "TokensRefused",
        ("All tokens of the tenant demo are refused (failed check: signature)",),
        "signs with another key",
        needs_own_probe=True,
    ),
    "hidden-keys": Incident(
        "An operator confirmed a new name for the probe's tenant, which hides its accounts.",
        (
            _add_setting(f'name = "checks"\nabandon_name = "{_PROBE}"', issuer=_PROBE),
            Reload(),
            RestartAfterRepair("probe"),
        ),
        "ProbeKeyGone",
        ("The vault has lost the probe's key",),
        "change it back on every node",
        needs_own_probe=True,
    ),
}
