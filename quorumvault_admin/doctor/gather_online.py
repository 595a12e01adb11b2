"""Facts about a running cluster for `quorumvault doctor --online`.

Every client, admin and ops listener is asked, all at the same time; `judge_online` interprets
the answers.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from cryptography import x509
from msgspec import Struct
from msgspec.structs import replace

from node.config.tls_files import validity
from node.monitoring.untrusted import Unintelligible, decode
from node.monitoring.verdict import Silent
from quorumvault_admin import address_check, https
from quorumvault_admin.client import status_of
from quorumvault_admin.doctor.key_exchange import with_listener

if TYPE_CHECKING:
    import datetime as dt
    import ssl

    from node.monitoring.status_report import StatusReport
    from quorumvault_admin.address_check import AddressResult
    from quorumvault_admin.client import AdminClient, ClusterNode
    from quorumvault_admin.https import HttpResponse

READY_STATUSES: Final = (200, 503)
"""An ops listener answers 503 when its node is not ready; the listener itself works."""


class PublicInfo(Struct, frozen=True):
    """The fields in the answer to GET /v1/vault that the doctor checks."""

    name: str
    node: int


class NodeFacts(Struct, frozen=True):
    """The answers of one node.

    `client`, `admin` and `ops` each hold the error of that listener, and are empty if it works.
    """

    node: int
    seat: int
    dc: str
    client: str
    admin: str
    ops: str | None
    """The error of the ops listener, or None if its address is not in the connection file."""
    not_after: dt.datetime | None
    """When the client listener's certificate expires; None if the listener showed none."""
    clock_ahead_s: float | None
    """A lower bound on how far the node's clock is ahead of ours. It is negative if behind."""
    report: StatusReport | None
    key_exchange: str | None = None
    """The TLS key exchange group that the client listener chose for this machine."""
    validity: dt.timedelta | None = None
    """For how long the client listener's certificate is valid in all."""
    addresses: dict[str, list[AddressResult]] = {}
    """The result of `address_check.try_each`, by listener."""
    silences: dict[str, Silent] = {}
    """The failure of the client or the admin listener, by name, if it gave no usable answer."""

    @property
    def name(self) -> str:
        """The node's name in messages, such as `node 3 (paris)`."""
        return f"node {self.node} ({self.dc})"


def gather(client: AdminClient) -> list[NodeFacts]:
    """Ask every listener of every node."""
    nodes = client.nodes.values()
    urls = [url for each in nodes for url in _urls(each).values()]
    with ThreadPoolExecutor(2 * len(nodes)) as pool:
        groups = pool.map(with_listener, [each.client for each in nodes])
        tried = pool.map(lambda each: asyncio.run(_try_addresses(client.context, each)), nodes)
        answers = iter(https.get_all(client.context, urls))
    facts = [
        _facts(each, client.name, next(answers), next(answers), next(answers), next(groups))
        for each in nodes
    ]
    return [replace(each, addresses=next(tried)) for each in facts]


def _urls(node: ClusterNode) -> dict[str, str]:
    return {
        "client": f"{node.client}/v1/vault",
        "admin": f"{node.admin}/v1/status",
        "ops": f"{node.ops or ''}/readyz?verbose",  # `_facts` ignores this if `ops` is None.
    }


async def _try_addresses(
    context: ssl.SSLContext, node: ClusterNode
) -> dict[str, list[AddressResult]]:
    urls = {name: url for name, url in _urls(node).items() if getattr(node, name)}
    found = await asyncio.gather(*(address_check.try_each(context, url) for url in urls.values()))
    return dict(zip(urls, found, strict=True))


def _facts(
    node: ClusterNode,
    name: str,
    client: HttpResponse | Silent,
    admin: HttpResponse | Silent,
    ops: HttpResponse | Silent,
    key_exchange: str | None,
) -> NodeFacts:
    status = status_of(node.node, admin)
    answers = {"client": client, "admin": status}
    clocks = [
        each.clock_ahead_s
        for each in (client, admin, ops)
        if not isinstance(each, Silent) and each.clock_ahead_s is not None
    ]
    shown = None if isinstance(client, Silent) else _certificate(client.certificate)
    return NodeFacts(
        node=node.node,
        seat=node.seat,
        dc=node.dc,
        client=_client_error(node, name, client),
        admin=status.reason if isinstance(status, Silent) else "",
        ops=None if node.ops is None else _error(ops, READY_STATUSES),
        not_after=None if shown is None else shown.not_valid_after_utc,
        clock_ahead_s=min(clocks, key=abs, default=None),
        report=None if isinstance(status, Silent) else status,
        silences={key: each for key, each in answers.items() if isinstance(each, Silent)},
        key_exchange=key_exchange,
        validity=None if shown is None else validity(shown),
    )


def _client_error(node: ClusterNode, name: str, answer: HttpResponse | Silent) -> str:
    if isinstance(answer, Silent) or answer.status != 200:
        return _error(answer, (200,))
    try:
        info = decode(answer.body, PublicInfo)
    except Unintelligible as error:
        return str(error)
    if node.node not in {info.node, _own_id(answer.certificate)}:
        return f"node {info.node} answers at its address"
    if info.name != name:
        return f"it serves the vault {info.name!r}, not {name!r}"
    return ""


def _own_id(der: bytes | None) -> int | None:
    """Return the node id in the subject of a verified certificate.

    It can differ from the id in GET /v1/vault, because a replacement node may show clients the id
    of the node that it replaced.
    """
    if der is None:
        return None
    subject = x509.load_der_x509_certificate(der).subject
    names = (str(each.value) for each in subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME))
    return next((int(name) for name in names if name.isdecimal()), None)


def _error(answer: HttpResponse | Silent, good: tuple[int, ...]) -> str:
    if isinstance(answer, Silent):
        return answer.reason
    return "" if answer.status in good else f"it answers with status {answer.status}"


def _certificate(der: bytes | None) -> x509.Certificate | None:
    try:
        return None if der is None else x509.load_der_x509_certificate(der)
    except ValueError:
        return None
