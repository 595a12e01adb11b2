"""The OpenAPI 3.1 document, made from the types and tables that the server uses itself."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

import msgspec

from node.api import fields
from node.api.operations import OPERATIONS
from node.problems import KINDS, PROBLEM_CONTENT_TYPE, PROBLEM_TYPE_PREFIX, Charged, Code
from quorumvault_engines import api

if TYPE_CHECKING:
    from node.api.operations import ApiOperation

Schema = dict[str, Any]

API_VERSION: Final = "1"
_ALWAYS: Final = (Code.TOO_LARGE, Code.BUSY, Code.DRAINING, Code.INTERNAL)
_WITH_TOKEN: Final = (
    *_ALWAYS,
    Code.MALFORMED,
    Code.TOKEN,
    Code.FORBIDDEN,
    Code.NO_QUORUM,
    Code.ISSUER_UNAVAILABLE,
)
_ID: Final = {"type": "string", "minLength": 43, "maxLength": 43, "pattern": "^[A-Za-z0-9_-]{43}$"}
_COUNTER: Final = {"type": "integer", "minimum": 0, "maximum": api.MAX_COUNTER - 1}
_REQUEST_ID: Final = {
    "name": "X-Request-Id",
    "in": "header",
    "required": False,
    "schema": {"type": "string"},
    "description": "32 lowercase hex digits, a dot, 8 more, a dot, and the caller's remaining time,"
    " such as 29500ms. An overloaded node then charges no attempt that it cannot finish in that"
    " time. Any other id names no time.",
}


def _reference(name: str) -> Schema:
    return {"$ref": f"#/components/schemas/{name}"}


def _characters(size: int) -> int:
    """The length of `size` bytes as base64url without padding."""
    return (size * 8 + 5) // 6


def _field(kind: object) -> Schema:
    """One field of a request."""
    if kind is bool:
        return {"type": "boolean", "default": False}
    if not isinstance(kind, type) or not issubclass(kind, api.Binary):
        return _COUNTER
    low, high = kind.MIN, kind.MAX or 0
    size = f"{low} bytes" if low == high else f"{low} to {high} bytes"
    return {
        "type": "string",
        "minLength": _characters(low),
        "maxLength": _characters(high),
        "pattern": "^[A-Za-z0-9_-]+$",
        "description": f"{size}, base64url without padding",
    }


def _body(shape: type[msgspec.Struct]) -> Schema:
    return {
        "type": "object",
        "additionalProperties": False,
        "required": fields.REQUIRED[shape],
        "properties": {name: _field(kind) for name, kind in fields.KINDS[shape].items()},
    }


def _answers() -> dict[str, Schema]:
    """The schemas of all answers; their fields have types, but no limits."""
    _, schemas = msgspec.json.schema_components(
        [each.answer for each in OPERATIONS],
        schema_hook=lambda _binary: {
            "type": "string",
            "description": "bytes, base64url without padding",
        },
        ref_template="#/components/schemas/{name}",
    )
    for schema in schemas.values():
        _adapt_for_generators(schema)
        for field in schema.get("properties", {}).values():
            _adapt_for_generators(field)
            for limit in ("minimum", "exclusiveMaximum", "format"):
                field.pop(limit, None)
    return schemas


def _adapt_for_generators(schema: Schema) -> None:
    """Change a field's schema in place, so that code generators read it correctly.

    It removes a default of null, because generators take a field with a default as always present.
    It also gives an enum its type, which they need.
    """
    if schema.get("default") is None:
        schema.pop("default", None)
    if "enum" in schema:
        schema["type"] = "string"


def _problem() -> Schema:
    return {
        "type": "object",
        "required": ["type", "title", "status", "code", "detail", "retryable", "charged"],
        "properties": {
            "type": {"type": "string", "enum": [PROBLEM_TYPE_PREFIX + code for code in Code]},
            "title": {"type": "string"},
            "status": {"type": "integer"},
            "code": {"type": "string", "enum": [str(code) for code in Code]},
            "detail": {"type": "string"},
            "retryable": {"type": "boolean"},
            "charged": {
                "type": "string",
                "enum": [str(each) for each in Charged],
                "description": "whether this request charged the attempt",
            },
            "guesses_remaining": {"type": "integer", "minimum": 0},
            "check": {"type": "string", "description": "the part of the token that was refused"},
            "overloaded": {
                "type": "boolean",
                "description": "the request was turned away because the vault has too many calls",
            },
        },
    }


def _responses(operation: ApiOperation) -> Schema:
    by_status: dict[int, list[Code]] = {}
    for code in (*operation.problems, *(_WITH_TOKEN if operation.scopes else _ALWAYS)):
        by_status.setdefault(KINDS[code].status, []).append(code)
    answer = {"schema": _reference(operation.answer.__name__)}
    responses: Schema = {
        "200": {"description": "Done.", "content": {"application/json": answer}},
    }
    for status, codes in sorted(by_status.items()):
        responses[str(status)] = {
            "description": ", ".join(codes),
            "content": {PROBLEM_CONTENT_TYPE: {"schema": _reference("Problem")}},
        }
    return responses


def _call(operation: ApiOperation) -> Schema:
    places = [("path", name, _ID) for name in re.findall(r"{(\w+)}", operation.path)]
    places += [("query", name, _COUNTER) for name in operation.query]
    places += [("query", name, {"type": "string"}) for name in operation.options]
    call: Schema = {
        "operationId": operation.name,
        "summary": operation.summary,
        **({"description": operation.description} if operation.description else {}),
        "parameters": [
            {"name": name, "in": place, "required": name not in operation.options, "schema": schema}
            for place, name, schema in places
        ],
        "responses": _responses(operation),
        "security": [{"token": []}] if operation.scopes else [],
    }
    if operation.name == "attempt":
        call["parameters"].append(_REQUEST_ID)
    if operation.subscription:
        call["security"] = [{"subscription": []}]
    if operation.body is not None:
        call["requestBody"] = {
            "required": True,
            "content": {"application/json": {"schema": _reference(operation.body.__name__)}},
        }
    return call


def document() -> bytes:
    """The document as JSON."""
    paths: Schema = {}
    for each in OPERATIONS:
        paths.setdefault(each.path, {})[each.method.lower()] = _call(each)
    schemas = _answers()
    schemas |= {body.__name__: _body(body) for body in fields.KINDS}
    schemas["Problem"] = _problem()
    return msgspec.json.encode(
        {
            "openapi": "3.1.0",
            "info": {
                "title": "Quorumvault client API",
                "version": API_VERSION,
                "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
            },
            "servers": [{"url": "/", "description": "The node that serves this document."}],
            "paths": paths,
            "components": {
                "schemas": schemas,
                "securitySchemes": {
                    "token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"},
                    "subscription": {"type": "http", "scheme": "bearer"},
                },
            },
        }
    )
