"""The admin listener: mutual TLS, for operators. `node.rights` says who may make which call.

No call here, or on any other listener, resets a count, unlocks a record, or reads a password or a
key (I6, I11). Records leave only in a backup, sealed under a key that no operator has. A new
cluster file names the members. The leaders change one member at a time, so that no shard loses its
quorum.
"""

from __future__ import annotations

import asyncio
import ssl
import time
from collections import defaultdict
from datetime import datetime  # noqa: TC003 - msgspec reads the annotations at run time
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta, Struct

from cluster.api import NotLeader, NotVoter, TargetNotReady, TimedOut, Transferred, TransferResult
from cluster.membership.cluster_file import (
    MAX_FILE_BYTES,
    MAX_NODE_ID,
    MAX_SHARDS,
    ClusterFileError,
    encode,
)
from cluster.transport.certificates import CertificateError, OperatorIdentity, peer_identity
from node import withdrawals
from node.audit import acts, search
from node.audit.database import UndeliveredError
from node.audit.lines import Line
from node.audit.trail import TrailError
from node.config.cluster_updates import ClusterFileConflict
from node.config.node_toml import ConfigError
from node.logs import Throttle
from node.monitoring.events import BadQuery, parse_query
from node.operator_actions import Stopping, describe
from node.problems import PROBLEM_CONTENT_TYPE, PROBLEM_TYPE_PREFIX
from node.refusals import BackupRefused
from node.rights import RIGHTS, roles_for
from node.vault_backup.calls import BODY_LIMITS as BACKUP_BODY_LIMITS
from node.vault_backup.calls import BY_PATH, COMPARE_S, Compare, FetchEnded, FetchShard, Stored
from quorumvault_engines.inputs import InputError
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from node.audit.recorder import Recorder
    from node.config.cluster_updates import RunningClusterFile
    from node.monitoring.events import EventLog
    from node.operator_actions import OperatorActions
    from node.reload import Reloader
    from node.status.reporter import Reporter
    from node.vault_backup.routes import BackupRoutes

BODY_S: Final = 10.0
"""Time limit for the whole body; a cluster file has some 3 KiB."""
MAX_CALL_BYTES: Final = 1024
"""Size limit for the body of any other call; real ones have some 30 bytes."""
BODY_LIMITS: Final = {
    "/v1/cluster": MAX_FILE_BYTES,
    withdrawals.PATH: withdrawals.MAX_BYTES,
    **BACKUP_BODY_LIMITS,
}
REFUSALS_PER_MINUTE: Final = 20
"""How many refused requests of one operator the audit trail records in a minute. Further ones are
only counted, so a flood takes months to fill the trail."""
TRANSFER_PROBLEMS: Final = {
    NotLeader: (409, "not-leader"),
    NotVoter: (400, "malformed"),
    TargetNotReady: (409, "unwilling"),
    TimedOut: (503, "no-quorum"),
}
"""HTTP status and problem code for each failed transfer."""
_NOT_ACTS: Final = (
    FetchShard.PATH,
    FetchEnded.PATH,
    Compare.PATH,
    Stored.PATH,
    acts.CHECKPOINT_PATH,
)
"""The POST requests that the audit trail leaves out. It records only the start and the end of a
backup."""


class TransferBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of POST /v1/leader/transfer.

    The numbers have limits, because they are repeated in the texts of events.
    """

    shard: Annotated[int, Meta(ge=0, lt=MAX_SHARDS)]
    to: Annotated[int, Meta(ge=1, le=MAX_NODE_ID)]


class PruneBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of POST /v1/audit/prune."""

    before: Annotated[datetime, Meta(tz=True)]


