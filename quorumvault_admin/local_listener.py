"""Asks a plain HTTP listener of this machine, given the address to which it is bound."""

from __future__ import annotations

from cluster.transport.listening import local_hosts
from node.monitoring.verdict import Silent
from quorumvault_admin import https
from quorumvault_engines.inputs.values import join_address
from quorumvault_engines.tls import new_context


def ask(address: tuple[str, int], page: str) -> tuple[str, https.HttpResponse | Silent]:
    """GET the path `page` from the listener of this machine that is bound to `address`.

    Each local address at which the listener may be reached is tried in turn. Return the URL that
    answered and its answer, or else the first URL and its failure.
    """
    host, port = address
    failures = []
    for each in local_hosts(host):
        url = f"http://{join_address(each, port)}{page}"
        (answer,) = https.get_all(new_context(), [url])
        if not isinstance(answer, Silent):
            return url, answer
        failures.append((url, answer))
    return failures[0]
