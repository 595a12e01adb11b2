"""The operator's client for the admin listeners of a cluster's nodes."""

from __future__ import annotations

import time
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar
from uuid import UUID

import msgspec
from cryptography import x509
from msgspec import Struct, field

from node.monitoring.judge import judge
from node.monitoring.status_report import StatusReport
from node.monitoring.untrusted import Unintelligible, cut, decode
from node.monitoring.verdict import NodeLocation, Silent
from quorumvault_admin import https
from quorumvault_admin.clock import GUIDE, invalid_dates
from quorumvault_admin.errors import (
    AdminError,
    ConflictError,
    DegradedError,
    DeniedError,
    InvalidInputError,
    NoQuorumError,
    NotFoundError,
    UnreachableError,
    translating,
)
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import folder_of, read_json
from quorumvault_engines.inputs.keys import read_certificates
from quorumvault_engines.inputs.values import parse_url

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterable, Iterator, Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import NodeEntry
    from node.monitoring.verdict import Overview
    from quorumvault_admin.https import HttpResponse

T = TypeVar("T")

READ_TIMEOUT_S: Final = 3.0
RELOAD_TIMEOUT_S: Final = 30.0
"""A reload waits for each new sink and webhook to answer."""
CALL_TIMEOUT_S: Final = 10.0
"""Long enough for a leadership transfer, which takes up to 5 s."""
MAX_DETAIL: Final = 400
"""A node's explanation of a refusal is cut to this many characters."""
NEW_ACCESS: Final = (
    "get another with 'quorumvault certs issue --operator NAME --role ROLE'; nodes of 0.10.0 "
    "accept neither viewer nor support (docs/operate/access.md)"
)

_ERRORS: Final[Mapping[int, type[AdminError]]] = {
    400: InvalidInputError,
    404: NotFoundError,
    409: ConflictError,
    413: InvalidInputError,
    422: InvalidInputError,  # invalid configuration
}
"""Maps the HTTP status of a refusal to an error class. The default is `DegradedError`."""


class CertificateExpiredError(UnreachableError):
    """The node's certificate has expired, so nothing was sent to it."""


class NodeDiskError(DegradedError):
    """The node refused the call because its disk is full, slow or failing."""


class NotLeaderError(ConflictError):
    """The node does not lead the shard. `leader` is the node that does, if it is known."""

    def __init__(self, message: str, leader: int | None) -> None:
        super().__init__(message)
        self.leader = leader


@dataclass(frozen=True)
class ClusterNode(NodeLocation):
    """A node with the URLs of its listeners."""

    admin: str
    client: str
    ops: str | None
    """URL of the ops listener; None if the connection file does not have it."""


class CallRefused(Struct, frozen=True):
    """A node's refusal of a call, in the format of RFC 9457 (problem details)."""

    status: int = 0
    reason: str = field(default="", name="detail")
    code: str = ""
    leader: int = 0
    """If the code is `not-leader`, the node that leads the shard, or 0 if that is unknown."""


class Denied(Silent):
    """The node runs, but does not accept the operator's certificate."""


class _Endpoint(Struct):
    node: int
    seat: int
    dc: str
    url: str
    ops_url: str | None = None


class _Admin(Struct):
    urls: list[str]
    cert_file: str
    key_file: str
    alertmanager_url: str | None = None


class _ConnectionFile(Struct):
    """The part of a connection file that an operator needs."""

    name: str
    endpoints: list[_Endpoint]
    ca_file: str
    admin: _Admin
    cluster_id: str | None = None


def _nodes(found: _ConnectionFile, where: str) -> list[ClusterNode]:
    ids = [each.node for each in found.endpoints]
    if not ids or len(ids) != len(found.admin.urls):
        raise InputError(
            f"{where} has {len(ids)} endpoints and {len(found.admin.urls)} admin.urls; list every"
            " node in both, in the same order"
        )
    if len(set(ids)) != len(ids):
        raise InputError(f"{where}: endpoints has a node twice; list each one once")
    return [
        ClusterNode(
            each.node,
            each.seat,
            each.dc,
            parse_url(found.admin.urls[n], f"{where}: admin.urls[{n}]"),
            parse_url(each.url, f"{where}: endpoints[{n}].url"),
            each.ops_url and each.ops_url.strip().rstrip("/"),
        )
        for n, each in enumerate(found.endpoints)
    ]


def read_content(path: Path) -> object:
    """The JSON value of the file that --connection names; raises InvalidInputError."""
    with translating({InputError: InvalidInputError}):
        return read_json(path, "--connection")


def _parse(content: object, path: Path) -> tuple[_ConnectionFile, list[ClusterNode]]:
    try:
        found = msgspec.convert(content, _ConnectionFile)
        nodes = _nodes(found, f"--connection {path}")
    except InputError as error:
        raise InvalidInputError(str(error)) from error
    except ValueError as error:
        raise InvalidInputError(
            f"{path} is not a connection file with admin access ({error}); use the demo's, "
            "deploy/run/connection.json of 'make up', or operator/connection.json of 'cluster "
            "create'"
        ) from error
    return found, nodes


