"""The HTTP server of the client API (docs/reference/client-api.md).

It uses aiohttp's low-level server and finds the operation by the raw path, so that an id is exactly
what the client sent. Every request passes the same steps: size, draining, body, token, the
account's rate, fields, admission, operation. Every failure becomes one problem and one log line.
The log has nothing that a client sent, except the request id (I11). With several workers, the steps
after the token run in the worker that has the account's shard.
"""

from __future__ import annotations

import asyncio
import dataclasses
import math
import random
import re
import time
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from aiohttp import web
from msgspec import UNSET
from msgspec.structs import replace

from cluster.transport.listening import caller_address
from cluster.types import HostStopped, InvariantError
from node.admission.queue import REGISTRATION_PLACES
from node.api import cors, proofs, records, registrations
from node.api.attempts import Attempt
from node.api.fields import decode_body, decode_id, decode_query
from node.api.forwarding import Call, Forwarder, charged_if_lost
from node.api.openapi import document
from node.api.operations import OPERATIONS, ApiOperation
from node.api.priority import continues_a_call
from node.listeners import client_has_left, sent_after_ns, waiting_since
from node.monitoring.guess_sources import GuessSources
from node.problems import PROBLEM_CONTENT_TYPE, Charged, Code, Problem, malformed
from quorumvault_engines.api import (
    KSF,
    SUITE,
    AttemptAnswer,
    Bytes32,
    NodePlace,
    Restored,
    VaultAnswer,
    encode,
)
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from quorumvault_engines.identifiers import pins_digest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from contextlib import AsyncExitStack

    from msgspec import Struct

    from cluster.membership.cluster_file import ClusterFile
    from node.admission.intake import AccountRate, Intake
    from node.admission.queue import CallQueue
    from node.api.context import CallContext
    from node.api.events import TenantEvents
    from node.api.tokens import Caller, Tokens
    from node.config.node_toml import NodeConfig
    from node.evaluation.recent_shares import RecentShares
    from node.workers.mesh import MeshEnds

BODY_TIMEOUT_S: Final = 10.0
"""Time limit for a body; it has a few kilobytes."""
JSON: Final = "application/json"
UNKNOWN_PATH: Final = "(unknown)"
_REQUEST_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,64}")
_ID_WITH_TIME_LEFT: Final = re.compile(r"[0-9a-f]{32}\.[0-9a-f]{8}\.([1-9][0-9]{0,6})ms")
_PATH_WITH_ID: Final = re.compile(r"/v1/(registration|attempt)s/([^/]*)(.*)", re.DOTALL)
_ANY_TEXT: Final = "surrogatepass"
"""aiohttp gives bytes that are not UTF-8 as lone surrogates."""
_METHODS: Final = frozenset({"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"})

_HANDLERS: Final[dict[str, Callable[..., Awaitable[Struct]]]] = {
    "startRegistration": registrations.start,
    "putRegistration": registrations.put,
    "activateRegistration": registrations.activate,
    "prove": proofs.prove,
    "getRecord": records.read,
    "deleteRecord": records.delete,
    "undoDeletion": records.undo,
}
"""The handler of each operation that a user's token calls, except the attempt. A handler gets the
context and the caller, and then the path's id, the body and the query if the operation has them."""


