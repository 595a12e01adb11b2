"""Calls and replies of the vault in memory; requests are decoded as strictly as by a node."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlencode

from node.api.fields import decode_body, decode_id, decode_query
from node.api.operations import OPERATIONS
from node.config.schema import Limits
from node.problems import KINDS, Code, Problem, malformed
from quorumvault_engines.encoding import b64u_decode, b64u_encode

MAX_BODY_BYTES: Final = Limits().body_bytes

STEPS: Final = {
    "getVault": "vault",
    "startRegistration": "start",
    "putRegistration": "put",
    "activateRegistration": "activation",
    "attempt": "attempt",
    "prove": "proof",
    "getRecord": "record",
    "deleteRecord": "delete",
}
"""Short names of the operations, as in the names of scenarios."""


@dataclass
class Reply:
    """An HTTP response; it begins after `delay_s`, and pauses for `drip_s` after each byte."""

    status: int
    body: bytes
    retry_after: float | None = None
    delay_s: float = 0.0
    drip_s: float = 0.0

    def json(self) -> dict[str, Any]:
        """Return the fields of the JSON body, or an empty dict if the body is not JSON."""
        return dict(json.loads(self.body)) if self.body.startswith(b"{") else {}

    def but(self, **changes: object) -> Reply:
        """Return a reply with the same status and JSON body, except for the given fields."""
        return Reply(self.status, _encode(self.json() | changes))


@dataclass
class Call:
    """A request to one node.

    Attributes:
        step: a value of STEPS; empty if there is no such operation, and "pins" if the node has
            refused the pins and done nothing else.
        pins: the query parameter of that name, which is taken out of `path`.
        mistake: why any node refuses this request, if it does.
        at_previous: it went to the previous vault of a succession.
        reply: None if the connection was closed instead.

    """

    node: int
    method: str
    path: str
    body: dict[str, Any]
    step: str = ""
    path_id: bytes = b""
    mistake: str = ""
    token: str = ""
    at_previous: bool = False
    pins: str | None = field(default=None, kw_only=True)
    reply: Reply | None = field(default=None, compare=False)

    def binary(self, name: str) -> bytes:
        """A field of the body."""
        return b64u_decode(self.body[name])

    def __str__(self) -> str:
        path = re.sub(r"([\w-]{6})[\w-]{37}", r"\1...", self.path)[:100]
        ke1 = f" ke1={self.body['ke1'][:6]}..." if "ke1" in self.body else ""
        verify = " verify" if self.body.get("verify") else ""
        reply = self.reply
        answer = f"{reply.status} {reply.json().get('code', '')}" if reply else "no answer"
        node = f"{'previous ' if self.at_previous else ''}node {self.node}"
        return f"{node}: {self.method} {path}{ke1}{verify} -> {answer}".rstrip()


def parse(call: Call, body: bytes) -> None:
    """Fill in the step, the id and the body of a call.

    Raises:
        Problem: as a node would.

    """
    path, _, query = call.path.partition("?")
    for operation in OPERATIONS:
        found = re.fullmatch(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]*)", operation.path), path)
        if found and operation.method == call.method and not operation.subscription:
            break
    else:
        raise Problem(Code.NOT_FOUND, "no call has this method and path")
    call.step = STEPS[operation.name]
    if len(body) > MAX_BODY_BYTES:
        raise Problem(Code.TOO_LARGE, f"body: at most {MAX_BODY_BYTES} bytes")
    named = decode_query(query, operation.query, operation.options)
    if "pins" in named:
        call.pins = str(named.pop("pins"))
        call.path = f"{path}?{urlencode(named)}".removesuffix("?")
    for name, text in found.groupdict().items():
        call.path_id = decode_id(name, text)
    if operation.body is not None:
        decode_body(operation.body, body)
        call.body = json.loads(body)
    elif body:
        raise malformed("body", "this call has none; leave it out")


def ok(**fields: object) -> Reply:
    """Return a reply with the status 200 and these fields as its JSON body."""
    return Reply(200, _encode(fields))


def problem(status: int, code: str, charged: str = "no", retry_after: float | None = None) -> Reply:
    """A refusal; its code may be one that no node has."""
    known = json.loads(Problem(Code(code), "").body()) if code in KINDS else {}
    fields = {"status": status, "code": code, "detail": f"because {code}", "charged": charged}
    return Reply(status, _encode(known | fields), retry_after)


def _encode(fields: dict[str, object]) -> bytes:
    return json.dumps(fields, default=b64u_encode).encode()
