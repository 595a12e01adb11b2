"""The stored form of the state, which all releases can read.

Earlier releases refuse unknown fields everywhere except in the receipt. So the fields that were
added to the state later are stored there. Only an abandoned registration can be in a state without
a receipt. It is then stored as an unconfirmed one without seats, with its content in `recovered`.
"""

from __future__ import annotations

import json
from typing import Any, Final

from quorumvault._io import state_file
from quorumvault_engines.api import decode, encode
from tests.support.sdk.state import State

_LATER_FIELDS: Final = (
    "earlier_attempts",
    "abandoned",
    "abandoned_content",
    "recovered_from",
    "sealed",
)
_LATER_FIELDS_OF_PROOF: Final = ("endpoints", "was_superseded")
"""They are stored under `proof`. A saved state has at most one proof for each vault."""
_LATER_FIELDS_OF_ATTEMPT: Final = ("tries", "used_at")
"""They are stored under `typings`, with one object for each attempt. An earlier release drops that
list when it saves the state, so the list cannot get out of step with the attempts."""


class StateFile(state_file.StateFile):
    """A state file, or a state in memory, whose fields a test can read and edit."""

    def load(self) -> State:
        text = self.read()
        return State() if text is None else decode_state(text.encode())

    def save(self, state: State) -> None:
        self.write(encode_state(state).decode())


def encode_state(state: State) -> bytes:
    """The bytes to store."""
    fields = decode(dict[str, Any], encode(state))
    for each in _vaults(fields):
        _pack(each)
    return json.dumps(fields, separators=(",", ":")).encode()


def decode_state(text: bytes) -> State:
    """The reverse of `encode_state`; raises ValueError."""
    fields = decode(dict[str, Any], text)
    try:
        for each in _vaults(fields):
            _unpack(each)
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError("a field of the state has the wrong type") from error
    return decode(State, json.dumps(fields).encode())


def _vaults(fields: dict[str, Any]) -> list[dict[str, Any]]:
    return [fields, *(_vaults(fields["previous"]) if "previous" in fields else [])]


def _attempts(fields: dict[str, Any]) -> list[dict[str, Any]]:
    return [each for each in (*fields.get("earlier_attempts", ()), fields.get("attempt")) if each]


def _proofs(fields: dict[str, Any]) -> list[dict[str, Any]]:
    return [each["opened"] for each in _attempts(fields) if each.get("opened")]


def _take(fields: dict[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    """Remove these fields, and return those that are not empty."""
    return {name: value for name in names if (value := fields.pop(name, None))}


def _pack(fields: dict[str, Any]) -> None:
    notes = [_take(each, _LATER_FIELDS_OF_PROOF) for each in _proofs(fields)]
    typings = [_take(each, _LATER_FIELDS_OF_ATTEMPT) for each in _attempts(fields)]
    later = _take(fields, _LATER_FIELDS)
    if notes and notes[-1]:
        later["proof"] = notes[-1]
    if (era := fields.get("move", {}).pop("source_era", None)) is not None:
        later["source_era"] = era
    if any(typings):
        later["typings"] = typings
    if fields["receipt"]:
        fields["receipt"] |= later
    elif "abandoned" in later:
        fields["unconfirmed"] = {"registration_id": later["abandoned"], "seats": []}
        if "abandoned_content" in later:
            fields["recovered"] = later["abandoned_content"]


def _unpack(fields: dict[str, Any]) -> None:
    if any(name in fields for name in _LATER_FIELDS) or "source_era" in fields.get("move", ()):
        raise ValueError("a field of the receipt is outside it")
    unconfirmed, receipt = fields.get("unconfirmed"), fields.get("receipt") or {}
    if unconfirmed and unconfirmed["seats"] == []:
        fields["abandoned"] = fields.pop("unconfirmed")["registration_id"]
        if not receipt and "recovered" in fields:
            fields["abandoned_content"] = fields.pop("recovered")
    if "move" in fields and receipt.get("source_era") is not None:
        fields["move"]["source_era"] = receipt["source_era"]
    fields |= {name: receipt[name] for name in _LATER_FIELDS if receipt.get(name) is not None}
    for each in _proofs(fields):
        _put(each, _LATER_FIELDS_OF_PROOF, receipt.get("proof") or {})
    typings = iter(receipt.get("typings") or ())
    for each in _attempts(fields):
        _put(each, _LATER_FIELDS_OF_ATTEMPT, next(typings, {}))
        each.pop("disputed", None)  # releases before 0.6.0 noted a disputed era here


def _put(fields: dict[str, Any], names: tuple[str, ...], stored: dict[str, Any]) -> None:
    """The reverse of `_take`."""
    if fields.keys() & names or stored.keys() - names:
        raise ValueError("a field of the state is in the wrong place")
    fields.update(stored)
