"""Five real nodes, and the faults that the checks of NodeNotReady.md must show."""

from __future__ import annotations

import datetime as dt
import errno
import json
import os
import shutil
import signal
import socket
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from typer.testing import CliRunner

from chaos.process import clock
from chaos.process.disk_shim import build
from cluster.membership.cluster_file import split_address
from cluster.transport.certificates import Authority, node_uri, to_pem
from node.hardening import MIN_CLIENTS
from quorumvault_cli.program import app
from tests.support.cluster.reissue import DAY, reissue
from tests.support.system.disk_vault import DiskVault

if TYPE_CHECKING:
    from collections.abc import Callable

ALL = (1, 2, 3, 4, 5)
PUBLIC_NAME = "vault.example.com"
SECOND = dt.timedelta(seconds=1)


class FaultyVault(DiskVault):
    """A vault into which a test injects faults. `heal` ends them all."""

    def prepare(self) -> None:
        super().prepare()
        library = build(self.root, clock.SOURCE)
        self.undo = ExitStack()
        self.clocks = {}
        for number, node in self.cluster.nodes.items():
            self.clocks[number] = clock.WallClock(library, node.folder / "wall-clock")
            node.environment |= self.clocks[number].environment
            node.environment["LD_PRELOAD"] += f":{library}"
        key = self.root / "cluster" / "offline" / "ca.key"
        self.authority = Authority(Path(self.ca_file).read_bytes(), key.read_bytes())

    def heal(self) -> None:
        self.undo.close()
        super().heal()

    def command(self, *words: str):
        return CliRunner().invoke(app, [*words, "--connection", str(self.connection_file)])

    def change(self, files: dict[Path, bytes], nodes, *, restart: bool = False) -> None:
        """Write the files, and reload or restart the nodes."""

        def apply(contents):
            for path, content in contents.items():
                path.write_bytes(content)
            if restart:
                self.kill(*nodes)
                self.spawn(*nodes)
            else:
                for node in nodes:
                    self.on_loop(self.cluster.signal, node, signal.SIGHUP)

        self.undo.callback(apply, {path: path.read_bytes() for path in files})
        apply(files)

    def configure(self, node: int, old: str, new: str, *, restart: bool = False) -> None:
        path = self.cluster.nodes[node].config
        assert old in path.read_text()
        self.change({path: path.read_text().replace(old, new).encode()}, [node], restart=restart)

    def certify(self, *nodes: int, restart: bool = True, host: str = "127.0.0.1", **dates) -> None:
        files = {}
        for node in nodes:
            new = reissue(self.authority, node_uri(self.cluster.cluster_id, node), [host], **dates)
            folder = self.root / "cluster" / "nodes" / str(node)
            files |= {folder / "cert.pem": new.cert_pem, folder / "key.pem": new.key_pem}
        self.change(files, nodes, restart=restart)

    def expire_authority(self) -> None:
        old = x509.load_pem_x509_certificate(self.authority.cert_pem)
        begins = old.not_valid_before_utc.replace(tzinfo=None)
        new = x509.CertificateBuilder(
            old.issuer, old.subject, old.public_key(), 1, begins, begins + SECOND, [*old.extensions]
        ).sign(load_pem_private_key(self.authority.key_pem, None), hashes.SHA256())
        self.change({Path(self.ca_file): to_pem([new])}, ALL, restart=True)

    def expire_public_certificate(self, node: int) -> None:
        uri = node_uri(self.cluster.cluster_id, node)
        new = reissue(self.authority, uri, [PUBLIC_NAME], ends_in=-SECOND)
        folder = self.cluster.nodes[node].folder
        (folder / "public.pem").write_bytes(new.cert_pem)
        (folder / "public.key").write_bytes(new.key_pem)
        table = '[clients]\ncert_file = "public.pem"\nkey_file = "public.key"\n'
        self.configure(node, "[limits]", f"{table}[limits]", restart=True)

    def unused_address(self, node: int) -> str:
        return f"127.0.0.1:{self.cluster.ports.base + 25 + node}"

    def move_client_port(self, *nodes: int) -> None:
        for node in nodes:
            published = self.cluster.nodes[node].entry.client
            self.configure(node, published, self.unused_address(node), restart=True)

    def lose_issuer(self, node: int) -> None:
        url = f"https://{self.unused_address(node)}/keys"
        self.configure(node, 'alg = "EdDSA"\npublic_key_file', f'jwks_url = "{url}" #')

    def fill_listener(self, node: int) -> None:
        self.configure(node, "[limits]", f"[limits]\nclient_connections = {MIN_CLIENTS}")
        assert self.command("node", "reload", str(node)).exit_code == 0
        address = split_address(self.cluster.nodes[node].entry.client)
        for _ in range(2 * MIN_CLIENTS):
            self.undo.enter_context(socket.create_connection(address))

    def limit_sign_ins(self, node: int) -> None:
        """Set a sign-in limit for an extra tenant, so that the tests' own tokens stay valid."""
        text = self.cluster.nodes[node].config.read_text()
        key = next(line for line in text.splitlines() if line.startswith("public_key_file"))
        table = f'[[tenants]]\niss = "other"\nalg = "EdDSA"\n{key}\nmax_auth_age_s = 600\n'
        self.configure(node, "[limits]", f"{table}[limits]")

    def lose_backups(self) -> None:
        backup = ("cluster", "backup", str(self.root / "backups"))
        assert self.command(*backup).exit_code == 0
        shutil.rmtree(self.root / "backups")
        assert self.command(*backup, "--ended-only").exit_code == 0
        self.undo.callback(self.command, *backup)

    def move_clock(self, seconds: int, *nodes: int) -> None:
        for node in nodes:
            self.clocks[node].jump(1000 * seconds)
            self.undo.callback(self.clocks[node].reset)

    def remove_hsm(self, *nodes: int) -> None:
        for node in nodes:
            tokens = self.cluster.nodes[node].token_dir
            self.undo.callback(tokens.rename(tokens.with_name("tokens-away")).rename, tokens)

    def move_store(self, *nodes: int) -> None:
        self.undo.callback(self.kill, *nodes)  # a halted node must be started again
        for node in nodes:
            store = self.data_dir(node) / "store"
            self.undo.callback(store.rename(store.with_name("away")).rename, store)

    def stall_log(self, node: int) -> None:
        """Make the node log to a pipe that is full."""
        path = self.cluster.nodes[node].folder / "stalled"
        os.mkfifo(path)
        self.undo.callback(path.unlink)
        pipe = os.open(path, os.O_RDWR | os.O_NONBLOCK)
        self.undo.callback(os.close, pipe)
        with suppress(BlockingIOError):
            while True:
                os.write(pipe, bytes(4096))
        self.configure(node, "[limits]", f'[log]\nfile = "{path}"\n[limits]', restart=True)
        self.until_ready(node)

    def pause(self, node: int) -> None:
        self.on_loop(self.cluster.pause, node)
        self.undo.callback(self.on_loop, self.cluster.resume, node)

    def cut(self, senders, receivers) -> None:
        for sender in senders:
            for receiver in receivers:
                self.on_loop(self.cluster.wan.cut, sender, receiver)
        self.undo.callback(self.on_loop, self.cluster.wan.heal)

    def partition(self, *nodes: int) -> None:
        self.cut(nodes, set(ALL) - set(nodes))
        self.cut(set(ALL) - set(nodes), nodes)

    def drain(self, node: int) -> None:
        assert self.command("node", "drain", str(node)).exit_code == 0
        self.undo.callback(self.command, "node", "undrain", str(node))