class Admin:
    """Answers the requests of the admin listener."""

    def __init__(
        self,
        cluster_file: RunningClusterFile,
        reporter: Reporter,
        actions: OperatorActions,
        reloader: Reloader,
        events: EventLog,
        backups: BackupRoutes,
        audit: Recorder,
        withdrawn: withdrawals.RunningWithdrawals,
    ) -> None:
        self._cluster_file = cluster_file
        self._cluster_id = cluster_file.current.cluster_id
        self._reporter = reporter
        self._actions = actions
        self._reloader = reloader
        self._events = events
        self._backups = backups
        self._audit = audit
        self._withdrawn = withdrawn
        self._refusals = defaultdict[str, Throttle](
            lambda: Throttle(REFUSALS_PER_MINUTE, clock=lambda: time.monotonic() / 60)
        )

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer one request. An act is in the audit trail before it takes effect."""
        certificate = _certificate(request)
        operator, actor = self._identify(certificate)
        browser = "Origin" in request.headers  # a web page in the browser of an operator
        if browser or operator is None:
            self._audit.record_stranger(actor, acts.describe_request(request, certificate))
            if browser:
                return _problem(403, "forbidden", "browsers are refused; use 'quorumvault'")
            return _problem(403, "forbidden", "this needs an operator's certificate")
        body = await self._admit(request, operator, certificate)
        if isinstance(body, web.Response):
            if (refusals := self._refusals[actor]).admit():
                details = acts.describe_request(request, certificate) | {"status": body.status}
                details |= {"role": operator.role, "omitted": refusals.take_omitted()}
                self._audit.record_later(Line(kind="refused", actor=actor, details=details))
            return body
        try:
            if not _is_act(request):
                return await self._call(request, body, operator)
            seq = await self._audit.record(actor, acts.describe_request(request, certificate, body))
        except TrailError as error:
            return _problem(503, "disk", f"nothing was done: {error}")
        response = await self._call(request, body, operator)
        self._audit.record_later(acts.result_of(actor, seq, response))
        return response

    async def _admit(
        self, request: web.BaseRequest, operator: OperatorIdentity, certificate: bytes
    ) -> bytes | web.Response:
        """Check the operator's role and certificate, and return the request's body or a refusal."""
        name, roles = operator.name, roles_for(request.method, request.path)
        if not self._withdrawn.covers(name, certificate):
            if operator.role not in roles:
                needed = " or ".join(roles)
                text = f"this call needs the role {needed}, and {name} has the role {operator.role}"
                return _problem(403, "forbidden", text)
            body = await _body(request, BODY_LIMITS.get(request.path, MAX_CALL_BYTES))
            if not self._withdrawn.covers(name, certificate):  # The body may have taken long.
                return body
        return _problem(403, "forbidden", f"this certificate of {name} is withdrawn")

    async def _call(
        self, request: web.BaseRequest, body: bytes, operator: OperatorIdentity
    ) -> web.StreamResponse:
        if request.method == "GET":
            try:
                return await self._read(request, operator.name)
            except BadQuery as bad:
                return _problem(400, "malformed", str(bad))
        if request.method == "POST" and request.path in BY_PATH:
            return await self._backup(request, body, operator)
        return await self._change(request, body, operator.name)

    async def _change(self, request: web.BaseRequest, body: bytes, operator: str) -> web.Response:
        match request.method, request.path:
            case "POST", acts.CHECKPOINT_PATH:
                return _json(200, {"seq": await self._audit.checkpoint()})
            case "POST", acts.PRUNE_PATH:
                return await self._prune(body)
            case "POST", "/v1/drain":
                leads = await self._actions.drain(operator)
                return _json(200, {"draining": True, "leads": leads})
            case "POST", "/v1/undrain":
                return await self._undrain(operator)
            case "POST", "/v1/leader/transfer":
                return await self._transfer(body, operator)
            case "POST", "/v1/leader/balance":
                asked = [int(shard) for shard in await self._actions.balance(operator)]
                return _json(200, {"asked": asked})
            case "PUT", "/v1/cluster":
                return await self._put_cluster(request, body)
            case "POST", "/v1/reload":
                return await self._reload(operator)
            case "POST", withdrawals.PATH:
                return await self._withdraw(body)
            case _:
                return _unknown()

    async def _read(self, request: web.BaseRequest, operator: str) -> web.Response:
        match request.path:
            case "/v1/status":
                body = msgspec.json.encode(await self._reporter.report())
            case "/v1/events":
                query = parse_query(list(request.query.items()))
                body = msgspec.json.encode(self._events.page(query))
            case "/v1/audit":
                lines = await self._audit.trail.read(*parse_query(list(request.query.items())))
                body = b"".join(line + b"\n" for _, line in lines)
                return web.Response(body=body, content_type="application/x-ndjson")
            case acts.HISTORY_PATH | acts.SEARCH_PATH:
                actor = f"operator {operator}"
                body = await search.answer(self._audit, request, actor, _certificate(request))
            case "/v1/cluster":
                body = encode(self._cluster_file.current)
            case "/v1/guesses":
                body = msgspec.json.encode(await self._actions.guess_sources())
            case "/v1/config":
                body = msgspec.json.encode({"settings": self._reloader.running.settings})
            case _:
                return _unknown()
        return web.Response(body=body, content_type="application/json")

    async def _backup(
        self, request: web.BaseRequest, body: bytes, operator: OperatorIdentity
    ) -> web.StreamResponse:
        try:
            return await self._backups.serve(request, body, operator, _certificate(request))
        except BackupRefused as refused:
            return _problem(refused.status, refused.code, str(refused))

    async def _prune(self, body: bytes) -> web.Response:
        try:
            before = timestamp(msgspec.json.decode(body, type=PruneBody).before.timestamp())
        except (msgspec.MsgspecError, ValueError, OverflowError, RecursionError):
            return _problem(400, "malformed", 'send {"before": "2027-03-01T00:00:00Z"} as JSON')
        if before > (now := timestamp(time.time())):
            return _problem(
                400,
                "malformed",
                f"{before} is in the future of its clock, which says {now}, so nothing was"
                " removed: give an earlier date",
            )
        try:
            pruned = await self._audit.trail.run(lambda database: database.prune_before(before))
        except UndeliveredError as sinks:
            return _problem(
                409,
                "conflict",
                f"sinks have not received all lines from before {before} ({sinks}): repair them"
                " or remove them from node.toml, then repeat the command",
            )
        except TrailError as error:
            return _problem(503, "disk", str(error))
        return web.Response(body=msgspec.json.encode(pruned), content_type="application/json")

    async def _withdraw(self, body: bytes) -> web.Response:
        try:
            await self._withdrawn.extend(msgspec.json.decode(body, type=withdrawals.Withdrawals))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return _problem(400, "malformed", 'send {"name": Unix time} as JSON')
        except InputError as error:
            return _problem(409, "conflict", str(error))
        except OSError as error:
            text = f"the withdrawal holds only until a restart, because it was not stored: {error}"
            return _problem(503, "disk", text)
        stored = msgspec.json.encode(self._withdrawn.current)
        return web.Response(body=stored, content_type="application/json")

    async def _undrain(self, operator: str) -> web.Response:
        try:
            await self._actions.undrain(operator)
        except Stopping as stopping:
            return _problem(409, "conflict", str(stopping))
        return _json(200, {"draining": False})

    async def _transfer(self, body: bytes, operator: str) -> web.Response:
        try:
            wish = msgspec.json.decode(body, type=TransferBody)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return _problem(400, "malformed", 'send {"shard": number, "to": node id} as JSON')
        result = await self._actions.transfer(operator, wish.shard, wish.to)
        return _transferred(wish, result)

    async def _reload(self, operator: str) -> web.Response:
        try:
            done = await self._reloader.reload(f"operator {operator}")
        except ConfigError as error:
            return _problem(422, "bad-configuration", str(error))
        names = {"changed": done.changed, "needs_restart": done.needs_restart}
        return web.Response(body=msgspec.json.encode(names), content_type="application/json")

    async def _put_cluster(self, request: web.BaseRequest, body: bytes) -> web.Response:
        try:
            changed = await self._cluster_file.store(body)
        except ClusterFileConflict as conflict:
            return _problem(409, "conflict", str(conflict))
        except ClusterFileError as error:
            if isinstance(error.__cause__, OSError):  # the disk of this node failed
                return _problem(503, "disk", str(error))
            return _problem(400, "malformed", str(error))
        answer = _json(200, {"revision": self._cluster_file.current.revision, "changed": changed})
        if changed:
            # Answer first: if this node is the one that was replaced, the process ends here.
            try:
                await answer.prepare(request)
                await answer.write_eof()
            finally:  # even if the client has disconnected
                self._cluster_file.follow()
        return answer

    def _identify(self, certificate: bytes) -> tuple[OperatorIdentity | None, str]:
        """Return the certificate's operator, and the caller's name for the audit trail.

        The operator is None if the certificate is not an operator's.
        """
        try:
            identity = peer_identity(certificate, self._cluster_id)
        except CertificateError:
            return None, "unknown"
        if isinstance(identity, OperatorIdentity):
            return identity, f"operator {identity.name}"
        return None, f"node {identity.node_id}"


def _certificate(request: web.BaseRequest) -> bytes:
    """The client's certificate in DER; empty if there is none."""
    channel = request.get_extra_info("ssl_object")
    if not isinstance(channel, ssl.SSLObject):
        return b""
    return channel.getpeercert(binary_form=True) or b""