class Api:
    """Serves the client API; `serve` is the handler for aiohttp's low-level server."""

    def __init__(
        self,
        context: CallContext,
        tokens: Tokens,
        queue: CallQueue,
        rate: AccountRate,
        intake: Intake,
        *,
        shares: RecentShares,
        max_body: int,
        origins: tuple[str, ...],
        fatal: Callable[[str], None],
        events: TenantEvents | None,
    ) -> None:
        self._context = context
        self._tokens = tokens
        self._queue = queue
        self._shares = shares
        self._rate = rate
        self._intake = intake
        self._max_body = max_body
        self._origins = origins
        self._fatal = fatal
        self.guess_sources = GuessSources()
        self._workers: Forwarder | None = None
        self._events = events
        """None in all workers except worker 0, which has the audit trail."""
        self._node = str(context.node_id)
        self._documents = {"/openapi.json": document()}
        """Served without a token."""
        self.adopt(context.cluster)
        self._operations = {
            (each.method, each.path): each
            for each in OPERATIONS
            if each.scopes or each.subscription
        }
        self._methods: dict[str, list[str]] = {path: ["GET"] for path in self._documents}
        for method, path in self._operations:
            self._methods.setdefault(path, []).append(method)

    async def join(self, closing: AsyncExitStack, ends: MeshEnds) -> None:
        """Exchange requests with the node's other workers until `closing` ends it."""
        self._workers = Forwarder(ends, self._context.cluster.shards, self._serve_worker)
        await self._workers.open(closing)

    def adopt(self, cluster: ClusterFile) -> None:
        """Tell clients the members of a newer cluster file."""
        restore = cluster.restore
        answer = VaultAnswer(
            cluster_id=cluster.cluster_id,
            name=cluster.name,
            opaque_public_key=Bytes32(b64u_decode(cluster.opaque_public_key)),
            suite=SUITE,
            ksf=KSF,
            limit=cluster.limit,
            node=self._context.node_id,
            nodes=tuple(NodePlace(each.id, each.seat, each.dc) for each in cluster.nodes),
            restored=UNSET if restore is UNSET else Restored(restore.epoch, restore.guesses),
        )
        self._documents["/v1/vault"] = encode(answer)
        self._overloaded_vault = encode(replace(answer, overloaded=True))
        pins = pins_digest(answer.cluster_id, SUITE, KSF, answer.opaque_public_key)
        self._pins = b64u_encode(pins)

    def retune(self, config: NodeConfig) -> None:
        """Use other limits, origins and tenants from now on; running requests finish."""
        limits = config.limits
        self._queue.most = limits.concurrent_requests
        self._rate.retune(limits.account_per_minute)
        self._max_body = limits.body_bytes
        self._origins = config.clients.origins
        self._tokens.adopt(config.tenants)
        if self._events is not None:
            self._events.adopt(config.subscriptions)
        self._context.metrics.add_tenants(each.name for each in config.tenants)

    async def serve(self, request: web.BaseRequest) -> web.Response:
        """Answer one request, whatever it is."""
        began, request_id = time.perf_counter(), _request_id(request)
        raw_path, _, query = request.raw_path.partition("?")
        path, *path_id = split_path(raw_path)
        operation = self._operations.get((request.method, path))
        method = request.method if request.method in _METHODS else "(other)"
        name = f"{method} {path if path in self._methods else UNKNOWN_PATH}"
        problem: Problem | None = None
        body = b""
        try:
            _check_size(request, self._max_body)
            if self._origins and cors.is_preflight(request):
                body = self._preflight(request)
            elif operation is None:
                body = self._document(request.method, path, query)
            elif operation.subscription:
                body = await self._answer_tenant(request, operation, query)
            else:
                body = await self._answer(request, request_id, operation, path_id, query)
        except Exception as error:  # noqa: BLE001 - ends the request
            problem = self._problem(error, operation, name)
        return self._respond(request, request_id, name, problem, body, began)

    async def _serve_worker(self, call: Call) -> bytes:
        """Answer a request that another worker has received."""
        raw_path, _, query = call.target.decode(errors=_ANY_TEXT).partition("?")
        path, *path_id = split_path(raw_path)
        operation = self._operations[call.method, path]
        try:
            self._intake.check()
            if isinstance(call.caller, bytes):
                authorization = call.caller.decode(errors=_ANY_TEXT)
                return await self._perform_for_tenant(operation, authorization, query)
            return await self._perform(operation, call.caller, path_id, query, call)
        except Exception as error:  # noqa: BLE001 - ends the request
            raise self._problem(error, operation, f"{call.method} {path}") from None

    def _problem(self, error: Exception, operation: ApiOperation | None, route: str) -> Problem:
        """The answer for an exception; any but a Problem is a bug."""
        if isinstance(error, Problem):
            return error
        if isinstance(error, InvariantError | HostStopped):
            self._fatal(str(error))
        else:
            self._context.log.error("request failed", route=route, exc_info=error)
        detail = "the node failed on this request; ask again, or ask another node"
        return Problem(Code.INTERNAL, detail, charged=charged_if_lost(operation))

    def _preflight(self, request: web.BaseRequest) -> bytes:
        """Answer a browser's CORS preflight request, or refuse it if its origin is not allowed.

        Even a draining node answers it, so that the page can read the 503 that follows.
        """
        if request.headers.get("Origin") not in self._origins:
            raise Problem(
                Code.FORBIDDEN, "Origin: is not allowed", next_step="add it to clients.origins"
            )
        return b"{}"

    def _document(self, method: str, path: str, query: str) -> bytes:
        """Return the document at a path that needs no token, or raise Problem (404 or 405)."""
        if method == "GET" and path in self._documents:
            decode_query(query, [])
            if path == "/v1/vault" and self._queue.refusals.short():
                return self._overloaded_vault
            return self._documents[path]
        methods = sorted(self._methods.get(path, ()))
        if not methods:
            raise Problem(Code.NOT_FOUND, "no such path; the calls are listed in /openapi.json")
        raise Problem(
            Code.METHOD_NOT_ALLOWED,
            f"use {' or '.join(methods)} on this path",
            allow=", ".join(methods),
        )

    async def _answer(
        self,
        request: web.BaseRequest,
        request_id: str,
        operation: ApiOperation,
        path_id: list[str],
        query: str,
    ) -> bytes:
        self._intake.check()
        # Neither a slow body nor a request without a token may occupy a place in the queue.
        body = await self._body(request)
        if operation.name == "attempt" and client_has_left(request):
            raise asyncio.CancelledError  # as aiohttp would do, but only after the Charge has left
        if "pins" in query:
            self._check_pins(decode_query(query, operation.query, operation.options).get("pins"))
        caller = self._tokens.caller(request.headers.get("Authorization"), operation.scopes)
        caller = dataclasses.replace(caller, request_id=request_id)
        workers, call = self._workers, _call(request, caller, body)
        with self._counting_source(request, operation, caller):
            if workers is None or (owner := workers.owner(caller.record_id)) == workers.index:
                return await self._perform(operation, caller, path_id, query, call)
            with self._queue.forwarded():
                return await workers.ask(owner, operation, call)

    @contextmanager
    def _counting_source(
        self, request: web.BaseRequest, operation: ApiOperation, caller: Caller
    ) -> Iterator[None]:
        """Count a guess or an accepted proof under the address from which the request came.

        A guess is left out only if it is certain that nothing was charged.
        """
        counts, is_proof = operation.name == "attempt", operation.name == "prove"
        try:
            yield
        except Problem as problem:
            counts = counts and problem.charged is not Charged.NO
            raise
        else:
            counts = counts or is_proof
        finally:
            if counts:
                address = caller_address(request.remote) or "unknown"
                self.guess_sources.count(caller.tenant, address, is_proof=is_proof)

    def _check_pins(self, pins: object) -> None:
        """Refuse a request with `pins` if they are wrong, or if the worker is overloaded.

        The pins are a digest of what the client expects of the vault. A client that sends them has
        skipped `GET /v1/vault`, which would have shown it both problems.
        """
        if pins is None:
            return
        if pins != self._pins:
            raise malformed("pins", "are not those of this vault; compare them with GET /v1/vault")
        if self._queue.refusals.short():
            detail = "the vault is overloaded; send the request without pins to wait for a turn"
            raise Problem(Code.BUSY, detail, retry_after_s=0, overloaded=True)

    async def _perform(
        self, operation: ApiOperation, caller: Caller, path_id: list[str], query: str, call: Call
    ) -> bytes:
        record_id = caller.record_id
        self._rate.admit(record_id)
        named = decode_query(query, operation.query, operation.options)
        named.pop("pins", None)  # checked on arrival
        arguments: list[Any] = [decode_id(*path_id)] if path_id else []
        fields = None
        if operation.body is not None:
            arguments.append(fields := decode_body(operation.body, call.body))
        elif call.body:
            raise malformed("body", "this call has none; leave it out")
        continues = partial(continues_a_call, self._context, record_id, fields, self._shares)
        places = REGISTRATION_PLACES if operation.name == "startRegistration" else 1
        left_s = call.deadline - time.monotonic()
        async with self._queue.admitted(caller.tenant, record_id, continues, places, left_s):
            self._intake.check()  # a drain may have begun while the request waited
            if operation.name == "attempt":
                attempt = Attempt(self._context, caller, arguments[0], call.sent_after_ns)
                return encode(await self._counted(caller.tenant, attempt.answer()))
            answer = await _HANDLERS[operation.name](self._context, caller, *arguments, **named)
            if operation.name == "prove":
                self._context.metrics.proof(caller.tenant)
            return encode(answer)

    async def _answer_tenant(
        self, request: web.BaseRequest, operation: ApiOperation, query: str
    ) -> bytes:
        self._intake.check()
        authorization = request.headers.get("Authorization", "")
        if self._workers is None or self._workers.index == 0:
            return await self._perform_for_tenant(operation, authorization, query)
        call = _call(request, authorization.encode(errors=_ANY_TEXT), b"")
        with self._queue.forwarded():
            return await self._workers.ask(0, operation, call)

    async def _perform_for_tenant(
        self, operation: ApiOperation, authorization: str, query: str
    ) -> bytes:
        if self._events is None or (tenant := self._events.tenant(authorization)) is None:
            detail = "Authorization: must be 'Bearer <token>', from a subscription's token_file"
            raise Problem(Code.TOKEN, detail, bearer_error=authorization and "invalid_token")
        self._context.metrics.tenant_requests.labels(tenant).inc()
        self._rate.admit(tenant.encode())
        with self._queue.at_once(tenant, tenant.encode()):
            return encode(await self._events.answer(operation, tenant, query))

    async def _counted(self, tenant: str, attempt: Awaitable[Struct]) -> Struct:
        """Await an attempt, and count it in the tenant's metrics however it ends.

        Otherwise an attacker could hide guesses by disconnecting.
        """
        charged = Charged.UNKNOWN
        try:
            answer = await attempt
        except Problem as problem:
            charged = problem.charged
            raise
        else:
            replayed = isinstance(answer, AttemptAnswer) and answer.replayed
            charged = Charged.NO if replayed else Charged.YES
            return answer
        finally:
            self._context.metrics.tenant_guesses.labels(tenant, charged).inc()

    async def _body(self, request: web.BaseRequest) -> bytes:
        """The whole body, at most the limit."""
        if request.headers.get("Content-Encoding", "identity").lower() != "identity":
            raise malformed("Content-Encoding", "send the body uncompressed")
        if not request.can_read_body:
            return b""
        if request.headers.get("Expect", "").lower() == "100-continue":
            await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            request.writer.output_size = 0  # the response itself has not begun
        try:
            if request.content.is_eof():  # the body came with the headers: no timeout needed
                body = request.content.read_nowait()
                if len(body) > self._max_body:
                    raise _too_large(self._max_body)
                return body
            return await self._rest_of_body(request)
        except TimeoutError:
            detail = f"body: did not arrive within {BODY_TIMEOUT_S:.0f} s; send the request again"
            raise _SlowBody(
                Code.BUSY, detail, retry_after_s=0
            ) from None  # a 400 would end the call
        except web.PayloadAccessError:
            raise malformed("body", "is not readable") from None

    async def _rest_of_body(self, request: web.BaseRequest) -> bytes:
        """Read a body that comes in parts; raises TimeoutError after BODY_TIMEOUT_S."""
        read = bytearray()
        async with asyncio.timeout(BODY_TIMEOUT_S):
            while chunk := await request.content.readany():
                read += chunk
                if len(read) > self._max_body:
                    raise _too_large(self._max_body)
        return bytes(read)

    def _respond(
        self,
        request: web.BaseRequest,
        request_id: str,
        route: str,
        problem: Problem | None,
        body: bytes,
        began: float,
    ) -> web.Response:
        headers = {
            "X-Vault-Node": self._node,
            "X-Request-Id": request_id,
            "Cache-Control": "no-store",
            "Content-Type": JSON,
        }
        if self._origins:
            headers |= cors.headers(request, self._origins)
        status, code = 200, "ok"
        if problem is not None:
            status, code = problem.status, str(problem.code)
            self.guess_sources.count_refusal(caller_address(request.remote) or "unknown", code)
            body = problem.body()
            headers |= problem.headers()
            headers["Content-Type"] = PROBLEM_CONTENT_TYPE
        response = web.Response(status=status, body=body, headers=headers)
        if self._intake.drained or self._intake.stopping:
            response.force_close()
        seconds = time.perf_counter() - began
        counted = "slow-body" if isinstance(problem, _SlowBody) else code
        self._context.metrics.request(route, counted, seconds)
        self._context.log.info(
            "request",
            id=request_id,
            route=route,
            status=status,
            code=code,
            charged=None if problem is None else str(problem.charged),
            ms=round(seconds * 1000, 2),
            **_refusal(problem),
        )
        return response