def alertmanager_of(content: object, path: Path) -> str | None:
    """Return the URL of Alertmanager in the content of a connection file, if it has one."""
    return _parse(content, path)[0].admin.alertmanager_url


def operator_files(path: Path) -> tuple[UUID, Path, Path, Path]:
    """Return a connection file's cluster id, and the paths of its CAs, certificate and key."""
    found, folder = _parse(read_content(path), path)[0], folder_of(path)
    try:
        cluster_id = UUID(str(found.cluster_id))
    except ValueError:
        raise InputError(
            f"--connection {path} has no valid cluster_id: copy it from cluster.json"
        ) from None
    admin = found.admin
    return cluster_id, folder / found.ca_file, folder / admin.cert_file, folder / admin.key_file


class AdminClient:
    """Calls the nodes of one cluster."""

    def __init__(
        self,
        name: str,
        nodes: Iterable[ClusterNode],
        context: ssl.SSLContext,
        cluster_id: str | None = None,
        certificate: Path | None = None,
    ) -> None:
        self._certificate = certificate
        self.cluster_id = cluster_id
        self.name = name
        self.nodes = {each.node: each for each in nodes}
        self.context = context
        self._kept: dict[int, https.KeptConnection] = {}

    @classmethod
    def from_connection(cls, path: Path) -> AdminClient:
        """Use the nodes and the operator's certificate of a connection file."""
        return cls.from_content(read_content(path), path)

    @classmethod
    def from_content(cls, content: object, path: Path) -> AdminClient:
        """Like `from_connection`, but for a connection file whose content was already read.

        The file may be a pipe, which can be read only once.
        """
        found, nodes = _parse(content, path)
        folder = folder_of(path)
        context = https.operator_context(
            folder / found.ca_file,
            folder / found.admin.cert_file,
            folder / found.admin.key_file,
            f"copy the whole folder of {path}"
            if path.is_file()
            else "use absolute paths in a pipe",
        )
        return cls(found.name, nodes, context, found.cluster_id, folder / found.admin.cert_file)

    @classmethod
    def from_directory(cls, directory: Path, entries: Iterable[NodeEntry]) -> AdminClient:
        """Use these nodes and the operator's certificate in the directory of 'cluster create'."""
        operator = directory / "operator"
        context = https.operator_context(
            directory / "ca.pem",
            operator / "cert.pem",
            operator / "key.pem",
            "give the directory of 'cluster create'",
        )
        nodes = (
            ClusterNode(
                each.id, each.seat, each.dc, f"https://{each.admin}", f"https://{each.client}", None
            )
            for each in entries
        )
        return cls(str(directory), nodes, context, certificate=operator / "cert.pem")

    @property
    def authorities(self) -> list[x509.Certificate]:
        """The CA certificates that this client trusts."""
        trusted = self.context.get_ca_certs(binary_form=True)
        return [x509.load_der_x509_certificate(each) for each in trusted]

    def label(self, node: int) -> str:
        """The node's name in messages, such as `node 3 (paris)`."""
        return self.nodes[node].name if node in self.nodes else f"node {node}"

    def require(self, node: int) -> None:
        """Check that the cluster has this node."""
        if node not in self.nodes:
            known = ", ".join(map(str, self.nodes))
            raise NotFoundError(f"no node {node} in the connection file: it has {known}")

    @contextmanager
    def keeping_connection(self, node: int) -> Iterator[None]:
        """Let the calls to this node share one connection."""
        with closing(https.KeptConnection()) as self._kept[node]:
            try:
                yield
            finally:
                del self._kept[node]

    def call(
        self,
        node: int,
        method: str,
        path: str,
        data: bytes | None = None,
        timeout_s: float = READ_TIMEOUT_S,
        *,
        total_s: float | None = None,
    ) -> bytes | CallRefused | Silent:
        """Call one node. Return the body of its answer, its refusal, or why it did not answer."""
        url = f"{self.nodes[node].admin}{path}"
        response = https.request(
            self.context,
            url,
            method,
            data,
            timeout_s,
            node,
            total_s=total_s,
            kept=self._kept.get(node),
        )
        if isinstance(response, Silent):
            return response
        return response.body if response.status // 100 == 2 else _refused(response)

    def fetch(
        self,
        node: int,
        method: str,
        path: str,
        data: bytes | None = None,
        *,
        total_s: float | None = None,
    ) -> bytes:
        """Call one node, and return the body of its answer. Any failure is an `AdminError`."""
        self.require(node)
        timeout_s = RELOAD_TIMEOUT_S if path == "/v1/reload" else CALL_TIMEOUT_S
        answer = self.call(node, method, path, data, timeout_s, total_s=total_s)
        if isinstance(answer, Silent):
            raise self._unanswered(node, answer)
        if isinstance(answer, CallRefused):
            raise self._failure(node, f"{method} {path.partition('?')[0]}", answer)
        return answer

    def ask(self, node: int, method: str, path: str, kind: type[T], data: bytes | None = None) -> T:
        """Call one node, and decode its answer. Any failure is an `AdminError`."""
        answer = self.fetch(node, method, path, data)
        try:
            return decode(answer, kind)
        except Unintelligible as error:
            raise AdminError(
                f"{self.label(node)}: {error}; does it run another version? See 'quorumvault "
                "cluster status'"
            ) from error

    def stream(
        self, node: int, path: str, data: bytes, limits: https.StreamLimits
    ) -> Iterator[bytes]:
        """POST to one node, and yield its answer in pieces. Any failure is an `AdminError`."""
        url = f"{self.nodes[node].admin}{path}"
        for piece in https.stream(self.context, url, data, node, limits):
            if isinstance(piece, Silent):
                raise self._unanswered(node, piece)
            if isinstance(piece, https.HttpResponse):
                raise self._failure(node, f"POST {path}", _refused(piece))
            yield piece

    def _unanswered(self, node: int, answer: Silent) -> AdminError:
        if isinstance(answer, https.Expired):
            return CertificateExpiredError(
                f"the certificate of {self.label(node)} has expired, if today is "
                f"{time.strftime('%Y-%m-%d', time.gmtime())} as this machine's clock says: run "
                "'quorumvault certs renew' and copy the pair to the node, which loads it or logs "
                "why not (docs/operate/certificates.md)"
            )
        if isinstance(answer, https.OtherNode):
            return ConflictError(
                f"{self.label(node)}: {answer.reason} {self.nodes[node].admin}, so nothing was "
                "sent; use a current connection file, with admin.urls in the order of endpoints"
            )
        step = "'quorumvault cluster status' shows which nodes do"
        if isinstance(answer, https.Rejected) and (problem := self._own_invalid_dates()):
            step = f"{problem}: set the clock, or if it is right, renew that certificate ({GUIDE})"
        return UnreachableError(
            f"{self.label(node)} does not answer at {self.nodes[node].admin} "
            f"({answer.reason}); {step}"
        )

    def _own_invalid_dates(self) -> str:
        """Say whether the operator's certificate has expired or is not valid yet, or return "".

        This is checked here because a node that refuses the certificate does not say why.
        """
        if path := self._certificate:
            with suppress(InputError):
                return invalid_dates(str(path), read_certificates(path, "certificate")[0])
        return ""

    def _failure(self, node: int, call: str, refused: CallRefused) -> AdminError:
        name = self.label(node)
        if refused.status == 403:
            return self.denial(node, refused.reason)
        if refused.code == "not-found":
            status = self.statuses()[node]
            version = "unknown" if isinstance(status, Silent) else status.version
            return NotFoundError(
                f"{name} runs version {version}, which does not know {call}: upgrade the node first"
            )
        message = f"{name} refuses: {refused.reason}"
        if refused.code == "no-quorum":
            return NoQuorumError(message)
        if refused.code == "not-leader":
            return NotLeaderError(message, refused.leader or None)
        if refused.code == "disk":
            return NodeDiskError(message)
        return _ERRORS.get(refused.status, DegradedError)(message)

    def denial(self, node: int, reason: str) -> DeniedError:
        """The error for a node that answers with 403."""
        return DeniedError(
            f"{self.label(node)} does not accept this operator certificate ({reason}): {NEW_ACCESS}"
        )

    def statuses(self) -> dict[int, StatusReport | Silent]:
        """Ask every node for its status, all at the same time.

        It is an error if most nodes deny access, because a healthy vault would then look lost.
        """
        urls = [f"{each.admin}/v1/status" for each in self.nodes.values()]
        answers = https.get_all(self.context, urls, timeout_s=READ_TIMEOUT_S)
        found = {node: status_of(node, x) for node, x in zip(self.nodes, answers, strict=True)}
        denied = [(node, each.reason) for node, each in found.items() if isinstance(each, Denied)]
        if len(denied) > len(found) // 2:
            raise self.denial(*denied[0])
        return found

    def answering(self) -> dict[int, StatusReport]:
        """Return the status of every node that answers."""
        statuses = self.statuses().items()
        return {node: status for node, status in statuses if not isinstance(status, Silent)}

    def overview(self) -> tuple[Overview, dict[int, StatusReport | Silent]]:
        """Judge the health of the cluster from the status of every node."""
        statuses = self.statuses()
        return judge(list(self.nodes.values()), statuses), statuses


def status_of(node: int, answer: HttpResponse | Silent) -> StatusReport | Silent:
    """Decode the answer of `node` to GET /v1/status."""
    if isinstance(answer, Silent):
        return answer
    if answer.status != 200:
        reason = _refused(answer).reason
        return Denied(reason, bad_certificate=True) if answer.status == 403 else Silent(reason)
    try:
        report = decode(answer.body, StatusReport)
    except Unintelligible as error:
        return Silent(str(error))
    if report.node != node:
        return Silent(f"node {report.node} answers at its address")
    return report


def _refused(response: HttpResponse) -> CallRefused:
    try:
        problem = msgspec.json.decode(response.body, type=CallRefused)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        problem = CallRefused()
    reason = cut(problem.reason, MAX_DETAIL) or f"it answers with status {response.status}"
    return CallRefused(response.status, reason, cut(problem.code), problem.leader)
