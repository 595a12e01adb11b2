"""Checks that a node can serve clients.

The checks cover its addresses, its readiness and its public certificate.
"""

from __future__ import annotations

import os
from http import HTTPStatus
from typing import TYPE_CHECKING

from node.config import preflight, public_certificate, tls_files
from node.config.files import ConfigError
from node.monitoring.alarms import is_renewal_late
from node.monitoring.untrusted import cut
from node.monitoring.verdict import Silent
from node.status.reporter import share_left
from quorumvault_admin import local_listener
from quorumvault_admin.doctor import gather
from quorumvault_admin.doctor.judge import fail, file, ok, too_long, warn

if TYPE_CHECKING:
    import datetime as dt

    from cryptography import x509

    from cluster.membership.cluster_file import NodeEntry
    from node.config.node_toml import NodeConfig
    from quorumvault_admin.doctor.facts import Finding


def addresses(config: NodeConfig, entry: NodeEntry) -> list[Finding]:
    """Compare the addresses on which the node listens with those in the cluster file.

    A difference is only a warning, because a port mapping may explain it.
    """
    return [
        warn(f"address {each.listener}", each.found, each.next_step)
        for each in preflight.mismatches(config, entry)
    ]


def readiness(config: NodeConfig) -> Finding:
    """Ask the node that runs on this machine whether it is ready."""
    url, answer = local_listener.ask(config.listen.address("ops"), "/readyz")
    if isinstance(answer, Silent):
        return warn("readiness", f"{url}: {answer.reason}", "docs/runbooks/NodeDown.md")
    if answer.status == HTTPStatus.OK:
        return ok("readiness", "the running node is ready")
    found = cut(answer.body.decode(errors="replace").removesuffix("\nnot ready\n"))
    return warn("readiness", f"not ready: {found}", "docs/runbooks/NodeNotReady.md")


def certificate(config: NodeConfig, own: x509.Certificate, now: dt.datetime) -> list[Finding]:
    """Check the public certificate (`clients.cert_file`), if the node has one beside its own."""
    check, step = "public certificate", "check the job that renews and copies it"
    try:
        public = public_certificate.read(config, own)
        if public is None or config.clients.key_file is None:
            return []
        tls_files.check_dates(f"clients.cert_file {config.clients.cert_file}", public.chain[0], now)
    except ConfigError as error:
        return [fail(check, str(error), step)]
    days = (public.chain[0].not_valid_after_utc - now).days
    found = f"for {', '.join(sorted(public.names))}; {days} days left"
    is_late = is_renewal_late(days, share_left(public.chain[0], now))
    return [
        file(gather.file("clients.key_file", config.clients.key_file, secret=True), os.geteuid()),
        warn(check, found, step) if is_late else ok(check, found),
        *too_long(f"{check} validity", "clients.cert_file", tls_files.validity(public.chain[0])),
    ]