def split_path(path: str) -> tuple[str, ...]:
    """Split a request's path into its route and the id that it contains, if any.

    For `/v1/attempts/abc/proof`, the result is `("/v1/attempts/{attempt_id}/proof", "attempt_id",
    "abc")`. For a path without an id, it is `(path,)`.
    """
    found = _PATH_WITH_ID.fullmatch(path)
    if found is None:
        return (path,)
    kind, text, rest = found.groups()
    return f"/v1/{kind}s/{{{kind}_id}}{rest}", f"{kind}_id", text


def _check_size(request: web.BaseRequest, limit: int) -> None:
    length = request.content_length
    if length is not None and length > limit:
        raise _too_large(limit)


class _SlowBody(Problem):
    """The problem for a request whose body does not arrive in time.

    The metrics do not count it as `busy`, because a caller without a token could then trigger the
    alert ErrorsHigh.
    """


def _refusal(problem: Problem | None) -> dict[str, str]:
    """Why a token was refused, for the log. The text never has the value of a claim (I11)."""
    if problem is None or problem.code not in (Code.TOKEN, Code.FORBIDDEN):
        return {}
    return {"reason": problem.cause}


def _too_large(limit: int) -> Problem:
    return Problem(Code.TOO_LARGE, f"body: at most {limit} bytes; send only the call's fields")


def _call(request: web.BaseRequest, caller: Caller | bytes, body: bytes) -> Call:
    target = request.raw_path.encode(errors=_ANY_TEXT)
    return Call(request.method, target, caller, body, sent_after_ns(request), _deadline(request))


def _deadline(request: web.BaseRequest) -> float:
    """When the client will give up, if the request's id says so (client.md, HTTP)."""
    found = _ID_WITH_TIME_LEFT.fullmatch(request.headers.get("X-Request-Id", ""))
    return math.inf if found is None else waiting_since(request) + int(found[1]) / 1000


def _request_id(request: web.BaseRequest) -> str:
    """The client's own id if it is valid, otherwise a new one."""
    given = request.headers.get("X-Request-Id", "")
    # The id is no secret, and `os.urandom` would give the interpreter lock away.
    return given if _REQUEST_ID.fullmatch(given) else f"{random.getrandbits(64):016x}"