@dataclass(frozen=True)
class Fault:
    text: str
    inject: Callable[[FaultyVault], object]
    refusing: tuple[int, ...]
    """The nodes that do not serve clients."""
    cause: str
    """The cause that /readyz names at the last of the refusing nodes."""
    notice: str = ""
    """The text that `cluster status` must print for a fault that affects no client. `doctor` must
    then report a problem too."""
    verdict: str = "healthy"
    """The verdict of `cluster status` if the fault affects no client."""


SILENT = "no answer"
FAULTS = {
    "none": Fault("none", lambda _: None, (), ""),
    "kill-one": Fault("node 5 killed", lambda v: v.kill(5), (5,), SILENT),
    "kill-two": Fault("nodes 4-5 killed", lambda v: v.kill(4, 5), (4, 5), SILENT),
    "kill-three": Fault("nodes 1-3 killed", lambda v: v.kill(1, 2, 3), ALL, "quorum"),
    "pause": Fault("node 5 paused", lambda v: v.pause(5), (5,), SILENT),
    "cut-one": Fault("node 5 cut off", lambda v: v.partition(5), (5,), "quorum"),
    "cut-two": Fault("nodes 4-5 cut off", lambda v: v.partition(4, 5), (4, 5), "quorum"),
    "cut-sending": Fault("node 5 cannot send", lambda v: v.cut([5], ALL[:4]), (5,), "share-givers"),
    "cut-leader": Fault(
        "no link between node 5 and the leader",
        lambda v: (v.cut([5], [1]), v.cut([1], [5])),
        (5,),
        "quorum",
    ),
    "cut-to-leader": Fault(
        "node 5 cannot send to the leader", lambda v: v.cut([5], [1]), (5,), "quorum"
    ),
    "disk-full": Fault("disk of node 5 full", lambda v: v.leave_free(5, 2 << 20), (5,), "disk"),
    "disk-fails": Fault(
        "fsync of node 5 fails", lambda v: v.shims[5].set("sync", error=errno.EIO), (5,), SILENT
    ),
    "disk-slow": Fault(
        "fsync of node 5 takes 3 s", lambda v: v.shims[5].set("sync", delay_s=3), (5,), "disk"
    ),
    "store-one": Fault("store of node 5 moved away", lambda v: v.move_store(5), (5,), "files"),
    "store-three": Fault(
        "stores of nodes 3-5 moved away", lambda v: v.move_store(3, 4, 5), ALL, "files"
    ),
    "log-stalled": Fault("nobody reads the log of node 5", lambda v: v.stall_log(5), (), ""),
    "hsm-one": Fault("HSM of node 5 away", lambda v: v.remove_hsm(5), (5,), "hsm"),
    "hsm-two": Fault("HSMs of nodes 2 and 4 away", lambda v: v.remove_hsm(2, 4), (2, 4), "hsm"),
    "hsm-three": Fault(
        "HSMs of nodes 2-4 away", lambda v: v.remove_hsm(2, 3, 4), ALL, "share-givers"
    ),
    "drain": Fault("node 5 drained", lambda v: v.drain(5), (5,), "serving"),
    "clock-behind": Fault(
        "clocks of nodes 4-5 120 s behind", lambda v: v.move_clock(-120, 4, 5), (4, 5), "clock"
    ),
    "clock-ahead": Fault(
        "clock of node 5 two days ahead", lambda v: v.move_clock(172_800, 5), (5,), "clock"
    ),
    "clock-far-behind": Fault(
        "clock of node 5 two days behind", lambda v: v.move_clock(-172_800, 5), (5,), "clock"
    ),
    "certificate-all": Fault(
        "all certificates expire",
        lambda v: v.certify(*ALL, restart=False, ends_in=5 * SECOND),
        ALL,
        "certificate",
    ),
    "certificate-expired": Fault(
        "node 5 starts with an expired certificate",
        lambda v: v.certify(5, ends_in=-SECOND),
        (5,),
        "certificate",
    ),
    "certificate-early": Fault(
        "certificate of node 5 not valid yet",
        lambda v: v.certify(5, begins_in=DAY, ends_in=90 * DAY),
        (5,),
        "certificate",
    ),
    "certificate-name": Fault(
        "certificate of node 5 for another name",
        lambda v: v.certify(5, host="other.example.com", ends_in=90 * DAY),
        (5,),
        "client-listener",
    ),
    "certificate-authority": Fault(
        "authority expired", FaultyVault.expire_authority, ALL, "certificate"
    ),
    "certificate-public": Fault(
        "public certificate of node 5 expired",
        lambda v: v.expire_public_certificate(5),
        (5,),
        "public-certificate",
    ),
    "port-one": Fault(
        "wrong client port at node 5", lambda v: v.move_client_port(5), (5,), "client-listener"
    ),
    "port-all": Fault(
        "wrong client port at all nodes", lambda v: v.move_client_port(*ALL), ALL, "client-listener"
    ),
    "issuer": Fault(
        "node 5 has no keys of the issuer", lambda v: v.lose_issuer(5), (5,), "tenant-keys"
    ),
    "certificate-soon": Fault(
        "all certificates expire within a day",
        lambda v: v.certify(*ALL, restart=False, ends_in=DAY),
        (),
        "",
        notice="certificate expires within",
    ),
    "settings": Fault(
        "node 5 has other sign-in limits",
        lambda v: v.limit_sign_ins(5),
        (),
        "",
        notice="sign-in limits",
        verdict="degraded",
    ),
    "backups": Fault(
        "backup storage emptied", FaultyVault.lose_backups, (), "", notice="this vault has none"
    ),
    "listener-full": Fault(
        "listener of node 5 full of idle connections", lambda v: v.fill_listener(5), (), ""
    ),
}


def status_of(vault, node):
    return json.loads(vault.probe(node, "/console/node.json")[1])["status"]


def current_leader(vault):
    return status_of(vault, 3)["groups"][0]["leader"]
