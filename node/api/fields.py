"""Strict decoding of request bodies, ids in paths and query strings.

A body is one JSON object in UTF-8 without duplicate, unknown or missing fields; every value has
its exact type, length and canonical form. Anything else becomes a 400 that names the field.
"""

from __future__ import annotations

import json
from types import UnionType
from typing import TYPE_CHECKING, Final, NoReturn, TypeVar, get_args

import msgspec

from node.api.operations import OPERATIONS
from node.problems import malformed
from quorumvault_engines import api
from quorumvault_engines._engines import ed25519_is_usable, element_is_valid
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

MAX_ECHOED_NAME: Final = 40
"""Characters of an unknown key that an error repeats: enough to find it, too few to carry data."""

B = TypeVar("B", bound=msgspec.Struct)

_FIELDS: Final = {each.body: msgspec.structs.fields(each.body) for each in OPERATIONS if each.body}

KINDS: Final[dict[type[msgspec.Struct], dict[str, object]]] = {
    body: {
        each.name: get_args(each.type)[0] if isinstance(each.type, UnionType) else each.type
        for each in fields
    }
    for body, fields in _FIELDS.items()
}
"""The types of each body's fields: a subclass of `api.Binary`, `api.Counter` or bool."""
REQUIRED: Final = {
    body: [each.name for each in fields if each.required] for body, fields in _FIELDS.items()
}
"""For each type of request body, the names of its required fields."""


def _element(data: bytes) -> str | None:
    if element_is_valid(data):
        return None
    return "must be a canonical ristretto255 element other than the identity"


def _proof_key(data: bytes) -> str | None:
    if ed25519_is_usable(data):
        return None
    return "must be an Ed25519 public key that is canonical and not weak"


_CHECKS: Final[dict[type[api.Binary], Callable[[bytes], str | None]]] = {
    api.Element: _element,
    api.ProofKey: _proof_key,
    api.Ke1: lambda data: _element(data[:32]) or _element(data[64:]),
    api.Record: lambda data: _element(data[:32]),
}
"""Functions that return what is wrong with a value of the right length, or None."""


class _DuplicateKeyError(ValueError):
    """A key that came twice in one object."""


def _unique(pairs: list[tuple[str, object]]) -> dict[str, object]:
    document = dict(pairs)
    if len(document) != len(pairs):
        names = [name for name, _ in pairs]
        raise _DuplicateKeyError(next(name for name in names if names.count(name) > 1))
    return document


def _not_a_number(_text: str) -> NoReturn:
    raise ValueError("NaN and Infinity are not JSON")


# msgspec cannot do this: it accepts duplicate keys and keeps the last.
_decoder = json.JSONDecoder(object_pairs_hook=_unique, parse_constant=_not_a_number)


def _echo(name: str) -> str:
    clean = printable(name.encode("ascii", "replace").decode())
    return clean[:MAX_ECHOED_NAME] or "(empty name)"


def _document(raw: bytes) -> dict[str, object]:
    try:
        document = _decoder.decode(raw.decode("utf-8"))
    except _DuplicateKeyError as error:
        raise malformed(_echo(str(error)), "occurs twice; send each field once") from None
    except (ValueError, RecursionError):
        raise malformed("body", "must be one JSON object in UTF-8") from None
    if not isinstance(document, dict):
        raise malformed("body", "must be one JSON object")
    return document


def _value(name: str, kind: object, given: object) -> bytes | int | bool:
    if kind is bool:
        if type(given) is not bool:
            raise malformed(name, "must be true or false")
        return given
    if isinstance(kind, type) and issubclass(kind, api.Binary):
        if not isinstance(given, str):
            raise malformed(name, "must be a string of base64url without padding")
        return _binary(name, kind, given)
    if type(given) is not int or not 0 <= given < api.MAX_COUNTER:
        raise malformed(name, "must be an integer from 0 to 2^53 - 1")
    return given


def _binary(name: str, kind: type[api.Binary], text: str) -> bytes:
    try:
        data = bytes(kind.from_text(text))  # the log's encoder refuses subclasses of bytes
    except ValueError as error:
        raise malformed(name, str(error)) from None
    wrong = _CHECKS[kind](data) if kind in _CHECKS else None
    if wrong is not None:
        raise malformed(name, wrong)
    return data


def decode_body(shape: type[B], raw: bytes) -> B:
    """Decode a request body.

    Raises:
        Problem: 400 naming the first field that is wrong.

    """
    document = _document(raw)
    kinds = KINDS[shape]
    for name in document:
        if name not in kinds:
            raise malformed(_echo(name), "is not a field of this call; leave it out")
    values: dict[str, bytes | int | bool] = {}
    for name, kind in kinds.items():
        if name in document:
            values[name] = _value(name, kind, document[name])
        elif name in REQUIRED[shape]:
            raise malformed(name, "is missing")
    return shape(**values)


def decode_id(name: str, text: str) -> bytes:
    """An id of 32 bytes from a URL, canonical base64url.

    Raises:
        Problem: 400, which names the field.

    """
    return _binary(name, api.Bytes32, text)


def decode_query(
    raw_query: str, names: Sequence[str], options: Sequence[str] = ()
) -> dict[str, int | str]:
    """The counters of a query string, each exactly once, and the text of its options.

    Raises:
        Problem: 400 naming the parameter.

    """
    found = split_query(raw_query, (*names, *options))
    for name in names:
        if name not in found:
            raise malformed(name, "is missing from the query")
    return {**found, **{name: _decimal(name, found[name]) for name in names}}


def split_query(raw_query: str, names: Sequence[str]) -> dict[str, str]:
    """The parameters of a query string; raises Problem for an unknown or repeated one."""
    found: dict[str, str] = {}
    for part in raw_query.split("&") if raw_query else ():
        name, _, text = part.partition("=")
        if name not in names:
            raise malformed(_echo(name), "is not a parameter of this call; leave it out")
        if name in found:
            raise malformed(name, "occurs twice; send each parameter once")
        found[name] = text
    return found


def _decimal(name: str, text: str) -> int:
    digits = text.isascii() and text.isdigit() and len(text) <= len(str(api.MAX_COUNTER))
    if digits and str(int(text)) == text and int(text) < api.MAX_COUNTER:
        return int(text)
    raise malformed(name, "must be an integer from 0 to 2^53 - 1 without leading zeros")