def _unknown() -> web.Response:
    return _problem(404, "not-found", f"the calls are {', '.join(RIGHTS)}")


def _transferred(wish: TransferBody, result: TransferResult) -> web.Response:
    if isinstance(result, Transferred):
        return _json(200, {"shard": wish.shard, "leader": result.leader})
    status, code = TRANSFER_PROBLEMS[type(result)]
    leader = {"leader": int(result.leader)} if isinstance(result, NotLeader) else {}
    return _problem(status, code, describe(result, wish.shard, wish.to), **leader)


async def _body(request: web.BaseRequest, limit: int) -> bytes | web.Response:
    """The body, or the problem when it is too long or too slow."""
    read, limit_s = bytearray(), COMPARE_S if request.path == Compare.PATH else BODY_S
    too_large = _problem(413, "too-large", f"this call takes at most {limit} bytes")
    if (request.content_length or 0) > limit:
        return too_large
    try:
        async with asyncio.timeout(limit_s):
            while chunk := await request.content.readany():
                read += chunk
                if len(read) > limit:
                    return too_large
    except TimeoutError:
        return _problem(400, "malformed", f"the body did not arrive within {limit_s:.0f} s")
    return bytes(read)


def _json(status: int, document: dict[str, str | bool | int | list[int]]) -> web.Response:
    return web.Response(
        status=status, body=msgspec.json.encode(document), content_type="application/json"
    )


def _problem(status: int, code: str, detail: str, **more: int) -> web.Response:
    """An RFC 9457 problem, as on the client listener."""
    document = {
        "type": PROBLEM_TYPE_PREFIX + code,
        "status": status,
        "code": code,
        "detail": detail,
        **more,
    }
    return web.Response(
        status=status, body=msgspec.json.encode(document), content_type=PROBLEM_CONTENT_TYPE
    )


def _is_act(request: web.BaseRequest) -> bool:
    """Whether the request is an administrative act, which the audit trail must record.

    Every request is one, unless it uses GET or its path is in `_NOT_ACTS`.
    """
    return request.method != "GET" and request.path not in _NOT_ACTS
